//! A batching queue ("lane") of proposals. Whatever arrives while earlier batches are in flight shares the
//! next batch, so batches grow with the load.
//!
//! A batch costs every node far more than a command in it (wakeups, messages and a sync), so two equal
//! batches are cheaper than a large one followed by tiny ones. A batch therefore waits until it is larger
//! than the previous one, until no other is in flight, or until that one takes long. If equal size were
//! enough, each small batch would release the next small one.
//!
//! Under load, the callers of a finished batch are still preparing their next commands. So after a large
//! batch, the next one lingers briefly even if no other is in flight.

use super::{
    COMMAND_OVERHEAD_BYTES,
    ticket::{self, AttemptHandle, AttemptResult, Reply, Ticket},
};
use crate::command::Proposal;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::sleep,
};

/// Batches in flight. One would leave the disk idle while followers respond, and doubles the p99 latency of
/// puts; four lower their throughput by 10%.
const BATCHES_IN_FLIGHT: usize = 2;
/// How long a batch waits for more proposals while another is in flight.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// A batch with this many commands shows that the node is under load. Below it, latency matters more than CPU.
const BUSY_COMMANDS: usize = 8;
/// How long a batch lingers under load. The timer rounds it up by as much as another millisecond.
const LINGER: Duration = Duration::from_millis(1);

/// A permit for a proposal's bytes, which count against the queue's limit until it is dropped.
pub(crate) struct AdmissionPermit {
    _permit: Option<OwnedSemaphorePermit>,
}

impl AdmissionPermit {
    /// Returns `None` if the queue is full.
    pub(crate) fn try_acquire(bytes: &Arc<Semaphore>, size_bytes: usize) -> Option<Arc<Self>> {
        let permits = u32::try_from(size_bytes + COMMAND_OVERHEAD_BYTES).ok()?;
        let permit = bytes.clone().try_acquire_many_owned(permits).ok()?;
        Some(Arc::new(Self {
            _permit: Some(permit),
        }))
    }

    /// A permit that counts against no limit.
    #[cfg(test)]
    pub(super) fn unlimited() -> Arc<Self> {
        Arc::new(Self { _permit: None })
    }
}

/// A queue of tickets. Its length is bounded by the admission that each ticket holds.
pub(super) struct BatchQueue {
    queue: Mutex<Queue>,
    wakeup: Notify,
    under_way: Arc<Semaphore>,
}

#[derive(Default)]
struct Queue {
    tickets: VecDeque<Ticket>,
    /// The queue length at which the draining task is woken.
    wake_length: usize,
    /// Whether the last batch hit its size limit.
    was_full: bool,
}

/// A permit to send one batch, held while it is in flight.
pub(super) type BatchPermit = OwnedSemaphorePermit;

impl Default for BatchQueue {
    fn default() -> Self {
        Self {
            queue: Mutex::default(),
            wakeup: Notify::new(),
            under_way: Arc::new(Semaphore::new(BATCHES_IN_FLIGHT)),
        }
    }
}

impl BatchQueue {
    /// Queues one attempt.
    pub(super) fn submit(&self, proposal: Proposal, admission: Arc<AdmissionPermit>) -> AttemptHandle {
        let (ticket, claim) = ticket::issue(proposal, admission);
        let mut queue = self.queue();
        queue.tickets.push_back(ticket);
        let is_awaited = queue.tickets.len() >= queue.wake_length;
        drop(queue);
        if is_awaited {
            self.wakeup.notify_one();
        }
        claim
    }

    /// Waits until something is queued. For one waiter at a time.
    pub(super) async fn wait_until_nonempty(&self) {
        self.wait_for_queued(1).await;
    }

    /// Waits until the next batch may start. `before` is the number of commands in the previous one.
    pub(super) async fn acquire_batch_permit(&self, before: usize) -> BatchPermit {
        const NEVER_CLOSED: &str = "this semaphore is never closed";
        let permit = self.under_way.clone().acquire_owned().await.expect(NEVER_CLOSED);
        let is_busy = before >= BUSY_COMMANDS;
        let growth = match (self.queue().was_full, is_busy) {
            (true, _) => 0,
            (false, false) => before / 3,
            // Faster growth would gather all callers in one batch, and leave the CPU idle during its sync.
            (false, true) => before / 12,
        };
        let others_ended = async {
            let others = self.under_way.acquire_many(BATCHES_IN_FLIGHT as u32 - 1);
            drop(others.await.expect(NEVER_CLOSED));
            if is_busy {
                sleep(LINGER).await;
            }
        };
        tokio::select! {
            biased;
            () = self.wait_for_queued(before + growth) => {}
            () = others_ended => {}
            () = sleep(BATCH_DELAY) => {}
        }
        permit
    }

    async fn wait_for_queued(&self, min_length: usize) {
        loop {
            {
                let mut queue = self.queue();
                if queue.tickets.len() >= min_length {
                    return;
                }
                queue.wake_length = min_length;
            }
            self.wakeup.notified().await;
        }
    }

    /// Takes what fits into `limit_bytes` and `limit_commands`, at least one. Abandoned tickets are
    /// dropped.
    pub(super) fn take_batch(
        &self,
        limit_bytes: usize,
        limit_commands: usize,
    ) -> (Vec<Proposal>, Vec<Reply>) {
        let mut queue = self.queue();
        let tickets = &mut queue.tickets;
        let mut bytes = 0;
        let capacity = tickets.len().min(limit_commands);
        let mut batch = (Vec::with_capacity(capacity), Vec::with_capacity(capacity));
        while let Some(next) = tickets.front() {
            bytes += next.command_bytes() + COMMAND_OVERHEAD_BYTES;
            let full = bytes > limit_bytes || batch.0.len() >= limit_commands;
            if full && !batch.0.is_empty() {
                break;
            }
            if let Some((proposal, reply)) = tickets.pop_front().and_then(Ticket::take) {
                batch.0.push(proposal);
                batch.1.push(reply);
            }
        }
        queue.was_full = !queue.tickets.is_empty();
        batch
    }

    /// Fails every queued attempt with `result`.
    pub(super) fn reject_all(&self, result: &AttemptResult) {
        let tickets = std::mem::take(&mut self.queue().tickets);
        tickets
            .into_iter()
            .for_each(|ticket| ticket.reject(result.clone()));
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::model::ProposalId;
    use conclave_raft::identity::RaftId;
    use tokio::time::timeout;

    pub(in crate::propose) fn proposal_of(size_bytes: usize) -> Proposal {
        Proposal {
            id: ProposalId([7; 16]),
            made_at_index: 0,
            node: RaftId(1),
            command: vec![0; size_bytes].into(),
        }
    }

    #[tokio::test]
    async fn batches_are_bounded_in_bytes_and_never_empty() {
        let lane = BatchQueue::default();
        let claims: Vec<_> = [100, 100, 5000, 100]
            .map(|size| lane.submit(proposal_of(size), AdmissionPermit::unlimited()))
            .into();
        lane.wait_until_nonempty().await;
        let limit = 2 * (100 + COMMAND_OVERHEAD_BYTES);
        let sizes =
            |batch: (Vec<Proposal>, Vec<Reply>)| batch.0.iter().map(|p| p.command.len()).collect::<Vec<_>>();
        assert_eq!(sizes(lane.take_batch(limit, 100)), [100, 100]);
        assert_eq!(sizes(lane.take_batch(limit, 100)), [5000]);
        assert_eq!(sizes(lane.take_batch(limit, 100)), [100]);
        assert!(lane.take_batch(limit, 100).0.is_empty());
        drop(claims);
    }

    #[tokio::test]
    async fn abandoned_tickets_leave_no_trace() {
        let lane = BatchQueue::default();
        let first = lane.submit(proposal_of(1), AdmissionPermit::unlimited());
        let _second = lane.submit(proposal_of(2), AdmissionPermit::unlimited());
        assert!(first.abandon());
        let (proposals, _replies) = lane.take_batch(usize::MAX, 100);
        assert_eq!(proposals.len(), 1);
        assert_eq!(proposals[0].command.len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_batch_waits_until_it_is_larger_or_the_first_ends() {
        let lane = BatchQueue::default();
        let mut claims = Vec::new();
        let mut arrive = |tickets: usize| {
            claims.extend((0..tickets).map(|_| lane.submit(proposal_of(1), AdmissionPermit::unlimited())));
        };
        let sets_out = async |before| {
            timeout(BATCH_DELAY / 2, lane.acquire_batch_permit(before))
                .await
                .ok()
        };

        arrive(1);
        let first = sets_out(3).await;
        assert!(first.is_some(), "nothing else is under way");
        assert!(sets_out(3).await.is_none());
        arrive(2);
        assert!(sets_out(3).await.is_none(), "it is only as large");
        arrive(1);
        let second = sets_out(3).await;
        assert!(second.is_some(), "it is a third larger");
        assert!(sets_out(1).await.is_none(), "two are under way");
        drop(first);
        assert!(sets_out(9).await.is_none());
        drop(second);
        let third = sets_out(9).await;
        assert!(third.is_some(), "the others have ended");
        assert_eq!(lane.take_batch(usize::MAX, 3).0.len(), 3);
        arrive(2);
        assert!(sets_out(3).await.is_some(), "a batch takes no more");
        // A batch does not wait indefinitely for a slow one.
        drop(lane.acquire_batch_permit(9).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_lingers_only_after_a_large_one_and_until_it_is_as_large() {
        let lane = BatchQueue::default();
        let submit = || lane.submit(proposal_of(1), AdmissionPermit::unlimited());
        let waited = async |before| {
            let started = tokio::time::Instant::now();
            drop(lane.acquire_batch_permit(before).await);
            started.elapsed()
        };
        let _first = submit();
        assert_eq!(waited(BUSY_COMMANDS - 1).await, Duration::ZERO);
        assert!((LINGER..BATCH_DELAY).contains(&waited(BUSY_COMMANDS).await));
        let _others: Vec<_> = (1..BUSY_COMMANDS).map(|_| submit()).collect();
        assert_eq!(waited(BUSY_COMMANDS).await, Duration::ZERO);
    }

    #[test]
    fn an_admission_permit_is_released_by_its_last_owner() {
        let bytes = Arc::new(Semaphore::new(1000));
        let permit = AdmissionPermit::try_acquire(&bytes, 900).unwrap();
        assert!(AdmissionPermit::try_acquire(&bytes, 900).is_none());
        drop(permit);
        assert!(AdmissionPermit::try_acquire(&bytes, 900).is_some());
    }
}
