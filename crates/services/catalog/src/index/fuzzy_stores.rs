//! Narrows a fuzzy search of many small stores to the few that have the best matches.
//!
//! Visiting a store costs as much as comparing many names. This reads the packed table instead, which has all stores' names.

use super::{
    FuzzyQuery, IndexError, NameIndex, QueryResult,
    fuzzy_query::{Rank, push_folded},
    fuzzy_search::visible_match,
    in_store,
};
use conclave_types::name::{FullName, StorePath};
use std::{
    collections::{BTreeMap, HashMap},
    mem,
    sync::{Arc, Mutex, PoisonError},
};

/// Returns the [prefix](super::SearchedStore::prefix) of a store. `None`: the store is not searched.
pub type PrefixLookup = dyn Fn(&StorePath) -> Option<String> + Send + Sync;

/// A [`PrefixLookup`] and its results so far. Searches share it for as long as those stay the same.
pub struct StorePrefixes {
    lookup: Box<PrefixLookup>,
    /// By the address of the index's copy of the store's path.
    by_address: Mutex<HashMap<usize, StorePrefix>>,
}

struct StorePrefix {
    /// Keeps the address from being reused.
    _store: Arc<StorePath>,
    prefix: Option<Arc<str>>,
}

/// The stores with the best matches so far.
struct BestStores {
    /// By the rank of their best match, and their prefix.
    stores: BTreeMap<(Rank, Arc<str>), Arc<StorePath>>,
    ranks: HashMap<Arc<str>, Rank>,
    limit: usize,
}

impl StorePrefixes {
    pub fn new(lookup: Box<PrefixLookup>) -> Self {
        Self {
            lookup,
            by_address: Mutex::default(),
        }
    }
}

impl NameIndex {
    /// Updates the index and returns the sorted stores in which [`Self::fuzzy_search_with_metadata`] finds the same as in all,
    /// if it gets them in the order of their prefixes. It reads every name, so do not call it on an async thread.
    pub fn best_stores(
        &self,
        prefixes: &StorePrefixes,
        query: &FuzzyQuery,
        limit: usize,
        is_listed: &dyn Fn(&FullName) -> bool,
        is_metadata_readable: &dyn Fn(&FullName) -> bool,
    ) -> Result<QueryResult<Vec<Arc<StorePath>>>, IndexError> {
        let lock = || prefixes.by_address.lock().unwrap_or_else(PoisonError::into_inner);
        // A concurrent search does not wait, but fills a map of its own.
        let mut by_address = mem::take(&mut *lock());
        let mut best = BestStores {
            stores: BTreeMap::new(),
            ranks: HashMap::new(),
            // One more shows whether more secrets match.
            limit: limit.saturating_add(1),
        };
        let (common_query, mut path, mut start) = (query.for_any_store(), String::new(), 0);
        // The lock is released between batches, so that the index can follow writes.
        let (is_complete, name_count) = loop {
            let state = self.current()?;
            let table = state.names.table();
            if start >= table.slot_count() {
                break (state.is_complete(), state.names.len());
            }
            let entries = table.entries_in(start..start + Self::SCAN_BATCH);
            for entry in entries.filter(|entry| entry.deletion().is_none()) {
                let store = entry.store();
                let known_store =
                    by_address
                        .entry(Arc::as_ptr(store).addr())
                        .or_insert_with(|| StorePrefix {
                            _store: store.clone(),
                            prefix: (prefixes.lookup)(store).map(Arc::from),
                        });
                let Some(prefix) = &known_store.prefix else {
                    continue;
                };
                let mut store_query = None;
                let query = match &common_query {
                    Some(query) => query,
                    None => store_query.insert(query.for_store(prefix)),
                };
                path.clear();
                push_folded(&mut path, prefix);
                push_folded(&mut path, entry.name());
                let rank = query.rank(&path, entry.metadata());
                if let Some(rank) = rank.filter(|rank| best.would_keep(*rank, prefix)) {
                    let filters = (in_store(store, is_listed), in_store(store, is_metadata_readable));
                    if let Some((rank, _)) = visible_match(entry, rank, query, &path, filters.0, filters.1) {
                        best.insert(rank, prefix, store);
                    }
                }
            }
            start += Self::SCAN_BATCH;
        };
        // Otherwise most of its stores no longer have a secret.
        if by_address.len() <= 2 * name_count {
            *lock() = by_address;
        }
        let mut found = Vec::from_iter(best.stores.into_values());
        found.sort_unstable();
        Ok(QueryResult { found, is_complete })
    }
}

impl BestStores {
    fn would_keep(&self, rank: Rank, prefix: &str) -> bool {
        let (Some((best, _)), Some((worst, worst_prefix))) =
            (self.stores.keys().next(), self.stores.keys().next_back())
        else {
            return true;
        };
        (self.stores.len() < self.limit || (rank, prefix) < (*worst, &**worst_prefix))
            && (best.is_scattered || !rank.is_scattered)
            && self.ranks.get(prefix).is_none_or(|store_rank| rank < *store_rank)
    }

    fn insert(&mut self, rank: Rank, prefix: &Arc<str>, store: &Arc<StorePath>) {
        if !self.would_keep(rank, prefix) {
            return;
        }
        if let Some(old_rank) = self.ranks.insert(prefix.clone(), rank) {
            self.stores.remove(&(old_rank, prefix.clone()));
        }
        self.stores.insert((rank, prefix.clone()), store.clone());
        if self.stores.len() > self.limit
            && let Some(((_, prefix), _)) = self.stores.pop_last()
        {
            self.ranks.remove(&prefix);
        }
    }
}
