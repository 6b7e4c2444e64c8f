//! The replicated record of scheduled backups.

use crate::{data_directory::DirectoryStamp, history::History};
use conclave_cluster::node::Cluster;
use conclave_proto::backups::VerifiedBackup;
use conclave_seal::Sealer;
use conclave_service::{
    job_record::{JobRecord, RecordUpdate},
    operations::OperationError,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::Instant;

/// What all nodes know about scheduled backups.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BackupRecord {
    /// A restored cluster inherits the lease, but not the backups.
    cluster_id: String,
    pub(crate) last_success: Option<VerifiedBackup>,
    /// The Raft indexes of the newest verified backups, ascending.
    verified: Vec<u64>,
    /// Those among them that were taken only for new keys. From state machine version 14, like the next two fields.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    extra: BTreeSet<u64>,
    /// The time of the newest backup that is not one of those.
    scheduled_ms: u64,
    /// When the budget of extra backups is full again.
    pub(crate) budget_full_ms: u64,
    pub(crate) claim: Option<Claim>,
    /// From state machine version 13.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<History>,
    /// The members' data directories, by Raft ID. From state machine version 13.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) data_directories: BTreeMap<u64, DirectoryStamp>,
    /// The members that have started and wait for a witness, with their data directories. From state machine version 13.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) starts: BTreeMap<u64, Option<DirectoryStamp>>,
}

/// A node's notice that it is taking a backup. It only avoids duplicate work: concurrent backups are safe.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) node: String,
    /// The Raft term in which it was made or renewed.
    pub(crate) term: u64,
    pub(crate) until_ms: u64,
}

/// Reads and writes the record.
pub(crate) struct RecordStore {
    pub(crate) cluster: Cluster,
    pub(crate) sealer: Arc<Sealer>,
}

const VERIFIED_MAX: usize = 1024;
/// How many of those can be extra backups. An older one is usually deleted, and otherwise counts as unverified.
const EXTRA_MAX: usize = 64;

impl BackupRecord {
    /// Adds a verified backup. It can be repeated.
    pub(crate) fn add(&mut self, backup: &VerifiedBackup, is_extra: bool) {
        let last = self.last_success.as_ref();
        if last.is_none_or(|last| last.entry < backup.entry) {
            self.scheduled_ms = match is_extra {
                true => last.map_or(0, |last| self.last_scheduled_ms(last)),
                false => backup.time_ms,
            };
            self.last_success = Some(backup.clone());
        }
        if let Err(position) = self.verified.binary_search(&backup.entry) {
            self.verified.insert(position, backup.entry);
        }
        self.extra.extend(is_extra.then_some(backup.entry));
        if self.extra.len() > EXTRA_MAX
            && let Some(oldest_extra) = self.extra.pop_first()
        {
            self.verified.retain(|entry| *entry != oldest_extra);
        }
        self.verified
            .drain(..self.verified.len().saturating_sub(VERIFIED_MAX));
        let oldest = self.verified[0];
        self.extra.retain(|entry| *entry >= oldest);
    }

    /// The time from which the schedule's interval counts, given the last success.
    pub(crate) fn last_scheduled_ms(&self, last: &VerifiedBackup) -> u64 {
        if self.is_extra(last.entry) {
            self.scheduled_ms
        } else {
            last.time_ms
        }
    }

    /// Whether the backup with this Raft index was verified, and taken only for new keys.
    pub(crate) fn is_extra(&self, entry: u64) -> bool {
        self.extra.contains(&entry)
    }

    /// The Raft index of the newest backup that was verified.
    pub(crate) fn newest_verified(&self) -> Option<u64> {
        self.verified.last().copied()
    }

    /// Whether the backup with this Raft index was verified. Those that are too old for the list count as verified.
    pub(crate) fn is_verified(&self, entry: u64) -> bool {
        match self.verified.binary_search(&entry) {
            Ok(_) => true,
            Err(position) => position == 0 && self.verified.len() == VERIFIED_MAX,
        }
    }
}

impl RecordStore {
    /// The record in this node's applied state, and its revision if it is stored.
    pub(crate) fn load(&self) -> Result<(BackupRecord, Option<u64>), OperationError> {
        // A corrupt record makes a backup due, which replaces it.
        let (stored_record, revision) = self.job_record().load::<BackupRecord>()?;
        let cluster_id = self
            .cluster
            .cluster_id()
            .ok_or(OperationError::NoMajority)?
            .to_string();
        let record = stored_record.filter(|stored_record| stored_record.cluster_id == cluster_id);
        let record = record.unwrap_or(BackupRecord {
            cluster_id,
            ..BackupRecord::default()
        });
        Ok((record, revision))
    }

    /// Changes the current record, unless `change` returns false. Returns whether it did.
    pub(crate) async fn update(
        &self,
        change: &(dyn Fn(&mut BackupRecord) -> bool + Sync),
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let next = || -> Result<_, OperationError> {
            let (mut record, revision) = self.load()?;
            Ok(change(&mut record).then(|| RecordUpdate::new(&record, revision)))
        };
        self.job_record().update(&next, deadline).await
    }

    fn job_record(&self) -> JobRecord<'_> {
        JobRecord {
            cluster: &self.cluster,
            sealer: &self.sealer,
            id: *b"backup/s",
            kind: "backup",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup(entry: u64) -> VerifiedBackup {
        let mut backup = VerifiedBackup::default();
        (backup.entry, backup.time_ms) = (entry, entry);
        backup
    }

    #[test]
    fn a_slow_older_backup_does_not_replace_the_last_success() {
        let mut record = BackupRecord::default();
        for entry in [20, 10, 20] {
            record.add(&backup(entry), false);
        }
        assert_eq!(
            [5, 10, 15, 20].map(|entry| record.is_verified(entry)),
            [false, true, false, true]
        );
        assert_eq!(record.last_success, Some(backup(20)));
    }

    #[test]
    fn extra_backups_do_not_postpone_the_schedule() {
        let mut record = BackupRecord::default();
        for (entry, is_extra, scheduled_ms) in
            [(10, false, 10), (20, true, 10), (30, true, 10), (40, false, 40)]
        {
            record.add(&backup(entry), is_extra);
            assert_eq!(record.last_scheduled_ms(&backup(entry)), scheduled_ms);
        }
    }

    #[test]
    fn extra_backups_do_not_fill_the_list() {
        let mut record = BackupRecord::default();
        record.add(&backup(2), false);
        for entry in 3..=2_000 {
            record.add(&backup(entry), true);
        }
        assert_eq!(record.verified.len(), 1 + EXTRA_MAX);
        assert!(record.is_verified(2) && !record.is_verified(1));
        assert!(record.is_extra(1_999) && record.is_verified(2_000));
    }

    #[test]
    fn the_list_is_bounded_and_older_backups_still_count() {
        let mut record = BackupRecord::default();
        for number in 0..2 * VERIFIED_MAX as u64 {
            record.add(&backup(2 * number), false);
        }
        assert_eq!(record.verified.len(), VERIFIED_MAX);
        assert!(record.is_verified(0) && !record.is_verified(3_001));
    }
}
