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
        let (mut non_path_count, mut total) = (0, 0);
        let (hits, is_complete) =
            self.with_store_index(store, selection.is_deleted, grants, |store_view, visibility| {
                non_path_count = store_view.non_path_count();
                let (entries, match_count) = store_view.paths().select(selection, visibility);
                total = match_count;
                entries.into_iter().map(EntryRef::to_found).collect::<Vec<_>>()
            })?;
        Ok(QueryResult {
            found: SelectionPage {
                secrets: self.to_selected_secrets(hits, now_ms)?,
                total,
                left_out: non_path_count,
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
        let (mut non_path_count, mut total) = (0, 0);
        let mut folders = Vec::new();
        let (hits, is_complete) =
            self.with_store_index(store, selection.is_deleted, grants, |store_view, visibility| {
                non_path_count = store_view.non_path_count();
                let is_match = selection.filter();
                folders = store_view.paths().folders(folder.prefix(), |entry| {
                    is_match(entry) && visibility.is_visible(entry)
                });
                total = folders.len();
                let part = selection.part;
                if part.is_descending && part.order == OrderBy::Name {
                    folders.reverse();
                }
                let skipped_folders = part.skip.min(folders.len());
                folders.drain(..skipped_folders);
                folders.truncate(part.limit);
                let folder_selection = Selection {
                    folder: Some(folder.clone()),
                    part: Pagination {
                        skip: part.skip - skipped_folders,
                        limit: part.limit - folders.len(),
                        ..part
                    },
                    ..selection.clone()
                };
                let (entries, secrets) = store_view.paths().select(&folder_selection, visibility);
                total += secrets;
                entries.into_iter().map(EntryRef::to_found).collect::<Vec<_>>()
            })?;
        Ok(QueryResult {
            found: FolderPage {
                folders,
                selected: SelectionPage {
                    secrets: self.to_selected_secrets(hits, now_ms)?,
                    total,
                    left_out: non_path_count,
                },
            },
            is_complete,
        })
    }

    /// Updates the index and returns, in byte order, the tags of the undeleted secrets that `grants` allow
    /// the caller to see. The first call may read the whole state.
    pub fn tags(&self, store: &StorePath, grants: &Grants) -> Result<QueryResult<Vec<String>>, IndexError> {
        let (tags, is_complete) = self.with_store_index(store, false, grants, |store_view, visibility| {
            store_view.paths().visible_tags(visibility)
        })?;
        Ok(QueryResult {
            found: tags,
            is_complete,
        })
    }

    /// Runs `query` on a store's index with the visibility that `grants` give. Also returns whether all names
    /// could be decrypted.
    fn with_store_index<T: Default>(
        &self,
        store: &StorePath,
        is_deleted: bool,
        grants: &Grants,
        query: impl FnOnce(StoreView<'_>, &mut Visibility<'_>) -> T,
    ) -> Result<(T, bool), IndexError> {
        let reach = grants.reach(Right::Info, store);
        let mut is_visible = in_store(store, |name| grants.allows(Right::Info, name));
        let mut visibility = Visibility {
            reach,
            is_shown: &mut is_visible,
        };
        let state = self.current()?;
        let store_view = state.names.store(store, is_deleted);
        let output = store_view.map(|store_view| query(store_view, &mut visibility));
        Ok((output.unwrap_or_default(), state.is_complete()))
    }

    /// Converts entries to their listing form.
    fn to_selected_secrets(
        &self,
        hits: Vec<FoundEntry>,
        now_ms: u64,
    ) -> Result<Vec<SelectedSecret>, IndexError> {
        let secrets = self.with_versions(hits, now_ms)?.map(|(entry, summary)| {
            let metadata = entry.metadata().cloned().unwrap_or_default();
            SelectedSecret {
                secret: entry.secret,
                name: entry.name.clone(),
                made_ms: entry.made_ms,
                updated_ms: entry.updated_ms(),
                version_count: summary.count,
                settings: metadata.settings,
                deletion: metadata.deletion,
                description: metadata.description.into(),
                tags: metadata.tags.into_iter().map(String::from).collect(),
                kind: metadata.kind.into(),
                used_by: metadata.used_by.into_iter().map(String::from).collect(),
            }
        });
        Ok(secrets.collect())
    }
}
