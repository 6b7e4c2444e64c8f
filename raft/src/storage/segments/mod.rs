//! The log's bytes in segment files: each is written once, in order, and removed whole.
//!
//! Invariants, each for the power cuts named with it:
//! - A batch is one [frame](frame), written at the end of the newest segment; a frame counts whole or not at all,
//!   by its checksums. They cover the segment's number and the place in it, so that no other bytes pass for it.
//! - Once a synced write returned, its frame and all before it are on the disk: a segment is closed and synced before
//!   anything is written to the next one, whose name was synced before. So only the newest segment that has frames can
//!   be torn, and a closed one without a successor has lost acknowledged entries.
//! - The first synced write to a segment returns only after a [marker](started) names it. A marked segment without a
//!   frame has lost acknowledged entries; an unmarked one was never used.
//! - Each frame says how much of its segment was synced when it was written. Where a bad frame was synced by the word
//!   of a later one, acknowledged entries are damaged, and the log does not open. Otherwise it is the tail that a power
//!   cut tore: a disk may have written later blocks of it and not the first. It is cut off, durably, before anything
//!   is written in its place; so nothing of it can be read later as what follows a new frame.
//! - What an opened log shows survives a power cut. What may never have been synced is written once more: after a
//!   failed sync the system may show bytes that it never writes.
//! - Each segment begins with all small values. So an old one goes once no entry in it counts and a synced frame says
//!   that those before it are gone; what lies there still after a power cut is removed at the next start.
//! - Space is allocated ahead by a thread of its own, and only while there is plenty. Without it a segment grows as it
//!   is written.
//! - The file `CURRENT` says that the log lies in segments. It is written when the first of them is durable; until then
//!   a log that an earlier version left in RocksDB is as it was, and from then on RocksDB refuses it.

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
