//! Runs one task at a time for a role or connection, with a pause after each failure.

use super::worker::Worker;
use crate::scope::Scope;
use conclave_vault::errors::VaultError;
use futures::FutureExt;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    task::JoinHandle,
    time::{Instant, sleep},
};

const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Dropping it does not cancel the task, which could be between two steps.
#[derive(Default)]
pub(super) struct Slot {
    /// Returns whether it succeeded.
    task: Option<JoinHandle<bool>>,
    failures: u32,
    retry_at: Option<Instant>,
}

impl Slot {
    /// Returns whether the task succeeded, once, after it has ended.
    pub(super) fn take_outcome(&mut self) -> Option<bool> {
        let task = self.task.take_if(|task| task.is_finished())?;
        // The result is ready, and must not be withheld because the job has used up its turn.
        let has_succeeded = matches!(tokio::task::unconstrained(task).now_or_never(), Some(Ok(true)));
        if has_succeeded {
            self.retry_now();
        } else {
            let pause = RETRY_PAUSE_MIN.saturating_mul(1 << self.failures.min(8));
            (self.failures, self.retry_at) = (
                self.failures.saturating_add(1),
                Some(Instant::now() + pause.min(RETRY_PAUSE_MAX)),
            );
        }
        Some(has_succeeded)
    }

    pub(super) fn retry_now(&mut self) {
        (self.failures, self.retry_at) = (0, None);
    }

    pub(super) fn is_ready(&self) -> bool {
        self.task.is_none() && self.retry_at.is_none_or(|retry_at| retry_at <= Instant::now())
    }

    /// Starts `work` after `delay`, once it has one of the permits.
    pub(super) fn start<F>(
        &mut self,
        scope: Scope<'_>,
        (delay, permits): (Duration, &Arc<Semaphore>),
        work: impl FnOnce(Worker) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), VaultError>> + Send,
    {
        let (worker, permits, stopping) = (Worker::new(scope), permits.clone(), scope.app.stopping.clone());
        self.task = Some(tokio::spawn(async move {
            let permit = async {
                sleep(delay).await;
                permits.acquire_owned().await
            };
            let Some(Ok(_permit)) = stopping.run_until_cancelled(permit).await else {
                return false;
            };
            work(worker).await.is_ok()
        }));
    }
}
