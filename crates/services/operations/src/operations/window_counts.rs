//! Logs the counts of windows (rules 17 and 20), many in each command.

use super::{OperationError, Operations, version_gate::propose};
use conclave_cluster::command::{Command, Outcome, Step};
use futures::future::join_all;
use tokio::time::Instant;

/// The number of counts in one command. Requests wait while it is built and applied.
const COUNTS_PER_COMMAND_MAX: usize = 32;
/// The number of commands that are proposed concurrently, so that a distant quorum keeps up.
const CONCURRENT_COMMANDS_MAX: usize = 8;

impl Operations {
    /// Logs counts and removes them from the list. After a failure, the rest remain in it.
    ///
    /// The steps have no preconditions, because the calls were served even if the token or the secret is gone now.
    pub(crate) async fn write_counts<C: Sync>(
        &self,
        counts: &mut Vec<C>,
        step: impl Fn(&C) -> Result<Step, OperationError> + Sync,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let write = |counts: &[C]| {
            let steps: Result<Vec<Step>, OperationError> = counts.iter().map(&step).collect();
            async move { self.write_steps(steps?, deadline).await }
        };
        write_in_commands(counts, write).await
    }

    async fn write_steps(&self, steps: Vec<Step>, deadline: Instant) -> Result<(), OperationError> {
        let guards = Vec::new();
        match propose(&self.cluster, Command { guards, steps }, deadline)
            .await?
            .outcome
        {
            Outcome::Done(_) => Ok(()),
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }
}

/// Calls `write` with the counts of each command. Commands shrink if they exceed `cluster.batch_bytes`, because a retry
/// would fail again.
async fn write_in_commands<C, F: Future<Output = Result<(), OperationError>>>(
    counts: &mut Vec<C>,
    write: impl Fn(&[C]) -> F,
) -> Result<(), OperationError> {
    let (mut result, mut counts_max) = (Ok(()), COUNTS_PER_COMMAND_MAX);
    while result.is_ok() && !counts.is_empty() {
        let counts_per_command = counts_max;
        let batch_size = counts_per_command * CONCURRENT_COMMANDS_MAX;
        let batch = counts.split_off(counts.len().saturating_sub(batch_size));
        let writes: Vec<_> = batch.chunks(counts_per_command).map(&write).collect();
        let results = join_all(writes).await;
        let mut batch = batch.into_iter();
        for command_result in results {
            let command_counts: Vec<C> = batch.by_ref().take(counts_per_command).collect();
            match command_result {
                Ok(()) => continue,
                Err(OperationError::TooLarge { .. }) if counts_per_command > 1 => {
                    counts_max = counts_per_command / 2;
                }
                Err(error) => result = Err(error),
            }
            counts.extend(command_counts);
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{cell::RefCell, future::ready};

    #[tokio::test]
    async fn counts_that_exceed_one_command_are_logged_once_in_smaller_ones() {
        for (limit_bytes, logged_count) in [(3, 300), (0, 0)] {
            let (mut counts, logged_counts) = (Vec::from_iter(0..300), RefCell::new(Vec::new()));
            let write = |counts: &[usize]| {
                let size_bytes = counts.len();
                if size_bytes > limit_bytes {
                    return ready(Err(OperationError::TooLarge {
                        size_bytes,
                        limit_bytes,
                    }));
                }
                logged_counts.borrow_mut().extend_from_slice(counts);
                ready(Ok(()))
            };
            assert_eq!(
                write_in_commands(&mut counts, write).await.is_ok(),
                logged_count > 0
            );
            assert_eq!(logged_counts.borrow().len(), logged_count);
            counts.extend(logged_counts.take());
            counts.sort_unstable();
            assert_eq!(counts, Vec::from_iter(0..300));
        }
    }
}
