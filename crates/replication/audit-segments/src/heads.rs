//! The chain heads as apply sees them: for each name key, the count and the last leaf of its audit entries.
//!
//! Heads are in the heads file, unless they are newer; those are in memory, and are rebuilt from the later
//! segments at startup. [`ChainHeads`] also maintains the hashes of the Merkle map over all heads. It is a
//! pure cache: neither a head nor the root depends on when it was loaded or rehashed.

use super::{
    SegmentSet,
    map_hashes::{BUCKETS, MapHashes, MapNode, OutdatedBuckets, bucket_of, path_prefixes},
};
use crate::{
    HASH_BYTES, NameKeyLeaf, NameKeyPath, leaf_hash,
    model::{AuditKey, AuditRecord, NameKeyRecord},
    preimage,
};
use conclave_audit_files::SortedTable;
use std::{io, iter, sync::Arc};

/// A row of the heads file: the path, the count (big-endian) and the last leaf hash.
pub(super) const HEAD_ROW_BYTES: usize = HASH_BYTES + 8 + HASH_BYTES;

/// All chain heads as of a leaf, sorted by path.
pub type HeadsFile = SortedTable<HEAD_ROW_BYTES>;

/// The buckets that each Raft entry rehashes after a start, so that the next checkpoint has little left to do.
const REHASH_AFTER_LOAD_BUCKETS: usize = 32;
/// A heads file with up to this many rows is scanned for the buckets that are in use. A larger one uses most.
const SCANNED_ROWS_MAX: u64 = if cfg!(test) { 4096 } else { BUCKETS as u64 };

/// The end of one name key's chain of audit entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChainHead {
    /// The number of entries, including pruned ones.
    pub count: u64,
    /// The leaf hash of the last.
    pub last_leaf: [u8; HASH_BYTES],
}

/// The current chain heads and the Merkle map over them. It allocates nothing until it is used.
#[derive(Default)]
pub struct ChainHeads {
    /// `None` until the heads of the legacy entries are imported.
    file: Option<Arc<HeadsFile>>,
    recent: RecentHeads,
    hashes: Arc<MapHashes>,
    outdated_buckets: OutdatedBuckets,
    /// How many buckets [`Self::rehash_after_load`] has left to do.
    unhashed_since_load: u64,
}

impl ChainHeads {
    /// Replays the segments that are newer than the heads file. No bucket is hashed yet.
    pub fn load(set: &SegmentSet) -> io::Result<Self> {
        let mut heads = Self::default();
        for number in first_segment_after_heads(set)..set.len() {
            let segment = set.get(number);
            #[cfg(feature = "planted-faults")]
            if conclave_raft::planted::is_planted("lost-chain-heads") && !segment.is_adopted() {
                continue;
            }
            segment.visit_blocks(&mut |block| {
                for (leaf, entry) in (block.summary().first_leaf..).zip(block.entries()) {
                    let entry = entry?;
                    if let Some(name_key) = entry.record.place {
                        let head = ChainHead::of_entry(block.key(&entry), &entry.record);
                        heads.set(NameKeyPath::of(name_key), head, leaf);
                    }
                }
                Ok(())
            })?;
        }
        if let Some(file) = set.heads_file() {
            heads.set_first_file(file.clone());
        }
        Ok(heads)
    }

    /// A name key's head. Until the import is adopted, it does not know the heads of legacy entries.
    pub fn get(&self, path: NameKeyPath) -> io::Result<Option<ChainHead>> {
        if let Some(position) = self.recent.position(path) {
            return Ok(Some(self.recent.slots[position].head));
        }
        match &self.file {
            Some(file) => ChainHead::read(file, path),
            None => Ok(None),
        }
    }

    /// Advances a name key's head to the audit entry with the leaf number `leaf`.
    pub fn set(&mut self, path: NameKeyPath, head: ChainHead, leaf: u64) {
        self.recent.insert(path, head, leaf);
        self.outdated_buckets.mark(bucket_of(path));
    }

    /// Switches to a file that has all heads before `end_leaf`, and drops those from memory. A merge changes no
    /// head, so the hashes stay valid.
    pub fn rebase(&mut self, file: Arc<HeadsFile>, end_leaf: u64) {
        self.recent.remove_before(end_leaf);
        if self.file.is_some() {
            self.file = Some(file);
        } else {
            self.set_first_file(file);
        }
    }

    /// Updates the hashes of up to `buckets_max` outdated buckets. Does nothing until the import is adopted.
    pub fn rehash(&mut self, buckets_max: usize) -> io::Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let (mut bucket_nodes, mut result) = (Vec::new(), Ok(()));
        while bucket_nodes.len() < buckets_max && self.outdated_buckets.count() > 0 && result.is_ok() {
            let buckets = self
                .outdated_buckets
                .take_neighbors(buckets_max - bucket_nodes.len());
            result = hash_buckets(file, &self.recent, &buckets, &mut bucket_nodes);
            if result.is_err() {
                buckets
                    .iter()
                    .for_each(|&bucket| self.outdated_buckets.mark(bucket));
            }
        }
        if !bucket_nodes.is_empty() {
            Arc::make_mut(&mut self.hashes).set_buckets(&bucket_nodes);
        }
        let unhashed_count = self.unhashed_since_load.saturating_sub(bucket_nodes.len() as u64);
        self.unhashed_since_load = unhashed_count.min(self.outdated_buckets.count());
        result
    }

    /// Rehashes a few buckets per call, until as many are done as were outdated by loading.
    pub fn rehash_after_load(&mut self) -> io::Result<()> {
        if self.unhashed_since_load == 0 {
            return Ok(());
        }
        self.rehash(REHASH_AFTER_LOAD_BUCKETS)
    }

    /// The number of buckets that [`Self::rehash`] can update. It differs between nodes, so the state must
    /// never depend on it.
    pub fn outdated_buckets(&self) -> u64 {
        if self.file.is_some() {
            self.outdated_buckets.count()
        } else {
            0
        }
    }

    /// Rehashes all outdated buckets, and returns the root of the map.
    pub fn root(&mut self) -> io::Result<[u8; HASH_BYTES]> {
        if self.file.is_none() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the map of name keys has no root before the audit chain heads are imported",
            ));
        }
        self.rehash(BUCKETS)?;
        Ok(self.hashes.root())
    }

    /// A snapshot of the hashes. It matches the heads only right after [`Self::root`].
    pub fn hashes(&self) -> Arc<MapHashes> {
        self.hashes.clone()
    }

    /// Sets the file when nothing is hashed yet, and marks the buckets of its rows as outdated.
    fn set_first_file(&mut self, file: Arc<HeadsFile>) {
        let outdated_buckets = &mut self.outdated_buckets;
        let mark_row = |row: io::Result<[u8; HEAD_ROW_BYTES]>| {
            row.map(|row| outdated_buckets.mark(bucket_of(ChainHead::from_row(&row).0)))
        };
        // After a read error too: rehashing reads the same rows and reports it.
        if file.rows() > SCANNED_ROWS_MAX || file.iter().try_for_each(mark_row).is_err() {
            (0..=u16::MAX).for_each(|bucket| self.outdated_buckets.mark(bucket));
        }
        self.unhashed_since_load = self.outdated_buckets.count();
        self.file = Some(file);
    }
}

/// Hashes buckets, which are ascending and close together, with one read of the file.
fn hash_buckets(
    file: &HeadsFile,
    recent: &RecentHeads,
    buckets: &[u16],
    bucket_nodes: &mut Vec<(u16, MapNode)>,
) -> io::Result<()> {
    let (Some(&first), Some(&last)) = (buckets.first(), buckets.last()) else {
        return Ok(());
    };
    let rows = file.range(path_prefixes(first, last))?;
    let mut stored_heads = rows.iter().map(ChainHead::from_row).peekable();
    let (mut heads, mut leaves) = (Vec::new(), Vec::new());
    for &bucket in buckets {
        heads.extend(recent.bucket(bucket).map(|(_, slot)| (slot.path, slot.head)));
        while let Some((path, head)) = stored_heads.next_if(|(path, _)| bucket_of(*path) <= bucket) {
            heads.extend((bucket_of(path) == bucket).then_some((path, head)));
        }
        // The sort is stable, so a recent head comes first and is the one that stays.
        heads.sort_by_key(|(path, _)| *path);
        heads.dedup_by_key(|(path, _)| *path);
        leaves.clear();
        leaves.extend(heads.drain(..).map(|(path, head)| head.map_leaf(path)));
        bucket_nodes.push((bucket, MapNode::of_bucket(&leaves)));
    }
    Ok(())
}

/// The position of the first segment that the heads file does not cover.
pub fn first_segment_after_heads(set: &SegmentSet) -> usize {
    let heads = set.meta().and_then(|meta| meta.heads.as_ref());
    let end_leaf = heads.map_or(0, |heads| heads.file.id.end_leaf);
    set.partition_point(|extent| extent.end_leaf <= end_leaf)
}

impl ChainHead {
    /// The head of a chain that ends with this entry.
    pub fn of_entry(key: AuditKey, record: &AuditRecord) -> Self {
        Self {
            count: record.place_count,
            last_leaf: leaf_hash(&preimage(key, record)),
        }
    }

    /// The head of a name key's legacy entries, if it has any.
    pub fn of_legacy_record(record: &NameKeyRecord) -> Option<Self> {
        (record.audit_count > 0).then_some(Self {
            count: record.audit_count,
            last_leaf: record.last_leaf,
        })
    }

    /// Looks a path up in the heads file.
    pub fn read(file: &HeadsFile, path: NameKeyPath) -> io::Result<Option<Self>> {
        Ok(file.get(&path.0)?.map(|row| Self::from_row(&row).1))
    }

    pub fn map_leaf(self, path: NameKeyPath) -> NameKeyLeaf {
        NameKeyLeaf::new(path, self.count, &self.last_leaf)
    }

    pub(super) fn to_row(self, path: NameKeyPath) -> [u8; HEAD_ROW_BYTES] {
        let mut row = [0; HEAD_ROW_BYTES];
        row[..32].copy_from_slice(&path.0);
        row[32..40].copy_from_slice(&self.count.to_be_bytes());
        row[40..].copy_from_slice(&self.last_leaf);
        row
    }

    pub fn from_row(row: &[u8; HEAD_ROW_BYTES]) -> (NameKeyPath, Self) {
        let (mut path, mut count, mut last_leaf) = ([0; HASH_BYTES], [0; 8], [0; HASH_BYTES]);
        path.copy_from_slice(&row[..32]);
        count.copy_from_slice(&row[32..40]);
        last_leaf.copy_from_slice(&row[40..]);
        let count = u64::from_be_bytes(count);
        (NameKeyPath(path), Self { count, last_leaf })
    }
}

/// The heads that are newer than the file: a hash table with one linked list per bucket of the map. Paths are
/// hashes already. All slots are in one vector, which keeps its capacity, so an insertion rarely allocates.
#[derive(Default)]
struct RecentHeads {
    /// The first slot of each bucket; empty until the first insertion.
    first: Vec<u32>,
    slots: Vec<Slot>,
}

struct Slot {
    path: NameKeyPath,
    /// The next slot of the same bucket.
    next: u32,
    head: ChainHead,
    /// The leaf number of the head's entry.
    leaf: u64,
}

/// Ends a list, because it is beyond every slot.
const NO_SLOT: u32 = u32::MAX;

impl RecentHeads {
    /// A bucket's slots with their positions, in no particular order.
    fn bucket(&self, bucket: u16) -> impl Iterator<Item = (usize, &Slot)> {
        let slot_at = move |position: u32| Some((position as usize, self.slots.get(position as usize)?));
        let first = self.first.get(usize::from(bucket)).copied();
        iter::successors(first.and_then(slot_at), move |(_, slot)| slot_at(slot.next))
    }

    fn position(&self, path: NameKeyPath) -> Option<usize> {
        let mut slots = self.bucket(bucket_of(path));
        slots.find_map(|(position, slot)| (slot.path == path).then_some(position))
    }

    fn insert(&mut self, path: NameKeyPath, head: ChainHead, leaf: u64) {
        if let Some(position) = self.position(path) {
            let slot = &mut self.slots[position];
            (slot.head, slot.leaf) = (head, leaf);
            return;
        }
        if self.first.is_empty() {
            self.first.resize(BUCKETS, NO_SLOT);
        }
        let first = &mut self.first[usize::from(bucket_of(path))];
        let next = std::mem::replace(first, self.slots.len() as u32);
        self.slots.push(Slot {
            path,
            next,
            head,
            leaf,
        });
    }

    fn remove_before(&mut self, end_leaf: u64) {
        // Frees memory only if fewer name keys are in use than earlier.
        self.slots.shrink_to(2 * self.slots.len());
        self.slots.retain(|slot| slot.leaf >= end_leaf);
        self.first.fill(NO_SLOT);
        for (position, slot) in self.slots.iter_mut().enumerate() {
            let first = &mut self.first[usize::from(bucket_of(slot.path))];
            slot.next = std::mem::replace(first, position as u32);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name_key_map::subtree_hash;
    use conclave_audit_files::{AuditFile, FileCache, FileId, FileKind, SortedTableWriter, write_file};
    use proptest::prelude::*;
    use std::{collections::BTreeMap, path::Path};

    type Model = BTreeMap<NameKeyPath, ChainHead>;

    fn heads_file(directory: &Path, end_leaf: u64, heads: &Model) -> Arc<HeadsFile> {
        let id = FileId {
            kind: FileKind::Heads,
            end_leaf,
        };
        let record = write_file(directory, id, |out| {
            let mut writer = SortedTableWriter::<HEAD_ROW_BYTES>::new(out)?;
            for (path, head) in heads {
                writer.add(&head.to_row(*path))?;
            }
            writer.finish().map(drop)
        });
        let file = AuditFile::new(&FileCache::new(directory), record.unwrap());
        Arc::new(HeadsFile::open(file).unwrap())
    }

    fn root_of(model: &Model) -> [u8; 32] {
        let leaves: Vec<_> = model.iter().map(|(path, head)| head.map_leaf(*path)).collect();
        subtree_hash(&leaves, 0)
    }

    fn head(count: u64) -> ChainHead {
        let last_leaf = leaf_hash(&count.to_be_bytes());
        ChainHead { count, last_leaf }
    }

    /// Paths that share buckets, lie at the buckets' limits, or differ only in their last bit.
    fn paths() -> impl Strategy<Value = NameKeyPath> {
        let bucket = prop_oneof![0_u16..3, 14_u16..18, Just(u16::MAX), any::<u16>()];
        let filler = prop::sample::select(vec![0_u8, 0x55, 0xff]);
        (bucket, filler, 0_u8..2).prop_map(|(bucket, filler, last_bit)| {
            let mut path = [filler; 32];
            path[..2].copy_from_slice(&bucket.to_be_bytes());
            path[31] ^= last_bit;
            NameKeyPath(path)
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

        /// Each round changes heads while the previous round's file is "being written", then adopts that file.
        #[test]
        fn heads_and_root_do_not_depend_on_rebasing_or_rehashing(
            imported in prop::collection::vec(paths(), 0..30),
            rounds in prop::collection::vec((prop::collection::vec(paths(), 1..30), 0_usize..20, any::<bool>()), 1..6),
        ) {
            let directory = tempfile::tempdir().unwrap();
            let mut model: Model = imported.iter().map(|&path| (path, head(1))).collect();
            let (mut heads, mut leaf) = (ChainHeads::default(), 100);
            let mut snapshots = Vec::new();
            for (changed, buckets_max, saves_roots) in rounds {
                let (end_leaf, file) = (leaf, heads_file(directory.path(), leaf, &model));
                for &path in &changed {
                    heads.set(path, head(leaf), leaf);
                    model.insert(path, head(leaf));
                    leaf += 1;
                }
                let outdated = heads.outdated_buckets();
                heads.rehash(buckets_max).unwrap();
                prop_assert_eq!(heads.outdated_buckets(), outdated.saturating_sub(buckets_max as u64));
                heads.rebase(file, end_leaf);
                prop_assert!(heads.recent.slots.len() <= changed.len());
                for (path, head) in &model {
                    prop_assert_eq!(heads.get(*path).unwrap(), Some(*head));
                }
                prop_assert_eq!(heads.get(NameKeyPath([1; 32])).unwrap(), None);
                if saves_roots {
                    prop_assert_eq!(heads.root().unwrap(), root_of(&model));
                    snapshots.push((heads.hashes(), root_of(&model)));
                }
            }
            prop_assert_eq!(heads.root().unwrap(), root_of(&model));
            for (hashes, root) in snapshots {
                prop_assert_eq!(hashes.root(), root);
            }
        }
    }

    #[test]
    fn there_is_no_root_before_the_import() {
        let mut heads = ChainHeads::default();
        heads.set(NameKeyPath([7; 32]), head(1), 0);
        heads.rehash(BUCKETS).unwrap();
        assert_eq!(heads.outdated_buckets(), 0);
        assert!(heads.root().is_err());
    }

    #[test]
    fn a_large_file_is_hashed_in_portions_and_only_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = |number: u64| NameKeyPath(leaf_hash(&number.to_be_bytes()));
        let model: Model = (0..=SCANNED_ROWS_MAX)
            .map(|number| (path(number), head(1)))
            .collect();
        let mut heads = ChainHeads::default();
        heads.rebase(heads_file(directory.path(), 0, &model), 0);
        for left in (0..BUCKETS / REHASH_AFTER_LOAD_BUCKETS).rev() {
            heads.rehash_after_load().unwrap();
            assert_eq!(
                heads.outdated_buckets(),
                (left * REHASH_AFTER_LOAD_BUCKETS) as u64
            );
        }
        assert_eq!(heads.hashes().root(), root_of(&model));
        heads.set(path(0), head(2), 0);
        heads.rehash_after_load().unwrap();
        assert_eq!(heads.outdated_buckets(), 1);
    }
}
