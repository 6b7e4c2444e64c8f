//! Merges a batch of observations into the replicated table.

use crate::{
    DAY_MS, Usage, UsageError,
    bucket::{BUCKETS, observations_of},
    collector::Observation,
    coverage::NodeReport,
    metric_definitions,
    storage::{OVERHEAD_BYTES, RecordId, Storage},
    tracker::blocking,
};
use conclave_cluster::command::{Command, Outcome, Step};
use conclave_config::UsageSection;
use conclave_raft::codec;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A command ends with the bucket that takes it over this size, so that clients' commands do not wait long behind it.
const COMMAND_BYTES: usize = 256 * 1024;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// How many times in a row a command may lose against another node's.
const ATTEMPTS_MAX: usize = 8;

/// A batch and the limits to apply while it is merged.
pub(crate) struct Batch {
    pub observations: Vec<Observation>,
    pub settings: UsageSection,
    /// Whether to apply the limits to the buckets without observations too.
    pub is_sweep: bool,
}

impl Batch {
    /// The steps of one command, for the buckets from `first` on that change. Also returns the first bucket that
    /// was not examined.
    pub(crate) fn steps(&self, storage: &Storage, first: usize) -> Result<(Vec<Step>, usize), UsageError> {
        let limit_bytes = self.settings.limit_bytes / BUCKETS;
        let keep_ms = u64::from(self.settings.keep_days) * DAY_MS;
        // Whole days, because a stored time stands for its day.
        let cutoff_ms = storage.now_ms.saturating_sub(keep_ms) / DAY_MS * DAY_MS;
        let (mut steps, mut size_bytes) = (Vec::new(), 0);
        for number in (0..=u8::MAX).skip(first) {
            if size_bytes >= COMMAND_BYTES {
                return Ok((steps, number.into()));
            }
            let observations = observations_of(&self.observations, number);
            if observations.is_empty() && !self.is_sweep {
                continue;
            }
            let mut bucket = storage.bucket(number)?;
            let has_news = bucket.record.merge(observations);
            let has_expired = bucket.record.expire(cutoff_ms);
            if has_news || has_expired || bucket.is_corrupt || bucket.size_bytes > limit_bytes {
                let encoded = bucket
                    .record
                    .encode_within(limit_bytes.saturating_sub(OVERHEAD_BYTES));
                size_bytes += encoded.len();
                steps.push(storage.write_step(RecordId::Bucket(number), bucket.revision, &encoded));
            }
        }
        Ok((steps, BUCKETS))
    }
}

impl Usage {
    /// Stores the batch, and then the report, which promises that it is stored.
    pub(crate) async fn write(&self, batch: Arc<Batch>, report: &NodeReport) -> Result<(), UsageError> {
        let (mut first, mut attempts) = (0, 0);
        loop {
            let deadline = Instant::now() + COMMAND_TIMEOUT;
            let storage = self.storage(deadline).await?;
            let (steps, next) = if first < BUCKETS {
                let batch = batch.clone();
                blocking(move || batch.steps(&storage, first)).await??
            } else {
                let coverage = storage.coverage(report)?;
                let encoded = codec::encode(&coverage.record);
                let step = storage.write_step(RecordId::Coverage, coverage.revision, &encoded);
                (vec![step], BUCKETS + 1)
            };
            if steps.is_empty() || self.propose(steps, deadline).await? {
                (first, attempts) = (next, 0);
            } else {
                attempts += 1;
            }
            if first > BUCKETS {
                return Ok(());
            }
            if attempts == ATTEMPTS_MAX {
                return Err(UsageError::Conflict);
            }
        }
    }

    /// Updates the gauge of the table's size.
    pub(crate) async fn measure(&self) -> Result<(), UsageError> {
        let storage = self.local_storage(0)?;
        let sizes = move || -> Result<usize, UsageError> {
            (0..=u8::MAX)
                .map(|number| storage.size_bytes(RecordId::Bucket(number)))
                .sum()
        };
        metric_definitions::set_table_bytes(blocking(sizes).await??);
        Ok(())
    }

    /// Returns whether the steps were applied.
    async fn propose(&self, steps: Vec<Step>, deadline: Instant) -> Result<bool, UsageError> {
        let command = Command {
            guards: Vec::new(),
            steps,
        };
        let response = self.cluster.propose(command, deadline).await?;
        Ok(matches!(response.outcome, Outcome::Done(_)))
    }
}
