//! [`Task`], the description of one long-lived task: its name, its failure policy and its part in a shutdown.

use std::pin::Pin;

/// The body of a task. It is boxed, so that it is compiled once, and so is the code that spawns it.
pub type TaskFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A long-lived task, for a [`Supervisor`](crate::Supervisor) to run.
///
/// A task *fails* if it panics, or returns before the shutdown signal. By default it keeps running during a shutdown,
/// because the last requests may need it.
#[must_use]
pub struct Task {
    pub(crate) name: &'static str,
    pub(crate) start: Box<dyn FnMut() -> TaskFuture + Send>,
    pub(crate) policy: FailurePolicy,
    pub(crate) may_finish: bool,
    pub(crate) has_rounds: bool,
    pub(crate) is_drained: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailurePolicy {
    Restart,
    StopNode,
}

impl Task {
    /// A task that is started again after a failure, with backoff. It must cope with whatever a panic left half done.
    ///
    /// `name` is a metric label, so it must not change.
    pub fn restarting(name: &'static str, start: impl FnMut() -> TaskFuture + Send + 'static) -> Self {
        Self::new(name, FailurePolicy::Restart, Box::new(start))
    }

    /// A task whose failure stops the node, because the node must not serve without it.
    pub fn critical(name: &'static str, future: TaskFuture) -> Self {
        let mut future = Some(future);
        let start = move || future.take().expect("a critical task starts once");
        Self::new(name, FailurePolicy::StopNode, Box::new(start))
    }

    fn new(name: &'static str, policy: FailurePolicy, start: Box<dyn FnMut() -> TaskFuture + Send>) -> Self {
        Self {
            name,
            start,
            policy,
            may_finish: false,
            has_rounds: false,
            is_drained: false,
        }
    }

    /// Declares that the task returns when its work is done, which is then no failure.
    pub fn may_finish(mut self) -> Self {
        self.may_finish = true;
        self
    }

    /// Declares that the task calls [`record_success`](crate::record_success), and exports the time of the last call.
    pub fn with_rounds(mut self) -> Self {
        self.has_rounds = true;
        self
    }

    /// Declares that the task returns soon after the shutdown signal. [`drain`](crate::Supervisor::drain) waits for that.
    pub fn drained(mut self) -> Self {
        self.is_drained = true;
        self
    }
}
