//! Shares read barriers among a node's streams, so that Raft traffic does not grow with their number.
//!
//! Invariant: a stream uses only a barrier that started after the reason for its check, and less than a tick before
//! the check itself.

use conclave_cluster::node::Freshness;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{sync::OnceCell, time::Instant};

/// The most recent read barrier of a node's streams.
pub(super) struct SharedBarrier {
    /// The origin of the ticks.
    epoch: Instant,
    latest: Mutex<Arc<BarrierAttempt>>,
}

struct BarrierAttempt {
    /// The barrier starts no earlier than this.
    created_at: Instant,
    /// `None` inside: no quorum confirmed it.
    result: OnceCell<Option<Freshness>>,
}

const TICK: Duration = Duration::from_secs(1);

impl SharedBarrier {
    pub(super) fn new() -> Self {
        Self {
            epoch: Instant::now(),
            latest: Mutex::new(BarrierAttempt::new()),
        }
    }

    /// Rounds a time down to a tick. Heartbeats that are due at the same tick share a barrier.
    pub(super) fn align(&self, time: Instant) -> Instant {
        self.epoch + Duration::from_secs(time.saturating_duration_since(self.epoch).as_secs())
    }

    /// The result of a barrier that started at or after `since`. It awaits `barrier` only if there is none.
    pub(super) async fn confirm(
        &self,
        since: Instant,
        barrier: impl Future<Output = Option<Freshness>>,
    ) -> Option<Freshness> {
        let attempt = self.attempt_since(since);
        // If the stream that runs the barrier closes, a waiting one starts it again.
        let freshness = attempt.result.get_or_init(move || barrier).await;
        *freshness
    }

    fn attempt_since(&self, since: Instant) -> Arc<BarrierAttempt> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.created_at < since || latest.created_at.elapsed() >= TICK {
            *latest = BarrierAttempt::new();
        }
        Arc::clone(&latest)
    }
}

impl BarrierAttempt {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            created_at: Instant::now(),
            result: OnceCell::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use std::cell::Cell;
    use tokio::{task::yield_now, time::advance};

    #[tokio::test(start_paused = true)]
    async fn streams_share_a_barrier_that_is_recent_and_later_than_their_reason() {
        let (shared, count) = (&SharedBarrier::new(), &Cell::new(0_u64));
        let confirm = |since: Instant| async move {
            let barrier = async {
                count.set(count.get() + 1);
                yield_now().await;
                Some(Freshness {
                    index: count.get(),
                    time_ms: 0,
                    age_ms: 0,
                })
            };
            shared.confirm(since, barrier).await.unwrap().index
        };
        advance(TICK + TICK / 4).await;
        let due = shared.align(Instant::now());
        assert_eq!(due, shared.epoch + TICK);
        assert_eq!(join_all([due; 20].map(confirm)).await, [1; 20]);
        advance(TICK / 4).await;
        assert_eq!(confirm(due).await, 1);
        assert_eq!(confirm(Instant::now()).await, 2);
        advance(TICK).await;
        assert_eq!(confirm(due).await, 3);
    }
}
