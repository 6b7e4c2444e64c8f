//! The runner's timing, on a paused clock.

use super::*;
use futures::channel::mpsc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::time::{advance, timeout};

const SCHEDULE: JobSchedule = JobSchedule {
    interval: Duration::from_secs(10),
    takeover_delay: Duration::from_secs(35),
};

#[derive(Default)]
struct Node {
    is_sealed: AtomicBool,
    is_leader: AtomicBool,
}

impl JobOwner for Node {
    fn is_unsealed(&self) -> bool {
        !self.is_sealed.load(Relaxed)
    }

    fn is_leader(&self) -> bool {
        self.is_leader.load(Relaxed)
    }
}

fn follower() -> (Arc<Node>, JobRunner<Node>) {
    let node = Arc::new(Node::default());
    let runner = JobRunner::new(Arc::downgrade(&node), SCHEDULE);
    (node, runner)
}

/// The seconds until the next run, and whether it was triggered.
async fn wait(runner: &mut JobRunner<Node>) -> (u64, bool) {
    let began = Instant::now();
    let run = runner.next_run().await.unwrap();
    (began.elapsed().as_secs(), run.was_triggered)
}

/// The seconds until the node takes on work that is due now.
async fn seconds_until_due(runner: &mut JobRunner<Node>) -> u64 {
    let due = Instant::now();
    while !runner.next_run().await.unwrap().is_due(due) {}
    due.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn the_interval_starts_when_the_previous_run_ends() {
    let (_node, mut runner) = follower();
    assert_eq!(wait(&mut runner).await, (10, false));
    advance(Duration::from_secs(25)).await;
    assert_eq!(wait(&mut runner).await, (10, false));
}

#[tokio::test(start_paused = true)]
async fn the_interval_can_be_replaced_for_one_run() {
    let (_node, mut runner) = follower();
    runner.run_next_in(Duration::ZERO);
    assert_eq!(wait(&mut runner).await, (0, false));
    assert_eq!(wait(&mut runner).await, (10, false));
}

#[tokio::test(start_paused = true)]
async fn only_other_nodes_wait_for_the_takeover_delay() {
    let (node, mut runner) = follower();
    assert_eq!(seconds_until_due(&mut runner).await, 40);
    node.is_leader.store(true, Relaxed);
    assert_eq!(seconds_until_due(&mut runner).await, 10);
    let run = runner.next_run().await.unwrap();
    assert!(run.is_due(Instant::now()));
    assert!(!run.is_due(Instant::now() + Duration::from_secs(1)));
}

#[tokio::test(start_paused = true)]
async fn a_trigger_starts_one_run_immediately() {
    let ((_node, runner), (trigger, triggers)) = (follower(), mpsc::unbounded());
    let mut runner = runner.triggered_by(triggers);
    trigger.unbounded_send(()).unwrap();
    runner.run_next_in(Duration::ZERO);
    assert_eq!(wait(&mut runner).await, (0, true));
    assert_eq!(wait(&mut runner).await, (10, false));
}

#[tokio::test(start_paused = true)]
async fn a_sealed_node_skips_runs_and_remembers_a_trigger() {
    let ((node, runner), (trigger, triggers)) = (follower(), mpsc::unbounded());
    let mut runner = runner.triggered_by(triggers);
    node.is_sealed.store(true, Relaxed);
    trigger.unbounded_send(()).unwrap();
    let mut waiting = Box::pin(wait(&mut runner));
    assert!(timeout(Duration::from_secs(25), &mut waiting).await.is_err());
    assert_eq!(
        Arc::strong_count(&node),
        1,
        "a waiting job does not keep its owner alive"
    );
    node.is_sealed.store(false, Relaxed);
    assert_eq!(waiting.await, (30, true));
}

#[tokio::test(start_paused = true)]
async fn a_job_ends_with_its_owner_or_its_triggers() {
    let (node, mut runner) = follower();
    drop(node);
    assert!(runner.next_run().await.is_none());

    let (_node, runner) = follower();
    assert!(runner.triggered_by(stream::empty()).next_run().await.is_none());
}
