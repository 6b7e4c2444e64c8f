//! Tells the start of one member from a restart of the whole cluster, at which the history may have forked.
//!
//! A node announces its start in the record. A member that was already running is a witness that the cluster is no copy, and
//! removes the announcement. A node that gets no witness records a restart. If its data directory was also copied, it leaves the
//! newest backup to the original. A node waits longer if its directory has changed, so that a member with its own directory acts first.

use super::{CHECK_INTERVAL, ScheduledBackups, TIMEOUT, is_live};
use crate::{
    LOG_TARGET,
    catalog::parse_location,
    data_directory::DirectoryStamp,
    history::{History, Position, Restart},
    record::BackupRecord,
};
use conclave_service::operations::OperationError;
use std::{
    convert::Infallible,
    mem,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// How far the cluster has recorded the start of this process.
#[derive(Clone, Copy, Default)]
pub(super) enum StartState {
    #[default]
    Unannounced,
    AnnouncedAt(Instant),
    /// It had a witness, or was recorded as a restart. This node is now a witness itself.
    Settled,
}

/// How this node's data directory compares with the recorded one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DirectoryChange {
    Unchanged,
    Copied,
    Unknown,
}

/// After this many failed writes in a row, backups no longer wait for the start to be settled.
const FAILED_WRITES_MAX: u32 = 4;

impl ScheduledBackups {
    /// Settles this node's start, and then witnesses those of the others. It runs concurrently with backups, which can take long.
    pub(super) async fn follow_starts(&self) -> Infallible {
        loop {
            match self.record_starts().await {
                Ok(()) => self.local().failed_start_writes = 0,
                // No backup can be taken either.
                Err(OperationError::NoMajority) => {}
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, "failed to update the record of backups; will retry");
                    let mut local = self.local();
                    local.failed_start_writes = local.failed_start_writes.saturating_add(1);
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Whether a backup must wait, because it would settle the start without a witness.
    pub(super) fn awaits_witness(&self, record: &BackupRecord) -> bool {
        self.records_history()
            && self.may_have_forked(record)
            && self.local().failed_start_writes < FAILED_WRITES_MAX
    }

    /// Records a restart if this node has had no witness, and accepts every announced start. Returns the history, which begins
    /// at `position` if there is none. It can be repeated.
    pub(super) fn settle_start<'a>(
        &self,
        record: &'a mut BackupRecord,
        position: Position,
    ) -> &'a mut History {
        let verified_entry = record.newest_verified().filter(|_| self.may_have_forked(record));
        let is_copy = self.directory_change(record) == DirectoryChange::Copied;
        self.accept_data_directories(record);
        let history = record.history.get_or_insert_with(|| History::begin(position));
        if let Some(verified_entry) = verified_entry {
            history.add_restart(Restart {
                verified_entry,
                position,
            });
            if is_copy {
                let last = record.last_success.as_ref();
                history.disown_newest(last.and_then(|last| parse_location(&last.location)?.id));
            }
        }
        history
    }

    async fn record_starts(&self) -> Result<(), OperationError> {
        // A node that is sealed tries again later.
        let Ok((mut local_record, _)) = self.records.load() else {
            return Ok(());
        };
        let has_backups = self.settings.is_some() || local_record.history.is_some();
        if !has_backups || !self.records_history() || self.advance_start(&mut local_record).is_none() {
            return Ok(());
        }
        let proposed_state = Mutex::new(None);
        let advance = |record: &mut BackupRecord| {
            let next_state = self.advance_start(record);
            *proposed_state.lock().unwrap_or_else(PoisonError::into_inner) = next_state;
            next_state.is_some()
        };
        self.records.update(&advance, Instant::now() + TIMEOUT).await?;
        if let Some(state) = proposed_state
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
        {
            self.local().start = state;
        }
        Ok(())
    }

    /// Changes the record, and returns this node's state once that is stored. `None` if there is nothing to store.
    fn advance_start(&self, record: &mut BackupRecord) -> Option<StartState> {
        let raft_id = self.raft_id()?;
        let state = self.local().start;
        let has_other_members = self.records.cluster.status().borrow().raft.members.len() > 1;
        let needs_witness = has_other_members && self.may_have_forked(record);
        match state {
            // The history would not adopt the file that is being written without an ID.
            _ if record.history.is_none() && record.claim.as_ref().is_some_and(is_live) => None,
            StartState::Settled if record.starts.is_empty() && record.history.is_some() => None,
            StartState::Unannounced if needs_witness => {
                record.starts.insert(raft_id, self.own_stamp());
                Some(StartState::AnnouncedAt(Instant::now()))
            }
            StartState::AnnouncedAt(time)
                if needs_witness && time.elapsed() < self.directory_change(record).witness_timeout() =>
            {
                None
            }
            _ => {
                self.settle_start(record, self.position());
                Some(StartState::Settled)
            }
        }
    }

    /// Whether a backup precedes this node's start, and nothing shows that the cluster was running in between.
    fn may_have_forked(&self, record: &BackupRecord) -> bool {
        let state = self.local().start;
        let lacks_witness = match state {
            StartState::Unannounced => true,
            StartState::AnnouncedAt(_) => self.raft_id().is_some_and(|id| record.starts.contains_key(&id)),
            StartState::Settled => false,
        };
        // The node that took a later backup has settled its own start.
        let last = record.last_success.as_ref();
        lacks_witness
            && record.newest_verified().is_some()
            && last.is_none_or(|last| last.time_ms <= self.started_ms)
    }

    fn directory_change(&self, record: &BackupRecord) -> DirectoryChange {
        let stored_stamp = self.raft_id().and_then(|id| record.data_directories.get(&id));
        match self.own_stamp().zip(stored_stamp) {
            Some((stamp, stored_stamp)) if stamp.is_copy_of(*stored_stamp) => DirectoryChange::Copied,
            Some(_) => DirectoryChange::Unchanged,
            None => DirectoryChange::Unknown,
        }
    }

    /// Removes the announcements, and records their data directories and this node's.
    fn accept_data_directories(&self, record: &mut BackupRecord) {
        let starts = mem::take(&mut record.starts).into_iter();
        let directories = &mut record.data_directories;
        directories.extend(starts.filter_map(|(raft_id, stamp)| Some((raft_id, stamp?))));
        directories.extend(self.raft_id().zip(self.own_stamp()));
        let members = self.records.cluster.current_status().raft.members;
        directories.retain(|raft_id, _| members.keys().any(|member| member.0 == *raft_id));
    }

    fn raft_id(&self) -> Option<u64> {
        let raft_id = self.records.cluster.status().borrow().raft.raft_id?;
        Some(raft_id.0)
    }

    /// A random number for this start of this node, which no copy of its disks has.
    pub fn start_id(&self) -> u64 {
        self.start_id
    }

    /// The stamp of this node's data directory, unless it cannot be read.
    pub fn own_stamp(&self) -> Option<DirectoryStamp> {
        *self
            .data_dir_stamp
            .get_or_init(|| DirectoryStamp::read(&self.data_dir))
    }
}

impl DirectoryChange {
    /// A new member waits longest, because it would accept the directories of a copy.
    fn witness_timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::Unchanged => 3,
            Self::Copied => 8,
            Self::Unknown => 12,
        })
    }
}
