//! The job that removes the accounts of ended leases, and never gives up.
//!
//! Every unsealed node tracks all effects, so a new leader has nothing to load. Nodes do not coordinate: removing an account
//! twice is harmless.

mod queue;
mod tracker;

use crate::{
    issue::milliseconds,
    metric_definitions::{self, Backlog},
    pause::{self, PauseError},
    snapshot::Snapshot,
    undo::{CleanUp, Cleaner},
};
use conclave_api::AppState;
use conclave_cluster::model::LeaseId;
use conclave_jobs::{JobOwner, JobRunner, JobSchedule, TaskFuture, record_success, resume_panic};
use conclave_service::operations::OperationError;
use conclave_vault::{backend::Backends, errors::VaultError};
use queue::{AttemptResult, DueEffect, Queue};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, timeout},
};
use tracker::Tracker;

const LOG_TARGET: &str = "conclave::effects::job";

const SCHEDULE: JobSchedule = JobSchedule {
    interval: Duration::from_secs(1),
    takeover_delay: Duration::from_secs(3),
};
/// The minimum time between two warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What the two halves of the job share.
#[derive(Default)]
struct Job {
    state: Mutex<JobState>,
    tracker: Arc<Mutex<Tracker>>,
    polled: Notify,
}

#[derive(Default)]
struct JobState {
    queue: Queue,
    /// `None` before the first poll, after a failed one, and while the node is sealed.
    round: Option<Round>,
    /// The effects that turned out not to be due.
    not_due: Vec<LeaseId>,
}

/// The conditions that the last poll found.
#[derive(Clone, Copy)]
struct Round {
    now_ms: u64,
    delay_ms: u64,
    is_paused: bool,
}

/// How requests find this node's job.
#[derive(Default)]
struct RunningJob(Mutex<Weak<Job>>);

/// The time of this node's last poll, and the effects that it knows to be due. `None`: it does not know.
pub(crate) async fn due_ids(app: &AppState) -> Result<Option<(u64, Vec<LeaseId>)>, OperationError> {
    let job = lock(&app.node_state::<RunningJob>().await?.0).upgrade();
    Ok(job.and_then(|job| {
        let state = lock(&job.state);
        Some((
            state.round?.now_ms,
            state.queue.outstanding().map(|due| due.id).collect(),
        ))
    }))
}

/// At least the effects in a snapshot that depend on one of these leases. Before this node's first poll, that is all of them.
pub(crate) async fn dependent_ids(
    app: &AppState,
    snapshot: &Snapshot,
    leases: Vec<LeaseId>,
) -> Result<BTreeSet<LeaseId>, OperationError> {
    let job = lock(&app.node_state::<RunningJob>().await?.0).upgrade();
    let tracker = job.map(|job| job.tracker.clone()).unwrap_or_default();
    snapshot
        .scan(move |snapshot| Ok(lock(&tracker).candidates(snapshot, &leases)?))
        .await
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The task that removes the accounts of all mounts, also of removed ones.
pub fn clean_up_task(app: Arc<AppState>, backends: Backends) -> TaskFuture {
    metric_definitions::register();
    Box::pin(async move {
        let job = Arc::new(Job::default());
        let cleaner = Cleaner::for_job(&app, backends);
        tokio::select! {
            () = job.keep_polling(&app) => {}
            () = job.keep_cleaning(&cleaner) => {}
        }
    })
}

/// Limits how often a warning is logged.
#[derive(Default)]
pub(crate) struct WarningLimit(Option<Instant>);

impl WarningLimit {
    pub(crate) fn allows(&mut self) -> bool {
        let is_allowed = self.0.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL);
        if is_allowed {
            self.0 = Some(Instant::now());
        }
        is_allowed
    }
}

impl Job {
    async fn keep_polling(self: &Arc<Self>, app: &Arc<AppState>) {
        let mut warnings = WarningLimit::default();
        let mut runner = JobRunner::new(Arc::downgrade(&app.mounts), SCHEDULE);
        while let Some(run) = runner.next_run().await {
            match self.poll(app, milliseconds(run.delay)).await {
                Ok(()) => record_success(),
                Err(error) => {
                    self.stop_round();
                    if !app.stopping.is_cancelled() && warnings.allows() {
                        let error = error.message();
                        tracing::warn!(target: LOG_TARGET, error, "failed to look for ended leases; will retry");
                    }
                }
            }
            self.polled.notify_one();
        }
    }

    async fn poll(self: &Arc<Self>, app: &Arc<AppState>, delay_ms: u64) -> Result<(), VaultError> {
        // A cluster without effects pays for no read barrier.
        let is_unused = lock(&self.tracker).len() == 0;
        let snapshot = match is_unused {
            true => Snapshot::applied(app).await?,
            false => Snapshot::current(app).await?,
        };
        let (tracker, not_due) = (
            self.tracker.clone(),
            std::mem::take(&mut lock(&self.state).not_due),
        );
        let poll = move |snapshot: &Snapshot| {
            let mut tracker = lock(&tracker);
            tracker.examine_again(not_due);
            Ok((tracker.poll(snapshot)?, tracker.len()))
        };
        let ((changes, effects), now_ms) = (snapshot.scan(poll).await?, snapshot.now_ms);
        drop(snapshot);
        let backlog = {
            let queue = &mut lock(&self.state).queue;
            changes.due.into_iter().for_each(|due| queue.add(due, now_ms));
            changes.removed.into_iter().for_each(|id| queue.remove(id));
            queue.start_round();
            let ages_ms = queue.outstanding().map(|due| now_ms.saturating_sub(due.since_ms));
            Backlog {
                effects,
                due: queue.outstanding().count(),
                oldest_age_ms: ages_ms.max().unwrap_or(0),
            }
        };
        let is_paused = effects > 0
            && match pause::check(app).await {
                Err(PauseError::Paused(_)) => true,
                result => result.map(|_| false)?,
            };
        metric_definitions::set_backlog(Some(&backlog));
        lock(&self.state).round = Some(Round {
            now_ms,
            delay_ms,
            is_paused,
        });
        *lock(&app.node_state::<RunningJob>().await?.0) = Arc::downgrade(self);
        Ok(())
    }

    fn stop_round(&self) {
        lock(&self.state).round = None;
        metric_definitions::set_backlog(None);
    }

    async fn keep_cleaning(&self, cleaner: &Cleaner) {
        let (mut attempts, mut warnings, mut now_ms) = (JoinSet::new(), WarningLimit::default(), 0);
        loop {
            if !cleaner.app.sealer.is_unsealed() {
                self.stop_round();
                // The job that sets these does not run on a sealed node.
                metric_definitions::set_reconciliations(None);
            }
            let round = lock(&self.state).round;
            if let Some(round) = round.filter(|round| !round.is_paused) {
                now_ms = round.now_ms;
                for due in lock(&self.state).queue.take_ready(now_ms, round.delay_ms) {
                    let cleaner = cleaner.clone();
                    attempts.spawn(async move { (due, cleaner.clean_up(due.id, now_ms).await) });
                }
            }
            tokio::select! {
                Some(attempt) = attempts.join_next() => {
                    let Ok((due, result)) = attempt.map_err(resume_panic) else { return };
                    if matches!(result, Err(_) | Ok(CleanUp::Failed(_))) && warnings.allows() {
                        // A target's message can name the account, so only the reports have it.
                        tracing::warn!(target: LOG_TARGET, "failed to remove an account whose lease has ended; will retry. `conclave doctor` shows the error");
                    }
                    self.finish(due, &result, now_ms);
                }
                // The poller does not run while the node is sealed.
                _ = timeout(2 * SCHEDULE.interval, self.polled.notified()) => {}
            }
        }
    }

    fn finish(&self, due: DueEffect, result: &Result<CleanUp, VaultError>, now_ms: u64) {
        let mut state = lock(&self.state);
        let result = match *result {
            Ok(CleanUp::Done) => AttemptResult::Finished,
            Ok(CleanUp::NotDue) => {
                state.not_due.push(due.id);
                AttemptResult::Finished
            }
            Ok(CleanUp::Postponed { until_ms, is_undone }) => {
                AttemptResult::Postponed { until_ms, is_undone }
            }
            Ok(CleanUp::Failed(ref failure)) if failure.affects_connection() => AttemptResult::Unavailable,
            Ok(CleanUp::Failed(_)) | Err(_) => AttemptResult::Rejected,
        };
        state.queue.finish(due, result, now_ms);
    }
}
