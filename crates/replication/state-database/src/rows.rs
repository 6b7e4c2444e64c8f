//! The key encodings of all tables, and the row types that are not in `model`.
//!
//! Keys are fixed-width and big-endian, so that they sort numerically.

use super::digest::DigestTerm;
use crate::model::{Ciphertext, LeaseId, NameHmac, NameKey, ProposalId, SecretId, Version};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The bytes of a stored row, shared between readers.
pub type Row = Arc<[u8]>;

/// A version's value as it is stored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredValue {
    /// The encrypted value.
    pub sealed: Ciphertext,
    /// The secret's `sealed_revision` when the value was encrypted. The version has it too, but the value can
    /// outlive the version's row.
    pub sealed_revision: u64,
}

impl StoredValue {
    /// A placeholder for a value that was not loaded.
    pub fn placeholder() -> Self {
        Self {
            sealed: Ciphertext::nothing(),
            sealed_revision: 0,
        }
    }
}

/// The number of a secret's versions.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionCount {
    /// Versions that have a row.
    pub rows: u32,
    /// Versions that also have a value.
    pub values: u32,
}

/// A value whose deletion is deferred.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeferredDelete {
    pub secret: SecretId,
    pub version: Version,
    /// The value's term in the state digest, so that deleting it needs no read.
    pub term: DigestTerm,
}

/// A row of the retry window: the outcomes of one Raft entry, or as many of them as fit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WindowRow {
    /// The Raft entry's state time.
    pub time_ms: u64,
    /// The outcomes, in the order in which they were applied.
    pub outcomes: Vec<WindowOutcome>,
}

/// A proposal's outcome in the retry window.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WindowOutcome {
    pub proposal: ProposalId,
    /// The encoded [`crate::command::Outcome`], without any value. It is decoded only for a duplicate.
    pub outcome: Bytes,
}

/// Key of a version and of its value.
#[inline]
pub fn version_key(secret: SecretId, version: Version) -> Vec<u8> {
    [&secret.0[..], &version.get().to_be_bytes()].concat()
}

/// The number in a key of [`version_key`].
#[inline]
pub fn version_of_key(key: &[u8]) -> Option<Version> {
    let number: [u8; 4] = key.get(16..)?.try_into().ok()?;
    Version::new(u32::from_be_bytes(number))
}

/// Key of one deferred deletion scheduled by the entry at `index`.
pub fn deferred_delete_key(index: u64, secret: SecretId, version: Version) -> Vec<u8> {
    [&index.to_be_bytes()[..], &secret.0, &version.get().to_be_bytes()].concat()
}

/// Key of a group of deferred deletions scheduled by the entry at `index`.
pub fn deferred_delete_group_key(index: u64, number: u32) -> Vec<u8> {
    [&index.to_be_bytes()[..], &number.to_be_bytes()].concat()
}

/// Key of the outcomes of the entry at `index`, starting at `position`.
pub fn window_key(index: u64, position: u32) -> Vec<u8> {
    [&index.to_be_bytes()[..], &position.to_be_bytes()].concat()
}

/// The key prefix in an audit index. The log index follows, and in the index by name key also the rest of the
/// audit entry's key.
pub fn audit_name_key_prefix(name_key: &NameKey) -> Vec<u8> {
    name_key.to_key().to_vec()
}

/// See [`audit_name_key_prefix`].
pub fn audit_principal_prefix(principal: NameHmac) -> Vec<u8> {
    principal.0.to_vec()
}

/// See [`audit_name_key_prefix`].
pub fn audit_kind_prefix(action: crate::model::Action, outcome: crate::model::OutcomeKind) -> Vec<u8> {
    vec![action as u8, outcome as u8]
}

/// See [`audit_name_key_prefix`]. The rest of the audit entry's key follows here too.
pub fn audit_lease_prefix(lease: LeaseId) -> Vec<u8> {
    lease.0.to_vec()
}

/// Key of a lease by its handle.
#[inline]
pub fn lease_handle_key(store: NameHmac, handle: NameHmac) -> [u8; 32] {
    let mut key = [0; 32];
    key[..16].copy_from_slice(&store.0);
    key[16..].copy_from_slice(&handle.0);
    key
}

/// Key of a lease in the index by parent.
#[inline]
pub fn lease_child_key(parent: LeaseId, lease: LeaseId) -> [u8; 32] {
    let mut key = [0; 32];
    key[..16].copy_from_slice(&parent.0);
    key[16..].copy_from_slice(&lease.0);
    key
}

/// The child in a key of [`lease_child_key`]; `None` for another length.
#[inline]
pub fn lease_of_child_key(key: &[u8]) -> Option<LeaseId> {
    Some(LeaseId(key.get(16..)?.try_into().ok()?))
}

/// Key of a lease in an index ordered by expiry time or by log index.
#[inline]
pub fn due_lease_key(due: u64, lease: LeaseId) -> [u8; 24] {
    let mut key = [0; 24];
    key[..8].copy_from_slice(&due.to_be_bytes());
    key[8..].copy_from_slice(&lease.0);
    key
}

/// The inverse of [`due_lease_key`]; `None` for another length.
#[inline]
pub fn due_lease_of_key(key: &[u8]) -> Option<(u64, LeaseId)> {
    let (due, lease) = key.split_first_chunk()?;
    Some((u64::from_be_bytes(*due), LeaseId(lease.try_into().ok()?)))
}

/// Key in the Merkle tree: at level 0 of a Raft entry's leaves, otherwise of the `number`th subtree of
/// 256^level leaves.
#[inline]
pub fn tree_key(level: u8, number: u64) -> [u8; 9] {
    let mut key = [level; 9];
    key[1..].copy_from_slice(&number.to_be_bytes());
    key
}

/// The log index at the beginning of a key.
#[inline]
pub fn index_at_start(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.get(..8)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_keys_sort_by_number() {
        let key = |number| version_key(SecretId([7; 16]), Version::new(number).unwrap());
        assert!(key(255) < key(256));
        assert_eq!(version_of_key(&key(256)).map(Version::get), Some(256));
    }
}
