//! The index of legacy audit entries by the HMACs of their callers' identities.
//!
//! For each Raft entry, it has one row per identity with the positions of that identity's audit entries, and
//! one row that lists those identities, so that pruning finds their rows. An audit entry whose stub has no
//! list of identities is indexed under [`UNKNOWN_IDENTITY`], which every query includes. So a node that has
//! not yet applied version 10 cannot write an entry that a query misses.

use super::UNKNOWN_IDENTITY;
use crate::{
    model::{AuditKey, NameHmac},
    state::{IDENTITIES_SINCE_KEY, Rows, StateView, Table, Transaction},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, io};

/// The first byte of a key, for each kind of row.
const POSITIONS_ROW: u8 = 0;
const LIST_ROW: u8 = 1;

/// The command and step of an audit entry within its Raft entry.
type Position = (u32, u16);

/// The index rows of the Raft entry that is being applied.
#[derive(Default)]
pub(crate) struct PendingIdentities(BTreeMap<NameHmac, Vec<Position>>);

/// The identities that one Raft entry has rows for.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct IdentityList {
    /// What the rows add to the size of the audit log.
    pub(crate) bytes: u64,
    identities: Vec<NameHmac>,
}

impl PendingIdentities {
    /// Adds an audit entry with the identities of its stub.
    pub(crate) fn add(&mut self, key: AuditKey, identities: Option<&[NameHmac]>) {
        let position = (key.position, key.step);
        for identity in identities.unwrap_or(&[UNKNOWN_IDENTITY]) {
            let positions = self.0.entry(*identity).or_default();
            if positions.last() != Some(&position) {
                positions.push(position);
            }
        }
    }

    /// Writes the rows, and returns what they add to the size of the audit log. A stub chooses how many rows
    /// it causes, so they count towards the limit. The row of unknown identities is a fixed overhead, like
    /// the other indexes.
    pub(crate) fn write(self, rows: &mut Transaction<'_>, index: u64) -> u64 {
        let mut list = IdentityList::default();
        for (identity, positions) in self.0 {
            let key = positions_key(identity, index);
            let row_bytes = rows.put_new(Table::AuditByIdentity, &key, &positions);
            if identity != UNKNOWN_IDENTITY {
                list.bytes += (key.len() + row_bytes + identity.0.len()) as u64;
            }
            list.identities.push(identity);
        }
        if !list.identities.is_empty() {
            rows.put_new(Table::AuditByIdentity, &list_key(index), &list);
        }
        list.bytes
    }
}

impl IdentityList {
    /// The list of the Raft entry at `index`, if it has rows.
    pub(crate) fn load(rows: &Transaction<'_>, index: u64) -> io::Result<Option<Self>> {
        rows.get(Table::AuditByIdentity, &list_key(index))
    }

    /// Deletes all rows of the Raft entry at `index`.
    pub(crate) fn delete(self, rows: &mut Transaction<'_>, index: u64) {
        for identity in self.identities {
            rows.delete(Table::AuditByIdentity, &positions_key(identity, index));
        }
        rows.delete(Table::AuditByIdentity, &list_key(index));
    }
}

impl StateView {
    /// The state time from which [`super::AuditFilter::identities`] misses no audit entry: 0 if the log was
    /// empty when the index began, and `None` before state machine version 10.
    pub fn identities_indexed_since_ms(&self) -> io::Result<Option<u64>> {
        self.get(Table::Meta, IDENTITIES_SINCE_KEY)
    }
}

/// The key prefixes that a query for any of these identities reads. A log index follows each.
pub(super) fn prefixes(identities: &[NameHmac]) -> Vec<Vec<u8>> {
    let identities = identities.iter().copied().chain([UNKNOWN_IDENTITY]);
    identities.map(prefix).collect()
}

/// The audit entries of one Raft entry that have a row under one of the prefixes, in ascending order.
pub(super) fn audit_keys(view: &StateView, prefixes: &[&[u8]], index: u64) -> io::Result<Vec<AuditKey>> {
    let mut keys = Vec::new();
    for &prefix in prefixes {
        let key = [prefix, &index.to_be_bytes()[..]].concat();
        let positions: Vec<Position> = view.get(Table::AuditByIdentity, &key)?.unwrap_or_default();
        keys.extend(positions.into_iter().map(|(position, step)| AuditKey {
            index,
            position,
            step,
        }));
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(keys)
}

fn prefix(identity: NameHmac) -> Vec<u8> {
    [&[POSITIONS_ROW][..], &identity.0].concat()
}

fn positions_key(identity: NameHmac, index: u64) -> Vec<u8> {
    [&[POSITIONS_ROW][..], &identity.0, &index.to_be_bytes()].concat()
}

fn list_key(index: u64) -> Vec<u8> {
    [&[LIST_ROW][..], &index.to_be_bytes()].concat()
}
