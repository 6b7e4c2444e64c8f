//! Read barriers: quorum-confirmed read indexes for reads that bypass the log, and the staleness bound of
//! polls (rule 6 of docs/dev/rules.md).
//!
//! A confirmation reads this node's clocks before it sends its request. Once the returned index is applied
//! here, the local state is at least as fresh as that reading, whatever other nodes' clocks say. One case
//! goes undetected: a hypervisor pause that neither clock counts until the wall clock is corrected. For up to
//! the bound, polls may then be served from a state that is older by that pause.
//!
//! Invariant: on the leader as on followers, no poll is served from a state confirmed longer ago than the
//! bound, or from one that lacks a write that this node acknowledged. So a client of one node reads its own
//! writes.
//!
//! | module | purpose |
//! |---|---|
//! | `round` | coalesces concurrent requests into one round that starts after all of them |

mod round;

pub(crate) use round::SharedRounds;

use crate::{
    metric_definitions,
    node::{
        Freshness, Leadership, ProposeError,
        peer_message::{PeerRequest, PeerResponse},
    },
    state::Store,
    time::{ClockReading, Clocks, LeaderClock},
};
use bytes::Bytes;
use conclave_raft::{codec, node::RaftNode};
use futures::future::BoxFuture;
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// Minimum timeout of a round. Longer than any healthy, nearby quorum needs.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout of a round in round trips to the farthest voter: one to the leader, one for a round already
/// running there, one for the new round and one spare. This stays below the default bound at any supported
/// distance.
const ROUND_TRIPS: u32 = 4;

/// The pause after a failed round, unless the leader changes.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A read index that a quorum confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadIndex {
    /// Every entry committed before the request is at or below this index.
    pub(crate) index: u64,
    /// The leader's time in milliseconds when it confirmed.
    pub(crate) time_ms: u64,
}

/// A read index, with this node's clock reading from before it was requested.
#[derive(Clone, Copy, Debug)]
struct Confirmation {
    read_index: ReadIndex,
    request_time: ClockReading,
    /// The same moment on the timers' clock.
    requested_at: Instant,
}

/// The dependencies of a confirmation round. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadIndexSource {
    pub(crate) raft: RaftNode,
    pub(crate) clock: Arc<LeaderClock>,
    pub(crate) clocks: Arc<dyn Clocks>,
    pub(crate) store: Arc<Store>,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

/// This node's read and poll barriers.
pub(crate) struct Barriers {
    raft: RaftNode,
    clocks: Arc<dyn Clocks>,
    leadership: watch::Receiver<Leadership>,
    /// Quorum rounds while this node is the leader, shared by its own reads and followers' requests.
    leader_rounds: Arc<SharedRounds<Option<ReadIndex>>>,
    /// This node's rounds, which go to the leader wherever it is.
    node_rounds: SharedRounds<Option<Confirmation>>,
    latest: Arc<Mutex<Option<Confirmation>>>,
    /// The index of the last write that this node acknowledged.
    last_write_index: AtomicU64,
    bound: Duration,
}

impl Barriers {
    /// Starts the rounds' tasks, which stop when the barriers are dropped.
    pub(crate) fn start(confirmations: ReadIndexSource, bound: Duration) -> Self {
        let (raft, leadership) = (confirmations.raft.clone(), confirmations.leadership.clone());
        let clocks = confirmations.clocks.clone();
        let latest = Arc::new(Mutex::new(None));
        let source = confirmations.clone();
        let leader_rounds = Arc::new(SharedRounds::start(move || {
            let source = source.clone();
            async move { source.confirm_as_leader().await }
        }));
        let (shared_rounds, keep) = (leader_rounds.clone(), latest.clone());
        let node_rounds = SharedRounds::start(move || {
            let (confirmations, shared_rounds, keep) =
                (confirmations.clone(), shared_rounds.clone(), keep.clone());
            async move {
                // Read the clocks before sending the request: the state will be at least this fresh.
                let (request_time, requested_at) = (confirmations.clocks.read_both(), Instant::now());
                let read_index = confirmations.request_read_index(&shared_rounds).await?;
                let confirmation = Confirmation {
                    read_index,
                    request_time,
                    requested_at,
                };
                *keep.lock().unwrap_or_else(PoisonError::into_inner) = Some(confirmation);
                Some(confirmation)
            }
        });
        Self {
            raft,
            clocks,
            leadership,
            leader_rounds,
            node_rounds,
            latest,
            last_write_index: AtomicU64::new(0),
            bound,
        }
    }

    /// Linearizable: everything committed before the call is applied here on return.
    ///
    /// Boxed, so that its body is compiled once and not into each caller.
    #[inline(never)]
    pub(crate) fn read(&self, deadline: Instant) -> BoxFuture<'_, Result<Freshness, ProposeError>> {
        Box::pin(async move {
            let confirmation = self.confirm(deadline).await?;
            self.wait_until_applied(confirmation, deadline).await
        })
    }

    /// Bounded staleness: one confirmation serves every poll until it is older than the bound.
    pub(crate) async fn poll(&self, deadline: Instant) -> Result<Freshness, ProposeError> {
        let mut confirmation = self.latest();
        loop {
            if let Some(confirmation) =
                confirmation.filter(|confirmation| self.age(confirmation) <= self.bound)
            {
                let freshness = self.wait_until_applied(confirmation, deadline).await?;
                // Check again: the wait took time, and the host may have been suspended.
                if self.age(&confirmation) <= self.bound {
                    metric_definitions::HANDLES.polls_served.increment(1);
                    return Ok(freshness);
                }
            }
            confirmation = Some(self.confirm(deadline).await?);
        }
    }

    /// Records that this node acknowledges a write at `index`, which it may not have applied yet.
    pub(crate) fn record_write(&self, index: u64) {
        self.last_write_index.fetch_max(index, Ordering::Release);
    }

    /// Serves a follower's read index request with a round that starts after this call. `None` unless this
    /// node is the confirmed leader.
    pub(crate) async fn serve_read_index(&self) -> Option<ReadIndex> {
        self.leader_rounds.next().await.flatten()
    }

    /// Age of the last confirmation, if there was one.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        self.latest().map(|confirmation| self.age(&confirmation))
    }

    /// Confirms whenever nothing else has for half the bound, so that polls find a fresh confirmation and the
    /// status shows whether a quorum responds. Never returns.
    pub(crate) async fn keep_fresh(&self) {
        loop {
            let start = Instant::now();
            let _ = self.node_rounds.next().await;
            let last_confirmed = || self.latest().map(|confirmation| confirmation.requested_at);
            wait_for_gap(start, self.bound / 2, last_confirmed).await;
        }
    }

    /// Stops the rounds' tasks, which releases their references to the state.
    pub(crate) async fn stop(&self) {
        self.node_rounds.stop().await;
        self.leader_rounds.stop().await;
    }

    fn latest(&self) -> Option<Confirmation> {
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn age(&self, confirmation: &Confirmation) -> Duration {
        #[cfg(feature = "planted-faults")]
        if conclave_raft::planted::is_planted("unbounded-polls") {
            return Duration::ZERO;
        }
        self.clocks.elapsed_upper_bound(confirmation.request_time)
    }

    async fn confirm(&self, deadline: Instant) -> Result<Confirmation, ProposeError> {
        let mut leadership = self.leadership.clone();
        loop {
            let current_leadership = leadership.borrow_and_update().clone();
            if current_leadership.is_stopped {
                return Err(ProposeError::Stopping);
            }
            match timeout_at(deadline, self.node_rounds.next()).await {
                Ok(Some(Some(confirmation))) => return Ok(confirmation),
                Ok(None) => return Err(ProposeError::Stopping),
                Err(_) => return Err(ProposeError::NoLeader),
                Ok(Some(None)) if Instant::now() >= deadline => return Err(ProposeError::NoLeader),
                Ok(Some(None)) => {}
            }
            tokio::select! {
                biased;
                _ = leadership.changed() => leadership.mark_changed(),
                () = tokio::time::sleep_until(deadline.min(Instant::now() + RETRY_PAUSE)) => {}
            }
        }
    }

    async fn wait_until_applied(
        &self,
        confirmation: Confirmation,
        deadline: Instant,
    ) -> Result<Freshness, ProposeError> {
        let ReadIndex { index, time_ms } = confirmation.read_index;
        let index = index.max(self.last_write_index.load(Ordering::Acquire));
        if !self.raft.wait_applied(index, deadline).await {
            return Err(ProposeError::NoLeader);
        }
        let age_ms = u64::try_from(self.age(&confirmation).as_millis()).unwrap_or(u64::MAX);
        Ok(Freshness {
            index,
            time_ms,
            age_ms,
        })
    }
}

impl ReadIndexSource {
    async fn request_read_index(&self, leader_rounds: &SharedRounds<Option<ReadIndex>>) -> Option<ReadIndex> {
        let mut leadership = self.leadership.clone();
        let current_leadership = leadership.borrow_and_update().clone();
        let leader = current_leadership.leader?;
        let call = async {
            if current_leadership.is_leader() {
                return leader_rounds.next().await.flatten();
            }
            let request = Bytes::from(codec::encode(&PeerRequest::ReadIndex));
            let response = self
                .raft
                .call(leader, request, self.round_deadline())
                .await
                .ok()?;
            match codec::decode(&response).ok()? {
                PeerResponse::ReadIndex { index, time_ms } => Some(ReadIndex { index, time_ms }),
                _ => None,
            }
        };
        tokio::select! {
            biased;
            read_index = call => read_index,
            _ = leadership.changed() => None,
        }
    }

    fn round_deadline(&self) -> Instant {
        Instant::now() + round_timeout(self.raft.farthest_round_trip())
    }

    async fn confirm_as_leader(&self) -> Option<ReadIndex> {
        let leadership = self.leadership.borrow().clone();
        if !leadership.is_leader() {
            return None;
        }
        metrics::counter!(metric_definitions::READ_ROUNDS).increment(1);
        let index = self.raft.read_index(self.round_deadline()).await.ok()?;
        // Until this term's clock is set, the state time stands in for the leader's.
        let time_ms = self.clock.stamp(leadership.term).map_or(0, |stamp| stamp.time_ms);
        Some(ReadIndex {
            index,
            time_ms: time_ms.max(self.store.view().time_ms()),
        })
    }
}

/// Waits until `gap` has passed since both `start` and the last event.
async fn wait_for_gap(mut start: Instant, gap: Duration, last_event: impl Fn() -> Option<Instant>) {
    loop {
        tokio::time::sleep_until(start + gap).await;
        match last_event() {
            Some(event) if event > start => start = event,
            _ => return,
        }
    }
}

fn round_timeout(farthest: Duration) -> Duration {
    ROUND_TIMEOUT.max(farthest * ROUND_TRIPS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn another_confirmation_postpones_the_periodic_one() {
        let gap = Duration::from_secs(1);
        for (confirmed_after, due_after) in [(None, gap), (Some(gap / 4), gap + gap / 4)] {
            let start = Instant::now();
            wait_for_gap(start, gap, || {
                confirmed_after.map(|delay: Duration| start + delay)
            })
            .await;
            assert_eq!(start.elapsed(), due_after);
        }
    }

    #[test]
    fn the_round_timeout_grows_with_the_round_trip_time() {
        let timeout_ms = |farthest_ms| round_timeout(Duration::from_millis(farthest_ms)).as_millis();
        assert_eq!(timeout_ms(0), 1000);
        assert_eq!(timeout_ms(150), 1000);
        // Four round trips at the largest supported distance are within the default bound of 2 s.
        assert_eq!(timeout_ms(400), 1600);
    }
}
