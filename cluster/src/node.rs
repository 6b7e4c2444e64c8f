//! [`Cluster`], the API layer's handle to a running node. It proposes commands, confirms reads and exposes
//! the local state. Callers need not know which node is the leader.

mod boxed;
mod calendar;
mod change_records;
mod dependencies;
mod disk_headroom;
#[cfg(test)]
mod fuzz;
mod gauges;
mod joins;
mod leadership;
mod members;
mod name_key_map;
mod operations;
mod options;
pub(crate) mod peer_message;
mod peer_service;
mod removal;
mod start;
mod status_publisher;
mod tasks;
mod types;
mod upkeep;

pub use conclave_state_machine::state::{Change, ScannedDigest};
pub use dependencies::ClusterDependencies;
pub(crate) use leadership::Leadership;
pub(crate) use options::tls_files;
pub use options::{ClusterOptions, RejoinPolicy, StartError};
pub use types::{
    ClusterStatus, CommandResponse, Freshness, MemberStatus, NodeVerification, OperateError, ProposeError,
    ScanProgress, Verification,
};

use crate::{
    agreement::Scrubber,
    backup::Backup,
    command::{Command, LeaseView, Operation, Step},
    model::{AuditKey, LeaseId, NameHmac},
    propose::Proposer,
    read::Barriers,
    state::{StateView, Store},
    time::{ClockReading, ClockReport, Clocks, LeaderClock},
};
use change_records::ChangeAuthorizations;
use conclave_raft::{
    identity::{ClusterId, RaftId},
    node::{Evidence, MemberDisk, RaftNode, RaftStatus, Role, SnapshotProgress},
    runtime::{AsyncRuntime, Runtime},
    storage::{directory_lock::DirectoryLock, space::SpaceProbe},
};
use conclave_state_machine::{
    disaster_recovery::{read_note, remove_note},
    state::retry_on_corruption,
};
use joins::Joins;
use peer_message::MemberOperation;
use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, broadcast, watch},
    task::JoinSet,
    time::Instant,
};

/// The handle to a running node. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

impl Cluster {
    /// Opens the data directory, starts the node and returns immediately. The node bootstraps or joins the
    /// cluster in the background (see [`Self::status`]).
    pub async fn start(options: ClusterOptions) -> Result<Self, StartError> {
        let parts = ClusterDependencies::system(&options)?;
        Self::start_with(options, parts).await
    }

    /// Like [`Self::start`], with injected dependencies, for tests and the simulation.
    pub async fn start_with(options: ClusterOptions, parts: ClusterDependencies) -> Result<Self, StartError> {
        Ok(Self {
            inner: start::start(options, parts).await?,
        })
    }

    /// Scans the whole state of a stopped node. If it is intact, clears a halt for corruption that only this
    /// node saw, so that it can start again.
    ///
    /// # Errors
    /// The state is corrupt or the directory cannot be read.
    pub async fn rescan(data_dir: PathBuf) -> Result<(), StartError> {
        boxed::rescan(data_dir).await
    }

    /// Proposes a command, through the leader wherever it is, and returns its outcome. Retries with
    /// the same proposal id until the deadline; the command is applied at most once.
    pub async fn propose(
        &self,
        mut command: Command,
        deadline: Instant,
    ) -> Result<CommandResponse, ProposeError> {
        self.remove_unsupported_identities(&mut command);
        let saves_roots = |step: &Step| step.operation == Operation::KeepRoots;
        if command.guards.iter().chain(&command.steps).any(saves_roots) {
            boxed::update_name_key_map(&self.inner, deadline).await;
        }
        let response = self.inner.proposer.propose(&command, deadline).await?;
        let mut steps = command.guards.iter().chain(&command.steps);
        if steps.any(|step| step.operation.changes_a_secret()) {
            self.inner.barriers.record_write(response.index);
        }
        Ok(response)
    }

    /// Like [`Self::propose`], but sends several copies with the same ID, to test duplicate delivery.
    #[doc(hidden)]
    pub async fn propose_copies(
        &self,
        mut command: Command,
        copies: usize,
        deadline: Instant,
    ) -> Vec<Result<CommandResponse, ProposeError>> {
        self.remove_unsupported_identities(&mut command);
        self.inner
            .proposer
            .propose_copies(&command, copies, deadline)
            .await
    }

    /// Older nodes cannot decode a stub that lists identities.
    fn remove_unsupported_identities(&self, command: &mut Command) {
        if self.state_machine_version() < crate::apply::IDENTITY_INDEX {
            command.remove_identities();
        }
    }

    /// Linearizable read: returns once everything committed before the call is applied here.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<Freshness, ProposeError> {
        boxed::read_barrier(&self.inner, deadline).await
    }

    /// Bounded-staleness read: like [`Self::read_barrier`], but one confirmation serves every poll until it
    /// is older than the bound. Every write that this node acknowledged before the call is visible.
    pub async fn poll_barrier(&self, deadline: Instant) -> Result<Freshness, ProposeError> {
        self.inner.barriers.poll(deadline).await
    }

    /// The current time, by the clocks that [polls](Self::poll_barrier) use.
    pub fn read_clocks(&self) -> ClockReading {
        self.inner.clocks.read_both()
    }

    /// An upper bound on the time since `reading`, including time in suspend.
    pub fn longest_since(&self, reading: ClockReading) -> Duration {
        self.inner.clocks.elapsed_upper_bound(reading)
    }

    /// Waits until this node has applied `index`. Returns false if the deadline passes first.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        self.inner.raft.wait_applied(index, deadline).await
    }

    /// A snapshot of the local state at the current applied index.
    pub fn view(&self) -> Arc<StateView> {
        self.inner.store.view()
    }

    /// Runs a read on the local state, retrying once on corruption. If the corruption is confirmed, the node
    /// halts, as it does on its own reads. `subject` names the data in the halt reason.
    pub fn read<T>(
        &self,
        subject: &str,
        mut read_view: impl FnMut(&StateView) -> io::Result<T>,
    ) -> io::Result<T> {
        let read = retry_on_corruption(|| read_view(&self.view()));
        if let Err(error) = &read
            && error.kind() == io::ErrorKind::InvalidData
        {
            let raft = self.inner.raft.clone();
            let reason = format!("{subject} cannot be read: {error}");
            Runtime::spawn(async move { raft.halt_and_mark(reason, Evidence::OwnLook).await });
        }
        read
    }

    /// Looks up a lease in the local state, including an invalid one that is not deleted yet. Report a lease
    /// as missing or invalid only after a [`Self::read_barrier`], and take `now_ms` from that.
    pub fn lease(&self, lease: LeaseId, now_ms: u64) -> io::Result<Option<LeaseView>> {
        self.read("a lease", |view| view.lease(lease, now_ms))
    }

    /// Like [`Self::lease`], by store and handle.
    pub fn lease_by_handle(
        &self,
        store: NameHmac,
        handle: NameHmac,
        now_ms: u64,
    ) -> io::Result<Option<LeaseView>> {
        self.read("a lease", |view| view.lease_by_handle(store, handle, now_ms))
    }

    /// A page of a store's leases in handle order, after `after`. It has at most `limit`, fewer if they are
    /// large, and is empty at the end.
    pub fn leases_of(
        &self,
        store: NameHmac,
        after: Option<NameHmac>,
        limit: usize,
        now_ms: u64,
    ) -> io::Result<Vec<LeaseView>> {
        self.read("leases", |view| view.leases_of(store, after, limit, now_ms))
    }

    /// The state machine version that this node has applied. It never decreases.
    /// [`crate::apply::min_version_of_operation`] tells which version an operation needs.
    pub fn state_machine_version(&self) -> u32 {
        self.view().meta().rules_version
    }

    /// The state just after the entry at `index`, which saved the audit log's roots. `None` if that snapshot
    /// is no longer retained.
    pub fn view_of_roots(&self, index: u64) -> Option<Arc<StateView>> {
        self.inner.store.view_of_roots(index)
    }

    /// Starts a backup of the state in `view`. `statement` receives the backup's hash and returns the
    /// statement that authenticates it.
    pub fn backup(
        &self,
        view: Arc<StateView>,
        statement: impl FnOnce([u8; 32]) -> String + Send + 'static,
    ) -> io::Result<Backup> {
        let cluster_id = self
            .cluster_id()
            .ok_or_else(|| io::Error::other("there is no cluster yet"))?;
        let cluster_name = self.name().to_owned();
        Backup::new(view, cluster_id, cluster_name, self.inner.raft.dev(), statement)
    }

    /// The description of a restore or recovery that the API layer still has to write to the audit log.
    pub fn unaudited_restore(&self) -> io::Result<Option<String>> {
        read_note(&self.inner.options.data_dir)
    }

    /// Marks the restore or recovery as audited.
    pub fn mark_restore_audited(&self) -> io::Result<()> {
        remove_note(&self.inner.options.data_dir)
    }

    /// Subscribes to changes. A receiver that lags must rebuild its cache, as for [`Change::Replaced`].
    pub fn changes(&self) -> broadcast::Receiver<Change> {
        self.inner.store.changes()
    }

    /// Notifies the checkpoint signer whenever the audit log's roots are saved ([`StateView::newest_roots`]).
    pub fn roots_kept(&self) -> watch::Receiver<()> {
        self.inner.store.roots_kept()
    }

    /// Watches this node's status. Under load, log indexes are updated at most twenty times a second.
    pub fn status(&self) -> watch::Receiver<ClusterStatus> {
        self.inner.status.subscribe()
    }

    /// Watches the term, the leader, this node's role, the membership and a halt, as [`Self::status`] shows
    /// them. No other change wakes the subscriber, so the other fields are outdated.
    pub fn topology(&self) -> watch::Receiver<RaftStatus> {
        self.inner.topology.subscribe()
    }

    /// This node's current status, which reflects every write that it has acknowledged.
    pub fn current_status(&self) -> ClusterStatus {
        let raft = self.inner.raft.status().borrow().clone();
        // The status publisher handles read errors.
        let status = self.inner.current_status(raft);
        status.unwrap_or_else(|_| self.inner.status.borrow().clone())
    }

    /// This node's Raft ID. It is set before the node can propose, and earlier than in [`Self::status`].
    pub fn raft_id(&self) -> Option<RaftId> {
        self.inner.raft.status().borrow().raft_id
    }

    /// This node's current Raft role, which [`Self::status`] shows slightly later.
    pub fn role(&self) -> Role {
        self.inner.raft.status().borrow().role
    }

    /// The effective election timeout: configured, or derived from the round trip to the farthest member.
    pub fn election_timeout(&self) -> Duration {
        self.inner.raft.election_timeout()
    }

    /// Refreshes the metrics that are computed at scrape time. Blocks for a few milliseconds.
    pub fn show_metrics(&self) {
        self.inner.show_metrics();
    }

    /// The configured cluster name.
    pub fn name(&self) -> &str {
        &self.inner.options.cluster_name
    }

    /// The cluster's id, once formed.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.inner.raft.status().borrow().cluster_id
    }

    /// The key of the audit entry of a single-step command, once it is applied here. `None` if the response
    /// came from the retry window: the audit entry is then at the position of an earlier attempt.
    pub fn record_of(&self, response: &CommandResponse) -> io::Result<Option<AuditKey>> {
        let key = AuditKey {
            index: response.index,
            position: response.position,
            step: 0,
        };
        let record = self.view().audit_record(key)?;
        Ok(record.map(|_| key))
    }

    /// Adds a configured node with an empty data directory as a learner.
    ///
    /// `record` is the audit entry in which this node logged the request: a recent [`Action::Operate`] entry,
    /// which authorizes one change. The same applies to the methods below.
    ///
    /// [`Action::Operate`]: crate::model::Action::Operate
    pub async fn add_member(
        &self,
        name: &str,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        let name = name.to_owned();
        boxed::operate(&self.inner, MemberOperation::Add { name }, record, deadline).await
    }

    /// Like [`Self::add_member`], but the learner is a standby, which cannot be promoted. The caller must check
    /// that every member supports standbys.
    pub async fn add_standby(
        &self,
        name: &str,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        let operation = MemberOperation::AddStandby { name: name.into() };
        boxed::operate(&self.inner, operation, record, deadline).await
    }

    /// Makes a learner that has caught up a voter.
    pub async fn promote_member(
        &self,
        raft_id: RaftId,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<(), OperateError> {
        boxed::operate(
            &self.inner,
            MemberOperation::Promote { raft_id },
            record,
            deadline,
        )
        .await
        .map(drop)
    }

    /// Removes a member. Rejected if the remaining voters would have no quorum.
    pub async fn remove_member(
        &self,
        raft_id: RaftId,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<(), OperateError> {
        boxed::operate(&self.inner, MemberOperation::Remove { raft_id }, record, deadline)
            .await
            .map(drop)
    }

    /// Replaces `predecessor` in one membership change with the node of the same name, which must be running
    /// with an empty data directory.
    pub async fn replace_member(
        &self,
        predecessor: RaftId,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        boxed::operate(
            &self.inner,
            MemberOperation::Replace { predecessor },
            record,
            deadline,
        )
        .await
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter.
    pub async fn transfer_leadership(
        &self,
        to: Option<RaftId>,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        boxed::operate(&self.inner, MemberOperation::Transfer { to }, record, deadline).await
    }

    /// The Raft status, with every membership change committed before the call. If no quorum responds by the
    /// deadline, returns this node's own view.
    pub async fn raft_status_now(&self, deadline: Instant) -> RaftStatus {
        self.inner.raft_status_now(deadline).await
    }

    /// Each member's replication status, as the leader sees it.
    ///
    /// # Errors
    /// [`OperateError::NoLeader`]: no leader responded in time, or its build does not support the request.
    pub async fn member_status(&self, deadline: Instant) -> Result<Vec<MemberStatus>, OperateError> {
        boxed::member_status(&self.inner, deadline).await
    }

    /// Has every node rescan its stored state, and compares the digests.
    pub async fn verify(&self, deadline: Instant) -> Result<Verification, OperateError> {
        boxed::verify(&self.inner, deadline).await
    }

    /// Progress of the verification that runs on this node, if any.
    pub fn verification_progress(&self) -> Option<ScanProgress> {
        self.inner.scrub.progress()
    }

    /// The members' disk status. Empty unless this node is the leader.
    pub fn disks(&self) -> BTreeMap<RaftId, MemberDisk> {
        self.inner.raft.disks()
    }

    /// Progress of the snapshots that this node is sending, by receiver.
    pub fn snapshots_sent(&self) -> BTreeMap<RaftId, SnapshotProgress> {
        self.inner.raft.snapshots_sent()
    }

    /// Reloads the node's certificates. On an error, the old ones stay in use.
    pub fn reload_certificates(&self) -> Result<(), String> {
        self.inner.raft.reload_certificates()
    }

    /// Simulates a crash, for tests: no leadership transfer and no draining.
    #[doc(hidden)]
    pub async fn crash(&self) {
        self.inner.crash().await;
    }

    /// Drains accepted proposals, transfers leadership and stops.
    pub async fn shutdown(&self, grace: Duration) {
        boxed::shutdown(&self.inner, grace).await;
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_clocks`")]
    pub fn note_time(&self) -> ClockReading {
        self.read_clocks()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `state_machine_version`")]
    pub fn rules_in_force(&self) -> u32 {
        self.state_machine_version()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `unaudited_restore`")]
    pub fn founding_to_record(&self) -> io::Result<Option<String>> {
        self.unaudited_restore()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `mark_restore_audited`")]
    pub fn founding_is_recorded(&self) -> io::Result<()> {
        self.mark_restore_audited()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `current_status`")]
    pub fn present_status(&self) -> ClusterStatus {
        self.current_status()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `member_status`")]
    pub async fn members_standing(&self, deadline: Instant) -> Result<Vec<MemberStatus>, OperateError> {
        self.member_status(deadline).await
    }
}

/// The components of a running node.
pub(crate) struct Inner {
    options: ClusterOptions,
    start_time: Instant,
    commit_wait: status_publisher::CommitWait,
    removal: removal::RemovalDetector,
    raft: RaftNode,
    store: Arc<Store>,
    clocks: Arc<dyn Clocks>,
    clock: Arc<LeaderClock>,
    clock_report: watch::Sender<ClockReport>,
    leadership: watch::Sender<Leadership>,
    proposer: Proposer,
    /// Limits the queued bytes of proposals that other nodes forwarded.
    forwarded_admission: Arc<Semaphore>,
    barriers: Barriers,
    scrub: Arc<Scrubber>,
    joins: Joins,
    change_records: ChangeAuthorizations,
    space: Arc<dyn SpaceProbe>,
    status: watch::Sender<ClusterStatus>,
    topology: watch::Sender<RaftStatus>,
    report: watch::Sender<bytes::Bytes>,
    /// Background tasks, aborted when the node stops.
    tasks: Mutex<JoinSet<()>>,
    /// Dropped last, which unlocks the data directory.
    _directory: DirectoryLock,
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    ClusterDependencies as ClusterParts, CommandResponse as Answer, MemberStatus as MemberStanding,
    RejoinPolicy as Rejoin,
};
