//! Reads a segment file.

use super::{
    BlockSummary, IndexKey, IndexKind, POSTING_BYTES, SegmentIndex, StoredKey, TABLE_ROW_BYTES, TableRow,
};
use crate::{
    AuditFile,
    part::{self, Fields},
};
use std::{io, ops::RangeInclusive, sync::Arc};

/// Reads the blocks of a segment file, which are numbered from 0, and finds them by key.
#[derive(Clone, Debug)]
pub struct SegmentReader {
    file: Arc<AuditFile>,
}

impl SegmentReader {
    /// Does no I/O, so a corrupt file is noticed when it is read.
    pub fn new(file: Arc<AuditFile>) -> Self {
        Self { file }
    }

    /// The file that this reads.
    pub fn file(&self) -> &Arc<AuditFile> {
        &self.file
    }

    /// The number of blocks.
    pub fn block_count(&self) -> io::Result<u32> {
        Ok(self.index()?.blocks)
    }

    /// A block's summary, in one read.
    pub fn summary(&self, number: u32) -> io::Result<BlockSummary> {
        Ok(self.table_row(number)?.summary)
    }

    /// A block's bytes, in two reads.
    pub fn block(&self, number: u32) -> io::Result<Vec<u8>> {
        let row = self.table_row(number)?;
        part::read(&self.file, row.offset, row.length as usize)
    }

    /// The blocks that have a key, in ascending order.
    pub fn blocks_with(&self, key: IndexKey) -> io::Result<Vec<u32>> {
        let (index, key) = (self.index()?, StoredKey::new(key.kind, key.key));
        if !index.filter.may_contain(key) {
            return Ok(Vec::new());
        }
        self.search(&index, &(key..=key))
    }

    /// The blocks that have a key in a range, ascending and distinct.
    pub fn blocks_with_range(&self, kind: IndexKind, keys: RangeInclusive<u64>) -> io::Result<Vec<u32>> {
        let keys = StoredKey::new(kind, *keys.start())..=StoredKey::new(kind, *keys.end());
        let index = self.index()?;
        self.search(&index, &keys)
    }

    fn search(&self, index: &SegmentIndex, keys: &RangeInclusive<StoredKey>) -> io::Result<Vec<u32>> {
        let mut blocks = Vec::new();
        for page in index.pages_with(keys) {
            let (offset, postings) = index.page(page);
            let page = part::read(&self.file, offset, postings * POSTING_BYTES)?;
            let mut fields = Fields(&page);
            for _ in 0..postings {
                let (key, block) = (StoredKey::decode(&mut fields), fields.u32());
                if keys.contains(&key) {
                    self.check_exists(index, block)?;
                    blocks.push(block);
                }
            }
        }
        blocks.sort_unstable();
        blocks.dedup();
        Ok(blocks)
    }

    fn table_row(&self, number: u32) -> io::Result<TableRow> {
        let index = self.index()?;
        self.check_exists(&index, number)?;
        let row = part::read(&self.file, index.row_offset(number), TABLE_ROW_BYTES)?;
        Ok(TableRow::decode(&mut Fields(&row)))
    }

    fn check_exists(&self, index: &SegmentIndex, number: u32) -> io::Result<()> {
        if number >= index.blocks {
            return Err(self.file.corruption_error(&format!("it has no block {number}")));
        }
        Ok(())
    }

    fn index(&self) -> io::Result<Arc<SegmentIndex>> {
        let (cache, key) = self.file.cache();
        cache.index(key, || SegmentIndex::load(&self.file))
    }
}
