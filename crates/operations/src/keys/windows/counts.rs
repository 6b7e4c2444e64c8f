//! Ends windows in the background, and logs the counts that no later request has logged.

use super::is_current;
use crate::{
    keys::uses::use_step,
    operations::{Call, OperationError, Operations, single_step_result},
};
use conclave_audit::{KeyUseDetails, Subject, key_windows::UseCount};
use conclave_cluster::{
    command::{MetadataRead, Operation},
    model::Action,
};
use futures::future::join_all;
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::operations::keys";

/// The number of counts that are proposed concurrently, so that they share Raft entries.
const CONCURRENT_COUNTS_MAX: usize = 256;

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
        while !counts.is_empty() {
            let batch = counts.split_off(counts.len().saturating_sub(CONCURRENT_COUNTS_MAX));
            let mut writes = Vec::with_capacity(batch.len());
            for count in &batch {
                writes.push(self.write_key_use_count(count, deadline));
            }
            let results = join_all(writes).await;
            let mut last_error = None;
            for (count, result) in batch.into_iter().zip(results) {
                if let Err(error) = result {
                    last_error = Some(error);
                    counts.push(count);
                }
            }
            if let Some(error) = last_error {
                tracing::warn!(target: LOG_TARGET, %error, entries = counts.len(), "failed to audit the counts of key uses; will retry");
                self.key_windows.put_back(counts, Instant::now());
                return;
            }
        }
    }

    /// The entry has no precondition, because the calls were served even if the token or the key is gone now.
    async fn write_key_use_count(&self, count: &UseCount, deadline: Instant) -> Result<(), OperationError> {
        let subject = Subject::Secret(&count.secret_name);
        let call = Call::begin_now(self, &count.caller, Action::Use, subject, deadline)?;
        let key_use = KeyUseDetails {
            counts_earlier_calls: true,
            items: count.items,
            opens_window: false,
            operation: count.window.operation.to_owned(),
        };
        let operation = Operation::Look(MetadataRead::KeyUses {
            place: call.keyring.name_key(&count.secret_name),
            version: count.window.version,
        });
        let step = use_step(&call, key_use, count.calls, operation);
        single_step_result(call.propose_unchecked(vec![step]).await?.outcome)??;
        Ok(())
    }
}
