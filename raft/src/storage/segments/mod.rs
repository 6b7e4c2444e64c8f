//! The log's storage engine: append-only segment files, each of which is deleted or reused as a whole.
//!
//! These invariants make it safe against power cuts:
//! - A batch is one [frame](frame), appended to the newest segment. Its checksums make it atomic. They cover
//!   the segment number and the offset, so no other bytes can pass for it.
//! - Once a synced write has returned, its frame and all earlier ones are on disk. A segment is closed and
//!   synced before anything is written to the next one, whose directory entry was synced earlier. So only the
//!   newest segment with frames can be torn, and a closed segment without a successor means that acknowledged
//!   entries were lost.
//! - The first synced write to a segment returns only after a [marker](started) names it. A marked segment
//!   without a frame has lost acknowledged entries; an unmarked one was never used.
//! - Each frame records how much of its segment was synced when it was written. If a later frame shows that a
//!   bad frame was synced, acknowledged entries are corrupt, and the log does not open. Otherwise the bad
//!   frame is a torn tail, because a disk may persist later blocks before earlier ones. The tail is truncated
//!   durably before anything is written over it, so its remains cannot be read as following a new frame.
//! - Everything in an opened log survives a power cut. Data that may never have been synced is written again,
//!   because after a failed sync the kernel can return bytes that it will never write.
//! - Each segment begins with a copy of all non-entry values. So an old segment can be deleted once its
//!   entries are purged and a synced frame marks it as obsolete. One that survives a power cut is deleted at
//!   the next start.
//! - A background thread [prepares](ahead) the next segment, from zeros or from an obsolete segment, whose frames
//!   are invalid under the new number. Otherwise a segment grows as it is written.
//! - The file `CURRENT` marks the log as segmented. It is written once the first segment is durable. Until
//!   then a legacy RocksDB log is unchanged, and afterwards RocksDB rejects the directory.

mod ahead;
mod content;
mod engine;
mod frame;
#[cfg(test)]
mod fuzz;
mod layout;
mod recovery;
mod segment;
mod started;
mod takeover;
#[cfg(test)]
mod tests;
mod writer;

pub use engine::{SegmentDisk, SegmentEngine};
