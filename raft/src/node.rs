//! [`RaftNode`], the handle to one node of the replicated log. `conclave-cluster` builds on it.

mod config;
pub(crate) mod core;
mod dependencies;
mod disproof;
mod gauges;
mod life;
#[cfg(test)]
pub(crate) mod lone;
mod membership;
mod options;
mod peer_rtt;
mod peer_space;
mod proposing;
mod standby_lag;
mod status;
mod types;

pub use crate::{
    members::{Peer, PeerService},
    storage::identity_store::Evidence,
    transport::snapshot_transfers::SnapshotProgress,
};
pub use dependencies::NodeDependencies;
pub use options::{RaftOptions, StartError};
pub use types::{
    CallError, Member, MemberDisk, MembershipChange, MembershipError, ProposalResult, ProposeError,
    RaftStatus, Role,
};

use self::core::Core;
use crate::{
    collections::CollectMap,
    identity::RaftId,
    metric_definitions,
    state_machine::StateMachine,
    transport::{
        Target, Transport,
        greeting::Lane,
        host::Host,
        messages::{RequestMessage, ResponseMessage},
        multiplexed::{self, LinkError},
    },
    types::Raft,
};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use openraft::{
    ReadPolicy,
    errors::{LinearizableReadError, RaftError},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout_at},
};

/// The handle to a running node. Cheap to clone.
///
/// Any of its futures may be dropped at any time; the operation that it started continues.
#[derive(Clone)]
pub struct RaftNode {
    inner: Arc<Inner>,
}

struct Inner {
    core: Arc<Core>,
    transport: Arc<Transport>,
    proposals: mpsc::Sender<proposing::QueuedProposal>,
    gauges: gauges::NodeGauges,
}

impl RaftNode {
    /// The maximum number of concurrent [`Self::call`]s to one node. More fail with [`CallError::Busy`].
    pub const CALLS_IN_FLIGHT: usize = multiplexed::PENDING_REQUESTS_MAX;

    /// Opens the data directory and starts the node. Bootstrapping or joining the cluster happens in the
    /// background; see [`Self::status`].
    ///
    /// Call [`crate::formation::set_aside_if_reverted`] before opening the state machine.
    ///
    /// # Errors
    /// A file or certificate is unusable, or the directory belongs to another cluster or node.
    pub async fn start(
        options: RaftOptions,
        parts: NodeDependencies,
        state_machine: Arc<dyn StateMachine>,
        service: Arc<dyn PeerService>,
    ) -> Result<Self, StartError> {
        Self::start_boxed(options, parts, state_machine, service).await
    }

    /// Proposes `payload` as one entry, if this node leads in exactly `term`. Resolves when the
    /// entry was applied here. Entries are appended in the order of the calls, however their futures
    /// are polled.
    ///
    /// # Errors
    /// [`ProposeError::Unknown`] means that the entry may still be applied.
    pub fn propose(
        &self,
        term: u64,
        payload: Bytes,
    ) -> impl Future<Output = Result<ProposalResult, ProposeError>> + Send + 'static {
        let outcome = self.queue(term, payload);
        async move { outcome?.await }
    }

    /// Whether ordinary proposals are accepted, and not just those that free space. This node's disk must
    /// have space and, if it is the leader, so must those of a quorum.
    pub fn takes_ordinary_entries(&self) -> bool {
        self.inner.core.takes_ordinary_entries()
    }

    /// Returns the index that a linearizable read must wait for (Raft's ReadIndex). The leader confirms its
    /// leadership with a quorum, by messages sent after this call; it never uses a lease.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`] if this node is not the leader, or no quorum confirms it in time.
    pub async fn read_index(&self, deadline: Instant) -> Result<u64, ProposeError> {
        let raft = self.raft()?;
        let not_confirmed = ProposeError::NotLeader { leader: None };
        let confirmation = async {
            tokio::select! {
                biased;
                linearizer = raft.get_read_linearizer(ReadPolicy::ReadIndex) => Some(linearizer),
                () = self.inner.core.wait_retired() => None,
            }
        };
        let Ok(Some(linearizer)) = timeout_at(deadline, confirmation).await else {
            return Err(not_confirmed);
        };
        match linearizer {
            Ok(linearizer) => Ok(linearizer.read_log_id().log_id().index),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(ProposeError::NotLeader {
                    leader: forward.leader_id.map(RaftId),
                })
            }
            Err(_) => Err(not_confirmed),
        }
    }

    /// Waits until `index` is applied on this node. Returns false when the deadline passed first.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        let receiver = &self.inner.core.applied_index;
        if *receiver.borrow() >= Some(index) {
            return true;
        }
        let mut receiver = receiver.clone();
        let wait = receiver.wait_for(|applied| *applied >= Some(index));
        matches!(timeout_at(deadline, wait).await, Ok(Ok(_)))
    }

    /// Sends a request to another node's [`PeerService`]. At most [`Self::CALLS_IN_FLIGHT`] can be pending
    /// per node.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call(&self, to: RaftId, request: Bytes, deadline: Instant) -> Result<Bytes, CallError> {
        let record = self.inner.core.member(to);
        let Some(record) = record else {
            return Err(CallError::Unreachable {
                to: to.to_string(),
                reason: "no member has this id".into(),
            });
        };
        let target = Target {
            name: record.name.clone(),
            address: record.host_and_port().to_owned(),
            raft_id: Some(to),
        };
        let to = record.name;
        let link = self.inner.transport.link(&target, Lane::Service);
        match link.request(RequestMessage::Service, request, deadline).await {
            Ok((ResponseMessage::Service, response)) => Ok(response),
            Ok((ResponseMessage::Refused(rejection), _)) => Err(CallError::Unreachable {
                to,
                reason: rejection.to_string(),
            }),
            Ok(_) => Err(CallError::Unreachable {
                to,
                reason: "unexpected response to a peer request".into(),
            }),
            Err(LinkError::TimedOut) => Err(CallError::TimedOut { to }),
            Err(LinkError::Busy) => Err(CallError::Busy { to }),
            Err(LinkError::Unreachable(reason)) => Err(CallError::Unreachable { to, reason }),
        }
    }

    /// Subscribes to the node's status.
    pub fn status(&self) -> watch::Receiver<RaftStatus> {
        self.inner.core.status.subscribe()
    }

    /// Returns the state of each member's disk. Empty unless this node is the leader.
    pub fn disks(&self) -> BTreeMap<RaftId, MemberDisk> {
        let core = &self.inner.core;
        let status = core.status.borrow();
        let Ok(resources) = core.resources() else {
            return BTreeMap::new();
        };
        if status.role != Role::Leader {
            return BTreeMap::new();
        }
        let disk = |raft_id: RaftId, member: &Member| {
            if status.raft_id == Some(raft_id) {
                return MemberDisk {
                    below_reserve: Some(status.out_of_space),
                    behind_bytes: Some(0),
                };
            }
            MemberDisk {
                below_reserve: core.peer_is_below_reserve(raft_id),
                behind_bytes: member
                    .matched_index
                    .map(|index| resources.log.bytes_after(Some(index))),
            }
        };
        let members = status.members.iter();
        members
            .map(|(raft_id, member)| (*raft_id, disk(*raft_id, member)))
            .collect_map()
    }

    /// The effective election timeout: as configured, or derived from the round-trip time to the farthest
    /// voter.
    pub fn election_timeout(&self) -> Duration {
        self.inner.core.election_timeout()
    }

    /// The round-trip time to the farthest voter that this node depends on, capped at 400 ms.
    pub fn farthest_round_trip(&self) -> Duration {
        peer_rtt::farthest_voter_round_trip(&self.inner.core)
    }

    /// The round-trip time to each other member.
    pub fn round_trips(&self) -> BTreeMap<RaftId, Duration> {
        self.inner.core.distances.round_trips()
    }

    /// How far each standby is behind. Empty unless this node is the leader.
    pub fn standby_lags(&self) -> BTreeMap<RaftId, Duration> {
        self.inner.core.standby_lags.at(Instant::now())
    }

    /// Updates the metrics that are sampled at scrape time. Blocks for a few milliseconds.
    pub fn show_metrics(&self) {
        let Inner { core, transport, .. } = &*self.inner;
        let status = core.status.borrow().clone();
        self.inner.gauges.update(&status);
        let round_trips = core.distances.round_trips();
        self.inner.gauges.update_round_trips(&status, &round_trips);
        self.inner
            .gauges
            .update_standby_lags(&status, &self.standby_lags());
        metric_definitions::election_timeout(core.election_timeout());
        if let Some(expires) = transport.network.expires() {
            metric_definitions::certificate_expires(expires);
        }
        if let Ok(resources) = core.resources() {
            resources.engine.show_metrics();
        }
    }

    /// Subscribes to the number of times that a member rejected this node's snapshot as invalid. An increase
    /// means that the local state may be corrupt and should be scanned.
    pub fn snapshot_rejections(&self) -> watch::Receiver<u64> {
        self.inner.core.snapshot_rejections.subscribe()
    }

    /// Whether the cluster was bootstrapped as a development cluster.
    pub fn dev(&self) -> bool {
        self.inner.core.dev()
    }

    /// Applies one change of membership and waits until it is committed. On the leader only.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn change_membership(
        &self,
        change: MembershipChange,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.change_membership_boxed(change, deadline).await
    }

    /// Transfers leadership to `to`, or to the voter with the longest flushed log. Returns when another node
    /// is the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn transfer_leadership(
        &self,
        to: Option<RaftId>,
        deadline: Instant,
    ) -> Result<RaftId, MembershipError> {
        let to = to.map_or(membership::Successor::Any, membership::Successor::This);
        self.transfer_boxed(to, deadline).await
    }

    /// Whether this node may stand for election (a node whose clock is wrong may not).
    pub fn set_may_lead(&self, may_lead: bool) {
        let core = &self.inner.core;
        core.may_lead.store(may_lead, Ordering::Relaxed);
        if let Some(raft) = core.running() {
            raft.runtime_config().elect(core.may_lead());
        }
    }

    /// The progress of the snapshots that this node is sending, by receiver.
    pub fn snapshots_sent(&self) -> BTreeMap<RaftId, SnapshotProgress> {
        self.inner.transport.snapshots_sent.running()
    }

    /// Reloads the certificates. Connections that use the old ones are closed between two frames and
    /// reopened.
    ///
    /// # Errors
    /// A file is unusable. The old certificates then stay in use.
    pub fn reload_certificates(&self) -> Result<(), String> {
        self.inner.transport.network.reload()
    }

    /// Halts the node, because continuing could make replicas diverge. The reason appears in the status and
    /// the log, and the process is expected to exit.
    pub fn halt(&self, reason: String) {
        self.inner.core.halt(reason);
        self.inner.transport.close_connections();
    }

    /// Like [`Self::halt`], for a node whose state is corrupt or has diverged. It first marks the data
    /// directory, so that the node cannot start on it again. The marker is omitted if only this node saw the
    /// problem and the other responding voters are not a quorum. The operation continues if the future is
    /// dropped.
    pub async fn halt_and_mark(&self, reason: String, evidence: Evidence) {
        disproof::halt_and_mark(&self.inner.core, &self.inner.transport, reason, evidence).await;
    }

    /// Shuts the node down. A leader first transfers leadership, if another voter responds and `grace` is not
    /// zero. Afterwards the data directory can be opened again.
    pub async fn shutdown(&self, grace: Duration) {
        self.shutdown_boxed(grace).await;
    }

    fn queue(
        &self,
        term: u64,
        payload: Bytes,
    ) -> Result<
        impl Future<Output = Result<ProposalResult, ProposeError>> + Send + 'static + use<>,
        ProposeError,
    > {
        let core = &self.inner.core;
        if payload.len() > RaftOptions::PROPOSAL_LIMIT_BYTES {
            return Err(ProposeError::TooLarge {
                size_bytes: payload.len(),
                limit_bytes: RaftOptions::PROPOSAL_LIMIT_BYTES,
            });
        }
        if !core.admits_proposal(&payload) {
            return Err(ProposeError::NoSpace);
        }
        let (proposal, outcome) = proposing::QueuedProposal::new(term, payload);
        self.inner
            .proposals
            .try_send(proposal)
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => ProposeError::Busy,
                mpsc::error::TrySendError::Closed(_) => ProposeError::NotLeader { leader: None },
            })?;
        Ok(outcome)
    }

    fn raft(&self) -> Result<Raft, ProposeError> {
        let not_leader = ProposeError::NotLeader { leader: None };
        self.inner.core.running().ok_or(not_leader)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `snapshot_rejections`")]
    pub fn doubts(&self) -> watch::Receiver<u64> {
        self.snapshot_rejections()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `halt_and_mark`")]
    pub async fn halt_for_good(&self, reason: String, evidence: Evidence) {
        self.halt_and_mark(reason, evidence).await
    }
}

/// Large futures are boxed here, so that they and openraft are compiled in this crate and not again in each caller's.
impl RaftNode {
    #[inline(never)]
    fn start_boxed(
        options: RaftOptions,
        parts: NodeDependencies,
        state_machine: Arc<dyn StateMachine>,
        service: Arc<dyn PeerService>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let (core, transport) = life::start(options, parts, state_machine, service).await?;
            let (proposals, queue) = mpsc::channel(proposing::QUEUE_CAPACITY);
            let proposal_task = proposing::run(Arc::clone(&core), queue);
            transport.spawn(Arc::clone(&core).supervise("hands proposals to Raft", proposal_task.boxed()));
            Ok(Self {
                inner: Arc::new(Inner {
                    core,
                    transport,
                    proposals,
                    gauges: gauges::NodeGauges::default(),
                }),
            })
        })
    }

    #[inline(never)]
    fn change_membership_boxed(
        &self,
        change: MembershipChange,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let operation = async {
                let _one_at_a_time = self.inner.core.membership_lock.lock().await;
                membership::change(&self.inner.core, change).await
            };
            timeout_at(deadline, operation).await.unwrap_or_else(|_| {
                Err(MembershipError::Unfinished(
                    "the change did not finish in time".into(),
                ))
            })
        })
    }

    #[inline(never)]
    fn transfer_boxed(
        &self,
        to: membership::Successor,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<RaftId, MembershipError>> {
        Box::pin(membership::transfer(&self.inner.core, to, deadline))
    }

    #[inline(never)]
    fn shutdown_boxed(&self, grace: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            life::transfer_before_shutdown(&self.inner.core, &self.inner.transport, grace).await;
            life::stop(&self.inner.core, &self.inner.transport).await;
        })
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{NodeDependencies as NodeParts, ProposalResult as Applied};
