//! The names, units and help texts of this crate's metrics. Their only label is the task's name.

use crate::Task;
use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};

const RUNNING: &str = "conclave_task_running";
const FAILURES: &str = "conclave_task_failures_total";
const LAST_SUCCESS: &str = "conclave_task_last_success_timestamp_seconds";

/// The series of one task.
pub(crate) struct TaskMetrics {
    pub(crate) running: Gauge,
    pub(crate) failures: Counter,
    pub(crate) last_success: Gauge,
}

impl TaskMetrics {
    /// Creates the series of a task that is about to run.
    pub(crate) fn register(task: &Task) -> Self {
        let running = gauge!(RUNNING, "task" => task.name);
        running.set(1.0);
        Self {
            running,
            failures: counter!(FAILURES, "task" => task.name),
            last_success: if task.has_rounds {
                gauge!(LAST_SUCCESS, "task" => task.name)
            } else {
                Gauge::noop()
            },
        }
    }
}

pub(crate) fn describe() {
    describe_gauge!(
        RUNNING,
        "1 while a background task runs; 0 while it waits for a restart, or after it has finished its work"
    );
    describe_counter!(
        FAILURES,
        Unit::Count,
        "Times that a background task panicked or returned unexpectedly"
    );
    describe_gauge!(
        LAST_SUCCESS,
        Unit::Seconds,
        "When a periodic background task last did its work on this node, in Unix time; 0 if it has not since startup"
    );
}
