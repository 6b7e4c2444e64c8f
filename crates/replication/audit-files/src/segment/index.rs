//! The cached part of a segment file: its layout, page index and filter.

use super::{
    FOOTER_BYTES, KEY_BYTES, POSTING_BYTES, POSTINGS_PER_PAGE, StoredKey, TABLE_ROW_BYTES, TITLE,
    filter::KeyFilter,
};
use crate::{
    AuditFile,
    part::{self, CHECKSUM_BYTES, Fields, stored_bytes},
};
use std::{
    io,
    ops::{Range, RangeInclusive},
};

/// What a cached index takes in addition to its page index and filter: itself, and its entry in the cache.
const OVERHEAD_BYTES: usize = 256;

/// Locates the parts of a segment file.
pub(crate) struct SegmentIndex {
    pub(super) blocks: u32,
    pub(super) filter: KeyFilter,
    table_offset: u64,
    postings: usize,
    /// The first key of each page of postings.
    first_keys: Vec<StoredKey>,
}

impl SegmentIndex {
    pub(super) fn load(file: &AuditFile) -> io::Result<Self> {
        let (footer, footer_offset) = part::read_footer(file, TITLE, FOOTER_BYTES)?;
        let mut fields = Fields(&footer);
        let (table_offset, blocks) = (fields.u64(), fields.u32());
        let (postings, filter_bytes) = (fields.u32() as usize, fields.u32() as usize);

        let pages = postings.div_ceil(POSTINGS_PER_PAGE);
        let table_bytes = u64::from(blocks) * stored_bytes(TABLE_ROW_BYTES);
        let postings_bytes = postings as u64 * POSTING_BYTES as u64 + (pages * CHECKSUM_BYTES) as u64;
        let page_index_offset = table_offset.saturating_add(table_bytes + postings_bytes);
        let filter_offset = page_index_offset.saturating_add(stored_bytes(pages * KEY_BYTES));
        if filter_offset.saturating_add(stored_bytes(filter_bytes)) != footer_offset {
            return Err(file.corruption_error("its footer does not match its size"));
        }
        let page_index = part::read(file, page_index_offset, pages * KEY_BYTES)?;
        let mut fields = Fields(&page_index);
        Ok(Self {
            blocks,
            filter: KeyFilter(part::read(file, filter_offset, filter_bytes)?),
            table_offset,
            postings,
            first_keys: (0..pages).map(|_| StoredKey::decode(&mut fields)).collect(),
        })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.filter.0.len() + size_of_val(self.first_keys.as_slice())
    }

    /// The offset of a block's row. The postings follow the last row.
    pub(super) fn row_offset(&self, block: u32) -> u64 {
        self.table_offset + u64::from(block) * stored_bytes(TABLE_ROW_BYTES)
    }

    /// The pages that can have postings of these keys. A key's postings can begin before the first page that
    /// starts with it.
    pub(super) fn pages_with(&self, keys: &RangeInclusive<StoredKey>) -> Range<usize> {
        let before = self.first_keys.partition_point(|first| first < keys.start());
        before.saturating_sub(1)..self.first_keys.partition_point(|first| first <= keys.end())
    }

    /// The offset of a page, and its number of postings.
    pub(super) fn page(&self, page: usize) -> (u64, usize) {
        let offset =
            self.row_offset(self.blocks) + page as u64 * stored_bytes(POSTINGS_PER_PAGE * POSTING_BYTES);
        (
            offset,
            POSTINGS_PER_PAGE.min(self.postings - page * POSTINGS_PER_PAGE),
        )
    }
}
