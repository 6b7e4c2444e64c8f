//! `Machine`, the context of every operation: typed access to the records, and rollback when a step is
//! rejected.

use super::{audit_blocks::PendingBlock, history::PendingHistory, inline_secret::LastReadCache};
use crate::{
    audit::{HASH_BYTES, PendingIdentities},
    command::StepRejection,
    model::{Action, NameHmac, OutcomeKind, SecretId, SecretRecord, Version, VersionRecord},
    state::{
        DeferredDelete, Direction, KeyRange, Meta, Rows, StoredValue, Table, Transaction, WindowOutcome, keys,
    },
};
use conclave_raft::state_machine::LogPosition;
use std::{io, ops::ControlFlow};

/// The state while one entry is being applied.
pub(super) struct Machine<'m, 'd> {
    pub(super) rows: &'m mut Transaction<'d>,
    pub(super) meta: &'m mut Meta,
    /// The entry's position in the Raft log.
    pub(super) position: LogPosition,
    /// Whether a proposer on this node waits for the entry's response. The state must not depend on it.
    pub(super) is_answered: bool,
    /// Number of audit entries that this Raft entry wrote.
    pub(super) audit_entry_count: u64,
    /// Their block, from state machine version 12.
    pub(super) block: Option<PendingBlock>,
    /// The indexed fields of the last of those audit entries, before that version.
    pub(super) last_indexed: Option<(NameHmac, Action, OutcomeKind)>,
    /// The identities of those audit entries, before that version.
    pub(super) identities: PendingIdentities,
    /// The retry window has no outcome from before this log index.
    pub(super) remembered_from: u64,
    /// Number of leases that this Raft entry granted.
    pub(super) grant_count: usize,
    pub(super) last_read: LastReadCache,
    /// Outcomes of this entry that are not yet written to a row.
    pub(super) outcomes: NewOutcomes,
    /// Values whose deletion this entry scheduled.
    pub(super) deferred_deletes: Vec<DeferredDelete>,
    pub(super) growth: PendingTreeUpdates,
    pub(super) history: PendingHistory,
    /// Number of calls of [`Self::attempt`] in progress.
    pub(super) open_attempts: u32,
}

/// Outcomes to be written as one row of the retry window.
#[derive(Default)]
pub(super) struct NewOutcomes {
    /// Position of the first outcome within the Raft entry.
    pub(super) first_position: u32,
    pub(super) outcomes: Vec<WindowOutcome>,
    pub(super) bytes: usize,
}

/// A Raft entry's pending changes to the audit log's Merkle tree and map.
#[derive(Default)]
pub(super) struct PendingTreeUpdates {
    pub(super) leaves: Vec<[u8; HASH_BYTES]>,
    /// Name keys that this entry made out of date in the Merkle map.
    pub(super) outdated_name_keys: u64,
    /// Whether to save both roots after this entry.
    pub(super) keep_roots: bool,
    /// Number of portions of the Merkle map to update.
    pub(super) map_portions: u64,
    /// State time of the last audit entry that was pruned, if any.
    pub(super) pruned_until_ms: Option<u64>,
}

/// Why an operation failed.
#[derive(Debug)]
pub(super) enum StepError {
    /// The command is rejected, identically on every node.
    Refused(StepRejection),
    /// The local state is corrupt or unreadable: the node halts.
    Damage(io::Error),
}

impl From<StepRejection> for StepError {
    fn from(rejection: StepRejection) -> Self {
        Self::Refused(rejection)
    }
}

impl From<io::Error> for StepError {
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
            audit_entry_count: 0,
            block: None,
            last_indexed: None,
            identities: PendingIdentities::default(),
            remembered_from: position.index,
            grant_count: 0,
            last_read: LastReadCache::default(),
            outcomes: NewOutcomes::default(),
            deferred_deletes: Vec::new(),
            growth: PendingTreeUpdates::default(),
            history: PendingHistory::default(),
            open_attempts: 0,
        }
    }

    /// The entry's time in milliseconds.
    pub(super) fn now_ms(&self) -> u64 {
        self.meta.time_ms
    }

    /// Runs `operation` atomically: an error rolls back its changes.
    pub(super) fn attempt<T, E>(
        &mut self,
        operation: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let (meta, growth) = (*self.meta, (self.growth.keep_roots, self.growth.map_portions));
        let (deferred_count, history_count) = (self.deferred_deletes.len(), self.history.records.len());
        self.rows.begin_attempt();
        self.open_attempts += 1;
        let result = operation(self);
        self.open_attempts -= 1;
        match result {
            Ok(_) => self.rows.commit_attempt(),
            Err(_) => {
                self.rows.roll_back_attempt();
                self.last_read = LastReadCache::default();
                *self.meta = meta;
                self.deferred_deletes.truncate(deferred_count);
                self.history.records.truncate(history_count);
                (self.growth.keep_roots, self.growth.map_portions) = growth;
            }
        }
        result
    }

    /// Whether a secret ID was ever used.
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

    /// The numbers of a secret's stored versions in ascending order, and whether each has a value. Omits the
    /// records, which can be many and large.
    pub(super) fn versions(&self, secret: SecretId) -> io::Result<Vec<(Version, bool)>> {
        let mut versions = Vec::new();
        self.scan_versions(secret, Direction::Ascending, |version, record| {
            versions.push((version, record.has_value()));
            ControlFlow::Continue(())
        })?;
        Ok(versions)
    }

    /// The highest version that has a value. Scans only if the highest number ever used has none.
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

    /// The highest of a secret's versions that `predicate` accepts.
    pub(super) fn highest_version(
        &self,
        secret: SecretId,
        predicate: impl Fn(&VersionRecord) -> bool,
    ) -> io::Result<Option<(Version, VersionRecord)>> {
        let mut highest = None;
        self.scan_versions(secret, Direction::Descending, |version, record| {
            if predicate(&record) {
                highest = Some((version, record));
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok(highest)
    }

    /// Loads the value of a version that has one. A missing value is corruption.
    pub(super) fn value(&self, secret: SecretId, version: Version) -> io::Result<StoredValue> {
        self.rows
            .get(Table::Value, &keys::version_key(secret, version))?
            .ok_or_else(|| {
                self.rows
                    .corruption_error(Table::Value, "the value of a version is missing")
            })
    }

    pub(super) fn put_value(&mut self, secret: SecretId, version: Version, value: &StoredValue) {
        self.rows
            .put(Table::Value, &keys::version_key(secret, version), value);
    }

    /// Visits a secret's stored versions.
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
                    .ok_or_else(|| self.rows.corruption_error(Table::Version, "a key is malformed"))?;
                Ok(visit(version, self.rows.decode(Table::Version, row)?))
            },
        )
    }
}
