//! The roots of the audit log's Merkle tree and Merkle map, saved after one Raft entry.

use super::HASH_BYTES;
use serde::{Deserialize, Serialize};

/// The saved roots that an audit checkpoint signs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedRoots {
    /// State time in milliseconds.
    pub time_ms: u64,
    /// Number of leaves in the tree.
    pub size: u64,
    /// The first leaf whose audit entry is not pruned.
    pub first: u64,
    /// State time up to which audit entries were pruned or predate the tree; 0 if none is missing.
    pub gone_until_ms: u64,
    /// The tree's root.
    #[serde(with = "serde_bytes")]
    pub tree: [u8; HASH_BYTES],
    /// The map's root, which commits to the count and the last audit entry of every name key.
    #[serde(with = "serde_bytes")]
    pub places: [u8; HASH_BYTES],
}
