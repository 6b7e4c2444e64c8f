//! The queue that passes proposals to openraft. It makes the log order equal the call order, however the
//! callers' futures are polled.

use super::{ProposalResult, ProposeError, core::Core};
use crate::{
    identity::RaftId,
    types::{CommittedLeaderId, LogTypes, Proposal},
};
use bytes::Bytes;
use openraft::{
    errors::{ClientWriteError, ForwardToLeader},
    impls::ProgressResponder,
    raft::{ClientWriteResult, responder::Responder},
};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The queue's capacity. Raft takes proposals immediately, so few ever wait.
pub(super) const QUEUE_CAPACITY: usize = 4096;

/// A queued proposal.
pub(crate) struct QueuedProposal {
    term: u64,
    payload: Bytes,
    responder: ProgressResponder<LogTypes, ClientWriteResult<LogTypes>>,
}

impl QueuedProposal {
    /// Creates a proposal and the future of its outcome, which openraft completes directly.
    pub(super) fn new(
        term: u64,
        payload: Bytes,
    ) -> (
        Self,
        impl Future<Output = Result<ProposalResult, ProposeError>> + Send + 'static,
    ) {
        let (responder, completion) =
            ProgressResponder::<LogTypes, ClientWriteResult<LogTypes>>::complete_only();
        let outcome = async {
            match completion.await {
                Ok(Ok(response)) => Ok(ProposalResult {
                    position: response.log_id.into(),
                    response: response.data.0,
                }),
                Ok(Err(ClientWriteError::ForwardToLeader(forward))) => Err(ProposeError::NotLeader {
                    leader: forward.leader_id.map(RaftId),
                }),
                Ok(Err(error)) => Err(ProposeError::Unknown(error.to_string())),
                Err(_) => Err(ProposeError::Unknown("the node stopped".into())),
            }
        };
        let proposal = Self {
            term,
            payload,
            responder,
        };
        (proposal, outcome)
    }
}

/// Hands proposals to Raft in order.
pub(super) async fn run(core: Arc<Core>, mut queue: mpsc::Receiver<QueuedProposal>) {
    while let Some(proposal) = queue.recv().await {
        submit(&core, proposal).await;
    }
}

async fn submit(core: &Core, proposal: QueuedProposal) {
    let Some(raft) = core.running() else {
        let not_leader = ClientWriteError::ForwardToLeader(ForwardToLeader::empty());
        return proposal.responder.on_complete(Err(not_leader));
    };
    // openraft checks the term and appends atomically.
    let submit_result = raft
        .write(Proposal(proposal.payload))
        .with_leader(CommittedLeaderId::new(proposal.term))
        .responder(proposal.responder)
        .await;
    if let Err(error) = submit_result {
        // The dropped responder tells the caller that the node stopped.
        tracing::debug!(%error, "a proposal arrived after Raft had stopped");
    }
}
