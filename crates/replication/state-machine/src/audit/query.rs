//! Audit log queries: runs a filter against the legacy entries and the segments, and returns one page.

use super::{AuditFilter, AuditPage, legacy_query, segments};
use crate::{
    model::{AuditKey, AuditRecord},
    state::{Direction, Rows, StateView, Table},
};
use std::io;

/// The budget of one page, in reads that each cost about as much as a RocksDB seek. A page that is cut short
/// says where to resume.
const READS_PER_PAGE: usize = 200_000;

impl StateView {
    /// Up to `limit` matching audit entries, starting at `from`. Newest first if `is_descending`.
    pub fn audit(
        &self,
        filter: &AuditFilter,
        from: Option<AuditKey>,
        limit: usize,
        is_descending: bool,
    ) -> io::Result<AuditPage> {
        let direction = if is_descending {
            Direction::Descending
        } else {
            Direction::Ascending
        };
        let mut page = PageBuilder::new(limit, READS_PER_PAGE);
        let next = fill_page(self, filter, from, direction, &mut page)?;
        Ok(AuditPage {
            records: page.records,
            next,
        })
    }

    /// An audit entry, if it exists and is not pruned.
    pub fn audit_record(&self, key: AuditKey) -> io::Result<Option<AuditRecord>> {
        let set = self.audit_segments();
        if set.meta().is_none_or(|meta| key.index < meta.first_index) {
            return self.get(Table::Audit, &key.to_key());
        }
        if self.meta().audit.is_pruned(key.index) {
            return Ok(None);
        }
        match set.block_at(key.index)? {
            Some(block) => segments::query::record_in(&block, key),
            None => Ok(None),
        }
    }
}

/// A page that is being filled, and its budget.
pub(crate) struct PageBuilder {
    records: Vec<(AuditKey, AuditRecord)>,
    limit: usize,
    reads: usize,
    reads_max: usize,
}

impl PageBuilder {
    fn new(limit: usize, reads_max: usize) -> Self {
        Self {
            records: Vec::new(),
            limit,
            reads: 0,
            reads_max,
        }
    }

    /// Adds an audit entry. Returns false if the page is already full.
    pub(super) fn try_push(&mut self, key: AuditKey, record: AuditRecord) -> bool {
        let fits = self.records.len() < self.limit;
        if fits {
            self.records.push((key, record));
        }
        fits
    }

    pub(super) fn entry_count(&self) -> usize {
        self.records.len()
    }

    pub(super) fn count_reads(&mut self, reads: usize) {
        self.reads = self.reads.saturating_add(reads);
    }

    pub(super) fn is_over_budget(&self) -> bool {
        self.reads > self.reads_max
    }
}

/// Adds the matching audit entries to the page, and returns where the next page starts.
fn fill_page(
    view: &StateView,
    filter: &AuditFilter,
    from: Option<AuditKey>,
    direction: Direction,
    page: &mut PageBuilder,
) -> io::Result<Option<AuditKey>> {
    let set = view.audit_segments();
    let Some(first_index) = set.meta().map(|meta| meta.first_index) else {
        return legacy_query::fill_page(view, filter, from, direction, page);
    };
    let starts_after_a_block = |since_ms: u64| set.partition_point(|extent| extent.first_ms < since_ms) > 0;
    let may_match_legacy = !view.meta().audit.is_pruned(first_index.saturating_sub(1))
        && !filter.since_ms.is_some_and(starts_after_a_block);
    match direction {
        Direction::Ascending => {
            if may_match_legacy
                && from.is_none_or(|from| from.index < first_index)
                && let Some(next) = legacy_query::fill_page(view, filter, from, direction, page)?
            {
                return Ok(Some(next));
            }
            segments::query::fill_page(view, filter, from, direction, page)
        }
        Direction::Descending => match segments::query::fill_page(view, filter, from, direction, page)? {
            None if may_match_legacy => legacy_query::fill_page(view, filter, from, direction, page),
            next => Ok(next),
        },
    }
}

/// The first possible audit key of a Raft entry in the scan direction.
pub(super) fn first_key_of_entry(index: u64, direction: Direction) -> AuditKey {
    match direction {
        Direction::Ascending => AuditKey {
            index,
            position: 0,
            step: 0,
        },
        Direction::Descending => AuditKey {
            index,
            position: u32::MAX,
            step: u16::MAX,
        },
    }
}

#[cfg(test)]
mod tests;
