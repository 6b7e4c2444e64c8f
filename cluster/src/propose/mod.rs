//! Proposes commands: batches them, forwards them to the leader, and retries across leader changes until the
//! deadline.
//!
//! A proposal keeps its random ID and its node's applied index across all attempts. The state machine gives a
//! duplicate the first outcome, or rejects it (rule 5 of docs/dev/rules.md), so a retry is always safe.
//! This module keeps the other half of the guarantee: a caller is told "nothing was done" only if no attempt
//! can have been appended.
//!
//! The duplicate of a read can be rejected with [`StepRejection::ReadSuperseded`]. That goes to the caller,
//! because only the API layer can encrypt the audit stub of a new command.
//!
//! | module | purpose |
//! |---|---|
//! | `ticket` | one attempt: either sent or abandoned by its caller, never both |
//! | `batch_queue` | the batching queue |
//! | `enter` | on the leader, appends batches as timestamped entries |
//! | `forward` | on a follower, forwards batches to the leader |
//! | `internal` | recognizes internal commands, which only the leader may propose |
//! | `low_disk_exemptions` | which commands are accepted while disk space is below the reserve |

mod batch_queue;
mod enter;
mod forward;
mod internal;
pub(crate) mod low_disk_exemptions;
mod ticket;

pub(crate) use batch_queue::AdmissionPermit;
pub(crate) use enter::AppendQueue;
pub(crate) use forward::ForwardQueue;
pub(crate) use internal::is_internal;
pub(crate) use ticket::AttemptResult;

use crate::{
    command::{Command, Outcome, Proposal, StepRejection},
    metric_definitions,
    model::ProposalId,
    node::{CommandResponse, Leadership, ProposeError},
};
use bytes::Bytes;
use conclave_backoff::Backoff;
use conclave_raft::{codec, node::RaftStatus, runtime::Runtime};
use futures::future::{BoxFuture, join_all};
use std::{sync::Arc, time::Duration};
use ticket::AttemptHandle;
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep_until, timeout_at},
};

/// Maximum number of commands in one entry or one message between nodes, whatever their size.
pub(crate) const BATCH_COMMANDS: usize = 4096;

/// Maximum overhead per command in an entry or message (ID, index and lengths).
pub(crate) const COMMAND_OVERHEAD_BYTES: usize = 64;

/// Initial buffer capacity, enough for most encoded commands.
const INITIAL_COMMAND_BUFFER_BYTES: usize = 1024;

/// The range of the backoff between attempts.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(100);

/// How long a proposal waits for a new leader after the leader reported a full disk. A leader below its
/// reserve transfers leadership.
const NO_SPACE_TIMEOUT: Duration = Duration::from_secs(2);

/// Proposes commands for this node's API layer.
pub(crate) struct Proposer {
    /// The queue used while this node is the leader.
    pub(crate) entries: Arc<AppendQueue>,
    /// The queue used while another node is the leader.
    pub(crate) forwards: Arc<ForwardQueue>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// The source of this node's applied index and Raft ID.
    pub(crate) status: watch::Receiver<RaftStatus>,
    /// Limits the queued bytes.
    pub(crate) admission: Arc<Semaphore>,
    /// The largest command in bytes.
    pub(crate) command_limit_bytes: usize,
}

impl Proposer {
    /// Proposes a command and returns its outcome, retrying until the deadline.
    ///
    /// Boxed, so that its body is compiled once and not into each caller.
    #[inline(never)]
    pub(crate) fn propose<'a>(
        &'a self,
        command: &'a Command,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<CommandResponse, ProposeError>> {
        Box::pin(async move {
            metric_definitions::HANDLES.proposals.increment(1);
            let result = self.propose_within_limits(command, deadline).await;
            result.inspect_err(|error| metric_definitions::failed_proposals(error).increment(1))
        })
    }

    async fn propose_within_limits(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<CommandResponse, ProposeError> {
        let mut buffer = Vec::with_capacity(INITIAL_COMMAND_BUFFER_BYTES);
        codec::encode_into(command, &mut buffer);
        let command = Bytes::from(buffer);
        if command.len() > self.command_limit_bytes {
            return Err(ProposeError::TooLarge {
                size_bytes: command.len(),
                limit_bytes: self.command_limit_bytes,
            });
        }
        let admission =
            AdmissionPermit::try_acquire(&self.admission, command.len()).ok_or(ProposeError::Overloaded)?;
        loop {
            let mut retry = RetryState::new(self.new_proposal(command.clone()));
            let response = self
                .retry_until_deadline(&mut retry, &admission, deadline)
                .await?;
            let too_late = matches!(
                response.outcome,
                Outcome::Refused {
                    refusal: StepRejection::TooLate,
                    ..
                }
            );
            match (too_late, retry.maybe_appended) {
                (false, _) => return Ok(response),
                // An earlier attempt may have been applied, and its outcome has left the retry window.
                (true, true) => return Err(ProposeError::OutcomeUnknown),
                // This node was too far behind when it created the proposal. Catch up and create a new one.
                (true, false) => self.catch_up(response.index, deadline).await?,
            }
        }
    }

    /// Sends copies of one proposal concurrently, like a network that duplicates messages.
    pub(crate) async fn propose_copies(
        &self,
        command: &Command,
        copies: usize,
        deadline: Instant,
    ) -> Vec<Result<CommandResponse, ProposeError>> {
        let proposal = self.new_proposal(Bytes::from(codec::encode(command)));
        let proposals = (0..copies).map(|_| async {
            let admission = AdmissionPermit::try_acquire(&self.admission, proposal.command.len());
            let admission = admission.ok_or(ProposeError::Overloaded)?;
            self.retry_until_deadline(&mut RetryState::new(proposal.clone()), &admission, deadline)
                .await
        });
        join_all(proposals).await
    }

    fn new_proposal(&self, command: Bytes) -> Proposal {
        let status = self.status.borrow();
        Proposal {
            id: ProposalId(Runtime::random_16_bytes()),
            made_at_index: status.applied_index.unwrap_or(0),
            // The leader overwrites this from the peer's certificate.
            node: status.raft_id.unwrap_or_default(),
            command,
        }
    }

    async fn catch_up(&self, index: u64, deadline: Instant) -> Result<(), ProposeError> {
        let mut status = self.status.clone();
        let caught_up =
            status.wait_for(|status| status.applied_index >= Some(index) || status.halted.is_some());
        match timeout_at(deadline, caught_up).await {
            Ok(Ok(status)) if status.halted.is_none() => Ok(()),
            Ok(_) => Err(ProposeError::Stopping),
            Err(_) => Err(ProposeError::NoLeader),
        }
    }

    async fn retry_until_deadline(
        &self,
        retry: &mut RetryState,
        admission: &Arc<AdmissionPermit>,
        deadline: Instant,
    ) -> Result<CommandResponse, ProposeError> {
        let mut leadership = self.leadership.clone();
        loop {
            let current_leadership = leadership.borrow_and_update().clone();
            if current_leadership.is_stopped {
                return Err(retry.final_error(ProposeError::Stopping));
            }
            if Instant::now() >= deadline {
                return Err(retry.final_error(ProposeError::NoLeader));
            }
            let mut claim = if current_leadership.is_leader() {
                self.entries.submit(retry.proposal.clone(), admission.clone())
            } else if current_leadership.leader.is_some() {
                self.forwards.submit(retry.proposal.clone(), admission.clone())
            } else {
                // No leader is known; wait for one.
                let _ = timeout_at(deadline, leadership.changed()).await;
                continue;
            };
            let result = tokio::select! {
                biased;
                result = claim.result() => result,
                _ = leadership.changed() => abandon_attempt(claim),
                () = sleep_until(deadline) => abandon_attempt(claim),
            };
            match result {
                AttemptResult::Applied(response) => return Ok(response),
                AttemptResult::NotEntered => retry.set_rejection(None),
                AttemptResult::Overloaded => retry.set_rejection(Some(ProposeError::Overloaded)),
                AttemptResult::NoSpace => {
                    retry.set_rejection(Some(ProposeError::NoSpace));
                    let since = *retry.no_space_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > NO_SPACE_TIMEOUT {
                        return Err(retry.final_error(ProposeError::NoSpace));
                    }
                }
                AttemptResult::Unknown => retry.maybe_appended = true,
            }
            metrics::counter!(metric_definitions::PROPOSAL_RETRIES).increment(1);
            let pause = retry.backoff.pause();
            tokio::select! {
                biased;
                _ = leadership.changed() => leadership.mark_changed(),
                () = sleep_until(deadline.min(Instant::now() + pause)) => {}
            }
        }
    }
}

/// A buffer that holds an encoded entry or message with these proposals without being reallocated.
fn buffer_for(proposals: &[Proposal]) -> Vec<u8> {
    let size_bytes = |proposal: &Proposal| proposal.command.len() + COMMAND_OVERHEAD_BYTES;
    Vec::with_capacity(COMMAND_OVERHEAD_BYTES + proposals.iter().map(size_bytes).sum::<usize>())
}

fn abandon_attempt(claim: AttemptHandle) -> AttemptResult {
    if claim.abandon() {
        AttemptResult::NotEntered
    } else {
        AttemptResult::Unknown
    }
}

/// The retry state of one proposal.
struct RetryState {
    proposal: Proposal,
    /// An attempt left this node's queues and may have been appended.
    maybe_appended: bool,
    /// Why the last attempt was rejected, if it is more specific than "no leader".
    rejection: Option<ProposeError>,
    no_space_since: Option<Instant>,
    backoff: Backoff,
}

impl RetryState {
    fn new(proposal: Proposal) -> Self {
        Self {
            proposal,
            maybe_appended: false,
            rejection: None,
            no_space_since: None,
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
        }
    }

    fn set_rejection(&mut self, rejection: Option<ProposeError>) {
        self.rejection = rejection;
    }

    fn final_error(&self, fallback: ProposeError) -> ProposeError {
        if self.maybe_appended {
            ProposeError::OutcomeUnknown
        } else {
            self.rejection.clone().unwrap_or(fallback)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_raft::identity::RaftId;

    /// Apply tells a late duplicate from a new proposal by `made_at_index`.
    #[tokio::test]
    async fn a_proposal_is_identical_across_attempts() {
        let applied = |index| RaftStatus {
            raft_id: Some(RaftId(1)),
            applied_index: Some(index),
            ..RaftStatus::default()
        };
        let status = watch::Sender::new(applied(5));
        let leadership = watch::Sender::new(Leadership::default());
        leadership.send_modify(|seen| seen.leader = Some(RaftId(2)));
        let forwards = Arc::new(ForwardQueue::new(1 << 20));
        let proposer = Proposer {
            entries: Arc::new(AppendQueue::new(1 << 20)),
            forwards: forwards.clone(),
            leadership: leadership.subscribe(),
            status: status.subscribe(),
            admission: Arc::new(Semaphore::new(1 << 20)),
            command_limit_bytes: 1 << 20,
        };
        let command = Command {
            guards: vec![],
            steps: vec![],
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        let proposing = tokio::spawn(async move { proposer.propose(&command, deadline).await });
        let take = async || {
            forwards.lane.wait_until_nonempty().await;
            let (proposals, replies) = forwards.lane.take_batch(1 << 20, 1);
            let first = proposals.into_iter().zip(replies).next();
            first.expect("its caller waits")
        };
        let (first, reply) = take().await;
        assert_eq!(first.made_at_index, 5);
        status.send_replace(applied(9));
        reply.send(AttemptResult::Unknown);
        let (second, reply) = take().await;
        assert_eq!(second, first);
        reply.send(AttemptResult::Applied(CommandResponse {
            index: 8,
            position: 0,
            time_ms: 0,
            outcome: Outcome::Done(vec![]),
        }));
        assert_eq!(proposing.await.unwrap().unwrap().index, 8);
    }
}
