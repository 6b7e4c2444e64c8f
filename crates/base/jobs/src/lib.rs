//! A node's background work: the supervisor of its long-lived tasks, and the schedule of jobs that one node does for the
//! whole cluster.
//!
//! | module | purpose |
//! |---|---|
//! | `task` | a task's name, failure policy and part in a shutdown |
//! | `supervisor` | runs tasks, restarts them or reports their failure, and shuts them down |
//! | `runner` | decides when a job runs on the leader, and when another node takes over |
//! | `metric_definitions` | the metrics of each task |
//!
//! May depend on `conclave-backoff` only.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod metric_definitions;
mod runner;
mod supervisor;
mod task;

pub use runner::{JobOwner, JobRunner, JobSchedule, Run};
pub use supervisor::{Supervisor, TaskFailure, record_success, resume_panic, spawn_standalone};
pub use task::{Task, TaskFuture};
