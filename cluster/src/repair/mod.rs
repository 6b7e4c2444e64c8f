//! Replaces missing and corrupt audit files.
//!
//! Invariant: a file is replaced only by bytes that have the size and hash in the state, and atomically. So no source
//! has to be trusted, and a repair changes neither the state nor its digest. Only a recorded loss does, and that
//! bootstraps a new cluster, so that no replica without it remains.
//!
//! | module | purpose |
//! |---|---|
//! | `transfer` | sends and receives a file between nodes |
//! | `running` | repairs the segments of a running node |
//! | `stopped` | repairs the files of a stopped node, or gives them up |
//! | `startup` | repairs the files before a node starts, and waits for other members if necessary |

mod running;
mod startup;
mod stopped;
mod transfer;

pub use startup::repair_before_start;
pub use stopped::{CorruptFile, MemberReply, RepairOptions, RepairedFile, StoppedNodeRepair};

pub(crate) use running::SegmentRepairer;
pub(crate) use transfer::serve_part;
