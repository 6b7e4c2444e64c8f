//! Rows that are not records of the model, and the keys of all rows.
//!
//! Keys are fixed-width and big-endian, so that they sort as they are meant to be read.

use super::{
    digest::Term,
    key_range::{Direction, KeyRange},
    table::Table,
};
use crate::model::{LeaseId, Place, ProposalId, Sealed, SecretId, Token, Version};
use bytes::Bytes;
use conclave_raft::codec;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{io, ops::ControlFlow, sync::Arc};

/// The bytes of a stored row, shared by whoever reads it.
pub type Row = Arc<[u8]>;

/// The rows of a state that is being changed, or of one that is only read.
pub trait Rows {
    /// Reads a row as it is stored.
    fn row(&self, table: Table, key: &[u8]) -> io::Result<Option<Row>>;

    /// Reads a record.
    fn get<T: DeserializeOwned>(&self, table: Table, key: &[u8]) -> io::Result<Option<T>> {
        let Some(row) = self.row(table, key)? else {
            return Ok(None);
        };
        let record = codec::decode(&row);
        record
            .map(Some)
            .map_err(|error| self.damage(table, &error.to_string()))
    }

    /// Visits pairs in order until `visit` breaks.
    fn scan(
        &self,
        table: Table,
        range: &KeyRange,
        direction: Direction,
        visit: impl FnMut(&[u8], &[u8]) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()>;

    /// Local damage in a table.
    fn damage(&self, table: Table, what: &str) -> io::Error;
}

/// A version's value as it is stored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredValue {
    /// The value.
    pub sealed: Sealed,
    /// The secret's sealed revision when it was sealed. Here as well as in the version, because the
    /// value may outlive that for a while.
    pub sealed_revision: u64,
}

impl StoredValue {
    /// Stands for one that was not looked up.
    pub fn nothing() -> Self {
        Self {
            sealed: Sealed::nothing(),
            sealed_revision: 0,
        }
    }
}

/// How many versions of a secret there are.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionCount {
    /// Those that have a row.
    pub rows: u32,
    /// Those of them that have a value.
    pub values: u32,
}

/// A value that no version shows any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LingeringValue {
    /// Whose it was.
    pub secret: SecretId,
    /// Of which version.
    pub version: Version,
    /// What it adds to the digest, so that nobody has to read it when it goes.
    pub term: Term,
}

/// Outcomes of one entry's proposals that are remembered: all of them, or as many as a row may have.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WindowRow {
    /// State time in milliseconds of the entry.
    pub time_ms: u64,
    /// In the order in which they were applied.
    pub outcomes: Vec<WindowOutcome>,
}

/// The outcome of a proposal that is remembered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WindowOutcome {
    /// Which proposal's.
    pub proposal: ProposalId,
    /// What became of it: an encoded [`crate::command::Outcome`], decoded only when a copy comes. It
    /// holds nothing of a disclosed value.
    pub outcome: Bytes,
}

/// Key of a version and of its value.
pub fn version_key(secret: SecretId, version: Version) -> Vec<u8> {
    [&secret.0[..], &version.get().to_be_bytes()].concat()
}

/// The number in a key of [`version_key`].
pub fn version_of_key(key: &[u8]) -> Option<Version> {
    let number: [u8; 4] = key.get(16..)?.try_into().ok()?;
    Version::new(u32::from_be_bytes(number))
}

/// Key of a value that lingers since the entry at `index`.
pub fn lingering_key(index: u64, secret: SecretId, version: Version) -> Vec<u8> {
    [&index.to_be_bytes()[..], &secret.0, &version.get().to_be_bytes()].concat()
}

/// Key of some of the values that linger since the entry at `index`.
pub fn lingering_values_key(index: u64, number: u32) -> Vec<u8> {
    [&index.to_be_bytes()[..], &number.to_be_bytes()].concat()
}

/// Key of the outcomes of an entry from a position on.
pub fn window_key(index: u64, position: u32) -> Vec<u8> {
    [&index.to_be_bytes()[..], &position.to_be_bytes()].concat()
}

/// Keys in the audit's indexes begin with one of these. An entry's index follows, and by place also the
/// rest of the record's key.
pub fn audit_place_prefix(place: &Place) -> Vec<u8> {
    place.to_key().to_vec()
}

/// See [`audit_place_prefix`].
pub fn audit_principal_prefix(principal: Token) -> Vec<u8> {
    principal.0.to_vec()
}

/// See [`audit_place_prefix`].
pub fn audit_kind_prefix(action: crate::model::Action, outcome: crate::model::OutcomeKind) -> Vec<u8> {
    vec![action as u8, outcome as u8]
}

/// See [`audit_place_prefix`]. The rest of the record's key follows here too.
pub fn audit_lease_prefix(lease: LeaseId) -> Vec<u8> {
    lease.0.to_vec()
}

/// Key of a lease by its handle.
pub fn lease_handle_key(store: Token, handle: Token) -> [u8; 32] {
    let mut key = [0; 32];
    key[..16].copy_from_slice(&store.0);
    key[16..].copy_from_slice(&handle.0);
    key
}

/// Key of a lease among those that hang directly on another.
pub fn lease_below_key(parent: LeaseId, lease: LeaseId) -> [u8; 32] {
    let mut key = [0; 32];
    key[..16].copy_from_slice(&parent.0);
    key[16..].copy_from_slice(&lease.0);
    key
}

/// The lease that hangs on the other, in a key of [`lease_below_key`]; `None` for another length.
pub fn lease_of_below_key(key: &[u8]) -> Option<LeaseId> {
    Some(LeaseId(key.get(16..)?.try_into().ok()?))
}

/// Key of a lease among those that are due in the order of a time or an index.
pub fn due_lease_key(due: u64, lease: LeaseId) -> [u8; 24] {
    let mut key = [0; 24];
    key[..8].copy_from_slice(&due.to_be_bytes());
    key[8..].copy_from_slice(&lease.0);
    key
}

/// The inverse of [`due_lease_key`]; `None` for another length.
pub fn due_lease_of_key(key: &[u8]) -> Option<(u64, LeaseId)> {
    let (due, lease) = key.split_first_chunk()?;
    Some((u64::from_be_bytes(*due), LeaseId(lease.try_into().ok()?)))
}

/// Key in the audit's tree: of the leaves of an entry (level 0), or of the `number`th subtree of 256^level
/// leaves.
pub fn tree_key(level: u8, number: u64) -> [u8; 9] {
    let mut key = [level; 9];
    key[1..].copy_from_slice(&number.to_be_bytes());
    key
}

/// The index at the beginning of a key.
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
