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
//! | `lookup` | reads a name key's head, last pruned entry and proof from a view |
//! | `query` | runs a filter against the segments |

mod block;
mod heads;
mod jobs;
mod lookup;
mod map_hashes;
mod merge;
mod pacer;
pub(crate) mod query;
mod rebuild;
mod records;
mod retired_files;
mod segment;
mod set;

pub(crate) use block::{
    Block, BlockBuilder, identity_index_key, kind_index_key, lease_index_key, name_key_index_key,
    principal_index_key,
};
pub(crate) use heads::{ChainHead, ChainHeads, HeadsFile};
pub(crate) use jobs::{Jobs, NameKeyRows, Scheduling};
pub(crate) use lookup::{chain_head, has_audit_entries, last_pruned, prove};
pub(crate) use map_hashes::MapHashes;
pub(crate) use merge::{PrunedFile, import_heads, merge_heads, merge_pruned};
pub(crate) use rebuild::{RebuiltHeads, write_empty_pruned};
pub(crate) use records::{Extent, PendingJob, SEGMENTS_KEY, SegmentRecord, SegmentsMeta, TableRecord};
pub(crate) use retired_files::RetiredFiles;
pub(crate) use segment::{AuditDirectory, Segment};
pub(crate) use set::{SegmentSet, open_table};
