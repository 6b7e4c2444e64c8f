//! The rows that describe the audit log's segments and files. The codec is positional, so these types can never
//! gain or reorder fields.

use crate::model::AuditKey;
use conclave_audit_files::{BlockSummary, FileRecord};
use serde::{Deserialize, Serialize};

/// The key of [`SegmentsMeta`] in the `meta` table.
pub const SEGMENTS_KEY: &[u8] = b"audit_segments";

/// The segments that have no file yet, the current heads and pruned files, and the pending jobs.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SegmentsMeta {
    /// The first leaf that is, or will be, in a block.
    pub first_leaf: u64,
    /// Legacy entries have a lower Raft index than this, and blocks do not.
    pub first_index: u64,
    /// The segment that new blocks extend.
    pub open: Option<Extent>,
    /// The segment whose file is being written, and the state time at which it is adopted.
    pub closed: Option<(Extent, u64)>,
    /// `None` until the chain heads have been imported from the `place` rows, as of `first_leaf`.
    pub heads: Option<TableRecord>,
    pub heads_job: Option<PendingJob>,
    pub pruned: Option<TableRecord>,
    pub pruned_job: Option<PendingJob>,
    /// Since when a wholly pruned segment has waited for a pruned file that covers it.
    pub pruned_waiting_since_ms: Option<u64>,
    /// The progress in deleting the stored Merkle map.
    pub legacy_map_cursor: LegacyMapCursor,
}

/// An adopted segment: a row of the `audit_segment` table, whose key is the end leaf.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SegmentRecord {
    pub extent: Extent,
    pub file: FileRecord,
}

/// A heads file or pruned file, as of the leaf in its ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TableRecord {
    pub file: FileRecord,
    pub rows: u64,
}

/// A job that writes the next heads file or pruned file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PendingJob {
    /// The first leaf that the file will not cover.
    pub end_leaf: u64,
    /// The state time at which the file is adopted.
    pub due_ms: u64,
}

/// The bounds and totals of one or more consecutive blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Extent {
    pub first_leaf: u64,
    /// The leaf after the last one.
    pub end_leaf: u64,
    /// The Raft indexes of the first and the last block.
    pub first_index: u64,
    pub last_index: u64,
    /// The state times of the first and the last block.
    pub first_ms: u64,
    pub last_ms: u64,
    pub blocks: u32,
    /// The sums of these fields of [`BlockSummary`].
    pub entry_bytes: u64,
    pub gap_entries: u64,
    pub gap_attempts: u64,
}

/// The progress of the deletion of the stored Merkle map. The bytes are the start of the last deleted key,
/// padded with zeros, so that a scan need not skip the deleted rows. The variants are stored: never
/// reorder them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LegacyMapCursor {
    /// In `Table::PlaceTree`.
    Branches([u8; 8]),
    /// In `Table::ChangedPlace`.
    OutdatedNameKeys([u8; 8]),
    Done,
}

impl Default for LegacyMapCursor {
    fn default() -> Self {
        Self::Branches([0; 8])
    }
}

impl LegacyMapCursor {
    pub fn is_done(self) -> bool {
        self == Self::Done
    }
}

impl SegmentRecord {
    /// The record of the same segment once it is recorded as lost, from state machine version 13. No real file is
    /// empty.
    pub fn into_lost(mut self) -> Self {
        (self.file.size_bytes, self.file.blake3) = (0, [0; 32]);
        self
    }

    /// The segment's file, unless it is lost.
    pub fn stored_file(&self) -> Option<FileRecord> {
        (self.file.size_bytes > 0).then_some(self.file)
    }
}

impl Extent {
    /// The extent of one block.
    pub fn of(block: &BlockSummary) -> Self {
        Self {
            first_leaf: block.first_leaf,
            end_leaf: block.first_leaf + u64::from(block.entries),
            first_index: block.index,
            last_index: block.index,
            first_ms: block.time_ms,
            last_ms: block.time_ms,
            blocks: 1,
            entry_bytes: block.entry_bytes,
            gap_entries: block.gap_entries.into(),
            gap_attempts: block.gap_attempts,
        }
    }

    /// Adds the next block.
    pub fn extend(&mut self, block: &BlockSummary) {
        self.end_leaf = block.first_leaf + u64::from(block.entries);
        self.last_index = block.index;
        self.last_ms = block.time_ms;
        self.blocks += 1;
        self.entry_bytes += block.entry_bytes;
        self.gap_entries += u64::from(block.gap_entries);
        self.gap_attempts += block.gap_attempts;
    }

    /// A key that no audit entry of these blocks follows, and that precedes all later ones.
    pub fn end_key(&self) -> AuditKey {
        AuditKey {
            index: self.last_index,
            position: u32::MAX,
            step: u16::MAX,
        }
    }

    /// The number of audit entries.
    #[inline]
    pub fn entries(&self) -> u64 {
        self.end_leaf - self.first_leaf
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_audit_files::{FileId, FileKind};
    use conclave_raft::codec;

    const EXTENT_BYTES: [u8; 10] = [10, 16, 1, 2, 21, 22, 2, 150, 3, 90];

    fn extent() -> Extent {
        let block = |number: u32, first_leaf| BlockSummary {
            index: number.into(),
            time_ms: 20 + u64::from(number),
            first_leaf,
            entries: 2 * number,
            entry_bytes: 50 * u64::from(number),
            gap_entries: number,
            gap_attempts: 30 * u64::from(number),
        };
        let mut extent = Extent::of(&block(1, 10));
        extent.extend(&block(2, 12));
        extent
    }

    fn file(kind: FileKind) -> FileRecord {
        FileRecord {
            id: FileId { kind, end_leaf: 16 },
            size_bytes: 200,
            blake3: [9; 32],
        }
    }

    #[test]
    fn an_extent_sums_its_blocks() {
        assert_eq!(codec::encode(&extent())[1..], EXTENT_BYTES);
        assert_eq!(extent().entries(), 6);
    }

    /// A change here changes the format on disk and the state digest.
    #[test]
    fn golden_records() {
        let segment = SegmentRecord {
            extent: extent(),
            file: file(FileKind::Segment),
        };
        let golden = [&[1][..], &EXTENT_BYTES, &[0, 16, 200], &[9; 32]].concat();
        assert_eq!(codec::encode(&segment), golden);

        let table = |kind, rows| {
            let file = file(kind);
            Some(TableRecord { file, rows })
        };
        let job = |end_leaf, due_ms| Some(PendingJob { end_leaf, due_ms });
        let meta = SegmentsMeta {
            first_leaf: 3,
            first_index: 4,
            open: Some(extent()),
            closed: Some((extent(), 5)),
            heads: table(FileKind::Heads, 6),
            heads_job: job(7, 8),
            pruned: table(FileKind::Pruned, 11),
            pruned_job: job(12, 13),
            pruned_waiting_since_ms: Some(14),
            legacy_map_cursor: LegacyMapCursor::default(),
        };
        let golden: [&[u8]; 10] = [
            &[1, 3, 4, 1],
            &EXTENT_BYTES,
            &[1],
            &EXTENT_BYTES,
            &[5, 1, 1, 16, 200],
            &[9; 32],
            &[6, 1, 7, 8, 1, 2, 16, 200],
            &[9; 32],
            &[11, 1, 12, 13, 1, 14],
            &codec::encode(&LegacyMapCursor::default())[1..],
        ];
        assert_eq!(codec::encode(&meta), golden.concat());
        assert_eq!(codec::decode::<SegmentsMeta>(&golden.concat()).unwrap(), meta);
    }
}
