//! Writes the audit entry for a restore or recovery. The CLI command that did it could not, and left a note
//! in the data directory.

use super::{Caller, OperationError, Operations, call::Call};
use conclave_audit::Subject;
use conclave_cluster::{command::MetadataRead, model::Action};
use std::{sync::Weak, time::Duration};
use tokio::time::{Instant, sleep};

const LOG_TARGET: &str = "conclave::operations::founding";

/// The pause between attempts, and the timeout of each.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Retries until the entry is written or [`Operations`] is dropped.
pub(super) async fn audit_restore(operations: Weak<Operations>) {
    loop {
        let Some(operations) = operations.upgrade() else {
            return;
        };
        match operations.write_restore_entry().await {
            Ok(()) => return,
            Err(error) => {
                tracing::debug!(target: LOG_TARGET, %error, "failed to audit this cluster's restore or recovery; will retry")
            }
        }
        drop(operations);
        sleep(RETRY_DELAY).await;
    }
}

impl Operations {
    async fn write_restore_entry(&self) -> Result<(), OperationError> {
        let Some(note) = self.cluster.unaudited_restore()? else {
            return Ok(());
        };
        // The user who ran the command is unknown. It ran on this node's host.
        let caller = Caller::node_itself(self.cluster.name(), &self.node_name);
        let deadline = Instant::now() + TIMEOUT;
        let call = Call::begin(self, &caller, Action::Operate, Subject::Other(&note), deadline).await?;
        call.audit_read(MetadataRead::Other).await?;
        tracing::warn!(
            target: LOG_TARGET,
            note,
            "this cluster was created by a restore or recovery, which is now audited"
        );
        Ok(self.cluster.mark_restore_audited()?)
    }
}
