//! Finds the best matches of a [`FuzzyQuery`] in several stores, in one pass over their names.

use super::{
    FuzzyQuery, IndexError, ListedSecret, MatchReason, NameIndex, QueryResult,
    fuzzy_query::{Rank, StoreQuery, push_folded},
    in_store,
    sorted::successor,
    table::{EntryRef, FoundEntry},
};
use conclave_types::name::{FullName, SecretName, StorePath};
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
    /// Why each of `secrets` matches, in the same order.
    pub reasons: Vec<MatchReason>,
    /// Whether more secrets match.
    pub has_more: bool,
}

impl NameIndex {
    /// Like [`Self::fuzzy_search_with_metadata`], but it matches only paths.
    pub fn fuzzy_search(
        &self,
        stores: &[SearchedStore],
        query: &FuzzyQuery,
        limit: usize,
        filter: impl Fn(&FullName) -> bool,
        now_ms: u64,
    ) -> Result<QueryResult<FuzzyPage>, IndexError> {
        self.fuzzy_search_with_metadata(stores, query, limit, &filter, &|_| false, now_ms)
    }

    /// Updates the index and returns the `limit` best matches among the names that are listed, with their versions as of
    /// state time `now_ms` or later. Scattered matches are returned only if there are no others. Metadata that is not
    /// readable has no effect on the result. It reads every name, so do not call it on an async thread.
    pub fn fuzzy_search_with_metadata(
        &self,
        stores: &[SearchedStore],
        query: &FuzzyQuery,
        limit: usize,
        is_listed: &dyn Fn(&FullName) -> bool,
        is_metadata_readable: &dyn Fn(&FullName) -> bool,
        now_ms: u64,
    ) -> Result<QueryResult<FuzzyPage>, IndexError> {
        let mut best = BestMatches {
            entries: BTreeMap::new(),
            limit,
        };
        let (mut scan_order, mut is_complete) = (0, true);
        let (mut path, mut hit_positions) = (String::new(), BTreeMap::<&StorePath, usize>::new());
        for (position, SearchedStore { store, prefix }) in stores.iter().enumerate() {
            let (mut is_listed, mut is_readable) =
                (in_store(store, is_listed), in_store(store, is_metadata_readable));
            let query = query.for_store(prefix);
            path.clear();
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
                let (mut last, batch_end) = (None, scan_order + Self::SCAN_BATCH);
                for entry in store_view.by_name().starting_at(&from).take(Self::SCAN_BATCH) {
                    (last, scan_order) = (Some(entry), scan_order + 1);
                    path.truncate(prefix_bytes);
                    push_folded(&mut path, entry.name());
                    // The filters evaluate policies, so they run only for secrets that would be kept at their best rank.
                    let rank = query.rank(&path, entry.metadata());
                    if let Some(rank) = rank.filter(|rank| best.would_keep(*rank))
                        && let Some((rank, hit)) =
                            visible_match(entry, rank, &query, &path, &mut is_listed, &mut is_readable)
                    {
                        best.insert(rank, scan_order, hit);
                        hit_positions.entry(store).or_insert(position);
                    }
                }
                if scan_order == batch_end {
                    resume_at = last.map(|entry| successor(entry.name()));
                }
            }
        }
        let (hits, has_more) = best.finish();
        let mut page = FuzzyPage {
            secrets: Vec::new(),
            reasons: Vec::new(),
            has_more,
        };
        for (entry, summary) in self.with_versions(hits, now_ms)? {
            let Some(&position) = hit_positions.get(&*entry.store) else {
                continue;
            };
            let prefix = &stores[position].prefix;
            let path = format!("{prefix}{}", entry.name.as_str());
            page.reasons
                .push(query.for_store(prefix).reason(&path, entry.metadata()));
            let secret = ListedSecret {
                name: entry.name,
                versions: summary.versions,
            };
            page.secrets.push((position, secret));
        }
        Ok(QueryResult {
            found: page,
            is_complete,
        })
    }
}

/// A match as the caller may see it, after its rank without the metadata that the caller may not read.
pub(super) fn visible_match(
    entry: EntryRef<'_>,
    mut rank: Rank,
    query: &StoreQuery<'_>,
    path: &str,
    is_listed: impl FnOnce(&SecretName) -> bool,
    is_readable: impl FnOnce(&SecretName) -> bool,
) -> Option<(Rank, FoundEntry)> {
    let mut hit = entry.to_found_if(is_listed)?;
    if hit.entry.metadata.is_some() && !is_readable(&hit.entry.name) {
        (hit.entry.metadata, rank) = (None, query.rank(path, None)?);
    }
    Some((rank, hit))
}

/// The best matches so far. One more than `limit` shows whether more match.
struct BestMatches {
    /// Keyed by rank and scan order.
    entries: BTreeMap<(Rank, usize), FoundEntry>,
    limit: usize,
}

impl BestMatches {
    /// Whether a match that is scanned after all others would be among the best.
    fn would_keep(&self, rank: Rank) -> bool {
        let is_full = self.entries.len() > self.limit;
        let is_worst = self
            .entries
            .last_key_value()
            .is_some_and(|((worst, _), _)| rank >= *worst);
        !(is_full && is_worst || rank.is_scattered && self.has_close_match())
    }

    fn has_close_match(&self) -> bool {
        self.entries
            .first_key_value()
            .is_some_and(|((best, _), _)| !best.is_scattered)
    }

    fn insert(&mut self, rank: Rank, scan_order: usize, hit: FoundEntry) {
        self.entries.insert((rank, scan_order), hit);
        if self.entries.len() > self.limit.saturating_add(1) {
            self.entries.pop_last();
        }
    }

    /// The matches, best first, and whether there are more.
    fn finish(mut self) -> (Vec<FoundEntry>, bool) {
        if self.has_close_match() {
            self.entries.retain(|(rank, _), _| !rank.is_scattered);
        }
        let has_more = self.entries.len() > self.limit;
        (self.entries.into_values().take(self.limit).collect(), has_more)
    }
}
