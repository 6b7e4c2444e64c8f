//! The Merkle map of name keys ([`super::name_key_map`]) as it is stored before state machine version 12: in
//! branches of sixteen subtrees, selected by four bits of the path.

use super::{
    HASH_BYTES, NameKeyLeaf, NameKeyPath, NameKeyProof,
    name_key_map::{EMPTY_HASH, hash_children},
};
use crate::state::{Rows, Table, Transaction};
use serde::{Deserialize, Serialize};
use std::io;

/// Bits of the path that one branch consumes.
const BRANCH_BITS: usize = 4;
const BRANCHES: usize = 1 << BRANCH_BITS;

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
        leaves.chunk_by(|current, next| child_index(current.path, depth) == child_index(next.path, depth))
    {
        let subtree = &mut branch.0[child_index(leaves[0].path, depth)];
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
    rows.put(Table::PlaceTree, &branch_key(path, depth), &branch);
    Ok(Subtree::join(&branch.0))
}

/// The subtrees of the branch at `depth` on a path. A branch that is not stored yet is empty.
fn subtrees<R: Rows>(rows: &R, path: NameKeyPath, depth: usize) -> io::Result<Vec<Subtree>> {
    let branch: Option<Branch> = rows.get(Table::PlaceTree, &branch_key(path, depth))?;
    Ok(branch.map_or_else(|| vec![Subtree::Nothing; BRANCHES], |branch| branch.0))
}

/// The index of a path's subtree in the branch at `depth`.
fn child_index(path: NameKeyPath, depth: usize) -> usize {
    let byte = path.0[depth / 2];
    usize::from(if depth.is_multiple_of(2) {
        byte >> 4
    } else {
        byte & 0xf
    })
}

/// The storage key of the branch at `depth` on a path.
fn branch_key(path: NameKeyPath, depth: usize) -> Vec<u8> {
    let (bytes, is_half) = (depth / 2, !depth.is_multiple_of(2));
    let mut key = vec![depth as u8];
    key.extend_from_slice(&path.0[..bytes]);
    if is_half {
        key.push(path.0[bytes] & 0xf0);
    }
    key
}
