//! Workloads that watch the audit log: stream readers, and a witness that collects checkpoints. Both switch
//! between nodes, and finish their work after the other clients have stopped.

use super::{FAILURE_BACKOFF, SharedState};
use crate::{
    client::Caller,
    history::{Call, NodeResponse, Outcome},
};
use rand::{RngExt, rngs::StdRng};
use std::{ops::RangeInclusive, time::Duration};
use tokio::time::sleep;

/// How long a reader stays connected to one node.
const CONNECTION_TIME_MS: RangeInclusive<u64> = 300..=3_000;
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of attempts after the run has ended, when all nodes are healthy.
const FINAL_ATTEMPTS: usize = 30;

/// Reads the audit stream from the first entry, switching to a random node after a random time or a
/// disconnect, and resuming after the last entry seen. The last stream must catch up with the log.
pub(super) async fn follow(mut caller: Caller, shared: &SharedState, mut random: StdRng) {
    let (mut after, mut last_tries) = (0, 0);
    while last_tries < FINAL_ATTEMPTS {
        let is_over = shared.is_stopped();
        last_tries += usize::from(is_over);
        let node = random.random_range(0..caller.nodes());
        let for_ms = random.random_range(CONNECTION_TIME_MS);
        match caller.call(node, None, Call::Follow { after, for_ms }).await {
            Outcome::Ok {
                answer:
                    NodeResponse::Told {
                        position,
                        is_caught_up,
                        ..
                    },
            } => {
                after = position;
                if is_over && is_caught_up {
                    return;
                }
            }
            _ => sleep(FAILURE_BACKOFF).await,
        }
    }
}

/// Fetches checkpoints from random nodes, each with a consistency proof from the previous one. At the end it
/// fetches one from every node.
pub(super) async fn witness(mut caller: Caller, shared: &SharedState, mut random: StdRng) {
    let mut previous_size = None;
    while !shared.is_stopped() {
        let node = random.random_range(0..caller.nodes());
        previous_size = fetch_checkpoint(&mut caller, node, previous_size)
            .await
            .or(previous_size);
        sleep(CHECKPOINT_INTERVAL).await;
    }
    for node in 0..caller.nodes() {
        for _ in 0..FINAL_ATTEMPTS {
            if let Some(size) = fetch_checkpoint(&mut caller, node, previous_size).await {
                previous_size = Some(size);
                break;
            }
            sleep(FAILURE_BACKOFF).await;
        }
    }
}

/// Fetches a checkpoint and returns its tree size.
async fn fetch_checkpoint(caller: &mut Caller, node: usize, previous_size: Option<u64>) -> Option<u64> {
    match caller.call(node, None, Call::Checkpoint { previous_size }).await {
        Outcome::Ok {
            answer: NodeResponse::Checkpoint { size, .. },
        } => Some(size),
        _ => None,
    }
}
