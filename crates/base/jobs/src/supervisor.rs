//! [`Supervisor`], which runs a node's long-lived tasks, applies their failure policies and shuts them down.
//!
//! It never logs a panic's payload, which may quote plaintext. The panic hook logs the location.

use crate::{
    metric_definitions::{self, TaskMetrics},
    task::{FailurePolicy, Task, TaskFuture},
};
use conclave_backoff::Backoff;
use futures::FutureExt;
use metrics::Gauge;
use std::{
    fmt, future,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::{
    sync::watch,
    task::JoinError,
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

const LOG_TARGET: &str = "conclave::tasks";

const RESTART_PAUSE_MIN: Duration = Duration::from_millis(200);
/// Longer than other nodes take to step in, so that a job that keeps failing here does not keep its claim on the work.
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// After a run of this length, the next failure gets the shortest pause again.
const HEALTHY_RUN: Duration = Duration::from_secs(10 * 60);

tokio::task_local! {
    /// The gauge that [`record_success`] sets.
    static LAST_SUCCESS: Gauge;
}

/// Runs the long-lived tasks of one node. Dropping it leaves them running.
///
/// A shutdown has two steps, [`Self::drain`] and [`Self::cancel_remaining`]. Between them the node writes what it has
/// buffered and transfers leadership.
pub struct Supervisor {
    stop: CancellationToken,
    drained_tasks: TaskTracker,
    cancellation: CancellationToken,
    /// The first failure of a critical task.
    failure: watch::Sender<Option<TaskFailure>>,
}

/// Which task failed, and how.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TaskFailure {
    task: &'static str,
    has_panicked: bool,
}

impl Supervisor {
    /// Creates a supervisor without tasks. Install the metrics recorder first.
    pub fn new() -> Self {
        metric_definitions::describe();
        Self {
            stop: CancellationToken::new(),
            drained_tasks: TaskTracker::new(),
            cancellation: CancellationToken::new(),
            failure: watch::Sender::new(None),
        }
    }

    /// The shutdown signal, which [`Self::drain`] gives.
    pub fn stop_signal(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Starts a task on the current runtime. Its metrics exist when this returns.
    pub fn spawn(&self, task: Task) {
        let drain_guard = task.is_drained.then(|| self.drained_tasks.token());
        let cancellation = self.cancellation.clone();
        let supervised_task = SupervisedTask {
            metrics: TaskMetrics::register(&task),
            task,
            stop: self.stop.clone(),
            failure: self.failure.clone(),
        };
        tokio::spawn(async move {
            cancellation.run_until_cancelled(supervised_task.run()).await;
            drop(drain_guard);
        });
    }

    /// Completes when a critical task has failed. The caller must then stop the node.
    pub async fn wait_for_critical_failure(&self) -> TaskFailure {
        let mut changes = self.failure.subscribe();
        loop {
            if let Some(failure) = self.critical_failure() {
                return failure;
            }
            changes.changed().await.expect("the supervisor has a sender");
        }
    }

    /// The first failure of a critical task, if there was one.
    pub fn critical_failure(&self) -> Option<TaskFailure> {
        *self.failure.borrow()
    }

    /// Gives the shutdown signal, and waits for the [drained](Task::drained) tasks. The others keep running.
    pub async fn drain(&self) {
        self.stop.cancel();
        self.drained_tasks.close();
        self.drained_tasks.wait().await;
    }

    /// Drops every task that still runs, at its next `await`.
    pub fn cancel_remaining(&self) {
        self.cancellation.cancel();
    }
}

impl Default for Supervisor {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Display for TaskFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = if self.has_panicked {
            "panicked"
        } else {
            "returned unexpectedly"
        };
        write!(formatter, "the background task {} {cause}", self.task)
    }
}

/// Records that the calling task has completed a round of its work. Outside a supervised task it does nothing.
pub fn record_success() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let _ = LAST_SUCCESS.try_with(|gauge| gauge.set(now.as_secs_f64()));
}

/// Continues the panic of a blocking job in the task that awaited it, so that the task's policy applies. Returns if the job
/// was cancelled instead, because the runtime is shutting down.
pub fn resume_panic(error: JoinError) {
    if let Ok(payload) = error.try_into_panic() {
        resume_unwind(payload);
    }
}

/// Runs a task of a component that is used without a node, and so has no node to stop. The task is restarted after a
/// panic. It must not keep `owner` alive, and must return once that is dropped.
pub fn spawn_standalone<Owner: Send + Sync + 'static>(
    name: &'static str,
    owner: &Arc<Owner>,
    start: fn(&Arc<Owner>) -> TaskFuture,
) {
    let owner = Arc::downgrade(owner);
    let task = Task::restarting(name, move || match owner.upgrade() {
        Some(owner) => start(&owner),
        None => Box::pin(future::ready(())),
    });
    Supervisor::new().spawn(task.may_finish());
}

/// A task, and what it shares with its supervisor.
struct SupervisedTask {
    task: Task,
    metrics: TaskMetrics,
    stop: CancellationToken,
    failure: watch::Sender<Option<TaskFailure>>,
}

impl SupervisedTask {
    async fn run(mut self) {
        let mut backoff = Backoff::new(RESTART_PAUSE_MIN, RESTART_PAUSE_MAX);
        loop {
            let started_at = Instant::now();
            let Err(failure) = self.run_once().await else {
                return;
            };
            self.metrics.failures.increment(1);
            if self.task.policy == FailurePolicy::StopNode {
                return self.stop_node(failure);
            }
            if started_at.elapsed() >= HEALTHY_RUN {
                backoff.reset();
            }
            let pause = backoff.pause();
            let pause_ms = pause.as_millis() as u64;
            tracing::error!(target: LOG_TARGET, task = failure.task, pause_ms, "{failure}; will restart it");
            // A shutdown must not wait for the pause.
            tokio::select! {
                biased;
                () = self.stop.cancelled(), if self.task.is_drained => return,
                () = sleep(pause) => {}
            }
        }
    }

    async fn run_once(&mut self) -> Result<(), TaskFailure> {
        self.metrics.running.set(1.0);
        let start = &mut self.task.start;
        // `start` is called inside the future, because it can panic too.
        let body = AssertUnwindSafe(async move { start().await }).catch_unwind();
        let last_success = self.metrics.last_success.clone();
        let has_panicked = LAST_SUCCESS.scope(last_success, body).await.is_err();
        self.metrics.running.set(0.0);
        if !has_panicked && (self.task.may_finish || self.stop.is_cancelled()) {
            return Ok(());
        }
        Err(TaskFailure {
            task: self.task.name,
            has_panicked,
        })
    }

    fn stop_node(&self, failure: TaskFailure) {
        tracing::error!(target: LOG_TARGET, task = failure.task, "{failure}; stopping the node");
        self.failure.send_modify(|first_failure| {
            first_failure.get_or_insert(failure);
        });
    }
}

#[cfg(test)]
mod tests;
