//! [`Core`], the state of a node that its public handle, transport and background tasks share.

use super::{
    Member, Peer, PeerService, RaftStatus, Role,
    options::RaftOptions,
    peer_rtt::{NEAR_ELECTION_TIMEOUT, PeerRoundTrips},
    peer_space::{LeaderState, PeerSpace},
    standby_lag::StandbyLags,
};
use crate::{
    formation::{
        self, OwnIdentity,
        messages::{FormationRequest, FormationResponse, FormationState, JoinRejection},
    },
    identity::{ClusterId, NodeRecord, RaftId},
    runtime::{Runtime, ScaledClock},
    storage::{
        engine::LogEngine,
        identity_store::Identity,
        log_store::LogStore,
        snapshot_store::{SnapshotData, SnapshotStore},
        space::{self, EntryClass, SpaceGate, SpaceLevel, SpaceProbe},
        state_machine_adapter::StateMachineThread,
    },
    transport::{
        acknowledged::{AcknowledgedState, DurableState},
        commit_gate::CommitGate,
        endpoint::Endpoint,
        heartbeat_pacing::HeartbeatPacer,
        host::Host,
        sending_snapshot::run_blocking,
    },
    types::{LogTypes, Raft, SnapshotMeta},
};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use openraft::{AsyncRuntime, raft::AppendEntriesRequest};
use std::{
    collections::BTreeMap,
    io,
    panic::AssertUnwindSafe,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

/// A voter that has been silent for this many election timeouts does not count as having disk space.
const SILENT_ELECTION_TIMEOUTS: u32 = 8;

/// A node's shared state.
pub(crate) struct Core {
    pub options: RaftOptions,
    /// The data directory's identity.
    pub identity: OwnIdentity,
    /// Serializes membership changes.
    pub membership_lock: tokio::sync::Mutex<()>,
    /// The published status.
    pub status: watch::Sender<RaftStatus>,
    /// The applied index. It is updated immediately, whereas the status lags slightly.
    pub applied_index: watch::Receiver<Option<u64>>,
    /// Withholds the commit index while apply is behind.
    pub commit_gate: Arc<CommitGate>,
    /// Whether this node may stand for election.
    pub may_lead: AtomicBool,
    /// Admits entries according to the free disk space.
    pub space: SpaceGate,
    /// How often a member rejected this node's snapshot as invalid.
    pub snapshot_rejections: watch::Sender<u64>,
    /// The round-trip times to the other members.
    pub distances: PeerRoundTrips,
    /// How far the standbys are behind this node, while it is the leader.
    pub standby_lags: StandbyLags,
    /// The clock that openraft reads.
    pub pace: ScaledClock,
    probe: Arc<dyn SpaceProbe>,
    raft: watch::Sender<Option<Raft>>,
    /// Set when shutdown is requested. The node keeps participating until it has transferred leadership.
    is_leaving: AtomicBool,
    /// Set when the node begins to stop.
    is_stopping: AtomicBool,
    /// Set once this data directory must not take part in Raft any more.
    withdrawn: AtomicBool,
    /// Keeps the storage open. `None` after the node has stopped.
    resources: Mutex<Option<Resources>>,
    peer_space: PeerSpace,
    heartbeat_pacer: HeartbeatPacer,
}

/// The open storage, state machine and peer service of a running node.
#[derive(Clone)]
pub(crate) struct Resources {
    pub engine: Arc<dyn LogEngine>,
    pub log: LogStore,
    pub snapshots: SnapshotStore,
    pub state_machine: StateMachineThread,
    pub service: Arc<dyn PeerService>,
}

impl Core {
    pub(crate) fn new(
        options: RaftOptions,
        identity: OwnIdentity,
        resources: Resources,
        space: SpaceGate,
        probe: Arc<dyn SpaceProbe>,
    ) -> Arc<Self> {
        Arc::new(Self {
            options,
            identity,
            membership_lock: tokio::sync::Mutex::default(),
            status: watch::Sender::default(),
            applied_index: resources.state_machine.applied_index(),
            commit_gate: Arc::default(),
            may_lead: AtomicBool::new(true),
            space,
            snapshot_rejections: watch::Sender::default(),
            distances: PeerRoundTrips::default(),
            standby_lags: StandbyLags::default(),
            pace: ScaledClock::default(),
            probe,
            raft: watch::Sender::default(),
            is_leaving: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            withdrawn: AtomicBool::new(false),
            resources: Mutex::new(Some(resources)),
            peer_space: PeerSpace::new(),
            heartbeat_pacer: HeartbeatPacer::default(),
        })
    }

    /// The effective election timeout: as configured, or derived from the round-trip times.
    pub(crate) fn election_timeout(&self) -> Duration {
        let set = self.options.election_timeout;
        set.unwrap_or_else(|| self.pace.stretch(NEAR_ELECTION_TIMEOUT))
    }

    /// Whether the cluster was bootstrapped as a development cluster.
    pub(crate) fn dev(&self) -> bool {
        self.identity
            .current()
            .formation()
            .is_some_and(|formation| formation.dev)
    }

    /// Returns the openraft handle, if Raft is running.
    pub(crate) fn running(&self) -> Option<Raft> {
        self.raft.borrow().clone()
    }

    /// Publishes the openraft handle.
    ///
    /// # Errors
    /// The node has halted, withdrawn or begun to stop in the meantime. The caller must shut openraft down.
    pub(crate) fn set_running(&self, raft: &Raft) -> io::Result<()> {
        self.raft.send_replace(Some(raft.clone()));
        // Check only after publishing: code that halts or stops the node sets its flag first, and then looks
        // for the handle.
        let is_halted = self.status.borrow().halted.is_some();
        if is_halted || self.is_withdrawn() || self.is_stopping() {
            return Err(io::Error::other("the node has halted or is stopping"));
        }
        Ok(())
    }

    /// Withdraws from Raft immediately: openraft stops, and no vote, append or snapshot is answered. The
    /// caller then marks the directory, which takes a while, and halts the node. Returns false if it had
    /// already withdrawn.
    pub(crate) fn withdraw(&self) -> bool {
        if self.withdrawn.swap(true, Ordering::SeqCst) {
            return false;
        }
        self.shut_down_raft();
        true
    }

    /// Whether the node has withdrawn from Raft. The caller of [`Self::withdraw`] halts it.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.withdrawn.load(Ordering::SeqCst)
    }

    /// Returns the storage, state machine and peer service.
    ///
    /// # Errors
    /// The node has stopped.
    pub(crate) fn resources(&self) -> io::Result<Resources> {
        self.lock_resources()
            .clone()
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "the node has stopped"))
    }

    /// Releases the peer service and the storage. The log is closed when the last handle to the returned
    /// engine is dropped.
    pub(crate) fn close(&self) -> Option<Arc<dyn LogEngine>> {
        self.identity.close();
        self.lock_resources().take().map(|resources| resources.engine)
    }

    /// Stops standing for election, because the node is about to shut down.
    pub(crate) fn prepare_to_leave(&self) {
        self.is_leaving.store(true, Ordering::Release);
        if let Some(raft) = self.running() {
            raft.runtime_config().elect(false);
        }
    }

    /// Unpublishes and returns the openraft handle, so that no new calls reach it while it shuts down.
    pub(crate) fn retire_raft(&self) -> Option<Raft> {
        self.status.send_modify(|status| {
            status.role = Role::Learner;
            status.leader = None;
        });
        self.raft.send_replace(None)
    }

    /// Waits until the openraft handle is unpublished.
    pub(crate) async fn wait_retired(&self) {
        // The sender lives as long as `self`.
        let _ = self.raft.subscribe().wait_for(Option::is_none).await;
    }

    /// Marks the node as stopping. From now on, a task that ends does not halt it.
    pub(crate) fn mark_stopping(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }

    /// Whether Raft may be shutting down.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Runs a background task. A panic halts the node, which would otherwise keep running without the task.
    pub(crate) async fn supervise(
        self: Arc<Self>,
        description: &'static str,
        task: impl Future<Output = ()>,
    ) {
        if AssertUnwindSafe(task).catch_unwind().await.is_err() {
            self.halt(format!("the task that {description} panicked"));
        }
    }

    /// Halts the node permanently. Only the first reason is recorded.
    pub(crate) fn halt(&self, reason: String) {
        if self.is_stopping() {
            return;
        }
        let first = self.status.send_if_modified(|status| {
            let first = status.halted.is_none();
            if first {
                status.halted = Some(reason.clone());
            }
            first
        });
        if first {
            tracing::error!(%reason, "this node has halted");
            self.shut_down_raft();
        }
    }

    /// Looks up a member in the Raft membership, falling back to the members known at formation.
    pub(crate) fn member(&self, raft_id: RaftId) -> Option<NodeRecord> {
        if let Some(member) = self.status.borrow().members.get(&raft_id) {
            return Some(member.record.clone());
        }
        let identity = self.identity.current();
        formation::member_records(identity.formation()?).remove(&raft_id)
    }

    /// Whether a member last reported its disk as below the reserve; `None` if it never reported.
    pub(crate) fn peer_is_below_reserve(&self, peer: RaftId) -> Option<bool> {
        self.peer_space.is_below_reserve(peer)
    }

    /// When a member's last response to a heartbeat arrived.
    pub(crate) fn last_heard(&self, peer: RaftId) -> Option<Instant> {
        self.peer_space.last_heard(peer)
    }

    /// Whether a voter reported within `max_age` that its disk has space.
    pub(crate) fn peer_has_space(&self, peer: RaftId, max_age: Duration) -> bool {
        self.peer_space.has_space(peer, max_age, Instant::now())
    }

    /// Whether ordinary proposals are accepted, and not just those that free space.
    pub(crate) fn takes_ordinary_entries(&self) -> bool {
        let has_space = self.space.level() == SpaceLevel::Enough;
        let status = self.status.borrow();
        let (true, Role::Leader, Some(local_id)) = (has_space, status.role, status.raft_id) else {
            return has_space;
        };
        let leader = LeaderState {
            term: status.term,
            raft_id: local_id,
            has_space,
            voter_sets: &status.voter_sets,
        };
        let silence = self.election_timeout() * SILENT_ELECTION_TIMEOUTS;
        self.peer_space
            .majorities_have_space(&leader, silence, Instant::now())
    }

    /// Whether there is enough disk space for this proposal.
    pub(crate) fn admits_proposal(&self, payload: &Bytes) -> bool {
        if self.takes_ordinary_entries() {
            return true;
        }
        // Classify only when space is short, because it requires decoding the payload.
        match (self.options.classify)(payload) {
            EntryClass::Relieving => self.space.admits(EntryClass::Relieving),
            EntryClass::Ordinary => {
                space::count_rejection();
                false
            }
        }
    }

    fn shut_down_raft(&self) {
        if let Some(raft) = self.running() {
            Runtime::spawn(async move { raft.shutdown().await });
        }
    }

    fn lock_resources(&self) -> MutexGuard<'_, Option<Resources>> {
        self.resources.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a node of this name is a known member or is configured. The configuration is included because
    /// an old disk does not know members that joined later.
    fn is_known_node(&self, name: &str) -> bool {
        let identity = self.identity.current();
        let status = self.status.borrow();
        let is_member = if status.members.is_empty() {
            identity
                .formation()
                .is_some_and(|formation| formation.members.contains_key(name))
        } else {
            status.members.values().any(|member| member.record.name == name)
        };
        is_member || self.configured_address(name).is_some()
    }

    fn formation_state(&self) -> FormationState {
        let knows_members = !self.status.borrow().members.is_empty();
        match self.identity.current() {
            Identity::Empty => self
                .identity
                .set_aside_from
                .map_or(FormationState::Empty, FormationState::SetAside),
            Identity::Reverted { was, .. } => FormationState::SetAside(was.cluster_id),
            Identity::Accepted(formation)
            | Identity::Member(formation)
            | Identity::Disproved { was: formation, .. } => {
                if knows_members {
                    FormationState::Formed(formation.cluster_id)
                } else {
                    FormationState::Accepted(formation.cluster_id)
                }
            }
        }
    }
}

/// See [`Host::was_removed`].
fn was_removed(members: &BTreeMap<RaftId, Member>, raft_id: RaftId) -> bool {
    let newest = members.last_key_value();
    newest.is_some_and(|(newest, _)| raft_id < *newest) && !members.contains_key(&raft_id)
}

impl Host for Core {
    fn name(&self) -> &str {
        &self.options.node_name
    }

    fn address(&self) -> &str {
        &self.options.advertise
    }

    fn configured_address(&self, node_name: &str) -> Option<&str> {
        let mut nodes = self.options.nodes.iter();
        nodes
            .find(|(name, _)| name == node_name)
            .map(|(_, address)| address.as_str())
    }

    fn incarnation(&self) -> Option<(ClusterId, RaftId)> {
        self.identity.incarnation()
    }

    fn durable(&self) -> io::Result<DurableState> {
        let durable = self.resources()?.log.durable();
        Ok(DurableState {
            log: durable.last.map(Into::into),
            term: durable.vote.map_or(0, |vote| vote.leader_id.term),
        })
    }

    fn member_name(&self, raft_id: RaftId) -> Option<String> {
        let status = self.status.borrow();
        Some(status.members.get(&raft_id)?.record.name.clone())
    }

    fn was_removed(&self, raft_id: RaftId) -> bool {
        was_removed(&self.status.borrow().members, raft_id)
    }

    fn raft(&self) -> Option<Endpoint> {
        if self.is_withdrawn() {
            return None;
        }
        self.running().map(|raft| Endpoint {
            raft,
            commit_gate: Arc::clone(&self.commit_gate),
        })
    }

    fn service(&self) -> io::Result<Arc<dyn PeerService>> {
        Ok(self.resources()?.service)
    }

    fn form(self: Arc<Self>, from: Peer, request: FormationRequest) -> BoxFuture<'static, FormationResponse> {
        Box::pin(async move {
            match request {
                // The asking node must not count this one towards a quorum.
                FormationRequest::Inquire if self.is_withdrawn() || self.status.borrow().halted.is_some() => {
                    FormationResponse::Refused("this node is about to halt".into())
                }
                FormationRequest::Inquire if self.is_leaving.load(Ordering::Acquire) => {
                    FormationResponse::Refused("this node is about to stop".into())
                }
                FormationRequest::Inquire => FormationResponse::Standing(self.formation_state()),
                FormationRequest::Propose(proposal) => {
                    match formation::handle_proposal(&self.identity, &from, proposal).await {
                        Ok(()) => FormationResponse::Accepted,
                        Err(reason) => FormationResponse::Refused(reason),
                    }
                }
                FormationRequest::Join if from.raft_id.is_some() => {
                    FormationResponse::Refused("a node that already has a Raft ID cannot join".into())
                }
                FormationRequest::Join => match self.service() {
                    Ok(service) => match service.join(from).await {
                        Ok(grant) => FormationResponse::Granted(grant),
                        Err(JoinRejection::AskLeader(leader)) => FormationResponse::AskLeader(leader),
                        Err(JoinRejection::Because(reason)) => FormationResponse::Refused(reason),
                    },
                    Err(error) => FormationResponse::Refused(error.to_string()),
                },
            }
        })
    }

    fn reverted(self: Arc<Self>, peer: &Peer, acknowledged_state: AcknowledgedState) -> Result<(), String> {
        let durable = self.durable().map_err(|error| error.to_string())?;
        if peer.raft_id.is_none() || !self.is_known_node(&peer.name) {
            return Err(format!("node {} is not a known member", peer.name));
        }
        if !acknowledged_state.is_plausible(&durable) {
            return Err(format!(
                "its claim has an implausible term (it claims {acknowledged_state}; this disk has {durable})"
            ));
        }
        let reason = format!(
            "this disk is older than what node {} saw it acknowledge ({acknowledged_state}); at the next \
             start its data is set aside, and the node rejoins under a new Raft ID",
            peer.name
        );
        // Withdraw first, so that this disk casts no vote while it is being marked.
        if self.incarnation().is_none() || !self.withdraw() {
            return Ok(());
        }
        Runtime::spawn(async move {
            let _one_step_at_a_time = self.identity.change_lock.lock().await;
            if let Identity::Accepted(formation) | Identity::Member(formation) = self.identity.current() {
                let new_identity = Identity::Reverted {
                    was: formation,
                    reason: reason.clone(),
                };
                match self.identity.advance(new_identity).await {
                    Ok(()) => self.status.send_modify(|status| status.reverted = true),
                    Err(error) => tracing::error!(%error, "failed to mark the disk as reverted"),
                }
            }
            self.halt(reason);
        });
        Ok(())
    }

    fn peer_out_of_space(&self, peer: RaftId, out_of_space: bool) {
        match (
            self.peer_space.record_report(peer, out_of_space, Instant::now()),
            out_of_space,
        ) {
            (false, _) => {}
            (true, true) => tracing::warn!(
                node = %peer,
                "another node's disk is below its reserve; it needs space for the entries that it misses \
                 before it can apply any deletion"
            ),
            (true, false) => tracing::info!(node = %peer, "another node's disk has space again"),
        }
    }

    fn heartbeat_pacer(&self) -> &HeartbeatPacer {
        &self.heartbeat_pacer
    }

    fn delay_heartbeat_until(&self, peer: RaftId) -> Option<Instant> {
        let voter_sets = &self.status.borrow().voter_sets;
        self.heartbeat_pacer.delay_until(peer, voter_sets, Instant::now())
    }

    fn out_of_space(&self) -> bool {
        self.space.level() < SpaceLevel::Enough
    }

    fn drains(&self) -> bool {
        !self.takes_ordinary_entries()
    }

    fn unapplied_bytes(&self, index: u64) -> u64 {
        let applied_index = *self.applied_index.borrow();
        let resources = self.lock_resources();
        resources.as_ref().map_or(0, |resources| {
            resources.log.bytes_between(applied_index, Some(index))
        })
    }

    fn admits(&self, append: &AppendEntriesRequest<LogTypes>, is_draining: bool) -> bool {
        if self.space.level() == SpaceLevel::Enough {
            return true;
        }
        // A new leader probes with entries that are already in the log, and those need no space.
        let Ok(resources) = self.resources() else {
            return false;
        };
        let new = append
            .entries
            .iter()
            .filter(|entry| !resources.log.holds(entry.log_id));
        let classes = new.map(|entry| space::class_of(&entry.payload, &self.options.classify));
        self.space.admits_append(classes, is_draining)
    }

    fn may_lead(&self) -> bool {
        self.may_lead.load(Ordering::Relaxed) && !self.is_leaving.load(Ordering::Acquire)
    }

    fn has_room_for(&self, snapshot_bytes: u64) -> bool {
        match self.probe.free_bytes() {
            Ok(free_bytes) => {
                let reserve_bytes = self.options.reserves.ordinary_bytes;
                let fits = snapshot_bytes.saturating_add(reserve_bytes) <= free_bytes;
                if !fits {
                    tracing::debug!(
                        snapshot_bytes,
                        free_bytes,
                        reserve_bytes,
                        "not enough disk space for a snapshot"
                    );
                }
                fits
            }
            Err(error) => {
                tracing::warn!(%error, "the free space could not be determined");
                !self.out_of_space()
            }
        }
    }

    fn verify_snapshot(&self, meta: SnapshotMeta, data: SnapshotData) -> BoxFuture<'static, io::Result<()>> {
        let resources = self.resources();
        async move { resources?.state_machine.verify(&meta, &data).await }.boxed()
    }

    fn verify_own_snapshot(
        &self,
        meta: SnapshotMeta,
        data: SnapshotData,
    ) -> BoxFuture<'static, io::Result<()>> {
        let resources = self.resources();
        async move {
            let Resources {
                snapshots,
                state_machine,
                ..
            } = resources?;
            let original = data.clone();
            let copy = run_blocking(move || snapshots.copy_for_verification(&original)).await?;
            state_machine.verify(&meta, &copy).await?;
            data.mark_verified();
            Ok(())
        }
        .boxed()
    }

    fn snapshot_disproved(&self) {
        self.snapshot_rejections.send_modify(|count| *count += 1);
    }

    fn disk_failed(&self, reason: &str) {
        self.options.on_fatal.call(reason);
        self.halt(reason.to_owned());
    }

    fn incoming(&self) -> io::Result<SnapshotData> {
        self.resources()?.snapshots.incoming()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::lone, *};
    use crate::{node::lone::LoneNode, state_machine::LogPosition};

    #[tokio::test]
    async fn a_node_withdraws_immediately_when_its_disk_is_reported_reverted() {
        let node = LoneNode::start().await;
        let core = &node.core;
        let mut status = core.status.subscribe();
        let leads = status.wait_for(|status| status.role == Role::Leader);
        leads.await.expect("it leads");
        let newer = LogPosition {
            term: 1,
            index: 1_000,
        };
        let acknowledged = AcknowledgedState {
            committed: Some(newer),
            log: Some((newer, 1)),
            term: 1,
        };
        let believed = Arc::clone(core).reverted(&lone::peer(), acknowledged);
        believed.expect("a configured node is believed");
        // No other task has run yet, so the disk is not marked.
        assert!(matches!(node.stored_identity(), Identity::Member(_)));
        assert!(core.raft().is_none(), "it votes until it is marked");
        let halted = status.wait_for(|status| status.halted.is_some());
        let halted = halted.await.expect("it halts").clone();
        assert!(halted.reverted, "{halted:?}");
        assert!(matches!(node.stored_identity(), Identity::Reverted { .. }));
    }

    #[tokio::test]
    async fn raft_does_not_start_on_a_node_that_has_halted() {
        let node = LoneNode::start().await;
        assert!(node.core.running().is_none(), "nothing had its turn yet");
        node.core.halt("of something else".into());
        let mut raft = node.core.raft.subscribe();
        let raft = raft.wait_for(Option::is_some).await.expect("it is published");
        let raft = raft.clone().expect("it was waited for");
        while raft.is_initialized().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test]
    async fn a_full_disk_accepts_only_resent_entries_that_it_already_has() {
        let node = LoneNode::start().await;
        let mut applied = node.core.status.subscribe();
        let applied = applied.wait_for(|status| status.applied_index == Some(1));
        applied.await.expect("it leads");
        node.free_bytes
            .0
            .store(lone::RESERVES.relieving_bytes, Ordering::SeqCst);
        node.core.space.measure();
        let admits = |term, index| {
            let entry = crate::types::Entry {
                log_id: crate::types::LogId::new_term_index(term, index),
                payload: crate::types::Payload::Normal(crate::types::Proposal("a".into())),
            };
            let append = AppendEntriesRequest {
                vote: crate::types::Vote::new_committed(2, 2),
                prev_log_id: None,
                entries: vec![entry],
                leader_commit: None,
            };
            node.core.admits(&append, false)
        };
        assert!(admits(1, 1), "it has this one");
        assert!(!admits(1, 2), "a later one");
        assert!(!admits(0, 2), "a later one of an earlier term");
        assert!(!admits(0, 1), "another one in its place");
    }

    #[test]
    fn an_old_id_that_is_not_a_member_counts_as_removed() {
        let member = |raft_id| {
            let record = NodeRecord {
                name: format!("n{raft_id}"),
                address: "127.0.0.1:1".into(),
            };
            let member = Member {
                record,
                voter: true,
                matched_index: None,
                last_acknowledged_ms: None,
            };
            (RaftId(raft_id), member)
        };
        let members = BTreeMap::from([member(1), member(3), member(4)]);
        let removed = |raft_id| was_removed(&members, RaftId(raft_id));
        assert!(removed(2));
        assert!(!removed(3) && !removed(4));
        assert!(!removed(5), "a member that is not known here yet");
        assert!(!was_removed(&BTreeMap::new(), RaftId(1)));
    }
}
