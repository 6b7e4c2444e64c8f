//! Ends windows in the background, and logs the counts that no later request has logged.

use super::is_current;
use crate::{
    keys::uses::use_step,
    operations::{Call, OperationError, Operations},
};
use conclave_audit::{KeyUseDetails, Subject, key_windows::UseCount};
use conclave_cluster::{
    command::{MetadataRead, Operation, Step},
    model::Action,
};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::operations::keys";

impl Operations {
    /// The number of windows that are open on this node.
    pub fn open_key_windows(&self) -> usize {
        self.key_windows.open_count()
    }

    /// Wipes the keys of the windows that have expired, or whose key has changed. So a retired or destroyed version does not
    /// stay in memory.
    pub(crate) fn end_key_windows(&self) {
        let mut outdated = self.key_windows.revisions();
        let view = self.cluster.view();
        outdated.retain(|revision| !is_current(*revision, &view).unwrap_or(false));
        self.key_windows.end(&outdated, Instant::now());
    }

    /// Logs the counts that are due at `due_by`, or all. After a failure, the rest are kept for the next time.
    pub(crate) async fn write_key_use_counts(&self, due_by: Option<Instant>, deadline: Instant) {
        let mut counts = self.key_windows.take_counts(due_by);
        let step = |count: &UseCount| self.key_use_count_step(count, deadline);
        if let Err(error) = self.write_counts(&mut counts, step, deadline).await {
            tracing::warn!(target: LOG_TARGET, %error, entries = counts.len(), "failed to audit the counts of key uses; will retry");
            self.key_windows.put_back(counts);
        }
    }

    fn key_use_count_step(&self, count: &UseCount, deadline: Instant) -> Result<Step, OperationError> {
        let subject = Subject::Secret(&count.origin.secret_name);
        let call = Call::begin_now(self, &count.origin.caller, Action::Use, subject, deadline)?;
        let key_use = KeyUseDetails {
            counts_earlier_calls: true,
            items: count.items,
            opens_window: false,
            operation: count.window.operation.to_owned(),
        };
        let operation = Operation::Look(MetadataRead::KeyUses {
            place: call.keyring.name_key(&count.origin.secret_name),
            version: count.window.version,
        });
        Ok(use_step(&call, key_use, count.calls, operation))
    }
}
