//! One node of the cluster: the facade that the edge builds on. It proposes commands, confirms
//! reads, and shows the local state; where the leader is does not matter to its callers.

mod change_records;
mod figures;
#[cfg(test)]
mod fuzz;
mod joins;
mod leadership;
mod map_places;
mod members;
mod operations;
mod options;
mod parts;
pub(crate) mod peer_message;
mod peer_service;
mod start;
mod status_publisher;
mod tasks;
mod types;
mod upkeep;

pub(crate) use leadership::Leadership;
pub use options::{ClusterOptions, Rejoin, StartError};
pub use parts::ClusterParts;
pub use types::{
    Answer, Change, ClusterStatus, Freshness, MemberStanding, NodeVerification, OperateError, ProposeError,
    ScanProgress, ScannedDigest, Verification,
};

use crate::{
    agreement::{Scrub, looking_twice},
    backup::Backup,
    command::{Command, LeaseView, Operation, Step},
    founding::{read_note, remove_note},
    model::{AuditKey, LeaseId, Token},
    propose::Proposer,
    read::Barriers,
    state::{StateView, Store},
    time::{ClockReport, Clocks, LeaderClock, Noted},
};
use change_records::ChangeRecords;
use conclave_raft::{
    identity::{ClusterId, RaftId},
    node::{Evidence, MemberDisk, RaftNode, RaftStatus, Role, SnapshotProgress},
    runtime::{AsyncRuntime, Runtime},
    storage::{directory_lock::DirectoryLock, space::SpaceProbe},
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
    /// Opens the data directory, starts the node and returns at once; the cluster forms or is
    /// joined in the background (see [`Self::status`]).
    pub async fn start(options: ClusterOptions) -> Result<Self, StartError> {
        let parts = ClusterParts::system(&options)?;
        Self::start_with(options, parts).await
    }

    /// As [`Self::start`], over parts of the caller's: the seam for tests and simulation.
    pub async fn start_with(options: ClusterOptions, parts: ClusterParts) -> Result<Self, StartError> {
        Ok(Self {
            inner: start::start(options, parts).await?,
        })
    }

    /// Looks through the whole state of a node that does not run, and where all of it is what was
    /// written, lets the node start again that had halted for damage that only it saw.
    ///
    /// # Errors
    /// Damage, named; a directory that cannot be read.
    pub async fn rescan(data_dir: PathBuf) -> Result<(), StartError> {
        start::rescan(data_dir).await
    }

    /// Proposes a command, through the leader wherever it is, and returns its outcome. Retries with
    /// the same proposal id until the deadline; the command is applied at most once.
    pub async fn propose(&self, command: Command, deadline: Instant) -> Result<Answer, ProposeError> {
        let is_asked = |step: &Step| step.operation == Operation::KeepRoots;
        if command.guards.iter().chain(&command.steps).any(is_asked) {
            // On the heap: few commands come here.
            Box::pin(self.inner.map_places(deadline)).await;
        }
        let answer = self.inner.proposer.propose(&command, deadline).await?;
        let mut steps = command.guards.iter().chain(&command.steps);
        if steps.any(|step| step.operation.changes_a_secret()) {
            self.inner.barriers.changed(answer.index);
        }
        Ok(answer)
    }

    /// As [`Self::propose`], in copies with the same id, for tests of duplicate delivery.
    #[doc(hidden)]
    pub async fn propose_copies(
        &self,
        command: Command,
        copies: usize,
        deadline: Instant,
    ) -> Vec<Result<Answer, ProposeError>> {
        self.inner
            .proposer
            .propose_copies(&command, copies, deadline)
            .await
    }

    /// Linearizable read: returns once everything committed before the call is applied here.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<Freshness, ProposeError> {
        self.inner.barriers.read(deadline).await
    }

    /// Bounded-staleness read: as [`Self::read_barrier`], but one confirmation serves every poll
    /// until it is older than the bound. No change is missed that this node answered before the call.
    pub async fn poll_barrier(&self, deadline: Instant) -> Result<Freshness, ProposeError> {
        self.inner.barriers.poll(deadline).await
    }

    /// Now, by the clocks that [polls](Self::poll_barrier) go by.
    pub fn note_time(&self) -> Noted {
        self.inner.clocks.note()
    }

    /// How long ago that was at most, also if this machine was suspended since.
    pub fn longest_since(&self, noted: Noted) -> Duration {
        self.inner.clocks.longest_since(noted)
    }

    /// Waits until this node applied `index`. False: the deadline passed first.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        self.inner.raft.wait_applied(index, deadline).await
    }

    /// The local state as it is now: consistent at one index, unaffected by later entries.
    pub fn view(&self) -> Arc<StateView> {
        self.inner.store.view()
    }

    /// Reads in the local state what an edge cannot do without. Where the bytes are not what was written, at a second look
    /// too, the node halts, as it does wherever it reads them itself.
    pub fn read<T>(&self, what: &str, mut look: impl FnMut(&StateView) -> io::Result<T>) -> io::Result<T> {
        let read = looking_twice(|| look(&self.view()));
        if let Err(error) = &read
            && error.kind() == io::ErrorKind::InvalidData
        {
            let raft = self.inner.raft.clone();
            let reason = format!("{what} cannot be read: {error}");
            Runtime::spawn(async move { raft.halt_for_good(reason, Evidence::OwnLook).await });
        }
        read
    }

    /// A lease in the local state, also one that lives no more and is not gone yet. That there is none, or none that
    /// lives, is said after a [`Self::read_barrier`], whose time `now_ms` is.
    pub fn lease(&self, lease: LeaseId, now_ms: u64) -> io::Result<Option<LeaseView>> {
        self.read("a lease", |view| view.lease(lease, now_ms))
    }

    /// The lease with this handle in its store, as [`Self::lease`] shows it.
    pub fn lease_by_handle(&self, store: Token, handle: Token, now_ms: u64) -> io::Result<Option<LeaseView>> {
        self.read("a lease", |view| view.lease_by_handle(store, handle, now_ms))
    }

    /// The next leases of a store by handle after `after`, as [`Self::lease`] shows them: at most `limit`, and fewer
    /// where they are large. After the last there are none.
    pub fn leases_of(
        &self,
        store: Token,
        after: Option<Token>,
        limit: usize,
        now_ms: u64,
    ) -> io::Result<Vec<LeaseView>> {
        self.read("leases", |view| view.leases_of(store, after, limit, now_ms))
    }

    /// The version of apply's rules that is in force, as far as this node has applied: it only rises. What an operation
    /// needs is told by [`crate::apply::first_rules`].
    pub fn rules_in_force(&self) -> u32 {
        self.view().meta().rules_version
    }

    /// The state just after an entry that kept the audit's roots; `None` if it is long ago.
    pub fn view_of_roots(&self, index: u64) -> Option<Arc<StateView>> {
        self.inner.store.view_of_roots(index)
    }

    /// A backup of the state in a view. `statement` is given the hash of all of it, and says who vouches for that.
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

    /// How this cluster was founded on the state of another, as long as that is not recorded. The edge records it.
    pub fn founding_to_record(&self) -> io::Result<Option<String>> {
        read_note(&self.inner.options.data_dir)
    }

    /// It is recorded.
    pub fn founding_is_recorded(&self) -> io::Result<()> {
        remove_note(&self.inner.options.data_dir)
    }

    /// Changes from now on. A receiver that lags must rebuild, as for [`Change::Replaced`].
    pub fn changes(&self) -> broadcast::Receiver<Change> {
        self.inner.store.changes()
    }

    /// A notice whenever the audit's roots were kept, for whoever signs them ([`StateView::newest_roots`]).
    pub fn roots_kept(&self) -> watch::Receiver<()> {
        self.inner.store.roots_kept()
    }

    /// How this node stands, and a notice of each change. It follows a busy log only twenty times a second.
    pub fn status(&self) -> watch::Receiver<ClusterStatus> {
        self.inner.status.subscribe()
    }

    /// How this node stands, for an answer about it: never behind what it has answered.
    pub fn present_status(&self) -> ClusterStatus {
        let raft = self.inner.raft.status().borrow().clone();
        // What cannot be read is found, and told, by the publisher.
        let present = self.inner.present_status(raft);
        present.unwrap_or_else(|_| self.inner.status.borrow().clone())
    }

    /// Under which id the log knows this node: from before it can propose anything. (The status comes a little later.)
    pub fn raft_id(&self) -> Option<RaftId> {
        self.inner.raft.status().borrow().raft_id
    }

    /// What this node is to Raft now. (The status comes a little later.)
    pub fn role(&self) -> Role {
        self.inner.raft.status().borrow().role
    }

    /// The election time-out in force: as configured, or as the farthest member asks for.
    pub fn election_timeout(&self) -> Duration {
        self.inner.raft.election_timeout()
    }

    /// Brings metrics up to date that are looked up, not counted: for whoever scrapes. Blocks for some
    /// milliseconds.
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

    /// Where the record of a command with one step lies, once it is applied here. `None` where none lies
    /// at the answer's place: the outcome is one that was remembered, of an earlier try of the same
    /// proposal whose answer was lost, and the record lies where that was applied.
    pub fn record_of(&self, answer: &Answer) -> io::Result<Option<AuditKey>> {
        let key = AuditKey {
            index: answer.index,
            position: answer.position,
            step: 0,
        };
        let record = self.view().audit_record(key)?;
        Ok(record.map(|_| key))
    }

    /// Adds a configured node that waits with an empty directory as a learner. `record` is where this
    /// node's edge recorded who wants it: a fresh record of [`Action::Operate`], which serves this one
    /// change; so with the others below.
    ///
    /// [`Action::Operate`]: crate::model::Action::Operate
    pub async fn add_member(
        &self,
        name: &str,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        let name = name.to_owned();
        self.inner
            .operate(MemberOperation::Add { name }, record, deadline)
            .await
    }

    /// Makes a learner that has caught up a voter.
    pub async fn promote_member(
        &self,
        raft_id: RaftId,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<(), OperateError> {
        self.inner
            .operate(MemberOperation::Promote { raft_id }, record, deadline)
            .await
            .map(drop)
    }

    /// Removes a member. Refused when what remains would lose its quorum.
    pub async fn remove_member(
        &self,
        raft_id: RaftId,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<(), OperateError> {
        self.inner
            .operate(MemberOperation::Remove { raft_id }, record, deadline)
            .await
            .map(drop)
    }

    /// Lets the node of this name, which waits with an empty directory, take the place of its
    /// predecessor in one change.
    pub async fn replace_member(
        &self,
        predecessor: RaftId,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        self.inner
            .operate(MemberOperation::Replace { predecessor }, record, deadline)
            .await
    }

    /// Hands leadership over, to `to` or to the voter that is furthest.
    pub async fn transfer_leadership(
        &self,
        to: Option<RaftId>,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        self.inner
            .operate(MemberOperation::Transfer { to }, record, deadline)
            .await
    }

    /// How Raft stands, with every change of the membership that was committed before the call; where the others do not
    /// answer until the deadline, what this node knows.
    pub async fn raft_status_now(&self, deadline: Instant) -> RaftStatus {
        self.inner.raft_status_now(deadline).await
    }

    /// How the members stand, by the word of whoever leads.
    ///
    /// # Errors
    /// [`OperateError::NoLeader`]: none answered in time, or it runs an earlier build.
    pub async fn members_standing(&self, deadline: Instant) -> Result<Vec<MemberStanding>, OperateError> {
        self.inner.members_standing(deadline).await
    }

    /// Lets every node rescan its stored state and compares.
    pub async fn verify(&self, deadline: Instant) -> Result<Verification, OperateError> {
        self.inner.verify(deadline).await
    }

    /// How far this node is with a verification that somebody asked for; `None`: none runs.
    pub fn verification_progress(&self) -> Option<ScanProgress> {
        self.inner.scrub.progress()
    }

    /// How the members' disks stand. On the leader only; elsewhere it is empty.
    pub fn disks(&self) -> BTreeMap<RaftId, MemberDisk> {
        self.inner.raft.disks()
    }

    /// How far the snapshots are that this node sends now, by receiver.
    pub fn snapshots_sent(&self) -> BTreeMap<RaftId, SnapshotProgress> {
        self.inner.raft.snapshots_sent()
    }

    /// Reads certificates again. What cannot be read leaves the old ones in use.
    pub fn reload_certificates(&self) -> Result<(), String> {
        self.inner.raft.reload_certificates()
    }

    /// Stops as a crash would, for tests: hands nothing over and finishes nothing.
    #[doc(hidden)]
    pub async fn crash(&self) {
        self.inner.crash().await;
    }

    /// Finishes what was accepted, hands leadership over, and stops.
    pub async fn shutdown(&self, grace: Duration) {
        self.inner.shutdown(grace).await;
    }
}

/// What a running node is made of.
pub(crate) struct Inner {
    options: ClusterOptions,
    started: Instant,
    raft: RaftNode,
    store: Arc<Store>,
    clocks: Arc<dyn Clocks>,
    clock: Arc<LeaderClock>,
    clock_report: watch::Sender<ClockReport>,
    leadership: watch::Sender<Leadership>,
    proposer: Proposer,
    /// Bytes that may wait here on behalf of other nodes.
    forwarded_admission: Arc<Semaphore>,
    barriers: Barriers,
    scrub: Arc<Scrub>,
    joins: Joins,
    change_records: ChangeRecords,
    space: Arc<dyn SpaceProbe>,
    status: watch::Sender<ClusterStatus>,
    /// Ended when the node stops.
    tasks: Mutex<JoinSet<()>>,
    /// Dropped last: then others may use the directory.
    _directory: DirectoryLock,
}
