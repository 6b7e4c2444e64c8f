//! Takes a backup of the state as of just after the backup's own audit entry.

use super::{Caller, OperationError, Operations, call::Call};
use bytes::Bytes;
use conclave_audit::{CheckpointKey, Subject};
use conclave_cluster::{backup, model::Action};
use conclave_types::{audit_details, grants::Action as Right};
use std::io;
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

/// A backup in progress, as an iterator over its parts. Each part reads the disk.
pub struct Backup {
    parts: backup::Backup,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Operations {
    /// Starts a backup. Requires `operate`. It ends with an audit checkpoint that includes the backup's hash,
    /// signed with the cluster's key.
    pub async fn backup(&self, caller: &Caller, deadline: Instant) -> Result<Backup, OperationError> {
        let call = Call::begin(
            self,
            caller,
            Action::Operate,
            Subject::Other(audit_details::BACKUP),
            deadline,
        )
        .await?;
        call.require(Right::Operate, None).await?;
        let permit = self.backups.clone().try_acquire_owned();
        let permit = permit.map_err(|_| OperationError::Overloaded)?;
        let (backup, _) = self.begin_backup(&call, Some(permit), String::new()).await?;
        Ok(backup)
    }

    /// Starts a backup that is audited as this node's own, and returns it with the key that verifies it. It is slow on
    /// purpose, so it does not count against the limit of concurrent backups.
    pub async fn scheduled_backup(&self, deadline: Instant) -> Result<(Backup, String), OperationError> {
        self.scheduled_backup_with(String::new(), deadline).await
    }

    /// Like [`Self::scheduled_backup`], and also signs `lines` at its end. See [`CheckpointKey::note_with`].
    pub async fn scheduled_backup_with(
        &self,
        lines: String,
        deadline: Instant,
    ) -> Result<(Backup, String), OperationError> {
        let caller = Caller::node_itself(self.cluster.name(), &self.node_name);
        let subject = Subject::Other(audit_details::BACKUP);
        let call = Call::begin(self, &caller, Action::Operate, subject, deadline).await?;
        self.begin_backup(&call, None, lines).await
    }

    async fn begin_backup(
        &self,
        call: &Call<'_>,
        permit: Option<OwnedSemaphorePermit>,
        lines: String,
    ) -> Result<(Backup, String), OperationError> {
        let (checkpoint, view) = self.save_roots(call).await?;
        let key = CheckpointKey::of_log(&call.keyring, &checkpoint.origin);
        let verifier_key = key.verifier_key();
        let statement = move |sha256| key.note_with(&checkpoint.of_backup(sha256), &lines);
        let backup = Backup {
            parts: self.cluster.backup(view, statement)?,
            _permit: permit,
        };
        Ok((backup, verifier_key))
    }
}

impl Iterator for Backup {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<io::Result<Bytes>> {
        self.parts.next()
    }
}
