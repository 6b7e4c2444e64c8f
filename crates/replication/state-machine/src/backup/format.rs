//! The backup file format: a title line, then length-prefixed parts. Both the length and the part have the
//! version and checksum of [`record`].
//!
//! The parts are the header, the pairs, the audit files that the pairs name, and the end.

use crate::state::Table;
use bytes::Bytes;
use conclave_audit_files::FileId;
use conclave_raft::{identity::ClusterId, state_machine::LogPosition, storage::record};
use serde::{Deserialize, Serialize};

/// The first line, with the format's version.
pub(super) const TITLE: &[u8] = b"conclave backup 1\n";

/// Size of a length prefix, including its version and checksum.
pub(super) const LENGTH_BYTES: usize = 9;

/// Target size of a part. A part of pairs exceeds it by at most one pair.
pub(super) const PART_BYTES: usize = 1024 * 1024;

/// Describes the cluster and the state in a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Header {
    /// The cluster's id.
    pub cluster_id: ClusterId,
    /// The cluster's configured name.
    pub cluster_name: String,
    /// Whether the cluster was created as a development cluster.
    pub dev: bool,
    /// The state machine version.
    pub rules_version: u32,
    /// The last Raft entry that the backup includes.
    pub position: LogPosition,
    /// State time in milliseconds.
    pub time_ms: u64,
    /// The digest of the state.
    pub digest: [u8; 32],
    /// Approximate size of the key-value pairs and audit files.
    pub approximate_bytes: u64,
}

/// One part of a backup. Variant indexes are part of the format: only append.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Part {
    /// The first part.
    Header(Header),
    /// Key-value pairs of the state, sorted by table and key.
    Pairs(Vec<Pair>),
    /// The last part, with the writing node's statement about all preceding bytes.
    End { statement: String },
    /// From state machine version 12. The files follow the pairs in the order of their IDs.
    File(FilePart),
}

/// Consecutive bytes of an audit file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FilePart {
    /// The file's name is derived from this, so a backup cannot name any other path.
    pub file: FileId,
    pub offset: u64,
    pub bytes: Bytes,
}

/// A stored pair.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Pair {
    pub table: Table,
    pub key: Bytes,
    pub value: Bytes,
}

impl Part {
    /// Encodes the part with its length prefix.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let part = record::encode_checksummed(self);
        let length =
            u32::try_from(part.len()).expect("a part is at most PART_BYTES plus one pair, far below 4 GiB");
        let mut bytes = record::encode_checksummed(&length.to_be_bytes());
        bytes.extend_from_slice(&part);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_audit_files::FileKind;

    /// Changing these bytes would make existing backups unreadable.
    #[test]
    fn golden_parts() {
        let header = Part::Header(Header {
            cluster_id: ClusterId([7; 16]),
            cluster_name: "c".into(),
            dev: false,
            rules_version: 3,
            position: LogPosition { term: 2, index: 9 },
            time_ms: 5,
            digest: [1; 32],
            approximate_bytes: 6,
        });
        let pairs = Part::Pairs(vec![Pair {
            table: Table::Value,
            key: Bytes::from_static(b"k"),
            value: Bytes::from_static(b"vw"),
        }]);
        let end = Part::End {
            statement: "s".into(),
        };
        let file = Part::File(FilePart {
            file: FileId {
                kind: FileKind::Pruned,
                end_leaf: 8,
            },
            offset: 9,
            bytes: Bytes::from_static(b"xy"),
        });
        let mut header_bytes = vec![1, 0];
        header_bytes.extend([7; 16]);
        header_bytes.extend([1, b'c', 0, 3, 2, 9, 5]);
        header_bytes.extend([1; 32]);
        header_bytes.push(6);
        for (part, golden) in [
            (header, header_bytes),
            (pairs, vec![1, 1, 1, 4, 1, b'k', 2, b'v', b'w']),
            (end, vec![1, 2, 1, b's']),
            (file, vec![1, 3, 2, 8, 9, 2, b'x', b'y']),
        ] {
            let bytes = part.to_bytes();
            let length = u8::try_from(golden.len() + 4).unwrap();
            assert_eq!(bytes[..5], [1, 0, 0, 0, length]);
            assert_eq!(bytes[LENGTH_BYTES..bytes.len() - 4], golden);
        }
    }
}
