//! The leader's proposal queue: turns batches into timestamped Raft entries. Two entries are in flight at a
//! time; commands that arrive during that time share the next entry, append and sync (group commit).

use super::{
    BATCH_COMMANDS,
    batch_queue::{AdmissionPermit, BatchPermit, BatchQueue},
    buffer_for, low_disk_exemptions,
    ticket::{AttemptHandle, AttemptResult, Reply},
};
use crate::{
    command::{Entry, EntryResponse, Proposal},
    metric_definitions::HANDLES,
    node::{CommandResponse, Leadership},
    time::LeaderClock,
};
use bytes::Bytes;
use conclave_raft::{
    codec,
    node::{ProposalResult, ProposeError, RaftNode},
    runtime::Runtime,
};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::sync::watch;

/// Target response size of one entry. Small reads can have large responses, and the size is known only
/// afterwards, so batch sizes follow recent responses.
const TARGET_RESPONSE_BYTES: usize = 16 * 1024 * 1024;

/// The queue of proposals to append while this node is the leader.
pub(crate) struct AppendQueue {
    lane: BatchQueue,
    batch_bytes: usize,
    response_sizes: Arc<ResponseSizes>,
}

/// A decaying maximum of the response size per command.
#[derive(Default)]
struct ResponseSizes {
    bytes_per_command: AtomicUsize,
}

impl AppendQueue {
    /// A lane whose entries carry at most `batch_bytes` (or one larger command).
    pub(crate) fn new(batch_bytes: usize) -> Self {
        Self {
            lane: BatchQueue::default(),
            batch_bytes,
            response_sizes: Arc::default(),
        }
    }

    /// Queues one attempt.
    pub(crate) fn submit(&self, proposal: Proposal, admission: Arc<AdmissionPermit>) -> AttemptHandle {
        self.lane.submit(proposal, admission)
    }

    /// Drains the queue until the node stops.
    pub(crate) async fn run(
        self: Arc<Self>,
        raft: RaftNode,
        clock: Arc<LeaderClock>,
        mut leadership: watch::Receiver<Leadership>,
    ) {
        let mut anchor = clock.anchor();
        let mut last_batch_size = 0;
        loop {
            self.lane.wait_until_nonempty().await;
            let current_leadership = leadership.borrow_and_update().clone();
            if !current_leadership.is_leader() {
                self.lane.reject_all(&AttemptResult::NotEntered);
                continue;
            }
            // Get the permit first, so that proposals that arrive during the wait share the entry.
            let permit = tokio::select! {
                biased;
                permit = self.lane.acquire_batch_permit(last_batch_size) => permit,
                _ = leadership.changed() => continue,
            };
            anchor.mark_unchanged();
            let Some(stamp) = clock.stamp(current_leadership.term) else {
                // This node was just elected and is still comparing clocks, or must transfer leadership
                // because of its skew.
                drop(permit);
                tokio::select! {
                    biased;
                    _ = anchor.changed() => {}
                    _ = leadership.changed() => leadership.mark_changed(),
                }
                continue;
            };
            let (proposals, replies) = self
                .lane
                .take_batch(self.batch_bytes, self.response_sizes.commands_limit());
            let (proposals, replies) = if !raft.takes_ordinary_entries() {
                keep_space_freeing(proposals, replies)
            } else {
                (proposals, replies)
            };
            if proposals.is_empty() {
                continue;
            }
            last_batch_size = proposals.len();
            let payload = encode(&Entry { stamp, proposals });
            HANDLES.entry_commands.record(replies.len() as f64);
            HANDLES.entry_bytes.record(payload.len() as f64);
            let in_flight_entry = InFlightEntry {
                raft: raft.clone(),
                term: current_leadership.term,
                response_sizes: self.response_sizes.clone(),
            };
            Runtime::spawn_unboxed(in_flight_entry.append(payload, replies, permit));
        }
    }
}

fn encode(entry: &Entry) -> Bytes {
    let mut payload = buffer_for(&entry.proposals);
    codec::encode_into(entry, &mut payload);
    payload.into()
}

/// The context of one entry in flight.
struct InFlightEntry {
    raft: RaftNode,
    term: u64,
    response_sizes: Arc<ResponseSizes>,
}

impl InFlightEntry {
    async fn append(self, payload: Bytes, replies: Vec<Reply>, permit: BatchPermit) {
        HANDLES.entries_in_flight.increment(1.0);
        let result = self.raft.propose(self.term, payload).await;
        HANDLES.entries_in_flight.decrement(1.0);
        drop(permit);
        match result {
            Ok(proposal_result) => self.distribute(proposal_result, replies),
            Err(ProposeError::NotLeader { .. }) => reply_to_all(replies, &AttemptResult::NotEntered),
            // Not expected: batches are far below the log's size limit, and few are in flight.
            Err(ProposeError::TooLarge { .. } | ProposeError::Busy) => {
                reply_to_all(replies, &AttemptResult::NotEntered)
            }
            Err(ProposeError::NoSpace) => reply_to_all(replies, &AttemptResult::NoSpace),
            Err(ProposeError::Unknown(_)) => reply_to_all(replies, &AttemptResult::Unknown),
        }
    }

    fn distribute(&self, proposal_result: ProposalResult, replies: Vec<Reply>) {
        let index = proposal_result.position.index;
        let response: EntryResponse = match codec::decode(&proposal_result.response) {
            Ok(response) => response,
            Err(error) => {
                tracing::error!(index, %error, "cannot decode the outcomes of a Raft entry");
                return reply_to_all(replies, &AttemptResult::Unknown);
            }
        };
        if response.outcomes.len() != replies.len() {
            tracing::error!(index, "a Raft entry's outcomes and commands differ in number");
            return reply_to_all(replies, &AttemptResult::Unknown);
        }
        let outcome_count = response.outcomes.iter().flatten().count();
        self.response_sizes
            .observe(proposal_result.response.len(), outcome_count);
        for (position, (reply, outcome)) in (0_u32..).zip(replies.into_iter().zip(response.outcomes)) {
            reply.send(match outcome {
                Some(outcome) => AttemptResult::Applied(CommandResponse {
                    index,
                    position,
                    time_ms: response.time_ms,
                    outcome,
                }),
                // The entry's response was full. The caller retries with the same ID in a smaller batch, and
                // gets the stored outcome.
                None => AttemptResult::Unknown,
            });
        }
    }
}

/// Rejects the proposals that need disk space, so that those that free space are not rejected with them.
fn keep_space_freeing(proposals: Vec<Proposal>, replies: Vec<Reply>) -> (Vec<Proposal>, Vec<Reply>) {
    let (exempt_proposals, other_proposals): (Vec<_>, Vec<_>) = proposals
        .into_iter()
        .zip(replies)
        .partition(|(proposal, _)| low_disk_exemptions::is_exempt_command(&proposal.command));
    for (_, reply) in other_proposals {
        conclave_raft::storage::space::count_rejection();
        reply.send(AttemptResult::NoSpace);
    }
    exempt_proposals.into_iter().unzip()
}

fn reply_to_all(replies: Vec<Reply>, result: &AttemptResult) {
    replies.into_iter().for_each(|reply| reply.send(result.clone()));
}

impl ResponseSizes {
    fn observe(&self, bytes: usize, commands: usize) {
        let sample_bytes = bytes / commands.max(1);
        let estimate_bytes = self.bytes_per_command.load(Ordering::Relaxed);
        self.bytes_per_command.store(
            sample_bytes.max(estimate_bytes - estimate_bytes / 8),
            Ordering::Relaxed,
        );
    }

    fn commands_limit(&self) -> usize {
        let bytes_per_command = self.bytes_per_command.load(Ordering::Relaxed).max(1);
        (TARGET_RESPONSE_BYTES / bytes_per_command).clamp(1, BATCH_COMMANDS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_sizes_adapt_to_response_sizes() {
        let sizes = ResponseSizes::default();
        assert_eq!(sizes.commands_limit(), BATCH_COMMANDS);
        sizes.observe(64 * 1024 * 1024, 64);
        assert_eq!(sizes.commands_limit(), 16);
        (0..200).for_each(|_| sizes.observe(256, 1));
        assert_eq!(sizes.commands_limit(), BATCH_COMMANDS);
        sizes.observe(usize::MAX, 1);
        assert_eq!(sizes.commands_limit(), 1);
    }
}
