//! A page of secrets, with all that listings show of them.

use super::{
    Found, IndexError, NameIndex, OrderBy, Part, Selection, entry::Entry, in_store, selection::Sight,
    shelf::Shelf,
};
use crate::metadata::Removal;
use conclave_cluster::model::{SecretId, SecretSettings};
use conclave_types::{
    grants::{Action as Right, Grants},
    name::{Folder, SecretName, StorePath},
};
use std::sync::Arc;

/// A page of selected secrets.
pub struct Selected {
    /// In the order that was asked for.
    pub secrets: Vec<SelectedSecret>,
    /// How many there are on all pages.
    pub total: usize,
    /// How many secrets of the store were not looked at, since their names are no paths.
    pub left_out: usize,
}

/// A secret, with all that listings show of it. Not to be logged.
pub struct SelectedSecret {
    /// Its id.
    pub secret: SecretId,
    /// Its name within the store.
    pub name: SecretName,
    /// State time in milliseconds when it was made.
    pub made_ms: u64,
    /// State time in milliseconds when a caller last changed anything but its versions.
    pub updated_ms: u64,
    /// How many versions are not destroyed.
    pub version_count: u32,
    /// Whether it is protected, and how its versions end by themselves; nothing else.
    pub settings: SecretSettings,
    /// Set while it is deleted recoverably.
    pub deletion: Option<Removal>,
    /// What callers say of it.
    pub description: String,
    /// By which it is found.
    pub tags: Vec<String>,
    /// What kind of secret a dialect takes it for.
    pub kind: String,
    /// The products that own it in Scaleway's API.
    pub used_by: Vec<String>,
}

/// One level of folders: these and the secrets directly in it.
pub struct Level {
    /// Those of its folders that are on the page, in byte order, and before all secrets.
    pub folders: Vec<String>,
    /// Its secrets. All folders count in the total.
    pub selected: Selected,
}

impl NameIndex {
    /// Brings the index up to what this node has applied, and returns a page of the secrets of a store that are asked for,
    /// as far as these rights let their holder see them. May read the whole state when it is first asked.
    pub fn select(
        &self,
        store: &StorePath,
        selection: &Selection,
        grants: &Grants,
        now_ms: u64,
    ) -> Result<Found<Selected>, IndexError> {
        let (mut left_out, mut total) = (0, 0);
        let (found, is_complete) = self.look(store, selection.is_deleted, grants, |shelf, sight| {
            left_out = shelf.left_out();
            let (found, all) = shelf.paths().select(selection, sight);
            total = all;
            found
        })?;
        Ok(Found {
            found: Selected {
                secrets: self.show(found, now_ms)?,
                total,
                left_out,
            },
            is_complete,
        })
    }

    /// As [`Self::select`], for what lies directly in a folder: first its folders in which such a secret lies, however far
    /// down, then such secrets.
    pub fn browse(
        &self,
        store: &StorePath,
        folder: &Folder,
        selection: &Selection,
        grants: &Grants,
        now_ms: u64,
    ) -> Result<Found<Level>, IndexError> {
        let (mut left_out, mut total) = (0, 0);
        let mut folders = Vec::new();
        let (found, is_complete) = self.look(store, selection.is_deleted, grants, |shelf, sight| {
            left_out = shelf.left_out();
            let is_asked = selection.filter();
            folders = shelf
                .paths()
                .folders(folder.prefix(), |entry| is_asked(entry) && sight.shows(entry));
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
                part: Part {
                    skip: part.skip - passed,
                    limit: part.limit - folders.len(),
                    ..part
                },
                ..selection.clone()
            };
            let (found, secrets) = shelf.paths().select(&in_folder, sight);
            total += secrets;
            found
        })?;
        Ok(Found {
            found: Level {
                folders,
                selected: Selected {
                    secrets: self.show(found, now_ms)?,
                    total,
                    left_out,
                },
            },
            is_complete,
        })
    }

    /// Brings the index up to what this node has applied, and returns the tags of the secrets that are there, in byte order,
    /// as far as these rights let their holder see them. May read the whole state when it is first asked.
    pub fn tags(&self, store: &StorePath, grants: &Grants) -> Result<Found<Vec<String>>, IndexError> {
        let (found, is_complete) = self.look(store, false, grants, |shelf, sight| {
            shelf.paths().tags_seen(sight)
        })?;
        Ok(Found { found, is_complete })
    }

    /// Looks at the secrets of a store as these rights let their holder see them. Also tells whether all names opened.
    fn look<T: Default>(
        &self,
        store: &StorePath,
        is_deleted: bool,
        grants: &Grants,
        look: impl FnOnce(&Shelf, &mut Sight<'_>) -> T,
    ) -> Result<(T, bool), IndexError> {
        let reach = grants.reach(Right::Info, store);
        let mut is_shown = in_store(store, |name| grants.allows(Right::Info, name));
        let mut sight = Sight {
            reach,
            is_shown: &mut is_shown,
        };
        let state = self.current()?;
        let found = state.names.store(store).map(|store| {
            let shelf = if is_deleted {
                &store.deleted
            } else {
                &store.present
            };
            look(shelf, &mut sight)
        });
        Ok((found.unwrap_or_default(), state.is_complete()))
    }

    /// What listings show of these secrets.
    fn show(&self, found: Vec<Arc<Entry>>, now_ms: u64) -> Result<Vec<SelectedSecret>, IndexError> {
        let shown = self.see(found, now_ms)?.map(|(entry, seen)| {
            let said = entry.said().cloned().unwrap_or_default();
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
