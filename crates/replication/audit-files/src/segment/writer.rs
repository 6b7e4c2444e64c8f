//! Writes a segment file.

use super::{
    BlockSummary, IndexKey, POSTING_BYTES, POSTINGS_PER_PAGE, StoredKey, TITLE, TableRow, filter::KeyFilter,
};
use crate::part::PartWriter;
use std::io::{self, Write};

/// Streams blocks into a segment file. It keeps only their summaries and keys in memory.
pub struct SegmentWriter<'w> {
    parts: PartWriter<'w>,
    table: Vec<TableRow>,
    postings: Vec<(StoredKey, u32)>,
}

impl<'w> SegmentWriter<'w> {
    /// Writes the title.
    pub fn new(out: &'w mut dyn Write) -> io::Result<Self> {
        Ok(Self {
            parts: PartWriter::new(out, TITLE)?,
            table: Vec::new(),
            postings: Vec::new(),
        })
    }

    /// Appends a block. The order and repetition of its keys do not matter.
    pub fn add(&mut self, summary: BlockSummary, block: &[u8], keys: &[IndexKey]) -> io::Result<()> {
        let number = to_u32(self.table.len())?;
        self.table.push(TableRow {
            summary,
            offset: self.parts.offset(),
            length: to_u32(block.len())?,
        });
        let postings = keys.iter().map(|key| (StoredKey::new(key.kind, key.key), number));
        self.postings.extend(postings);
        self.parts.write(block)
    }

    /// Writes the block table, the index and the footer.
    pub fn finish(mut self) -> io::Result<()> {
        let table_offset = self.parts.offset();
        for row in &self.table {
            self.parts.write(&row.encode())?;
        }

        self.postings.sort_unstable();
        self.postings.dedup();
        let mut page_index = Vec::new();
        for postings in self.postings.chunks(POSTINGS_PER_PAGE) {
            postings[0].0.encode_into(&mut page_index);
            let mut page = Vec::with_capacity(postings.len() * POSTING_BYTES);
            for (key, block) in postings {
                key.encode_into(&mut page);
                page.extend_from_slice(&block.to_be_bytes());
            }
            self.parts.write(&page)?;
        }
        self.parts.write(&page_index)?;

        let mut keys: Vec<StoredKey> = self.postings.iter().map(|(key, _)| *key).collect();
        keys.dedup();
        let KeyFilter(filter) = KeyFilter::of(&keys);
        self.parts.write(&filter)?;

        let mut footer = table_offset.to_be_bytes().to_vec();
        for count in [self.table.len(), self.postings.len(), filter.len()] {
            footer.extend_from_slice(&to_u32(count)?.to_be_bytes());
        }
        self.parts.write(&footer)
    }
}

fn to_u32(count: usize) -> io::Result<u32> {
    u32::try_from(count)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "the audit segment is too large"))
}
