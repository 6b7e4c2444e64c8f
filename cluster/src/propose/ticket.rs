//! One attempt of a proposal. Either the queue takes it or its caller abandons it, decided by one atomic
//! operation, so that "nothing was done" is never reported for a proposal that was sent.

use super::batch_queue::AdmissionPermit;
use crate::{command::Proposal, node::CommandResponse};
use serde::{Deserialize, Serialize};
use std::sync::{
    Arc,
    atomic::{AtomicU8, Ordering},
};
use tokio::sync::oneshot;

/// The result of one attempt. The leader also sends it to the node that forwarded the proposal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum AttemptResult {
    /// The proposal was applied.
    Applied(CommandResponse),
    /// This attempt was certainly not appended: the target is not the leader, or the message was not sent.
    NotEntered,
    /// The leader's disk is below its reserve; not appended.
    NoSpace,
    /// The leader's queue is full; not appended.
    Overloaded,
    /// It may have been appended.
    Unknown,
}

/// The caller's half of an attempt.
pub(crate) struct AttemptHandle {
    state: Arc<AtomicU8>,
    receiver: oneshot::Receiver<AttemptResult>,
}

/// The queue's half of an attempt, while it is queued.
pub(crate) struct Ticket {
    proposal: Proposal,
    state: Arc<AtomicU8>,
    reply: Reply,
}

/// The queue's half of an attempt, once it is taken.
pub(crate) struct Reply {
    sender: oneshot::Sender<AttemptResult>,
    /// The bytes count against the limit until the attempt ends, even if the caller has gone.
    _admission: Arc<AdmissionPermit>,
}

const WAITING: u8 = 0;
const TAKEN: u8 = 1;
const ABANDONED: u8 = 2;

/// Creates both halves of an attempt.
pub(super) fn issue(proposal: Proposal, admission: Arc<AdmissionPermit>) -> (Ticket, AttemptHandle) {
    let state = Arc::new(AtomicU8::new(WAITING));
    let (sender, receiver) = oneshot::channel();
    let reply = Reply {
        sender,
        _admission: admission,
    };
    (
        Ticket {
            proposal,
            state: state.clone(),
            reply,
        },
        AttemptHandle { state, receiver },
    )
}

impl AttemptHandle {
    /// Waits for the attempt's result.
    pub(crate) async fn result(&mut self) -> AttemptResult {
        match (&mut self.receiver).await {
            Ok(result) => result,
            Err(_) if self.state.load(Ordering::Acquire) == TAKEN => AttemptResult::Unknown,
            Err(_) => AttemptResult::NotEntered,
        }
    }

    /// Abandons the attempt. Returns true if it was never taken.
    pub(crate) fn abandon(self) -> bool {
        self.settle(ABANDONED)
    }

    fn settle(&self, to: u8) -> bool {
        self.state
            .compare_exchange(WAITING, to, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }
}

impl Ticket {
    /// Size of the encoded command.
    pub(super) fn command_bytes(&self) -> usize {
        self.proposal.command.len()
    }

    /// Takes the attempt, unless its caller has abandoned it.
    pub(super) fn take(self) -> Option<(Proposal, Reply)> {
        self.state
            .compare_exchange(WAITING, TAKEN, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
            .then_some((self.proposal, self.reply))
    }

    /// Fails the attempt without sending it.
    pub(super) fn reject(self, result: AttemptResult) {
        self.reply.send(result);
    }
}

impl Reply {
    /// Sends the result to the caller, if it is still waiting.
    pub(super) fn send(self, result: AttemptResult) {
        let _ = self.sender.send(result);
    }
}

#[cfg(test)]
mod tests {
    use super::{super::batch_queue::tests::proposal_of, *};

    #[tokio::test]
    async fn a_taken_ticket_cannot_be_abandoned() {
        let (ticket, claim) = issue(proposal_of(3), AdmissionPermit::unlimited());
        let contents = ticket.take();
        assert!(contents.is_some());
        assert!(!claim.abandon());
    }

    #[tokio::test]
    async fn an_abandoned_ticket_cannot_be_taken() {
        let (ticket, claim) = issue(proposal_of(3), AdmissionPermit::unlimited());
        assert!(claim.abandon());
        assert!(ticket.take().is_none());
    }

    #[tokio::test]
    async fn a_dropped_queue_reports_whether_the_ticket_was_taken() {
        let (ticket, mut claim) = issue(proposal_of(3), AdmissionPermit::unlimited());
        drop(ticket);
        assert!(matches!(claim.result().await, AttemptResult::NotEntered));
        let (ticket, mut claim) = issue(proposal_of(3), AdmissionPermit::unlimited());
        drop(ticket.take());
        assert!(matches!(claim.result().await, AttemptResult::Unknown));
    }
}
