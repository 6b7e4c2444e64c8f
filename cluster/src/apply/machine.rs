//! What every operation reads and writes: the records by their types, and attempts that leave
//! nothing when they are refused.

use super::residents::LastRead;
use crate::{
    audit::HASH_BYTES,
    command::Refusal,
    model::{Action, OutcomeKind, SecretId, SecretRecord, Token, Version, VersionRecord},
    state::{
        Direction, KeyRange, LingeringValue, Meta, Rows, StoredValue, Table, Transaction, WindowOutcome, keys,
    },
};
use conclave_raft::state_machine::LogPosition;
use std::{io, ops::ControlFlow};

/// The state while one entry is being applied.
pub(super) struct Machine<'m, 'd> {
    pub(super) rows: &'m mut Transaction<'d>,
    pub(super) meta: &'m mut Meta,
    /// The entry's place in the log.
    pub(super) position: LogPosition,
    /// Whether anybody waits here for what the entry answers. The state must not depend on it.
    pub(super) is_answered: bool,
    /// How many audit records the entry wrote.
    pub(super) recorded: u64,
    /// What indexes say of the last of them.
    pub(super) last_indexed: Option<(Token, Action, OutcomeKind)>,
    /// No outcome of an earlier entry than the one at this index is remembered.
    pub(super) remembered_from: u64,
    /// How many leases it granted.
    pub(super) granted: usize,
    pub(super) last_read: LastRead,
    /// Outcomes of the entry that no row has yet.
    pub(super) outcomes: NewOutcomes,
    /// Values that linger since this entry.
    pub(super) lingering: Vec<LingeringValue>,
    /// What the entry adds to the audit's tree.
    pub(super) growth: Growth,
}

/// Outcomes that are to be written as one row.
#[derive(Default)]
pub(super) struct NewOutcomes {
    /// Position in the entry of the first.
    pub(super) first_position: u32,
    pub(super) outcomes: Vec<WindowOutcome>,
    pub(super) bytes: usize,
}

/// What an entry adds to the audit's tree.
#[derive(Default)]
pub(super) struct Growth {
    pub(super) leaves: Vec<[u8; HASH_BYTES]>,
    /// Places that have a record which the map does not have, and had none before.
    pub(super) changed_places: u64,
    /// Whether both roots are to be kept as they are after the entry.
    pub(super) keep_roots: bool,
    /// How many portions of places are to be updated in the map.
    pub(super) map_places: u64,
    /// State time in milliseconds of the last record that was pruned, if any was.
    pub(super) pruned_until_ms: Option<u64>,
}

/// Why an operation ended early.
#[derive(Debug)]
pub(super) enum Stop {
    /// Refused: an outcome.
    Refused(Refusal),
    /// Local damage: the node halts.
    Damage(io::Error),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Damage(error)
    }
}

impl<'m, 'd> Machine<'m, 'd> {
    pub(super) fn new(
        rows: &'m mut Transaction<'d>,
        meta: &'m mut Meta,
        position: LogPosition,
        is_answered: bool,
    ) -> Self {
        Self {
            rows,
            meta,
            position,
            is_answered,
            recorded: 0,
            last_indexed: None,
            remembered_from: position.index,
            granted: 0,
            last_read: LastRead::default(),
            outcomes: NewOutcomes::default(),
            lingering: Vec::new(),
            growth: Growth::default(),
        }
    }

    /// The entry's time in milliseconds.
    pub(super) fn now_ms(&self) -> u64 {
        self.meta.time_ms
    }

    /// Does all of `operation`, or nothing.
    pub(super) fn attempt<T, E>(
        &mut self,
        operation: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let (meta, growth) = (*self.meta, (self.growth.keep_roots, self.growth.map_places));
        let lingering = self.lingering.len();
        self.rows.begin();
        let result = operation(self);
        match result {
            Ok(_) => self.rows.keep(),
            Err(_) => {
                self.rows.undo();
                self.last_read = LastRead::default();
                *self.meta = meta;
                self.lingering.truncate(lingering);
                (self.growth.keep_roots, self.growth.map_places) = growth;
            }
        }
        result
    }

    /// Whether an id was ever used.
    pub(super) fn is_known(&self, secret: SecretId) -> io::Result<bool> {
        Ok(self.rows.contains(Table::Secret, &secret.0)?
            || self.rows.contains(Table::SpentSecret, &secret.0)?)
    }

    /// Writes a version under a number that was never used.
    pub(super) fn put_new_version(
        &mut self,
        secret: SecretId,
        version: Version,
        record: &VersionRecord,
        value: &StoredValue,
    ) {
        let key = keys::version_key(secret, version);
        self.rows.put_new(Table::Version, &key, record);
        self.rows.put_new(Table::Value, &key, value);
    }

    /// A secret's versions that have a row, in order of their numbers, and whether each has a value.
    /// Nothing else of them: there can be many, with metadata.
    pub(super) fn versions(&self, secret: SecretId) -> io::Result<Vec<(Version, bool)>> {
        let mut versions = Vec::new();
        self.scan_versions(secret, Direction::Ascending, |version, record| {
            versions.push((version, record.has_value()));
            ControlFlow::Continue(())
        })?;
        Ok(versions)
    }

    /// The highest of a secret's versions that has a value. Most of the time it is the highest number
    /// that was used; only where that was destroyed are the others looked through.
    pub(super) fn latest_version(
        &self,
        id: SecretId,
        secret: &SecretRecord,
    ) -> io::Result<Option<(Version, VersionRecord)>> {
        if let Some(highest) = secret.used.highest()
            && let Some(version) = self.version(id, highest)?
            && version.has_value()
        {
            return Ok(Some((highest, version)));
        }
        self.highest_version(id, VersionRecord::has_value)
    }

    /// The highest of a secret's versions that `wanted` accepts.
    pub(super) fn highest_version(
        &self,
        secret: SecretId,
        wanted: impl Fn(&VersionRecord) -> bool,
    ) -> io::Result<Option<(Version, VersionRecord)>> {
        let mut highest = None;
        self.scan_versions(secret, Direction::Descending, |version, record| {
            if wanted(&record) {
                highest = Some((version, record));
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok(highest)
    }

    /// The stored value of a version that has one. That it is missing is damage.
    pub(super) fn value(&self, secret: SecretId, version: Version) -> io::Result<StoredValue> {
        self.rows
            .get(Table::Value, &keys::version_key(secret, version))?
            .ok_or_else(|| {
                self.rows
                    .damage(Table::Value, "the value of a version is missing")
            })
    }

    pub(super) fn put_value(&mut self, secret: SecretId, version: Version, value: &StoredValue) {
        self.rows
            .put(Table::Value, &keys::version_key(secret, version), value);
    }

    /// Visits a secret's versions that have a row.
    pub(super) fn scan_versions(
        &self,
        secret: SecretId,
        direction: Direction,
        mut visit: impl FnMut(Version, VersionRecord) -> ControlFlow<()>,
    ) -> io::Result<()> {
        self.rows.scan(
            Table::Version,
            &KeyRange::prefix(&secret.0),
            direction,
            |key, row| {
                let version = keys::version_of_key(key)
                    .ok_or_else(|| self.rows.damage(Table::Version, "a key is malformed"))?;
                Ok(visit(version, self.rows.decode(Table::Version, row)?))
            },
        )
    }
}
