//! Segment files: consecutive blocks of audit entries, and an index from keys to the blocks that have them.
//!
//! | parts | bytes of each, without its checksum |
//! |---|---|
//! | title | `conclave audit segment 1\n` |
//! | blocks | as given |
//! | block table, a row per block | the fields of [`BlockSummary`] in order (48), the block's offset (8) and length (4) |
//! | pages of postings | up to 256 times kind (1), key (8) and block number (4); sorted and distinct across pages |
//! | page index | the kind and key (9) of each page's first posting |
//! | filter | a Bloom filter of the keys; see `filter` |
//! | footer | the block table's offset (8), the numbers of blocks (4) and postings (4), the filter's length (4) |
//!
//! The footer, page index and filter are cached, so looking up an absent key usually takes no system call.

mod filter;
mod index;
mod reader;
mod writer;

pub use reader::SegmentReader;
pub use writer::SegmentWriter;

pub(crate) use index::SegmentIndex;

use crate::part::Fields;
use serde::{Deserialize, Serialize};

const TITLE: &[u8] = b"conclave audit segment 1\n";
const TABLE_ROW_BYTES: usize = 60;
const KEY_BYTES: usize = 9;
const POSTING_BYTES: usize = KEY_BYTES + 4;
const POSTINGS_PER_PAGE: usize = 256;
const FOOTER_BYTES: usize = 20;

/// What pruning and searches by time or leaf need to know about a block.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct BlockSummary {
    /// The index of the Raft entry that wrote the block.
    pub index: u64,
    /// That Raft entry's state time.
    pub time_ms: u64,
    /// The leaf of the first audit entry.
    pub first_leaf: u64,
    /// The number of audit entries.
    pub entries: u32,
    /// What the entries count towards the audit log's size limit.
    pub entry_bytes: u64,
    /// How many of the entries mark a gap that pruning left.
    pub gap_entries: u32,
    /// How many pruned entries those stand for.
    pub gap_attempts: u64,
}

/// What a key is derived from. The numbers are stored: only append.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum IndexKind {
    /// The path of a name key.
    NameKey = 0,
    /// The HMAC of a principal.
    Principal = 1,
    /// An action and an outcome.
    Kind = 2,
    /// The ID of a lease.
    Lease = 3,
    /// The HMAC of an identity.
    Identity = 4,
}

/// A key by which blocks are found. Different values can have the same key, so a reader must check the
/// entries that it finds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct IndexKey {
    pub kind: IndexKind,
    pub key: u64,
}

/// An [`IndexKey`] as it is stored. Both have the same order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StoredKey {
    kind: u8,
    key: u64,
}

/// A row of the block table.
struct TableRow {
    summary: BlockSummary,
    offset: u64,
    length: u32,
}

impl StoredKey {
    fn new(kind: IndexKind, key: u64) -> Self {
        Self {
            kind: kind as u8,
            key,
        }
    }

    fn encode_into(self, bytes: &mut Vec<u8>) {
        bytes.push(self.kind);
        bytes.extend_from_slice(&self.key.to_be_bytes());
    }

    fn decode(fields: &mut Fields<'_>) -> Self {
        Self {
            kind: fields.u8(),
            key: fields.u64(),
        }
    }
}

impl TableRow {
    fn encode(&self) -> Vec<u8> {
        let summary = &self.summary;
        let fields: [&[u8]; 9] = [
            &summary.index.to_be_bytes(),
            &summary.time_ms.to_be_bytes(),
            &summary.first_leaf.to_be_bytes(),
            &summary.entries.to_be_bytes(),
            &summary.entry_bytes.to_be_bytes(),
            &summary.gap_entries.to_be_bytes(),
            &summary.gap_attempts.to_be_bytes(),
            &self.offset.to_be_bytes(),
            &self.length.to_be_bytes(),
        ];
        fields.concat()
    }

    fn decode(fields: &mut Fields<'_>) -> Self {
        Self {
            summary: BlockSummary {
                index: fields.u64(),
                time_ms: fields.u64(),
                first_leaf: fields.u64(),
                entries: fields.u32(),
                entry_bytes: fields.u64(),
                gap_entries: fields.u32(),
                gap_attempts: fields.u64(),
            },
            offset: fields.u64(),
            length: fields.u32(),
        }
    }
}
