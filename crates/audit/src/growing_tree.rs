//! The root of a log's tree, from the hashes of its leaves one after the other (RFC 9162, section 2.1).
//!
//! Kept are the roots of its full subtrees, each smaller than the one before it: one for each bit of the size.

use conclave_cluster::audit::HASH_BYTES;
use tlog_tiles::{Hash, node_hash};

/// A tree that grows.
#[derive(Default)]
pub(super) struct GrowingTree {
    size: u64,
    subtrees: Vec<Hash>,
}

impl GrowingTree {
    /// How many leaves it has.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Adds the next leaf.
    pub(super) fn add(&mut self, leaf: [u8; HASH_BYTES]) {
        // Two subtrees of one size become one, as bits are carried.
        let carried = self.size.trailing_ones() as usize;
        let left = self.subtrees.split_off(self.subtrees.len() - carried);
        self.subtrees.push(root(left.into_iter().chain([Hash(leaf)])));
        self.size += 1;
    }

    /// Its root; `None` while it is empty.
    pub(super) fn root(&self) -> Option<[u8; HASH_BYTES]> {
        (self.size > 0).then(|| root(self.subtrees.iter().copied()).0)
    }
}

/// What subtrees beside one another have as their root, each at most as large as the one before it.
fn root(subtrees: impl DoubleEndedIterator<Item = Hash>) -> Hash {
    let joined = subtrees.rev().reduce(|right, left| node_hash(left, right));
    joined.expect("there is always one subtree")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As the RFC defines it.
    fn defined(leaves: &[Hash]) -> Hash {
        if let [leaf] = leaves {
            return *leaf;
        }
        let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
        node_hash(defined(left), defined(right))
    }

    #[test]
    fn its_root_is_that_of_the_definition_at_every_size() {
        let mut tree = GrowingTree::default();
        assert_eq!(tree.root(), None);
        let leaves: Vec<Hash> = (0..70).map(|leaf| Hash([leaf; HASH_BYTES])).collect();
        for size in 1..=leaves.len() {
            tree.add(leaves[size - 1].0);
            assert_eq!(tree.size(), size as u64);
            assert_eq!(tree.root(), Some(defined(&leaves[..size]).0), "{size}");
        }
    }
}
