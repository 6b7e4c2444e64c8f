//! Lets an operator bring the next scheduled backup forward, as is needed after a change of the seal slots.

use super::{ScheduledBackups, TIMEOUT};
use crate::record::BackupRecord;
use conclave_service::operations::OperationError;
use std::mem;
use tokio::time::Instant;

/// A request for a backup. Only the node that received it knows it, until it restarts.
pub(super) struct BackupRequest {
    /// The Raft index that the backup must include.
    entry: u64,
    time: Instant,
    /// Whether the job has not seen it yet.
    is_new: bool,
}

impl ScheduledBackups {
    /// Has this node take a backup with every write that was acknowledged so far. It returns before the backup starts.
    ///
    /// Within one interval, repeating a request that is still pending only ends the pause after a failure. Its backup may
    /// already be running, and then lacks later writes.
    ///
    /// # Errors
    /// Also if the node has served a request within the last interval. Otherwise repeated requests would make retention delete all
    /// earlier backups.
    pub async fn request(&self) -> Result<(), OperationError> {
        let invalid = |reason: &str| OperationError::Invalid(reason.to_owned());
        let settings = self.settings.as_ref();
        let settings = settings.ok_or_else(|| invalid("this node has no backup.to"))?;
        let barrier = self
            .records
            .cluster
            .read_barrier(Instant::now() + TIMEOUT)
            .await?;
        let is_pending = self.is_requested(&self.record()?);
        let mut local = self.local();
        if let Some(request) = &mut local.request
            && request.time.elapsed() < settings.interval
        {
            if !is_pending {
                return Err(invalid("a node takes at most one extra backup per backup.every"));
            }
            request.is_new = true;
            return Ok(());
        }
        local.request = Some(BackupRequest {
            entry: barrier.index,
            time: Instant::now(),
            is_new: true,
        });
        Ok(())
    }

    /// Whether the newest backup is older than a request.
    pub(super) fn is_requested(&self, record: &BackupRecord) -> bool {
        let entry = self.local().request.as_ref().map(|request| request.entry);
        entry > record.last_success.as_ref().map(|last| last.entry)
    }

    /// Whether a request ends the pause after the last attempt. After a failure, each request does so only once.
    pub(super) fn skips_pause(&self, record: &BackupRecord) -> bool {
        let is_requested = self.is_requested(record);
        let mut local = self.local();
        let is_new = (local.request.as_mut()).is_some_and(|request| mem::take(&mut request.is_new));
        is_requested && (is_new || local.last_failure.is_none())
    }
}
