//! Supervises a node's background tasks. A task that exits or panics halts the node, which would otherwise
//! look healthy while part of it is not running.

use conclave_raft::runtime::Runtime;
use futures::{FutureExt, future::BoxFuture};
use std::panic::AssertUnwindSafe;
use tokio::task::JoinSet;

/// A set of supervised tasks, and the callback that halts the node.
pub(super) struct Tasks<H> {
    halt: H,
    join_set: JoinSet<()>,
}

impl<H: Fn(String) + Clone + Send + 'static> Tasks<H> {
    pub(super) fn new(halt: H) -> Self {
        Self {
            halt,
            join_set: JoinSet::new(),
        }
    }

    /// Runs a task until the node stops. `description` completes "the task that …".
    pub(super) fn spawn(
        &mut self,
        description: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(description, task.boxed());
    }

    /// Takes a boxed task, so that tokio's task code is compiled once.
    fn spawn_boxed(&mut self, description: &'static str, task: BoxFuture<'static, ()>) {
        let halt = self.halt.clone();
        self.join_set.spawn(Runtime::inherited(async move {
            let exit_kind = match AssertUnwindSafe(task).catch_unwind().await {
                Ok(()) => "ended",
                Err(_) => "panicked",
            };
            halt(format!("the task that {description} {exit_kind}"));
        }));
    }

    /// Returns the tasks, to be aborted when the node stops.
    pub(super) fn into_running(self) -> JoinSet<()> {
        self.join_set
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    #[tokio::test]
    async fn a_task_that_ends_or_panics_halts_the_node_and_a_stop_does_not() {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let mut tasks = Tasks::new(move |reason| sender.send(reason).unwrap());
        tasks.spawn("waits", std::future::pending());
        tasks.spawn("returns", async {});
        assert_eq!(receiver.recv().await.unwrap(), "the task that returns ended");
        tasks.spawn("fails", async { panic!("as a test wants") });
        assert_eq!(receiver.recv().await.unwrap(), "the task that fails panicked");
        tasks.into_running().shutdown().await;
        assert_eq!(receiver.recv().await, None);
    }
}
