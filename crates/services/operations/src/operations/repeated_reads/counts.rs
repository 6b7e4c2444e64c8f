//! Ends the windows of reads in the background, and logs their counts.

use crate::{
    metric_definitions,
    operations::{OperationError, Operations},
};
use conclave_audit::{CountedReads, PlainRecord, RepeatedReadDetails, Subject, read_windows::ReadCount};
use conclave_cluster::{
    command::{MetadataRead, Operation, Step},
    model::Action,
};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::operations::shared";

impl Operations {
    pub(crate) fn end_read_windows(&self) {
        self.read_windows.end_expired(Instant::now());
        metric_definitions::set_read_windows(self.read_windows.open_count());
    }

    /// Logs the counts that are due at `due_by`, or all. After a failure, the rest are kept for the next time.
    pub(crate) async fn write_read_counts(&self, due_by: Option<Instant>, deadline: Instant) {
        let mut counts = self.read_windows.take_counts(due_by);
        let step = |count: &ReadCount| self.read_count_step(count);
        if let Err(error) = self.write_counts(&mut counts, step, deadline).await {
            tracing::warn!(target: LOG_TARGET, %error, entries = counts.len(), "failed to audit the counts of repeated reads; will retry");
            self.read_windows.put_back(counts);
        }
    }

    fn read_count_step(&self, count: &ReadCount) -> Result<Step, OperationError> {
        let caller = &count.origin.caller;
        let mut details = PlainRecord::new(caller, &self.node_name, Subject::Secret(&count.origin.name));
        details.attempts = (count.calls > 1).then_some(count.calls);
        details.repeated_reads = Some(RepeatedReadDetails {
            counted: Some(CountedReads {
                first_ms: count.first_ms,
                last_ms: count.last_ms,
            }),
            window_s: None,
        });
        let operation = Operation::Look(MetadataRead::RepeatedReads {
            place: count.window.name_key,
            secret: count.window.secret,
            version: count.window.version,
        });
        let keyring = self.sealer.keyring()?;
        Ok(details.step_for(&self.cluster, &keyring, caller, Action::Get, operation))
    }
}
