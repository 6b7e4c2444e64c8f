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
    pub fn new(
        term: u64,
        payload: Bytes,
    ) -> (
        Self,
        impl Future<Output = Result<ProposalResult, ProposeError>> + Send + 'static,
    ) {
        let (responder, completed) =
            ProgressResponder::<LogTypes, ClientWriteResult<LogTypes>>::complete_only();
        let outcome = async {
            match completed.await {
                Ok(Ok(written)) => Ok(ProposalResult {
                    position: written.log_id.into(),
                    response: written.data.0,
                }),
                Ok(Err(ClientWriteError::ForwardToLeader(forward))) => Err(ProposeError::NotLeader {
                    leader: forward.leader_id.map(RaftId),
                }),
                Ok(Err(error)) => Err(ProposeError::Unknown(error.to_string())),
                Err(_) => Err(ProposeError::Unknown("the node stopped".into())),
            }
        };
        let queued = Self {
            term,
            payload,
            responder,
        };
        (queued, outcome)
    }
}

/// Hands proposals to Raft in order.
pub(super) async fn run(core: Arc<Core>, mut queue: mpsc::Receiver<QueuedProposal>) {
    while let Some(queued) = queue.recv().await {
        submit(&core, queued).await;
    }
}

async fn submit(core: &Core, queued: QueuedProposal) {
    let Some(raft) = core.running() else {
        let not_here = ClientWriteError::ForwardToLeader(ForwardToLeader::empty());
        return queued.responder.on_complete(Err(not_here));
    };
    // openraft checks the term and appends atomically.
    let handed = raft
        .write(Proposal(queued.payload))
        .with_leader(CommittedLeaderId::new(queued.term))
        .responder(queued.responder)
        .await;
    if let Err(error) = handed {
        // The dropped responder tells the caller that the node stopped.
        tracing::debug!(%error, "a proposal arrived after Raft had stopped");
    }
}
