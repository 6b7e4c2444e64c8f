//! Storage of the audit log in immutable files, from state machine version 12.
//!
//! The audit entries of one Raft entry form a *block*, and consecutive blocks form a *segment*. A segment is
//! *open* while it grows, *closed* while a job writes its file, and *adopted* once the state names that file.
//! Until then, its blocks are rows of the state. Two more files are sorted by name key: the *heads file* has
//! each key's entry count and last leaf, and the *pruned file* has its last pruned entry.
//!
//! Invariants:
//! - A file is a pure function of the state. Its hash is in a digested row, so replicas compare files too.
//! - Every file that a flushed state names is durable: a job syncs its file before the state adopts it, and a
//!   file is deleted only after a flush of a state that no longer names it.
//! - The state never depends on whether a job has finished, because apply waits for it at a fixed point.
//!
//! | module | purpose |
//! |---|---|
//! | `records` | the rows that describe segments, files and pending jobs |
//! | `block` | the encoding of a block, and its index keys |
//! | `segment` | reads one segment, from its file or from memory |
//! | `set` | all segments and files of one state |
//! | `jobs` | writes files off the apply thread |
//! | `pacer` | spreads a job's CPU time |
//! | `retired_files` | delays the deletion of a file until a flush |
//! | `heads` | each name key's entry count and last leaf, for apply |
//! | `map_hashes` | the subtree hashes of the Merkle map |
//! | `merge` | computes the heads file and the pruned file |
//! | `rebuild` | computes the chain heads without the heads file, or without lost segments |
//! | `leaf` | the published layout of a Merkle leaf |
//! | `name_key_map` | the Merkle map from each name key to its last audit entry, with proofs |
//!
//! May depend on `conclave-state-database` and the crates below it, and on no cipher for data.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod block;
#[cfg(test)]
mod fixtures;
mod heads;
mod jobs;
mod leaf;
mod map_hashes;
mod merge;
pub mod metric_definitions;
pub mod name_key_map;
mod pacer;
mod rebuild;
mod records;
mod retired_files;
mod segment;
mod set;

pub use block::{
    Block, BlockBuilder, BlockEntry, UNKNOWN_IDENTITY, identity_index_key, kind_index_key, lease_index_key,
    name_key_index_key, principal_index_key,
};
pub use heads::{ChainHead, ChainHeads, HeadsFile, first_segment_after_heads};
pub use jobs::{Jobs, NameKeyRows, Scheduling};
pub use leaf::{HASH_BYTES, PREIMAGE_BYTES, PrunedPreimage, leaf_hash, parse_preimage, preimage};
pub use map_hashes::{MapHashes, MapNode, bucket_of, path_prefixes};
pub use merge::{PrunedFile, read_pruned};
pub use name_key_map::{NameKeyLeaf, NameKeyPath, NameKeyProof};
pub use rebuild::{RebuiltHeads, write_empty_pruned};
pub use records::{
    Extent, LegacyMapCursor, PendingJob, SEGMENTS_KEY, SegmentRecord, SegmentsMeta, TableRecord,
};
pub use retired_files::RetiredFiles;
pub use segment::{AuditDirectory, Segment};
pub use set::{SegmentSet, open_table};

use conclave_state_types::model;
use merge::{import_heads, merge_heads, merge_pruned};
