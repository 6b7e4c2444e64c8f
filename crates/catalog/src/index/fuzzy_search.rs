//! Finds the best matches of a [`FuzzyQuery`] in several stores, in one pass over their names.

use super::{
    FuzzyQuery, IndexError, ListedSecret, NameIndex, QueryResult, fuzzy_query::push_folded, in_store,
    sorted::successor, table::FoundEntry,
};
use conclave_types::name::{FullName, StorePath};
use std::collections::BTreeMap;

/// A store to search.
#[derive(Clone)]
pub struct SearchedStore {
    pub store: StorePath,
    /// What precedes its names in the paths that the query is matched against.
    pub prefix: String,
}

/// The best matches first. Equal ones are in the order of the stores, and then of their names.
pub struct FuzzyPage {
    /// Each secret, with the position of its store in the request.
    pub secrets: Vec<(usize, ListedSecret)>,
    /// Whether more secrets match.
    pub has_more: bool,
}

impl NameIndex {
    /// Updates the index and returns the `limit` best matches whose names pass `filter`, with their versions as of state time
    /// `now_ms` or later. It reads every name, so do not call it on an async thread.
    pub fn fuzzy_search(
        &self,
        stores: &[SearchedStore],
        query: &FuzzyQuery,
        limit: usize,
        filter: impl Fn(&FullName) -> bool,
        now_ms: u64,
    ) -> Result<QueryResult<FuzzyPage>, IndexError> {
        // Keyed by rank and scan order. One extra result shows whether more match.
        let mut best = BTreeMap::<((usize, usize), usize), FoundEntry>::new();
        let (mut scan_order, mut is_complete) = (0, true);
        for SearchedStore { store, prefix } in stores {
            let (mut is_visible, mut path) = (in_store(store, &filter), String::new());
            push_folded(&mut path, prefix);
            let prefix_bytes = path.len();
            let mut resume_at = Some(String::new());
            // The lock is released between batches, so that the index can follow writes.
            while let Some(from) = resume_at.take() {
                let state = self.current()?;
                is_complete = state.is_complete();
                let Some(store_view) = state.names.present(store) else {
                    break;
                };
                let mut last = None;
                for entry in store_view.by_name().starting_at(&from).take(Self::SCAN_BATCH) {
                    (last, scan_order) = (Some(entry), scan_order + 1);
                    path.truncate(prefix_bytes);
                    push_folded(&mut path, entry.name());
                    let Some(key) = query.rank(&path).map(|rank| (rank, scan_order)) else {
                        continue;
                    };
                    // The filter evaluates policies, so it runs only for names that would be kept.
                    let is_among_best =
                        best.len() <= limit || best.last_key_value().is_some_and(|(worst, _)| key < *worst);
                    if is_among_best && let Some(hit) = entry.to_found_if(&mut is_visible) {
                        best.insert(key, hit);
                        if best.len() > limit + 1 {
                            best.pop_last();
                        }
                    }
                }
                resume_at = last.map(|entry| successor(entry.name()));
            }
        }
        let has_more = best.len() > limit;
        let entries = self.with_versions(best.into_values().take(limit).collect(), now_ms)?;
        let secrets = entries.filter_map(|(entry, summary)| {
            let position = stores
                .iter()
                .position(|candidate| candidate.store == *entry.store)?;
            let secret = ListedSecret {
                name: entry.name.clone(),
                versions: summary.versions,
            };
            Some((position, secret))
        });
        Ok(QueryResult {
            found: FuzzyPage {
                secrets: secrets.collect(),
                has_more,
            },
            is_complete,
        })
    }
}
