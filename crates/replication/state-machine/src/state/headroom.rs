//! An upper bound of the disk space that the jobs of the audit log may still need for their files.

use super::{row_access::Rows, view::StateView};
use crate::audit::segments::SegmentSet;

/// A name key's rows in the heads file and in the pruned file (226 bytes), with their share of the
/// checksums and indexes.
const NAME_KEY_BYTES: u64 = 320;
const HEADS_ROW_BYTES: u64 = 72;

/// Each of the two files can exist three times: the current one, its successor, and an earlier one that a
/// snapshot retains. Only the first is certain to be on disk already.
const FURTHER_COPIES: u64 = 2;

impl StateView {
    /// How many bytes must be free, so that every audit file that follows from this state can be written.
    pub fn audit_headroom_bytes(&self) -> u64 {
        let segments = self.audit_segments();
        // Until the first heads file exists, its name keys are estimated. This also holds before the version
        // is raised, so that the first upgraded node reports a lack of space while a rollback is possible.
        let unimported_bytes = match segments.meta().and_then(|meta| meta.heads) {
            Some(_) => 0,
            None => self.approximate_name_keys() * (HEADS_ROW_BYTES + NAME_KEY_BYTES * FURTHER_COPIES),
        };
        unwritten_bytes(segments) + unimported_bytes
    }
}

/// An upper bound of what the jobs write for the current state.
fn unwritten_bytes(segments: &SegmentSet) -> u64 {
    let Some(meta) = segments.meta() else {
        return 0;
    };
    let unadopted_extents = meta.closed.map(|(extent, _)| extent).into_iter().chain(meta.open);
    // A segment's indexes are smaller than its entries.
    let segment_bytes: u64 = unadopted_extents.map(|extent| 2 * extent.entry_bytes).sum();
    let (rows, heads_end_leaf) = match meta.heads {
        Some(heads) => (heads.rows, heads.file.id.end_leaf),
        None => (0, meta.first_leaf),
    };
    let newest = segments.len().checked_sub(1);
    let end_leaf = newest.map_or(heads_end_leaf, |newest| segments.get(newest).extent().end_leaf);
    // Each entry after the heads file may be about a new name key.
    let name_keys = rows + end_leaf.saturating_sub(heads_end_leaf);
    segment_bytes + name_keys * NAME_KEY_BYTES * FURTHER_COPIES
}
