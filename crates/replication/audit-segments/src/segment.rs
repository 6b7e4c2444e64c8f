//! [`Segment`], which reads consecutive blocks from a file or, until that is adopted, from memory.

use super::{Block, Extent, SegmentRecord};
use conclave_audit_files::{
    AuditFile, BlockSummary, FileCache, FileRecord, IndexKey, IndexKind, SegmentReader,
};
use conclave_state_database::digest::DigestTerm;
use lru::LruCache;
use std::{
    collections::BTreeSet,
    io,
    ops::{Range, RangeInclusive},
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

/// Size of the cache of blocks that were read from files. Readers of single entries, such as streams, request
/// the same block many times in a row.
const BLOCK_CACHE_BYTES: usize = 4 * 1024 * 1024;

/// The blocks of one extent. Cloning is cheap, and a clone never sees blocks that are added later.
#[derive(Clone)]
pub struct Segment {
    extent: Extent,
    source: Source,
}

#[derive(Clone)]
enum Source {
    Memory(Arc<MemoryBlocks>),
    File(Arc<FileBlocks>),
    /// An operator recorded the file as lost. The segment has only its extent, and no block can be read.
    Lost,
}

impl Segment {
    /// A segment in memory with one block. `term` is the digest term of the block's row.
    pub fn starting_with(block: Block, term: DigestTerm) -> Self {
        Self {
            extent: Extent::of(&block.summary()),
            source: Source::Memory(Arc::new(MemoryBlocks {
                blocks: Mutex::new(vec![(Arc::new(block), term)]),
                index: Mutex::default(),
            })),
        }
    }

    /// An adopted segment. Does no I/O.
    pub fn adopted(directory: &Arc<AuditDirectory>, record: &SegmentRecord) -> Self {
        let source = record.stored_file().map_or(Source::Lost, |file| {
            Source::File(Arc::new(FileBlocks {
                reader: SegmentReader::new(directory.file(file)),
                leaves: record.extent.first_leaf..record.extent.end_leaf,
                is_identified: AtomicBool::new(false),
                directory: directory.clone(),
            }))
        });
        Self {
            extent: record.extent,
            source,
        }
    }

    /// Appends a block to a segment in memory. Only the state's writer may call this, on its newest clone.
    pub fn push(&mut self, block: Block, term: DigestTerm) {
        let Source::Memory(memory) = &self.source else {
            unreachable!("an adopted segment does not grow");
        };
        let count = self.extent.blocks as usize;
        self.extent.extend(&block.summary());
        let mut blocks = lock(&memory.blocks);
        // A failed run leaves blocks behind that no view has seen.
        let had_leftovers = blocks.len() > count;
        blocks.truncate(count);
        blocks.push((Arc::new(block), term));
        drop(blocks);
        if had_leftovers {
            *lock(&memory.index) = MemoryIndex::default();
        }
    }

    /// The leaves, Raft entries and times that the segment covers.
    #[inline]
    pub fn extent(&self) -> &Extent {
        &self.extent
    }

    /// Whether the state names the segment's file.
    pub fn is_adopted(&self) -> bool {
        self.file().is_some()
    }

    /// Whether the segment was recorded as lost.
    pub fn is_lost(&self) -> bool {
        matches!(self.source, Source::Lost)
    }

    /// The file of an adopted segment that is not lost.
    pub fn file(&self) -> Option<&Arc<AuditFile>> {
        match &self.source {
            Source::Memory(_) | Source::Lost => None,
            Source::File(blocks) => Some(blocks.reader.file()),
        }
    }

    /// The Raft index and digest term of each block row. An adopted segment has none.
    pub fn block_rows(&self) -> Vec<(u64, DigestTerm)> {
        let Source::Memory(memory) = &self.source else {
            return Vec::new();
        };
        let blocks = lock(&memory.blocks);
        let visible_blocks = blocks[..self.extent.blocks as usize].iter();
        visible_blocks
            .map(|(block, term)| (block.summary().index, *term))
            .collect()
    }

    /// The summary of the block with this number, counted from 0.
    pub fn summary(&self, number: u32) -> io::Result<BlockSummary> {
        self.check_number(number)?;
        match &self.source {
            Source::Memory(memory) => Ok(memory.block(number).summary()),
            Source::File(blocks) => blocks.summary(number),
            Source::Lost => Err(self.no_block_error(number)),
        }
    }

    /// The block with this number, counted from 0.
    pub fn block(&self, number: u32) -> io::Result<Arc<Block>> {
        self.check_number(number)?;
        match &self.source {
            Source::Memory(memory) => Ok(memory.block(number)),
            Source::File(blocks) => blocks.read_cached(number),
            Source::Lost => Err(self.no_block_error(number)),
        }
    }

    /// The numbers of the blocks that have this index key, in ascending order.
    pub fn blocks_with(&self, key: IndexKey) -> io::Result<Vec<u32>> {
        match &self.source {
            Source::Memory(memory) => memory.find(key.kind, key.key..=key.key, self.extent.blocks),
            Source::File(blocks) => blocks.identified_reader()?.blocks_with(key),
            Source::Lost => Ok(Vec::new()),
        }
    }

    /// Like [`Self::blocks_with`] for a range of keys. Each block is listed once.
    pub fn blocks_with_range(&self, kind: IndexKind, keys: RangeInclusive<u64>) -> io::Result<Vec<u32>> {
        match &self.source {
            Source::Memory(memory) => memory.find(kind, keys, self.extent.blocks),
            Source::File(blocks) => blocks.identified_reader()?.blocks_with_range(kind, keys),
            Source::Lost => Ok(Vec::new()),
        }
    }

    /// The number of leading blocks for which `is_before` holds, by binary search.
    pub fn partition_point(&self, is_before: impl Fn(&BlockSummary) -> bool) -> io::Result<u32> {
        let (mut low, mut high) = (0, self.extent.blocks);
        while low < high {
            let middle = low + (high - low) / 2;
            if is_before(&self.summary(middle)?) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Visits all blocks in order, bypassing the cache.
    pub(crate) fn visit_blocks(&self, visit: &mut dyn FnMut(&Block) -> io::Result<()>) -> io::Result<()> {
        (0..self.extent.blocks).try_for_each(|number| match &self.source {
            Source::Memory(memory) => visit(&memory.block(number)),
            Source::File(blocks) => visit(&blocks.read(number)?),
            Source::Lost => Ok(()),
        })
    }

    fn check_number(&self, number: u32) -> io::Result<()> {
        if number < self.extent.blocks {
            return Ok(());
        }
        Err(self.no_block_error(number))
    }

    fn no_block_error(&self, number: u32) -> io::Error {
        let message = format!(
            "the audit segment that ends at leaf {} has no block {number}",
            self.extent.end_leaf
        );
        io::Error::new(io::ErrorKind::InvalidData, message)
    }
}

/// The directory that holds a state's audit files, with the caches that its readers share.
pub struct AuditDirectory {
    files: Arc<FileCache>,
    blocks: Mutex<BlockCache>,
}

impl AuditDirectory {
    /// Does no I/O.
    pub fn new(path: &Path) -> Arc<Self> {
        Arc::new(Self {
            files: FileCache::new(path),
            blocks: Mutex::new(BlockCache {
                blocks: LruCache::unbounded(),
                bytes: 0,
            }),
        })
    }

    pub fn path(&self) -> &Path {
        self.files.directory()
    }

    /// Has `callback` called whenever a read finds one of the files corrupt.
    pub fn on_corruption(&self, callback: impl Fn() + Send + Sync + 'static) {
        self.files.on_corruption(callback);
    }

    /// A handle to a file. A writable state must create only one per file, because that handle decides when
    /// the file is deleted.
    pub fn file(&self, record: FileRecord) -> Arc<AuditFile> {
        AuditFile::new(&self.files, record)
    }
}

/// An append-only list of blocks, of which each clone of a segment sees a prefix.
struct MemoryBlocks {
    /// Apply takes this lock, so readers hold it only to copy one item.
    blocks: Mutex<Vec<(Arc<Block>, DigestTerm)>>,
    /// Built by readers on demand, so that apply does not pay for it.
    index: Mutex<MemoryIndex>,
}

#[derive(Default)]
struct MemoryIndex {
    /// Number of blocks that are indexed.
    blocks: u32,
    postings: BTreeSet<(IndexKind, u64, u32)>,
}

impl MemoryBlocks {
    fn block(&self, number: u32) -> Arc<Block> {
        lock(&self.blocks)[number as usize].0.clone()
    }

    /// The blocks among the first `count` that have one of these keys.
    fn find(&self, kind: IndexKind, keys: RangeInclusive<u64>, count: u32) -> io::Result<Vec<u32>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let mut index = lock(&self.index);
        for number in index.blocks..count {
            let block = self.block(number);
            let postings = block.index_keys()?.iter().map(|key| (key.kind, key.key, number));
            index.postings.extend(postings);
            index.blocks = number + 1;
        }
        let range = (kind, *keys.start(), 0)..=(kind, *keys.end(), u32::MAX);
        let numbers = index.postings.range(range).map(|(_, _, number)| *number);
        let mut numbers: Vec<u32> = numbers.filter(|number| *number < count).collect();
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers)
    }
}

struct FileBlocks {
    reader: SegmentReader,
    /// The segment's leaves. Checksums do not cover a file's identity, so the bytes of another segment would pass.
    leaves: Range<u64>,
    is_identified: AtomicBool,
    directory: Arc<AuditDirectory>,
}

impl FileBlocks {
    fn read(&self, number: u32) -> io::Result<Block> {
        let block = Block::parse(self.reader.block(number)?.into());
        let file = self.reader.file();
        let block = block.map_err(|error| file.corruption_error(&format!("block {number}: {error}")))?;
        self.check_own(block.summary())?;
        Ok(block)
    }

    fn summary(&self, number: u32) -> io::Result<BlockSummary> {
        self.check_own(self.reader.summary(number)?)
    }

    /// The reader for index lookups, which read no block and so could not tell that the file is another segment's.
    fn identified_reader(&self) -> io::Result<&SegmentReader> {
        if !self.is_identified.load(Ordering::Relaxed) {
            self.summary(0)?;
            self.is_identified.store(true, Ordering::Relaxed);
        }
        Ok(&self.reader)
    }

    fn check_own(&self, summary: BlockSummary) -> io::Result<BlockSummary> {
        if self.leaves.contains(&summary.first_leaf) {
            return Ok(summary);
        }
        Err(self
            .reader
            .file()
            .corruption_error("it has the blocks of another segment"))
    }

    fn read_cached(&self, number: u32) -> io::Result<Arc<Block>> {
        let key = (self.reader.file().record().id.end_leaf, number);
        if let Some(block) = lock(&self.directory.blocks).blocks.get(&key) {
            return Ok(block.clone());
        }
        let block = Arc::new(self.read(number)?);
        lock(&self.directory.blocks).insert(key, block.clone());
        Ok(block)
    }
}

/// Recently read blocks, by their segment's end leaf and their number.
struct BlockCache {
    blocks: LruCache<(u64, u32), Arc<Block>>,
    bytes: usize,
}

impl BlockCache {
    fn insert(&mut self, key: (u64, u32), block: Arc<Block>) {
        self.bytes += block.bytes().len();
        if let Some(old_block) = self.blocks.put(key, block) {
            self.bytes -= old_block.bytes().len();
        }
        // The newest block stays, however large it is.
        while self.bytes > BLOCK_CACHE_BYTES
            && self.blocks.len() > 1
            && let Some((_, evicted_block)) = self.blocks.pop_lru()
        {
            self.bytes -= evicted_block.bytes().len();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
