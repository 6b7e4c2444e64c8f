//! A follower's proposal queue: forwards batches to the leader. The leader attributes each proposal to the
//! node that the connection's certificate names, never to one that the message claims.

use super::{
    BATCH_COMMANDS,
    batch_queue::{AdmissionPermit, BatchPermit, BatchQueue},
    buffer_for,
    ticket::{AttemptHandle, AttemptResult, Reply},
};
use crate::{
    command::Proposal,
    metric_definitions,
    node::{
        Leadership,
        peer_message::{ForwardedProposal, PeerRequest, PeerResponse},
    },
};
use bytes::Bytes;
use conclave_raft::{
    codec,
    identity::RaftId,
    node::{CallError, RaftNode},
    runtime::Runtime,
};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};

/// Timeout of a forwarded batch, whose response comes once it is applied. Callers have their own, shorter
/// deadlines; this one frees the permit if the leader never responds.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The queue of proposals to forward while another node is the leader.
pub(crate) struct ForwardQueue {
    pub(super) lane: BatchQueue,
    batch_bytes: usize,
}

impl ForwardQueue {
    /// A lane whose messages carry at most `batch_bytes` (or one larger command).
    pub(crate) fn new(batch_bytes: usize) -> Self {
        Self {
            lane: BatchQueue::default(),
            batch_bytes,
        }
    }

    /// Queues one attempt.
    pub(crate) fn submit(&self, proposal: Proposal, admission: Arc<AdmissionPermit>) -> AttemptHandle {
        self.lane.submit(proposal, admission)
    }

    /// Drains the queue until the node stops.
    pub(crate) async fn run(self: Arc<Self>, raft: RaftNode, mut leadership: watch::Receiver<Leadership>) {
        let mut last_batch_size = 0;
        loop {
            self.lane.wait_until_nonempty().await;
            let current_leadership = leadership.borrow_and_update().clone();
            let (Some(leader), false) = (current_leadership.leader, current_leadership.is_leader()) else {
                self.lane.reject_all(&AttemptResult::NotEntered);
                continue;
            };
            let permit = tokio::select! {
                biased;
                permit = self.lane.acquire_batch_permit(last_batch_size) => permit,
                _ = leadership.changed() => continue,
            };
            let (proposals, replies) = self.lane.take_batch(self.batch_bytes, BATCH_COMMANDS);
            if proposals.is_empty() {
                continue;
            }
            last_batch_size = proposals.len();
            metrics::counter!(metric_definitions::PROPOSALS_FORWARDED).increment(replies.len() as u64);
            Runtime::spawn_unboxed(forward(
                raft.clone(),
                leader,
                leadership.clone(),
                proposals,
                replies,
                permit,
            ));
        }
    }
}

async fn forward(
    raft: RaftNode,
    leader: RaftId,
    mut leadership: watch::Receiver<Leadership>,
    proposals: Vec<Proposal>,
    replies: Vec<Reply>,
    permit: BatchPermit,
) {
    let mut request = buffer_for(&proposals);
    let proposals = proposals
        .into_iter()
        .map(|proposal| ForwardedProposal {
            id: proposal.id,
            made_at_index: proposal.made_at_index,
            command: proposal.command,
        })
        .collect();
    codec::encode_into(&PeerRequest::Propose(proposals), &mut request);
    let request = Bytes::from(request);
    let call_result = tokio::select! {
        biased;
        result = raft.call(leader, request, Instant::now() + MESSAGE_TIMEOUT) => result,
        // The callers retry with the new leader.
        _ = leadership.wait_for(|now| now.leader != Some(leader)) => Err(CallError::TimedOut { to: leader.to_string() }),
    };
    drop(permit);
    let outcomes = match call_result.map(|response| codec::decode(&response)) {
        Ok(Ok(PeerResponse::Proposed(outcomes))) if outcomes.len() == replies.len() => outcomes,
        Ok(Ok(PeerResponse::Unready)) => vec![AttemptResult::NotEntered; replies.len()],
        Err(CallError::Busy { .. }) => vec![AttemptResult::Overloaded; replies.len()],
        Ok(Ok(_)) | Ok(Err(_)) => {
            tracing::warn!(%leader, "cannot decode the leader's response to forwarded proposals");
            vec![AttemptResult::Unknown; replies.len()]
        }
        Err(CallError::Unreachable { .. } | CallError::TimedOut { .. }) => {
            vec![AttemptResult::Unknown; replies.len()]
        }
    };
    for (reply, outcome) in replies.into_iter().zip(outcomes) {
        reply.send(outcome);
    }
}
