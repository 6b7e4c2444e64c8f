//! Computes a Merkle root incrementally from a stream of leaf hashes (RFC 9162, section 2.1).
//!
//! Only the roots of the full subtrees are stored, largest first: one for each set bit of the size.

use conclave_cluster::audit::HASH_BYTES;
use tlog_tiles::{Hash, node_hash};

/// An append-only Merkle tree that stores no leaves.
#[derive(Default)]
pub(super) struct IncrementalTree {
    size: u64,
    subtrees: Vec<Hash>,
}

impl IncrementalTree {
    /// Returns the number of leaves.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Adds the next leaf.
    pub(super) fn add(&mut self, leaf: [u8; HASH_BYTES]) {
        // Subtrees of equal size merge, like the carry in binary addition.
        let carry_count = self.size.trailing_ones() as usize;
        let left = self.subtrees.split_off(self.subtrees.len() - carry_count);
        self.subtrees.push(root(left.into_iter().chain([Hash(leaf)])));
        self.size += 1;
    }

    /// Returns the root hash, or `None` if the tree is empty.
    pub(super) fn root(&self) -> Option<[u8; HASH_BYTES]> {
        (self.size > 0).then(|| root(self.subtrees.iter().copied()).0)
    }
}

/// Combines the roots of adjacent subtrees, each at most as large as its predecessor.
fn root(subtrees: impl DoubleEndedIterator<Item = Hash>) -> Hash {
    let root_hash = subtrees.rev().reduce(|right, left| node_hash(left, right));
    root_hash.expect("there is always one subtree")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computes the root by the RFC's recursive definition.
    fn root_by_definition(leaves: &[Hash]) -> Hash {
        if let [leaf] = leaves {
            return *leaf;
        }
        let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
        node_hash(root_by_definition(left), root_by_definition(right))
    }

    #[test]
    fn the_root_matches_the_definition_at_every_size() {
        let mut tree = IncrementalTree::default();
        assert_eq!(tree.root(), None);
        let leaves: Vec<Hash> = (0..70).map(|leaf| Hash([leaf; HASH_BYTES])).collect();
        for size in 1..=leaves.len() {
            tree.add(leaves[size - 1].0);
            assert_eq!(tree.size(), size as u64);
            assert_eq!(tree.root(), Some(root_by_definition(&leaves[..size]).0), "{size}");
        }
    }
}
