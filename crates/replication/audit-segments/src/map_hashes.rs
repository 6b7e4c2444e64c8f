//! The hashes of the Merkle map of name keys, in memory (see [`crate::name_key_map`] for the map).
//!
//! A *bucket* is the subtree of all paths that share their first 16 bits. Only the buckets' hashes and the
//! tree above them are held, in at most 4.2 MiB. A bucket's leaves are read again when it changes.

use crate::{
    HASH_BYTES, NameKeyLeaf, NameKeyPath,
    name_key_map::{EMPTY_HASH, hash_children, subtree_hash},
};
use std::{ops::RangeInclusive, sync::Arc};

/// The number of a path's bits that select its bucket.
pub(super) const BUCKET_BITS: usize = 16;
pub(super) const BUCKETS: usize = 1 << BUCKET_BITS;

/// Nodes are allocated, and copied on write, in chunks of this many.
const CHUNK_NODES: usize = 256;
/// Nodes are numbered as in a binary heap: the children of `n` are `2n` and `2n + 1`, and bucket `b` is
/// `BUCKETS + b`.
const ROOT: usize = 1;

/// The map's nodes from the buckets up. A clone shares the chunks that neither side changes.
#[derive(Clone, Default)]
pub struct MapHashes {
    /// A missing chunk has only empty nodes.
    chunks: Vec<Option<Arc<[MapNode; CHUNK_NODES]>>>,
}

/// A subtree of the map, by its number of leaves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MapNode {
    Empty,
    Single([u8; HASH_BYTES]),
    Several([u8; HASH_BYTES]),
}

/// The part of a proof that lies above the buckets.
pub struct UpperProof {
    /// The siblings from the root down. If there are fewer than [`BUCKET_BITS`], they are complete.
    pub siblings: Vec<[u8; HASH_BYTES]>,
    /// The bucket with all leaves of the subtree below those siblings; `None` if it is empty.
    pub bucket: Option<u16>,
}

/// The bucket that a path is in.
#[inline]
pub fn bucket_of(path: NameKeyPath) -> u16 {
    u16::from_be_bytes([path.0[0], path.0[1]])
}

/// The first 8 bytes of the paths in the buckets `first..=last`.
pub fn path_prefixes(first: u16, last: u16) -> RangeInclusive<u64> {
    let shift = 64 - BUCKET_BITS;
    let (start, last_start) = (u64::from(first) << shift, u64::from(last) << shift);
    start..=last_start + (u64::MAX >> BUCKET_BITS)
}

impl MapHashes {
    /// The root of the map.
    pub fn root(&self) -> [u8; HASH_BYTES] {
        self.node(ROOT).hash()
    }

    pub fn bucket(&self, bucket: u16) -> MapNode {
        self.node(BUCKETS + usize::from(bucket))
    }

    /// Replaces buckets, and hashes each node above them once if they are in ascending order.
    pub(super) fn set_buckets(&mut self, buckets: &[(u16, MapNode)]) {
        let mut changed_nodes = Vec::with_capacity(buckets.len());
        for &(bucket, node) in buckets {
            let number = BUCKETS + usize::from(bucket);
            self.set_node(number, node);
            changed_nodes.push(number);
        }
        for _ in 0..BUCKET_BITS {
            changed_nodes.iter_mut().for_each(|number| *number /= 2);
            changed_nodes.dedup();
            for &number in &changed_nodes {
                let node = MapNode::join(self.node(2 * number), self.node(2 * number + 1));
                self.set_node(number, node);
            }
        }
    }

    /// Follows a path down to its bucket, or to the first subtree that has at most one leaf.
    pub fn prove(&self, path: NameKeyPath) -> UpperProof {
        let (mut number, mut siblings) = (ROOT, Vec::new());
        while number < BUCKETS {
            let left = 2 * number;
            number = match self.node(number) {
                MapNode::Empty => break,
                // The proof ends here, but it needs the leaf, which may belong to another bucket.
                MapNode::Single(_) => left + usize::from(self.node(left) == MapNode::Empty),
                MapNode::Several(_) => {
                    let child = left + usize::from(path.bit(siblings.len()));
                    siblings.push(self.node(child ^ 1).hash());
                    child
                }
            };
        }
        let bucket = (self.node(number) != MapNode::Empty).then(|| (number - BUCKETS) as u16);
        UpperProof { siblings, bucket }
    }

    fn node(&self, number: usize) -> MapNode {
        match self.chunks.get(number / CHUNK_NODES) {
            Some(Some(chunk)) => chunk[number % CHUNK_NODES],
            _ => MapNode::Empty,
        }
    }

    fn set_node(&mut self, number: usize, node: MapNode) {
        if self.chunks.is_empty() {
            self.chunks.resize(2 * BUCKETS / CHUNK_NODES, None);
        }
        let chunk = &mut self.chunks[number / CHUNK_NODES];
        let chunk = chunk.get_or_insert_with(|| Arc::new([MapNode::Empty; CHUNK_NODES]));
        Arc::make_mut(chunk)[number % CHUNK_NODES] = node;
    }
}

impl MapNode {
    /// Hashes the leaves of one bucket, which must be sorted by path and distinct.
    pub fn of_bucket(leaves: &[NameKeyLeaf]) -> Self {
        match leaves {
            [] => Self::Empty,
            [leaf] => Self::Single(leaf.hash),
            _ => Self::Several(subtree_hash(leaves, BUCKET_BITS)),
        }
    }

    fn join(left: Self, right: Self) -> Self {
        match (left, right) {
            (Self::Empty, only @ (Self::Empty | Self::Single(_))) | (only @ Self::Single(_), Self::Empty) => {
                only
            }
            _ => Self::Several(hash_children(&left.hash(), &right.hash())),
        }
    }

    fn hash(self) -> [u8; HASH_BYTES] {
        match self {
            Self::Empty => EMPTY_HASH,
            Self::Single(hash) | Self::Several(hash) => hash,
        }
    }
}

/// The buckets whose hash is out of date. They are taken in a cycle, so that busy buckets cannot starve the
/// others.
#[derive(Default)]
pub(super) struct OutdatedBuckets {
    /// One bit per bucket; empty until the first is marked. The buckets of one word are read together.
    words: Vec<u16>,
    count: u64,
    /// The word at which the next search starts.
    cursor: usize,
}

const WORD_BUCKETS: usize = u16::BITS as usize;

impl OutdatedBuckets {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn mark(&mut self, bucket: u16) {
        if self.words.is_empty() {
            self.words.resize(BUCKETS / WORD_BUCKETS, 0);
        }
        let word = &mut self.words[usize::from(bucket) / WORD_BUCKETS];
        let bit = 1_u16 << (usize::from(bucket) % WORD_BUCKETS);
        self.count += u64::from(*word & bit == 0);
        *word |= bit;
    }

    /// Unmarks and returns up to `buckets_max` buckets that are close together, in ascending order.
    pub(super) fn take_neighbors(&mut self, buckets_max: usize) -> Vec<u16> {
        if self.count == 0 {
            return Vec::new();
        }
        while self.words[self.cursor] == 0 {
            self.cursor = (self.cursor + 1) % self.words.len();
        }
        let (word, mut buckets) = (&mut self.words[self.cursor], Vec::new());
        while *word != 0 && buckets.len() < buckets_max {
            buckets.push((self.cursor * WORD_BUCKETS + word.trailing_zeros() as usize) as u16);
            *word &= *word - 1;
        }
        if *word == 0 {
            self.cursor = (self.cursor + 1) % self.words.len();
        }
        self.count -= buckets.len() as u64;
        buckets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outdated_buckets_are_taken_in_a_cycle() {
        let mut outdated = OutdatedBuckets::default();
        assert!(outdated.take_neighbors(16).is_empty());
        for bucket in [u16::MAX, 3, 15, 0, 3, 16] {
            outdated.mark(bucket);
        }
        assert_eq!(outdated.count(), 5);
        assert_eq!(outdated.take_neighbors(2), [0, 3]);
        assert_eq!(outdated.take_neighbors(16), [15]);
        outdated.mark(0);
        assert_eq!(outdated.take_neighbors(16), [16]);
        assert_eq!(outdated.take_neighbors(16), [u16::MAX]);
        assert_eq!(outdated.take_neighbors(16), [0]);
        assert_eq!(outdated.count(), 0);
    }

    #[test]
    fn the_buckets_cover_all_paths() {
        assert_eq!(path_prefixes(0, u16::MAX), 0..=u64::MAX);
        assert_eq!(path_prefixes(1, 2), 0x0001_0000_0000_0000..=0x0002_ffff_ffff_ffff);
    }
}
