//! Schedules background jobs that one node does for the whole cluster, such as archiving the audit log.
//!
//! Every node runs every job, except while it is sealed. The leader acts as soon as work is due. Other nodes act once
//! the work is overdue by the job's takeover delay, because a leader can be sealed or keep failing. Nodes do not
//! coordinate, so **a job must be safe to run on several nodes concurrently**.
//!
//! A job is a loop over [`JobRunner::next_run`]. It checks its work against [`Run::is_due`] or [`Run::delay`], and logs
//! its own errors.

use futures::stream::{self, BoxStream, Stream, StreamExt};
use std::{
    mem,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// The component that a job works on. The job ends when its owner is dropped.
pub trait JobOwner {
    fn is_unsealed(&self) -> bool;
    fn is_leader(&self) -> bool;
}

/// The timing of a job.
#[derive(Clone, Copy, Debug)]
pub struct JobSchedule {
    /// The pause before the first run, and from the end of one run to the start of the next.
    pub interval: Duration,
    /// How long other nodes leave due work to the leader.
    pub takeover_delay: Duration,
}

impl JobSchedule {
    /// How long a node waits after work has become due.
    pub fn delay(&self, is_leader: bool) -> Duration {
        if is_leader {
            Duration::ZERO
        } else {
            self.takeover_delay
        }
    }
}

/// Decides when one job runs on this node.
pub struct JobRunner<Owner> {
    owner: Weak<Owner>,
    schedule: JobSchedule,
    triggers: BoxStream<'static, ()>,
    next_pause: Duration,
}

/// One run of a job. It keeps the owner alive, so drop it before waiting for the next.
pub struct Run<Owner> {
    pub owner: Arc<Owner>,
    /// How long this node waits after work has become due: zero on the leader, otherwise the takeover delay.
    pub delay: Duration,
    /// Whether a trigger fired since the previous run, even while the node was sealed.
    pub was_triggered: bool,
}

impl<Owner> Run<Owner> {
    /// Whether this node should now do work that is due at `due`.
    pub fn is_due(&self, due: Instant) -> bool {
        due + self.delay <= Instant::now()
    }
}

impl<Owner: JobOwner> JobRunner<Owner> {
    pub fn new(owner: Weak<Owner>, schedule: JobSchedule) -> Self {
        Self {
            owner,
            schedule,
            triggers: stream::pending().boxed(),
            next_pause: schedule.interval,
        }
    }

    /// Also runs the job whenever `triggers` yields. The job ends when the stream does.
    #[must_use]
    pub fn triggered_by(self, triggers: impl Stream<Item = ()> + Send + 'static) -> Self {
        Self {
            triggers: triggers.fuse().boxed(),
            ..self
        }
    }

    /// Replaces the interval for the next run only.
    pub fn run_next_in(&mut self, pause: Duration) {
        self.next_pause = pause;
    }

    /// Waits for the next run. Returns `None` when the job has ended.
    pub async fn next_run(&mut self) -> Option<Run<Owner>> {
        let mut was_triggered = false;
        loop {
            let pause = mem::replace(&mut self.next_pause, self.schedule.interval);
            tokio::select! {
                // If both are ready, the trigger is consumed now instead of causing a second run.
                biased;
                trigger = self.triggers.next() => {
                    trigger?;
                    was_triggered = true;
                }
                () = sleep(pause) => {}
            }
            let owner = self.owner.upgrade()?;
            if owner.is_unsealed() {
                let delay = self.schedule.delay(owner.is_leader());
                return Some(Run {
                    owner,
                    delay,
                    was_triggered,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests;
