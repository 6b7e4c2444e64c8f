//! Sorted tables: rows of a fixed size, strictly ascending by their first 32 bytes, the *path*. A path's first
//! 8 bytes are its *prefix*.
//!
//! | parts | bytes of each, without its checksum |
//! |---|---|
//! | title | `conclave audit table 1\n` |
//! | pages | as many rows as fit into 1,200 bytes; the last page may have fewer |
//! | page index | the prefix of each page's first row |
//! | footer | the number of rows (8) and the size of a row (4) |

use crate::{
    AuditFile,
    part::{self, CHECKSUM_BYTES, Fields, PartWriter, stored_bytes},
};
use std::{
    fmt,
    fs::File,
    io::{self, Write},
    ops::{Range, RangeInclusive},
    sync::Arc,
};

const TITLE: &[u8] = b"conclave audit table 1\n";
const PATH_BYTES: usize = 32;
const PREFIX_BYTES: usize = 8;
/// Pages are small, because a lookup copies and checksums a whole one.
const PAGE_BYTES_MAX: usize = 1200;
const FOOTER_BYTES: usize = 12;
/// How many pages a scan reads at a time.
const PAGES_PER_READ: usize = if cfg!(test) { 3 } else { 256 };

/// Streams rows of `ROW` bytes into a table.
pub struct SortedTableWriter<'w, const ROW: usize> {
    parts: PartWriter<'w>,
    page: Vec<u8>,
    page_index: Vec<u8>,
    last_path: [u8; PATH_BYTES],
    rows: u64,
}

/// Reads a table with rows of `ROW` bytes. It keeps its own descriptor and page index, so it takes no lock.
pub struct SortedTable<const ROW: usize> {
    file: Arc<AuditFile>,
    descriptor: File,
    rows: u64,
    /// The prefix of each page's first row.
    first_prefixes: Vec<u64>,
}

impl<'w, const ROW: usize> SortedTableWriter<'w, ROW> {
    /// Writes the title.
    pub fn new(out: &'w mut dyn Write) -> io::Result<Self> {
        Ok(Self {
            parts: PartWriter::new(out, TITLE)?,
            page: Vec::with_capacity(PAGE_BYTES_MAX),
            page_index: Vec::new(),
            last_path: [0; PATH_BYTES],
            rows: 0,
        })
    }

    /// Appends a row.
    ///
    /// # Errors
    /// `InvalidInput` if its path is not above the previous row's.
    pub fn add(&mut self, row: &[u8; ROW]) -> io::Result<()> {
        let path = path_of(row);
        if self.rows > 0 && *path <= self.last_path {
            let message = "the rows of an audit table are not strictly ascending";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        self.last_path = *path;
        self.rows += 1;
        self.page.extend_from_slice(row);
        if self.page.len() == SortedTable::<ROW>::ROWS_PER_PAGE * ROW {
            self.write_page()?;
        }
        Ok(())
    }

    /// Writes the page index and the footer, and returns the number of rows.
    pub fn finish(mut self) -> io::Result<u64> {
        if !self.page.is_empty() {
            self.write_page()?;
        }
        self.parts.write(&self.page_index)?;
        let footer = [&self.rows.to_be_bytes()[..], &(ROW as u32).to_be_bytes()].concat();
        self.parts.write(&footer)?;
        Ok(self.rows)
    }

    fn write_page(&mut self) -> io::Result<()> {
        self.page_index.extend_from_slice(&self.page[..PREFIX_BYTES]);
        self.parts.write(&self.page)?;
        self.page.clear();
        Ok(())
    }
}

impl<const ROW: usize> SortedTable<ROW> {
    const ROWS_PER_PAGE: usize = {
        assert!(PATH_BYTES <= ROW && ROW <= PAGE_BYTES_MAX);
        PAGE_BYTES_MAX / ROW
    };
    /// The size of a full page with its checksum.
    const STORED_PAGE_BYTES: usize = Self::ROWS_PER_PAGE * ROW + CHECKSUM_BYTES;

    /// Opens the file and reads its page index.
    pub fn open(file: Arc<AuditFile>) -> io::Result<Self> {
        let (footer, footer_offset) = part::read_footer(&file, TITLE, FOOTER_BYTES)?;
        let mut fields = Fields(&footer);
        let (rows, row_bytes) = (fields.u64(), fields.u32());
        let mismatch = || file.corruption_error("its footer does not match its size or the kind of its rows");
        // This bound on the rows keeps the arithmetic below from overflowing.
        if row_bytes as usize != ROW || rows > footer_offset / ROW as u64 {
            return Err(mismatch());
        }
        let pages = rows.div_ceil(Self::ROWS_PER_PAGE as u64) as usize;
        let page_index_offset = Self::page_offset(rows, pages);
        if page_index_offset + stored_bytes(pages * PREFIX_BYTES) != footer_offset {
            return Err(mismatch());
        }
        let page_index = part::read(&file, page_index_offset, pages * PREFIX_BYTES)?;
        Ok(Self {
            descriptor: file.open()?,
            file,
            rows,
            first_prefixes: page_index.chunks(PREFIX_BYTES).map(prefix_of).collect(),
        })
    }

    /// The file that this reads.
    pub fn file(&self) -> &Arc<AuditFile> {
        &self.file
    }

    /// The number of rows.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// The row with this path. It takes one read and no allocation, unless paths share their prefix.
    pub fn get(&self, path: &[u8; 32]) -> io::Result<Option<[u8; ROW]>> {
        let prefix = prefix_of(path);
        let mut buffer = [0; PAGE_BYTES_MAX + CHECKSUM_BYTES];
        for page in (0..self.first_prefixes.partition_point(|first| *first <= prefix)).rev() {
            let (offset, length) = self.locate(page..page + 1);
            let page_bytes = &mut buffer[..length];
            self.file.read_from(&self.descriptor, page_bytes, offset)?;
            let (rows, _) = part::verify(&self.file, offset, page_bytes)?.as_chunks::<ROW>();
            match rows.binary_search_by(|row| path_of(row).cmp(path)) {
                Ok(position) => return Ok(Some(rows[position])),
                // The page starts with a greater path that has the same prefix.
                Err(0) if self.first_prefixes[page] == prefix => {}
                Err(_) => break,
            }
        }
        Ok(None)
    }

    /// The rows whose prefix is in a range, in order.
    pub fn range(&self, prefixes: RangeInclusive<u64>) -> io::Result<Vec<[u8; ROW]>> {
        let before = self
            .first_prefixes
            .partition_point(|first| first < prefixes.start());
        let end = self
            .first_prefixes
            .partition_point(|first| first <= prefixes.end());
        let mut rows = Vec::new();
        for pages in reads(before.saturating_sub(1)..end) {
            self.read_pages(pages, &mut rows)?;
        }
        rows.retain(|row| prefixes.contains(&prefix_of(row)));
        Ok(rows)
    }

    /// All rows, in order. An error is the last item.
    pub fn iter(&self) -> impl Iterator<Item = io::Result<[u8; ROW]>> {
        let mut pending_reads = Some(reads(0..self.first_prefixes.len()));
        let (mut rows, mut position) = (Vec::new(), 0);
        std::iter::from_fn(move || {
            if position == rows.len() {
                let pages = pending_reads.as_mut()?.next()?;
                rows.clear();
                position = 0;
                if let Err(error) = self.read_pages(pages, &mut rows) {
                    rows.clear();
                    pending_reads = None;
                    return Some(Err(error));
                }
            }
            position += 1;
            Some(Ok(rows[position - 1]))
        })
    }

    /// Appends the rows of consecutive pages, in one read.
    fn read_pages(&self, pages: Range<usize>, rows: &mut Vec<[u8; ROW]>) -> io::Result<()> {
        let (mut offset, length) = self.locate(pages);
        let mut buffer = vec![0; length];
        self.file.read_from(&self.descriptor, &mut buffer, offset)?;
        rows.reserve(length / ROW);
        for page in buffer.chunks(Self::STORED_PAGE_BYTES) {
            rows.extend_from_slice(part::verify(&self.file, offset, page)?.as_chunks::<ROW>().0);
            offset += page.len() as u64;
        }
        Ok(())
    }

    /// The offset and stored length of consecutive pages.
    fn locate(&self, pages: Range<usize>) -> (u64, usize) {
        let offset = Self::page_offset(self.rows, pages.start);
        (
            offset,
            (Self::page_offset(self.rows, pages.end) - offset) as usize,
        )
    }

    /// The offset of a page in a table of `rows` rows. The page index follows the last page.
    fn page_offset(rows: u64, page: usize) -> u64 {
        let rows_before = rows.min(page as u64 * Self::ROWS_PER_PAGE as u64);
        stored_bytes(TITLE.len()) + rows_before * ROW as u64 + (page * CHECKSUM_BYTES) as u64
    }
}

impl<const ROW: usize> fmt::Debug for SortedTable<ROW> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("SortedTable").field(&self.file).finish()
    }
}

/// Splits pages into the portions that are read at a time.
fn reads(pages: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let end = pages.end;
    (pages.step_by(PAGES_PER_READ)).map(move |start| start..end.min(start + PAGES_PER_READ))
}

fn path_of(row: &[u8]) -> &[u8; PATH_BYTES] {
    row.first_chunk().expect("a row starts with a path")
}

fn prefix_of(row: &[u8]) -> u64 {
    Fields(row).u64()
}
