//! The part of an audit log query that reads segments.
//!
//! A segment's index lists the blocks that have a key. A query intersects those lists, one per condition of its
//! filter, and decodes only the blocks that remain. Keys can collide and a block has many entries, so each entry
//! is checked against the filter again.
//!
//! The page's budget pays for index lookups and for blocks without a match. The page's limit bounds the other
//! blocks, so a filter with one condition fills its page however large the blocks are.

use super::{
    Block, Segment, identity_index_key, kind_index_key, lease_index_key, name_key_index_key,
    principal_index_key,
};
use crate::{
    audit::{
        AuditFilter, NameKeyPath, UNKNOWN_IDENTITY,
        query::{PageBuilder, first_key_of_entry},
    },
    model::{AuditKey, AuditRecord, NameHmac},
    state::{AuditMeta, Direction, Rows, StateView},
};
use conclave_audit_files::IndexKey;
use std::{io, ops::Range};

/// How many bytes of a block count as one read of the page's budget.
const BLOCK_BYTES_PER_READ: u64 = 4 * 1024;

/// Adds the matching entries of the segments to the page, starting at `from`. Returns where the next page starts,
/// or `None` if no entry is left in the segments.
pub(crate) fn fill_page(
    view: &StateView,
    filter: &AuditFilter,
    from: Option<AuditKey>,
    direction: Direction,
    page: &mut PageBuilder,
) -> io::Result<Option<AuditKey>> {
    let query = Query {
        filter,
        conditions: conditions(filter),
        audit: view.meta().audit,
        from,
        direction,
    };
    let set = view.audit_segments();
    let start = set.partition_point(|extent| query.is_before(extent.last_index, extent.last_ms));
    let end = set.partition_point(|extent| !query.is_after(extent.first_index, extent.first_ms));
    for number in in_order(start..end, direction) {
        if let Some(next) = query.read_segment(&set.get(number), page)? {
            return Ok(Some(next));
        }
    }
    Ok(None)
}

/// The audit entry with this key in its Raft entry's block.
pub(crate) fn record_in(block: &Block, key: AuditKey) -> io::Result<Option<AuditRecord>> {
    let position = position_from(block, key)?;
    if position == entry_count(block) || block.key_at(position)? != key {
        return Ok(None);
    }
    Ok(Some(block.entry(position)?.record))
}

/// The position of a block's first entry at or after `key`, or the number of its entries if there is none.
pub(crate) fn position_from(block: &Block, key: AuditKey) -> io::Result<usize> {
    count_leading(block, |entry_key| entry_key < key)
}

/// A filter, prepared for one page.
struct Query<'f> {
    filter: &'f AuditFilter,
    /// A block can match only if it has a key of each list.
    conditions: Vec<Vec<IndexKey>>,
    /// Says which blocks are pruned. They stay in their segments for a while.
    audit: AuditMeta,
    from: Option<AuditKey>,
    direction: Direction,
}

impl Query<'_> {
    /// Whether a block is before the query's range.
    fn is_before(&self, index: u64, time_ms: u64) -> bool {
        self.audit.is_pruned(index)
            || (self.direction == Direction::Ascending && self.from.is_some_and(|from| index < from.index))
            || self.filter.since_ms.is_some_and(|since_ms| time_ms < since_ms)
    }

    /// Whether a block is after the query's range.
    fn is_after(&self, index: u64, time_ms: u64) -> bool {
        (self.direction == Direction::Descending && self.from.is_some_and(|from| index > from.index))
            || self.filter.until_ms.is_some_and(|until_ms| time_ms >= until_ms)
    }

    /// Adds a segment's matches to the page. Returns where the next page starts, if this one ends here.
    fn read_segment(&self, segment: &Segment, page: &mut PageBuilder) -> io::Result<Option<AuditKey>> {
        if segment.is_lost() {
            return Ok(None);
        }
        let extent = segment.extent();
        if page.is_over_budget() {
            return Ok(Some(self.resume_at(match self.direction {
                Direction::Ascending => extent.first_index,
                Direction::Descending => extent.last_index,
            })));
        }
        match self.candidates(segment, page)? {
            None => self.read_blocks(segment, self.block_range(segment)?, page),
            Some(blocks) if blocks.is_empty() => Ok(None),
            Some(mut blocks) => {
                let range = self.block_range(segment)?;
                blocks.retain(|number| range.contains(number));
                self.read_blocks(segment, blocks.into_iter(), page)
            }
        }
    }

    /// The blocks that meet all conditions according to the index, ascending. `None` if there is no condition.
    fn candidates(&self, segment: &Segment, page: &mut PageBuilder) -> io::Result<Option<Vec<u32>>> {
        let mut candidates: Option<Vec<u32>> = None;
        for keys in &self.conditions {
            page.count_reads(1);
            let mut blocks = Vec::new();
            for key in keys {
                blocks.extend(segment.blocks_with(*key)?);
            }
            blocks.sort_unstable();
            blocks.dedup();
            if let Some(candidates) = &candidates {
                blocks.retain(|number| candidates.binary_search(number).is_ok());
            }
            if candidates.insert(blocks).is_empty() {
                break;
            }
        }
        Ok(candidates)
    }

    /// The segment's blocks in the query's range. Only the first and the last segment need a search.
    fn block_range(&self, segment: &Segment) -> io::Result<Range<u32>> {
        let extent = segment.extent();
        let mut range = 0..extent.blocks;
        if self.is_before(extent.first_index, extent.first_ms) {
            range.start = segment.partition_point(|block| self.is_before(block.index, block.time_ms))?;
        }
        if self.is_after(extent.last_index, extent.last_ms) {
            range.end = segment.partition_point(|block| !self.is_after(block.index, block.time_ms))?;
        }
        Ok(range)
    }

    fn read_blocks(
        &self,
        segment: &Segment,
        block_numbers: impl DoubleEndedIterator<Item = u32>,
        page: &mut PageBuilder,
    ) -> io::Result<Option<AuditKey>> {
        for number in in_order(block_numbers, self.direction) {
            if page.is_over_budget() {
                return Ok(Some(self.resume_at(segment.summary(number)?.index)));
            }
            let block = segment.block(number)?;
            let count_before = page.entry_count();
            if let Some(next) = self.read_block(&block, page)? {
                return Ok(Some(next));
            }
            if page.entry_count() == count_before {
                page.count_reads(1 + (block.summary().entry_bytes / BLOCK_BYTES_PER_READ) as usize);
            }
        }
        Ok(None)
    }

    fn read_block(&self, block: &Block, page: &mut PageBuilder) -> io::Result<Option<AuditKey>> {
        let from = self.from.filter(|from| from.index == block.summary().index);
        let positions = match (from, self.direction) {
            (None, _) => 0..entry_count(block),
            (Some(from), Direction::Ascending) => position_from(block, from)?..entry_count(block),
            (Some(from), Direction::Descending) => 0..count_leading(block, |key| key <= from)?,
        };
        for position in in_order(positions, self.direction) {
            let entry = block.entry(position)?;
            if self.filter.matches(&entry.record) && self.matches_identities(entry.identities.as_deref()) {
                let key = block.key(&entry);
                if !page.try_push(key, entry.record) {
                    return Ok(Some(key));
                }
            }
        }
        Ok(None)
    }

    fn matches_identities(&self, identities: Option<&[NameHmac]>) -> bool {
        let filter_identities = &self.filter.identities;
        let is_match =
            |identity: &NameHmac| *identity == UNKNOWN_IDENTITY || filter_identities.contains(identity);
        filter_identities.is_empty() || identities.is_none_or(|identities| identities.iter().any(is_match))
    }

    /// Where a page starts that continues at this Raft entry. It never goes back behind `from`.
    fn resume_at(&self, index: u64) -> AuditKey {
        let key = first_key_of_entry(index, self.direction);
        self.from.map_or(key, |from| match self.direction {
            Direction::Ascending => key.max(from),
            Direction::Descending => key.min(from),
        })
    }
}

/// The index keys of each condition of the filter. The usually rarest come first, because a segment without
/// one of them needs no further lookup.
fn conditions(filter: &AuditFilter) -> Vec<Vec<IndexKey>> {
    let mut conditions = Vec::new();
    if let Some(name_key) = filter.place {
        conditions.push(vec![name_key_index_key(NameKeyPath::of(name_key))]);
    }
    if let Some(lease) = filter.lease {
        conditions.push(vec![lease_index_key(lease)]);
    }
    if !filter.identities.is_empty() {
        let identities = filter.identities.iter().copied().chain([UNKNOWN_IDENTITY]);
        conditions.push(identities.map(identity_index_key).collect());
    }
    if let Some(principal) = filter.principal {
        conditions.push(vec![principal_index_key(principal)]);
    }
    if filter.restricts_kind() {
        let keys = filter
            .kinds()
            .map(|(action, outcome)| kind_index_key(action, outcome));
        conditions.push(keys.collect());
    }
    conditions
}

/// How many of a block's entries are leading ones, by binary search over their keys.
fn count_leading(block: &Block, is_leading: impl Fn(AuditKey) -> bool) -> io::Result<usize> {
    let (mut low, mut high) = (0, entry_count(block));
    while low < high {
        let middle = low + (high - low) / 2;
        if is_leading(block.key_at(middle)?) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

fn entry_count(block: &Block) -> usize {
    block.summary().entries as usize
}

fn in_order<I: DoubleEndedIterator>(mut items: I, direction: Direction) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || match direction {
        Direction::Ascending => items.next(),
        Direction::Descending => items.next_back(),
    })
}
