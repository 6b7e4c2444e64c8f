//! Reads candidates from the live log: the union of several index queries, in log order.

use conclave_cluster::{
    model::{AuditKey, AuditRecord},
    state::{AuditFilter, StateView},
};
use std::{
    cmp::{Reverse, max_by_key},
    collections::{BinaryHeap, VecDeque},
    io,
};

/// Merges the results of several filters. An entry that matches more than one is returned once.
pub(crate) struct LiveCandidates<'v> {
    view: &'v StateView,
    newest_first: bool,
    queries: Vec<Query>,
    /// The unfinished queries, by the rank of their positions.
    order: BinaryHeap<Reverse<(u128, usize)>>,
    page_entries: usize,
}

struct Query {
    filter: AuditFilter,
    buffer: VecDeque<(AuditKey, AuditRecord)>,
    /// Where its next page starts.
    next: Option<AuditKey>,
}

/// The maximum number of filters in one scan. With more, the scan uses fewer indexes.
pub(crate) const FILTERS_MAX: usize = 10_000;
/// The number of entries per batch.
const BATCH_ENTRIES: usize = 256;
/// The number of entries that all queries buffer together, unless that leaves each too few.
const BUFFERED_ENTRIES: usize = 16_384;

impl<'v> LiveCandidates<'v> {
    /// All filters must have the same period.
    pub(crate) fn new(
        view: &'v StateView,
        mut filters: Vec<AuditFilter>,
        mut start: AuditKey,
        newest_first: bool,
    ) -> io::Result<Self> {
        // Each page of a filter with a start time would search for that time again.
        if let Some(since_ms) = filters
            .first()
            .and_then(|filter| filter.since_ms)
            .filter(|_| !newest_first)
        {
            let period = AuditFilter {
                since_ms: Some(since_ms),
                ..AuditFilter::default()
            };
            match view.audit(&period, None, 1, false)?.records.first() {
                Some((first, _)) => start = start.max(*first),
                None => filters.clear(),
            }
            filters.iter_mut().for_each(|filter| filter.since_ms = None);
        }
        let query = |filter| Query {
            filter,
            buffer: VecDeque::new(),
            next: Some(start),
        };
        Ok(Self {
            view,
            newest_first,
            order: (0..filters.len())
                .map(|query_index| Reverse((rank(start, newest_first), query_index)))
                .collect(),
            page_entries: (BUFFERED_ENTRIES / filters.len().max(1)).clamp(4, BATCH_ENTRIES),
            queries: filters.into_iter().map(query).collect(),
        })
    }

    /// Where the next batch starts. `None` at the end.
    pub(crate) fn position(&self) -> Option<AuditKey> {
        let Reverse((_, query_index)) = self.order.peek()?;
        self.queries[*query_index].position()
    }

    /// Leaves out the entries before `position`, in the direction of the scan.
    pub(crate) fn skip_to(&mut self, position: AuditKey) {
        let rank = |key: AuditKey| rank(key, self.newest_first);
        self.order.clear();
        for (query_index, query) in self.queries.iter_mut().enumerate() {
            query.buffer.retain(|(key, _)| rank(*key) >= rank(position));
            query.next = query
                .next
                .map(|next| max_by_key(next, position, |key| rank(*key)));
            let start = query.position().map(|key| Reverse((rank(key), query_index)));
            self.order.extend(start);
        }
    }

    /// The next entries. The batch can be empty, but it always advances the position.
    pub(crate) fn next_batch(&mut self) -> io::Result<Vec<(AuditKey, AuditRecord)>> {
        let mut batch = Vec::<(AuditKey, AuditRecord)>::new();
        let (mut previous, mut pages) = (None, 0);
        while let Some(&Reverse((position, query_index))) = self.order.peek() {
            // A batch ends only between two keys, so that no entry is in two batches.
            if previous != Some(position) && (batch.len() >= BATCH_ENTRIES || pages > 0 && batch.is_empty()) {
                break;
            }
            previous = Some(position);
            self.order.pop();
            let query = &mut self.queries[query_index];
            match query.buffer.pop_front() {
                Some((key, _)) if batch.last().is_some_and(|(last, _)| *last == key) => {}
                Some(candidate) => batch.push(candidate),
                None => {
                    let page =
                        self.view
                            .audit(&query.filter, query.next, self.page_entries, self.newest_first)?;
                    (query.buffer, query.next) = (page.records.into(), page.next);
                    pages += 1;
                }
            }
            if let Some(key) = query.position() {
                self.order
                    .push(Reverse((rank(key, self.newest_first), query_index)));
            }
        }
        Ok(batch)
    }
}

impl Query {
    /// No result that is still to come precedes this key.
    fn position(&self) -> Option<AuditKey> {
        self.buffer.front().map(|(key, _)| *key).or(self.next)
    }
}

/// A number that increases in the direction of the scan.
fn rank(key: AuditKey, newest_first: bool) -> u128 {
    if newest_first {
        !key_bits(key)
    } else {
        key_bits(key)
    }
}

/// A key as a number in the same order.
pub(crate) fn key_bits(key: AuditKey) -> u128 {
    (u128::from(key.index) << 48) | (u128::from(key.position) << 16) | u128::from(key.step)
}

pub(crate) fn key_of_bits(bits: u128) -> AuditKey {
    AuditKey {
        index: (bits >> 48) as u64,
        position: (bits >> 16) as u32,
        step: bits as u16,
    }
}
