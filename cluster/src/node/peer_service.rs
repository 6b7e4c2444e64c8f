//! Handles RPCs from other nodes. Anything that this node cannot handle now gets [`PeerAnswer::Unready`],
//! which costs only decoding the request.
//!
//! A certificate proves a name, and a name outlives its membership. So only requests from a Raft ID in the
//! current membership are served. A removed node may still send `Clock`, which tells it that it was removed,
//! and a node with an empty directory may ask to join.

use super::{
    Inner, Leadership, OperateError,
    peer_message::{ForwardedProposal, PeerAnswer, PeerRequest},
};
use crate::{
    agreement::{Fault, retry_on_corruption},
    command::Proposal,
    propose::{Admission, AttemptResult, BATCH_COMMANDS, is_internal},
};
use bytes::Bytes;
use conclave_raft::{
    codec,
    formation::messages::{JoinGrant, JoinRefusal},
    identity::RaftId,
    node::{Peer, PeerService},
};
use futures::{FutureExt, future::BoxFuture, future::join_all};
use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// Maximum size of the outcomes in one response. The rest are reported as unknown; the sender retries them
/// with the same IDs and gets the stored outcomes.
const ANSWER_BYTES: usize = 16 * 1024 * 1024;

/// Upper limit on the timeout of a scan or a membership change.
const LONGEST_WAIT: Duration = Duration::from_secs(24 * 3600);

/// The RPC handler. It is created before its node, because the node's transport needs it to start.
#[derive(Default)]
pub(super) struct Service {
    node: OnceLock<Weak<Inner>>,
}

impl Service {
    /// Attaches the handler to its node.
    pub(super) fn answer_for(&self, node: &Arc<Inner>) {
        let _ = self.node.set(Arc::downgrade(node));
    }
}

impl PeerService for Service {
    fn handle(self: Arc<Self>, from: Peer, request: Bytes) -> BoxFuture<'static, Bytes> {
        async move {
            let answer = match self.node.get().and_then(Weak::upgrade) {
                Some(node) => node.answer(from, &request).await,
                None => PeerAnswer::Unready,
            };
            Bytes::from(codec::encode(&answer))
        }
        .boxed()
    }

    fn join(self: Arc<Self>, from: Peer) -> BoxFuture<'static, Result<JoinGrant, JoinRefusal>> {
        async move {
            match self.node.get().and_then(Weak::upgrade) {
                Some(node) => node.join(from).await,
                None => Err("this node is starting".into()),
            }
        }
        .boxed()
    }
}

impl Inner {
    async fn answer(self: Arc<Self>, from: Peer, request: &[u8]) -> PeerAnswer {
        let request = match codec::decode(request) {
            Ok(request) => request,
            Err(error) => {
                tracing::debug!(node = from.name, %error, "cannot decode a request from another node");
                return PeerAnswer::Unready;
            }
        };
        let Some(asker) = from.raft_id else {
            return PeerAnswer::Unready;
        };
        let (member, knows_members) = {
            let status = self.raft.status();
            let members = &status.borrow().members;
            (members.contains_key(&asker), !members.is_empty())
        };
        if !member && !matches!(request, PeerRequest::Clock) {
            tracing::debug!(node = from.name, %asker, "ignored a request from a node that is not a member");
            return PeerAnswer::Unready;
        }
        match request {
            PeerRequest::Propose(proposals) => self.append_forwarded(asker, proposals).await,
            PeerRequest::ReadIndex => match self.barriers.answer_as_leader().await {
                Some(confirmed) => PeerAnswer::ReadIndex {
                    index: confirmed.index,
                    time_ms: confirmed.time_ms,
                },
                None => PeerAnswer::Unready,
            },
            PeerRequest::Clock => PeerAnswer::Clock {
                wall_ms: self.clocks.wall_ms(),
                rules_known: crate::apply::NEWEST_RULES,
                // A new cluster's leader asks before its first entry arrives here, and must not conclude that
                // it was removed.
                member: member || !knows_members,
            },
            PeerRequest::Digests { above_index } => {
                match retry_on_corruption(|| self.store.view().kept_digests()) {
                    Ok(kept) => PeerAnswer::Digests(
                        kept.into_iter()
                            .filter(|&(index, _)| index > above_index)
                            .collect(),
                    ),
                    Err(error) => {
                        Fault::of_reading("the saved state digests", &error)
                            .halt(&self.raft)
                            .await;
                        PeerAnswer::Unready
                    }
                }
            }
            PeerRequest::Verify { timeout_ms } => {
                let wait = Duration::from_millis(timeout_ms).min(LONGEST_WAIT);
                match timeout(wait, self.scrub.clone().verify()).await {
                    Ok(result) => PeerAnswer::Verified(result),
                    Err(_) => PeerAnswer::Verified(Err("the scan did not finish in time".into())),
                }
            }
            PeerRequest::Operate {
                operation,
                record,
                timeout_ms,
            } => {
                let deadline = Instant::now() + Duration::from_millis(timeout_ms).min(LONGEST_WAIT);
                match self.operate_as_leader(asker, operation, record, deadline).await {
                    Err(OperateError::NoLeader) => PeerAnswer::Unready,
                    result => PeerAnswer::Operated(result),
                }
            }
            PeerRequest::Standing => match self.local_member_status() {
                Some(standing) => PeerAnswer::Standing(standing),
                None => PeerAnswer::Unready,
            },
        }
    }

    async fn append_forwarded(&self, asker: RaftId, proposals: Vec<ForwardedProposal>) -> PeerAnswer {
        let seen: Leadership = self.leadership.borrow().clone();
        if !seen.is_leader() || proposals.len() > BATCH_COMMANDS {
            return PeerAnswer::Unready;
        }
        let tries = proposals.into_iter().map(
            |ForwardedProposal {
                 id,
                 made_at_index,
                 command,
             }| async move {
                if command.len() > self.proposer.command_limit_bytes || is_internal(&command) {
                    return AttemptResult::NotEntered;
                }
                let Some(admission) = Admission::take(&self.forwarded_admission, command.len()) else {
                    return AttemptResult::Overloaded;
                };
                // The proposing node comes from the connection's certificate.
                let proposal = Proposal {
                    id,
                    made_at_index,
                    node: asker,
                    command,
                };
                self.proposer.entries.submit(proposal, admission).tried().await
            },
        );
        let mut tried = join_all(tries).await;
        let mut bytes = 0;
        for one in &mut tried {
            let one_bytes = match one {
                AttemptResult::Applied(answer) => answer.outcome.large_bytes(),
                _ => 0,
            };
            if bytes > 0 && bytes + one_bytes > ANSWER_BYTES {
                *one = AttemptResult::Unknown;
            } else {
                bytes += one_bytes;
            }
        }
        PeerAnswer::Proposed(tried)
    }
}
