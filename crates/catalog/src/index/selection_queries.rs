//! Queries of the name index that return secrets with their metadata, filtered by the caller's grants.

use super::{
    IndexError, NameIndex, OrderBy, Pagination, QueryResult, Selection, in_store,
    selection::Visibility,
    store_index::StoreView,
    table::{EntryRef, FoundEntry},
};
use crate::metadata::SoftDelete;
use conclave_cluster::model::{SecretId, SecretSettings};
use conclave_types::{
    grants::{Action as Right, Grants},
    name::{Folder, SecretName, StorePath},
};

/// A page of selected secrets.
pub struct SelectionPage {
    /// The secrets, in the requested order.
    pub secrets: Vec<SelectedSecret>,
    /// The number of matches on all pages.
    pub total: usize,
    /// The number of secrets in the store that were skipped because their names are not paths.
    pub left_out: usize,
}

/// A secret with the metadata that listings show. Never log it.
pub struct SelectedSecret {
    /// The secret's ID.
    pub secret: SecretId,
    /// Its name within the store.
    pub name: SecretName,
    /// The creation time in state time, in milliseconds.
    pub made_ms: u64,
    /// When a caller last changed anything but the versions, in state time milliseconds.
    pub updated_ms: u64,
    /// The number of versions that are not destroyed.
    pub version_count: u32,
    /// Only the protection flag and the default expiry of versions are set.
    pub settings: SecretSettings,
    /// Set while the secret is soft-deleted.
    pub deletion: Option<SoftDelete>,
    /// A free-form description.
    pub description: String,
    /// The tags that listings can filter by.
    pub tags: Vec<String>,
    /// The secret's type in an API that has types.
    pub kind: String,
    /// The products that own it in Scaleway's API.
    pub used_by: Vec<String>,
}

/// One page of a folder's direct children.
pub struct FolderPage {
    /// The subfolders on this page, in byte order. Subfolders come before all secrets.
    pub folders: Vec<String>,
    /// The secrets on this page. Its total includes all subfolders.
    pub selected: SelectionPage,
}

impl NameIndex {
    /// Updates the index and returns a page of the store's matching secrets that `grants` allow the caller to
    /// see. The first call may read the whole state.
    pub fn select(
        &self,
        store: &StorePath,
        selection: &Selection,
        grants: &Grants,
        now_ms: u64,
    ) -> Result<QueryResult<SelectionPage>, IndexError> {
        let (mut left_out, mut total) = (0, 0);
        let (found, is_complete) =
            self.with_store_index(store, selection.is_deleted, grants, |shelf, sight| {
                left_out = shelf.non_path_count();
                let (found, all) = shelf.paths().select(selection, sight);
                total = all;
                found.into_iter().map(EntryRef::to_found).collect::<Vec<_>>()
            })?;
        Ok(QueryResult {
            found: SelectionPage {
                secrets: self.to_selected_secrets(found, now_ms)?,
                total,
                left_out,
            },
            is_complete,
        })
    }

    /// Like [`Self::select`], for a folder's direct children: first the subfolders that contain a match at
    /// any depth, then the matching secrets.
    pub fn browse(
        &self,
        store: &StorePath,
        folder: &Folder,
        selection: &Selection,
        grants: &Grants,
        now_ms: u64,
    ) -> Result<QueryResult<FolderPage>, IndexError> {
        let (mut left_out, mut total) = (0, 0);
        let mut folders = Vec::new();
        let (found, is_complete) =
            self.with_store_index(store, selection.is_deleted, grants, |shelf, sight| {
                left_out = shelf.non_path_count();
                let is_asked = selection.filter();
                folders = shelf.paths().folders(folder.prefix(), |entry| {
                    is_asked(entry) && sight.is_visible(entry)
                });
                total = folders.len();
                let part = selection.part;
                if part.is_descending && part.order == OrderBy::Name {
                    folders.reverse();
                }
                let passed = part.skip.min(folders.len());
                folders.drain(..passed);
                folders.truncate(part.limit);
                let in_folder = Selection {
                    folder: Some(folder.clone()),
                    part: Pagination {
                        skip: part.skip - passed,
                        limit: part.limit - folders.len(),
                        ..part
                    },
                    ..selection.clone()
                };
                let (found, secrets) = shelf.paths().select(&in_folder, sight);
                total += secrets;
                found.into_iter().map(EntryRef::to_found).collect::<Vec<_>>()
            })?;
        Ok(QueryResult {
            found: FolderPage {
                folders,
                selected: SelectionPage {
                    secrets: self.to_selected_secrets(found, now_ms)?,
                    total,
                    left_out,
                },
            },
            is_complete,
        })
    }

    /// Updates the index and returns, in byte order, the tags of the undeleted secrets that `grants` allow
    /// the caller to see. The first call may read the whole state.
    pub fn tags(&self, store: &StorePath, grants: &Grants) -> Result<QueryResult<Vec<String>>, IndexError> {
        let (found, is_complete) = self.with_store_index(store, false, grants, |shelf, sight| {
            shelf.paths().visible_tags(sight)
        })?;
        Ok(QueryResult { found, is_complete })
    }

    /// Runs `look` on a store's index with the visibility that `grants` give. Also returns whether all names
    /// could be decrypted.
    fn with_store_index<T: Default>(
        &self,
        store: &StorePath,
        is_deleted: bool,
        grants: &Grants,
        look: impl FnOnce(StoreView<'_>, &mut Visibility<'_>) -> T,
    ) -> Result<(T, bool), IndexError> {
        let reach = grants.reach(Right::Info, store);
        let mut is_shown = in_store(store, |name| grants.allows(Right::Info, name));
        let mut sight = Visibility {
            reach,
            is_shown: &mut is_shown,
        };
        let state = self.current()?;
        let shelf = state.names.store(store, is_deleted);
        let found = shelf.map(|shelf| look(shelf, &mut sight));
        Ok((found.unwrap_or_default(), state.is_complete()))
    }

    /// Converts entries to their listing form.
    fn to_selected_secrets(
        &self,
        found: Vec<FoundEntry>,
        now_ms: u64,
    ) -> Result<Vec<SelectedSecret>, IndexError> {
        let shown = self.with_versions(found, now_ms)?.map(|(entry, seen)| {
            let said = entry.metadata().cloned().unwrap_or_default();
            SelectedSecret {
                secret: entry.secret,
                name: entry.name.clone(),
                made_ms: entry.made_ms,
                updated_ms: entry.updated_ms(),
                version_count: seen.count,
                settings: said.settings,
                deletion: said.deletion,
                description: said.description.into(),
                tags: said.tags.into_iter().map(String::from).collect(),
                kind: said.kind.into(),
                used_by: said.used_by.into_iter().map(String::from).collect(),
            }
        });
        Ok(shown.collect())
    }
}
