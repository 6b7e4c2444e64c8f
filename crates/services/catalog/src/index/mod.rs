//! The name index: an ordered, in-memory index of decrypted secret names, which serves all listings.
//!
//! | module | purpose |
//! |---|---|
//! | `state` | the index's contents, and how they follow the local state |
//! | `names` | all named secrets, by store and by ID |
//! | `entry` | one secret and its listing metadata |
//! | `table` | the packed storage of all entries |
//! | `version_ranges` | a secret's version numbers |
//! | `store_index` | the secrets of one store, by name |
//! | `paths` | secondary indexes: other sort orders, tags and types |
//! | `sorted` | a set of entries in one sort order |
//! | `prefix_scan` | a resumable scan of the names with a prefix |
//! | `selection` | filtering and pagination by metadata |
//! | `folders` | listing of folders and tags |
//! | `selection_queries` | the result pages of a selection |
//! | `fuzzy_word`, `fuzzy_query`, `fuzzy_search` | ranks the secrets of several stores by a typed query |
//! | `fuzzy_stores` | narrows that search to the stores with the best matches |
//! | `versions` | the cache of listed secrets' versions |
//! | `walk` | listings by a token's list rules |
//!
//! Each query first applies the changes that the cluster has reported, so the index is never behind the state
//! that the caller waited for. The index is rebuilt if notifications were missed, a snapshot replaced the
//! state, or the keyring changed. Names that cannot be decrypted, or do not match their name key, are
//! omitted.
//!
//! Listings also show a secret's versions. They are cached with the name, and reread only if the secret was
//! written since.

#[cfg(test)]
mod benchmark;
mod entry;
mod folders;
mod fuzzy_query;
mod fuzzy_search;
mod fuzzy_stores;
mod fuzzy_word;
mod names;
mod paths;
mod prefix_scan;
mod selection;
mod selection_queries;
mod sorted;
mod state;
mod store_index;
mod table;
mod version_ranges;
mod versions;
mod walk;

pub use fuzzy_query::{FuzzyQuery, MatchReason};
pub use fuzzy_search::{FuzzyPage, SearchedStore};
pub use fuzzy_stores::{PrefixLookup, StorePrefixes};
pub use paths::OrderBy;
pub use prefix_scan::Depth;
pub use selection::{Kind, Pagination, Selection};
pub use selection_queries::{FolderPage, SelectedSecret, SelectionPage};
pub use version_ranges::VersionRanges;
pub use versions::{DescribedSecret, DirectoryListing, VersionedPage};
pub use walk::WalkedPage;

use conclave_cluster::node::Cluster;
use conclave_jobs::{TaskFuture, spawn_standalone};
use conclave_seal::{SealedReason, Sealer};
use conclave_types::name::{FullName, SecretName, StorePath};
use prefix_scan::PrefixScan;
use state::State;
use std::{
    io,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};
use table::EntryRef;

/// A node's index of secret names.
pub struct NameIndex {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    state: RwLock<State>,
}

/// The result of an index query.
pub struct QueryResult<T> {
    /// The matches.
    pub found: T,
    /// False if any name, in any store, could not be decrypted with the current keyring.
    pub is_complete: bool,
}

/// A secret in a listing. Listings are in byte order of the names.
pub struct ListedSecret {
    /// Its name within the store.
    pub name: SecretName,
    /// Its versions.
    pub versions: VersionRanges,
}

/// A request for one page of a folder's contents.
#[derive(Clone)]
pub struct FolderQuery {
    /// The folder: empty, or ending in `/`.
    pub folder: String,
    /// Whether the listing is recursive.
    pub depth: Depth,
    /// The page starts after this entry, which need not exist.
    pub after: String,
    /// The page size.
    pub limit: usize,
}

/// A request for one page of names that match a prefix and a substring.
#[derive(Clone)]
pub struct SearchQuery {
    /// The prefix that names must have.
    pub prefix: String,
    /// The substring that names must contain.
    pub piece: String,
    /// The page starts after this name, which need not exist.
    pub after: String,
    /// The page size.
    pub limit: usize,
}

/// One page of names.
pub struct ListingPage {
    /// The names in byte order, in the form that their [`Depth`] describes.
    pub entries: Vec<String>,
    /// Whether another page follows.
    pub has_more: bool,
}

/// Why the index could not be updated.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// The node is sealed, so it cannot decrypt names.
    #[error(transparent)]
    Sealed(#[from] SealedReason),
    /// The local state cannot be read.
    #[error(transparent)]
    State(#[from] io::Error),
}

impl NameIndex {
    /// The number of names scanned before the lock is released.
    const SCAN_BATCH: usize = 4096;

    /// An empty index that follows the cluster in the background until the last handle is dropped.
    pub fn start(cluster: Cluster, sealer: Arc<Sealer>) -> Arc<Self> {
        let index = Self::new(cluster, sealer);
        spawn_standalone("name-index", &index, Self::update_task);
        index
    }

    /// Like [`Self::start`], for a caller that runs [`Self::update_task`] itself.
    pub fn new(cluster: Cluster, sealer: Arc<Sealer>) -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::new(State::new(&cluster)),
            cluster,
            sealer,
        })
    }

    /// The task that updates the index ahead of queries. Their results do not depend on it.
    pub fn update_task(self: &Arc<Self>) -> TaskFuture {
        Box::pin(state::follow(Arc::downgrade(self), self.cluster.changes()))
    }

    /// Updates the index and returns the store's secrets whose names pass `filter`, as of state time `now_ms`
    /// or later. It may read the whole state, so do not call it on an async thread.
    pub fn list(
        &self,
        store: &StorePath,
        filter: impl Fn(&FullName) -> bool,
        now_ms: u64,
    ) -> Result<QueryResult<Vec<ListedSecret>>, IndexError> {
        let mut is_visible = in_store(store, filter);
        let (hits, is_complete) = {
            let state = self.current()?;
            let store_view = state.names.present(store);
            let entries = store_view
                .into_iter()
                .flat_map(|store_view| store_view.by_name().entries());
            let hits: Vec<_> = entries
                .filter_map(|entry| entry.to_found_if(&mut is_visible))
                .collect();
            (hits, state.is_complete())
        };
        let secrets = self
            .with_versions(hits, now_ms)?
            .map(|(entry, summary)| ListedSecret {
                name: entry.name,
                versions: summary.versions,
            });
        Ok(QueryResult {
            found: secrets.collect(),
            is_complete,
        })
    }

    /// Updates the index and returns one page of a folder's contents, counting only names that pass `filter`.
    /// The first call may read the whole state.
    pub fn page(
        &self,
        store: &StorePath,
        section: &FolderQuery,
        filter: impl Fn(&FullName) -> bool,
    ) -> Result<QueryResult<ListingPage>, IndexError> {
        let prefix_scan = PrefixScan::new(&section.folder, section.depth, &section.after);
        let mut is_visible = in_store(store, filter);
        self.scan(store, prefix_scan, section.limit, |entry| {
            is_visible(&entry.to_secret_name())
        })
    }

    /// Like [`Self::page`], for a search by prefix and substring.
    pub fn search(
        &self,
        store: &StorePath,
        search: &SearchQuery,
        filter: impl Fn(&FullName) -> bool,
    ) -> Result<QueryResult<ListingPage>, IndexError> {
        self.search_in(
            store,
            PrefixScan::with_prefix(&search.prefix, &search.after),
            search,
            filter,
        )
    }

    /// As [`Self::search`], but only for the secrets directly in the folder `search.prefix`.
    pub fn search_folder(
        &self,
        store: &StorePath,
        search: &SearchQuery,
        filter: impl Fn(&FullName) -> bool,
    ) -> Result<QueryResult<ListingPage>, IndexError> {
        let prefix_scan = PrefixScan::with_prefix(&search.prefix, &search.after).without_subfolders();
        self.search_in(store, prefix_scan, search, filter)
    }

    fn search_in(
        &self,
        store: &StorePath,
        prefix_scan: PrefixScan<'_>,
        search: &SearchQuery,
        filter: impl Fn(&FullName) -> bool,
    ) -> Result<QueryResult<ListingPage>, IndexError> {
        let mut is_visible = in_store(store, filter);
        self.scan(store, prefix_scan, search.limit, |entry| {
            entry.name().contains(&search.piece) && is_visible(&entry.to_secret_name())
        })
    }

    fn scan(
        &self,
        store: &StorePath,
        mut prefix_scan: PrefixScan<'_>,
        limit: usize,
        mut is_visible: impl FnMut(EntryRef<'_>) -> bool,
    ) -> Result<QueryResult<ListingPage>, IndexError> {
        // One extra result shows whether another page follows.
        let entries_max = limit.saturating_add(1);
        let is_complete = loop {
            let state = self.current()?;
            let store = state.names.present(store);
            // Release the lock between batches, because the caller may be allowed to see none of a long run
            // of names.
            let has_more = store.is_some_and(|store| {
                prefix_scan.advance(store, entries_max, Self::SCAN_BATCH, &mut is_visible)
            });
            if !has_more || prefix_scan.entries.len() >= entries_max {
                break state.is_complete();
            }
        };
        let mut entries = prefix_scan.entries;
        let has_more = entries.len() > limit;
        entries.truncate(limit);
        Ok(QueryResult {
            found: ListingPage { entries, has_more },
            is_complete,
        })
    }

    /// Updates the index and returns the stores that have a secret, even a soft-deleted one, in order. `None` if a name cannot
    /// be decrypted, because it could be in any store. The first call may read the whole state.
    pub fn stores_with_secrets(&self) -> Result<QueryResult<Option<Vec<Arc<StorePath>>>>, IndexError> {
        let state = self.current()?;
        let is_complete = state.is_complete();
        let found = is_complete.then(|| state.names.store_paths());
        Ok(QueryResult { found, is_complete })
    }

    /// Drops all names. The next query rebuilds the index.
    pub fn forget(&self) {
        self.lock().clear();
    }

    /// Returns the number of indexed names.
    pub fn len(&self) -> usize {
        self.state
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .names
            .len()
    }

    /// Like [`Self::len`], but it does not wait for an update, and then returns `None`.
    pub fn try_len(&self) -> Option<usize> {
        self.state.try_read().ok().map(|state| state.names.len())
    }

    /// Whether the index holds no names.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the index, updated to at least the state that this node has applied now.
    fn current(&self) -> Result<RwLockReadGuard<'_, State>, IndexError> {
        let keyring = self.sealer.keyring()?;
        // Fast path: most queries find the index current and share the read lock.
        if let Ok(state) = self.state.read()
            && state.is_current(&keyring)
        {
            return Ok(state);
        }
        loop {
            self.lock().catch_up(&self.cluster, &self.sealer)?;
            // Changes reported after `catch_up` are newer than this query, so it need not wait for them.
            if let Ok(state) = self.state.read()
                && state.is_loaded()
            {
                return Ok(state);
            }
        }
    }

    fn lock(&self) -> RwLockWriteGuard<'_, State> {
        // A panic can leave the index half updated, so rebuild it.
        self.state.write().unwrap_or_else(|poisoned| {
            self.state.clear_poison();
            let mut state = poisoned.into_inner();
            state.reset();
            state
        })
    }
}

/// Adapts a filter of full names to the names within one store.
fn in_store(store: &StorePath, filter: impl Fn(&FullName) -> bool) -> impl FnMut(&SecretName) -> bool {
    let mut full_name: Option<FullName> = None;
    move |name| {
        let full_name = full_name.get_or_insert_with(|| store.secret(name.clone()));
        full_name.name = name.clone();
        filter(full_name)
    }
}
