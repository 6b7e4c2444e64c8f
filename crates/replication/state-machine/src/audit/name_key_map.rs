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
//! of the path. From then on, the same map is hashed in memory from the chain heads (`segments::ChainHeads`).

use super::tree::HASH_BYTES;
use crate::{
    model::NameKey,
    state::{Rows, Table, Transaction},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::io;
use tlog_tiles::Hash;

/// Bits of the path that one branch consumes.
const BRANCH_BITS: usize = 4;
const BRANCHES: usize = 1 << BRANCH_BITS;
/// The hash of an empty subtree.
pub(super) const EMPTY_HASH: [u8; HASH_BYTES] = [0; HASH_BYTES];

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

/// [`BRANCHES`] subtrees, by the next bits of the path.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Branch(Vec<Subtree>);

/// A subtree of the map.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Subtree {
    #[default]
    Nothing,
    /// Exactly one name key.
    One(NameKeyLeaf),
    /// Several name keys, represented by the subtree's hash.
    Several(#[serde(with = "serde_bytes")] [u8; HASH_BYTES]),
}

impl NameKeyPath {
    /// The path of a name key.
    pub fn of(name_key: NameKey) -> Self {
        Self(Sha256::digest(name_key.to_key()).into())
    }

    /// The index of this path's subtree in the branch at `depth`.
    fn child_index(self, depth: usize) -> usize {
        let byte = self.0[depth / 2];
        usize::from(if depth.is_multiple_of(2) {
            byte >> 4
        } else {
            byte & 0xf
        })
    }

    pub(super) fn bit(self, number: usize) -> bool {
        self.0[number / 8] >> (7 - number % 8) & 1 == 1
    }

    /// The storage key of the branch at `depth` on this path.
    fn branch_key(self, depth: usize) -> Vec<u8> {
        let (bytes, is_half) = (depth / 2, !depth.is_multiple_of(2));
        let mut key = vec![depth as u8];
        key.extend_from_slice(&self.0[..bytes]);
        if is_half {
            key.push(self.0[bytes] & 0xf0);
        }
        key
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

impl Subtree {
    fn hash(&self) -> [u8; HASH_BYTES] {
        match self {
            Self::Nothing => EMPTY_HASH,
            Self::One(leaf) => leaf.hash,
            Self::Several(hash) => *hash,
        }
    }

    /// Combines adjacent subtrees, whose number must be a power of two.
    fn join(subtrees: &[Self]) -> Self {
        if let [subtree] = subtrees {
            return *subtree;
        }
        let (left, right) = subtrees.split_at(subtrees.len() / 2);
        match (Self::join(left), Self::join(right)) {
            (Self::Nothing, Self::Nothing) => Self::Nothing,
            (Self::Nothing, Self::One(leaf)) | (Self::One(leaf), Self::Nothing) => Self::One(leaf),
            (left, right) => Self::Several(hash_children(&left.hash(), &right.hash())),
        }
    }
}

/// The hash of the subtree at `depth` bits that has these leaves, which must be sorted by path and distinct.
pub(super) fn subtree_hash(leaves: &[NameKeyLeaf], depth: usize) -> [u8; HASH_BYTES] {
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
pub(super) fn extend_proof(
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

/// The root of the stored map.
pub(crate) fn root<R: Rows>(rows: &R) -> io::Result<[u8; HASH_BYTES]> {
    Ok(Subtree::join(&subtrees(rows, NameKeyPath(EMPTY_HASH), 0)?).hash())
}

/// Builds the proof for a path from the stored map.
pub(crate) fn prove<R: Rows>(rows: &R, path: NameKeyPath) -> io::Result<NameKeyProof> {
    let mut siblings = Vec::new();
    let mut level = subtrees(rows, path, 0)?;
    loop {
        let leaf = match Subtree::join(&level) {
            Subtree::Nothing => None,
            Subtree::One(leaf) => Some(leaf),
            Subtree::Several(_) if level.len() == 1 => {
                level = subtrees(rows, path, siblings.len() / BRANCH_BITS)?;
                if level.iter().all(|subtree| *subtree == Subtree::Nothing) {
                    return Err(rows.corruption_error(Table::PlaceTree, "a branch is missing"));
                }
                continue;
            }
            Subtree::Several(_) => {
                let right = level.split_off(level.len() / 2);
                let (other, this) = if path.bit(siblings.len()) {
                    (level, right)
                } else {
                    (right, level)
                };
                siblings.push(Subtree::join(&other).hash());
                level = this;
                continue;
            }
        };
        return Ok(NameKeyProof {
            siblings,
            found: leaf,
        });
    }
}

/// Writes leaves, which must be sorted by path.
pub(crate) fn write(rows: &mut Transaction<'_>, leaves: &[NameKeyLeaf]) -> io::Result<()> {
    if !leaves.is_empty() {
        write_below(rows, 0, leaves)?;
    }
    Ok(())
}

/// Writes leaves below their common branch at `depth`. Each branch is read, hashed and written once.
fn write_below(rows: &mut Transaction<'_>, depth: usize, leaves: &[NameKeyLeaf]) -> io::Result<Subtree> {
    let path = leaves[0].path;
    let mut branch = Branch(subtrees(rows, path, depth)?);
    for leaves in
        leaves.chunk_by(|current, next| current.path.child_index(depth) == next.path.child_index(depth))
    {
        let subtree = &mut branch.0[leaves[0].path.child_index(depth)];
        *subtree = match (*subtree, leaves) {
            (Subtree::Nothing, [leaf]) => Subtree::One(*leaf),
            (Subtree::One(before), [leaf]) if before.path == leaf.path => Subtree::One(*leaf),
            (Subtree::One(before), leaves) => {
                let mut merged_leaves = leaves.to_vec();
                if let Err(position) = merged_leaves.binary_search_by_key(&before.path, |leaf| leaf.path) {
                    merged_leaves.insert(position, before);
                }
                write_below(rows, depth + 1, &merged_leaves)?
            }
            (Subtree::Nothing | Subtree::Several(_), leaves) => write_below(rows, depth + 1, leaves)?,
        };
    }
    rows.put(Table::PlaceTree, &path.branch_key(depth), &branch);
    Ok(Subtree::join(&branch.0))
}

/// The subtrees of the branch at `depth` on a path. A branch that is not stored yet is empty.
fn subtrees<R: Rows>(rows: &R, path: NameKeyPath, depth: usize) -> io::Result<Vec<Subtree>> {
    let branch: Option<Branch> = rows.get(Table::PlaceTree, &path.branch_key(depth))?;
    Ok(branch.map_or_else(|| vec![Subtree::Nothing; BRANCHES], |branch| branch.0))
}

pub(super) fn hash_children(left: &[u8; HASH_BYTES], right: &[u8; HASH_BYTES]) -> [u8; HASH_BYTES] {
    tlog_tiles::node_hash(Hash(*left), Hash(*right)).0
}
