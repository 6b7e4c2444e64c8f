//! The Merkle map from each name key to the count and the last of its audit entries. It proves that a list of
//! a secret's audit entries is complete.
//!
//! A name key's path is the SHA-256 of its three HMACs. Its leaf is the hash of 0, the path, the count (8
//! bytes, big-endian) and the last audit entry's leaf hash. A subtree with one name key hashes to that leaf,
//! at any height. An empty subtree is 32 zero bytes. Any other is the hash of 1 and its two halves, where the
//! left half has the paths whose next bit is 0. So each name key has exactly one position, and the siblings
//! along its path prove what is there.
//!
//! Before state machine version 12, the map is stored as branches of sixteen subtrees, selected by four bits
//! of the path. From then on, the same map is hashed in memory from the chain heads ([`crate::ChainHeads`]).

use crate::{HASH_BYTES, model::NameKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tlog_tiles::Hash;

/// The hash of an empty subtree.
pub const EMPTY_HASH: [u8; HASH_BYTES] = [0; HASH_BYTES];

/// A name key's path in the Merkle map.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct NameKeyPath(#[serde(with = "serde_bytes")] pub [u8; HASH_BYTES]);

/// A name key's leaf in the Merkle map.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NameKeyLeaf {
    /// The leaf's position.
    pub path: NameKeyPath,
    /// The hash of the path, the count and the last audit entry's leaf hash.
    #[serde(with = "serde_bytes")]
    pub hash: [u8; HASH_BYTES],
}

/// A proof of inclusion or absence for a path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NameKeyProof {
    /// The sibling hash at each bit of the path, from the root down.
    pub siblings: Vec<[u8; HASH_BYTES]>,
    /// The leaf where the path ends: the name key's own, another name key's, or none.
    pub found: Option<NameKeyLeaf>,
}

impl NameKeyPath {
    /// The path of a name key.
    pub fn of(name_key: NameKey) -> Self {
        Self(Sha256::digest(name_key.to_key()).into())
    }

    #[inline]
    pub fn bit(self, number: usize) -> bool {
        self.0[number / 8] >> (7 - number % 8) & 1 == 1
    }
}

impl NameKeyLeaf {
    /// The leaf of a name key that has `records` audit entries, the last with the leaf hash `last_record`.
    pub fn new(path: NameKeyPath, records: u64, last_record: &[u8; HASH_BYTES]) -> Self {
        let hash = Sha256::new()
            .chain_update([0])
            .chain_update(path.0)
            .chain_update(records.to_be_bytes())
            .chain_update(last_record);
        Self {
            path,
            hash: hash.finalize().into(),
        }
    }
}

impl NameKeyProof {
    /// The root that the proof implies for `path`, or `None` if `found` is not on that path.
    pub fn root(&self, path: NameKeyPath) -> Option<[u8; HASH_BYTES]> {
        let depth = self.siblings.len();
        let is_below = |leaf: &NameKeyLeaf| (0..depth).all(|bit| leaf.path.bit(bit) == path.bit(bit));
        if depth > 8 * HASH_BYTES || !self.found.as_ref().is_none_or(is_below) {
            return None;
        }
        let leaf_hash = self.found.map_or(EMPTY_HASH, |leaf| leaf.hash);
        let up = self.siblings.iter().enumerate().rev();
        Some(up.fold(leaf_hash, |hash, (bit, sibling)| {
            if path.bit(bit) {
                hash_children(sibling, &hash)
            } else {
                hash_children(&hash, sibling)
            }
        }))
    }
}

/// The hash of the subtree at `depth` bits that has these leaves, which must be sorted by path and distinct.
pub fn subtree_hash(leaves: &[NameKeyLeaf], depth: usize) -> [u8; HASH_BYTES] {
    match leaves {
        [] => EMPTY_HASH,
        [leaf] => leaf.hash,
        _ => {
            let (left, right) = halves(leaves, depth);
            hash_children(&subtree_hash(left, depth + 1), &subtree_hash(right, depth + 1))
        }
    }
}

/// Completes the proof for a path from its first `siblings` and the sorted leaves of the subtree below them.
pub fn extend_proof(
    mut siblings: Vec<[u8; HASH_BYTES]>,
    mut leaves: &[NameKeyLeaf],
    path: NameKeyPath,
) -> NameKeyProof {
    while leaves.len() > 1 {
        let depth = siblings.len();
        let (left, right) = halves(leaves, depth);
        let (this, other) = if path.bit(depth) {
            (right, left)
        } else {
            (left, right)
        };
        siblings.push(subtree_hash(other, depth + 1));
        leaves = this;
    }
    let leaf = leaves.first().copied();
    NameKeyProof {
        siblings,
        found: leaf,
    }
}

fn halves(leaves: &[NameKeyLeaf], depth: usize) -> (&[NameKeyLeaf], &[NameKeyLeaf]) {
    leaves.split_at(leaves.partition_point(|leaf| !leaf.path.bit(depth)))
}

pub fn hash_children(left: &[u8; HASH_BYTES], right: &[u8; HASH_BYTES]) -> [u8; HASH_BYTES] {
    tlog_tiles::node_hash(Hash(*left), Hash(*right)).0
}
