//! The record of a name key. It outlives the secrets that had the name.

use super::{NumberRanges, SecretId};
use serde::{Deserialize, Serialize};

/// The version numbers that a former secret used under a name key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Tombstone {
    /// The secret that used them, or `None` if it can never return. Such tombstones are merged.
    pub secret: Option<SecretId>,
    /// The numbers.
    pub used: NumberRanges,
}

/// A name key's record. Under one name key, a version number is never reused.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NameKeyRecord {
    /// The secret that currently has this name.
    pub secret: Option<SecretId>,
    /// Numbers that earlier secrets used here.
    pub tombstones: Vec<Tombstone>,
    /// Number of audit entries about this name key. From state machine version 12, this field and the next
    /// no longer change in the stored row.
    pub audit_count: u64,
    /// RFC 9162 leaf hash of the last of them; all zeros before the first.
    #[serde(with = "serde_bytes")]
    pub last_leaf: [u8; 32],
}
