//! A test harness for clusters of in-process nodes on loopback, with their own CA and a state machine that
//! records every proposal. Nodes can be killed and restarted on their disks.

mod certificates;
mod dial_gate;
mod journal;
mod link;
#[path = "../../../../tests/support/loopback.rs"]
#[expect(unreachable_pub, reason = "another crate exports this file")]
mod loopback;

pub(crate) use certificates::{AcceptAnyServer, TestCa};
use dial_gate::{DialGate, GatedNetwork};
pub(crate) use journal::Journal;
pub(crate) use link::{Link, LinkQuality};
use loopback::unique_address;

use bytes::Bytes;
use conclave_raft::{
    formation::{
        messages::{JoinGrant, JoinRejection},
        set_aside_if_reverted,
    },
    identity::{NodeRecord, RaftId},
    node::{
        MembershipChange, NodeDependencies, Peer, PeerService, ProposalResult, ProposeError, RaftNode,
        RaftOptions, RaftStatus, Role,
    },
    storage::{
        fatal::OnFatal,
        snapshot_policy::SnapshotPolicyOptions,
        space::{EntryClass, Reserves},
    },
    transport::tls::TlsFiles,
};
use futures::future::BoxFuture;
use std::{
    collections::BTreeMap,
    fs,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

/// A timeout that is long enough for anything on a busy host.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Configured nodes `n1`, `n2`, … of one cluster, some of which run.
pub(crate) struct TestCluster {
    pub directory: TempDir,
    pub authority: TestCa,
    pub nodes: BTreeMap<String, TestNode>,
    addresses: Vec<(String, SocketAddr)>,
    service: Arc<Service>,
    pub snapshots: SnapshotPolicyOptions,
    pub election_timeout: Option<Duration>,
    /// The proxies between nodes, by (from, to).
    links: BTreeMap<(String, String), Link>,
    dial_gates: BTreeMap<String, Arc<DialGate>>,
}

/// A running node.
pub(crate) struct TestNode {
    pub raft: RaftNode,
    pub journal: Arc<Journal>,
}

/// A peer service that grants joins. It allocates Raft IDs in memory, which is enough for one process.
#[derive(Default)]
pub(crate) struct Service {
    nodes: Mutex<Vec<RaftNode>>,
    next_id: AtomicU64,
    admits: OnceLock<()>,
    /// A node that rejects joins, and whether it redirects to the leader.
    closed: Mutex<Option<(String, bool)>>,
}

/// One node's handle to the shared service.
struct ServiceHandle {
    node_name: String,
    service: Arc<Service>,
}

impl PeerService for ServiceHandle {
    fn handle(self: Arc<Self>, from: Peer, request: Bytes) -> BoxFuture<'static, Bytes> {
        let response = [from.name.as_bytes(), b":", &request].concat();
        Box::pin(std::future::ready(response.into()))
    }

    fn join(self: Arc<Self>, from: Peer) -> BoxFuture<'static, Result<JoinGrant, JoinRejection>> {
        Box::pin(async move {
            let service = &self.service;
            if service.admits.get().is_none() {
                return Err("nobody is let in now".into());
            }
            let leader = service.leader().ok_or("there is no leader")?;
            let closed = service.closed.lock().unwrap().clone();
            if let Some((_, names_the_leader)) = closed.filter(|(name, _)| *name == self.node_name) {
                let status = leader.status().borrow().clone();
                let record = status.raft_id.and_then(|id| status.members.get(&id));
                let record = record.filter(|_| names_the_leader).ok_or("it is cut off")?;
                return Err(JoinRejection::AskLeader(record.record.clone()));
            }
            let raft_id = RaftId(100 + service.next_id.fetch_add(1, Ordering::Relaxed));
            let record = NodeRecord {
                name: from.name,
                address: from.address,
            };
            let change = MembershipChange::AddLearner { raft_id, record };
            leader
                .change_membership(change, Instant::now() + TEST_TIMEOUT)
                .await
                .map_err(|error| error.to_string())?;
            let status = leader.status().borrow().clone();
            Ok(JoinGrant {
                cluster_id: status.cluster_id.ok_or("no cluster")?,
                raft_id,
                members: status
                    .members
                    .into_iter()
                    .map(|(id, member)| (id, member.record))
                    .collect(),
                dev: true,
            })
        })
    }
}

impl Service {
    fn leader(&self) -> Option<RaftNode> {
        let nodes = self.nodes.lock().unwrap();
        nodes
            .iter()
            .find(|node| {
                let status = node.status();
                let status = status.borrow();
                status.role == Role::Leader && status.halted.is_none()
            })
            .cloned()
    }
}

impl TestCluster {
    /// Creates certificates and addresses for `count` nodes, without starting them.
    pub(crate) fn configure(count: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let authority = TestCa::new();
        let addresses = (1..=count)
            .map(|number| (format!("n{number}"), unique_address()))
            .collect();
        Self {
            directory,
            authority,
            nodes: BTreeMap::new(),
            addresses,
            service: Arc::default(),
            snapshots: SnapshotPolicyOptions::default(),
            election_timeout: Some(Duration::from_millis(250)),
            links: BTreeMap::new(),
            dial_gates: BTreeMap::new(),
        }
    }

    /// Like [`Self::configure`], with a proxy on each link between nodes.
    pub(crate) async fn with_links(count: usize) -> Self {
        let mut cluster = Self::configure(count);
        for (from, _) in &cluster.addresses {
            for (to, address) in cluster.addresses.iter().filter(|(to, _)| to != from) {
                let link = Link::to(*address).await;
                cluster.links.insert((from.clone(), to.clone()), link);
            }
        }
        cluster
    }

    /// Changes the link between two nodes, in both directions.
    pub(crate) fn change_link(&self, a: &str, b: &str, quality: LinkQuality) {
        for (from, to) in [(a, b), (b, a)] {
            self.links[&(from.to_owned(), to.to_owned())].change_to(quality);
        }
    }

    /// Changes the links between all nodes.
    pub(crate) fn change_links(&self, quality: LinkQuality) {
        self.links.values().for_each(|link| link.change_to(quality));
    }

    /// Holds back the outgoing connections of a node that is started after this call.
    pub(crate) fn hold_dials(&mut self, name: &str) -> Arc<DialGate> {
        self.dial_gates.entry(name.to_owned()).or_default().clone()
    }

    /// The address at which one node reaches another.
    fn address_between(&self, from: &str, to: &str) -> SocketAddr {
        let link = self.links.get(&(from.to_owned(), to.to_owned()));
        link.map_or_else(|| self.address(to), |link| link.address)
    }

    /// Configures one more node, which is not part of the cluster.
    pub(crate) fn configure_another(&mut self, name: &str) {
        self.addresses.push((name.to_owned(), unique_address()));
    }

    /// A formed cluster with a leader.
    pub(crate) async fn start_formed(count: usize) -> Self {
        let mut cluster = Self::configure(count);
        for number in 1..=count {
            cluster.start(&format!("n{number}")).await;
        }
        cluster.leader().await;
        // A heartbeat can arrive before the first entry. Without that entry, no follower could succeed the leader.
        for name in cluster.nodes.keys() {
            let has_members = |status: &RaftStatus| !status.members.is_empty();
            cluster.wait(name, "the membership", has_members).await;
        }
        cluster
    }

    /// Starts a node on its directory.
    pub(crate) async fn start(&mut self, name: &str) {
        let node = self.try_start(name).await.unwrap();
        self.nodes.insert(name.to_owned(), node);
    }

    /// Starts a node with the usual options.
    pub(crate) async fn try_start(&self, name: &str) -> Result<TestNode, String> {
        self.try_start_with(self.options(name)).await
    }

    /// Starts a node with custom options. It retries while a task of the just-killed predecessor still holds
    /// the log or the port.
    pub(crate) async fn try_start_with(&self, options: RaftOptions) -> Result<TestNode, String> {
        let deadline = Instant::now() + TEST_TIMEOUT;
        loop {
            match self.start_once(options.clone()).await {
                Err(error)
                    if ["lock hold by current process", "Address already in use"]
                        .iter()
                        .any(|held_by| error.contains(held_by))
                        && Instant::now() < deadline =>
                {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                started => return started,
            }
        }
    }

    async fn start_once(&self, options: RaftOptions) -> Result<TestNode, String> {
        let address = self.address(&options.node_name);
        let listener = TcpListener::bind(address).map_err(|error| error.to_string())?;
        let mut parts = NodeDependencies::system(&options, listener).map_err(|error| error.to_string())?;
        if let Some(gate) = self.dial_gates.get(&options.node_name).cloned() {
            let network = parts.network;
            parts.network = Arc::new(GatedNetwork { network, gate });
        }
        set_aside_if_reverted(&options.data_dir, &*parts.disk).map_err(|error| error.to_string())?;
        let journal = Arc::new(Journal::open(&options.data_dir.join("state")).unwrap());
        let door = Arc::new(ServiceHandle {
            node_name: options.node_name.clone(),
            service: self.service.clone(),
        });
        let raft = RaftNode::start(options, parts, journal.clone(), door)
            .await
            .map_err(|error| error.to_string())?;
        self.service.nodes.lock().unwrap().push(raft.clone());
        Ok(TestNode { raft, journal })
    }

    /// The usual options.
    pub(crate) fn options(&self, name: &str) -> RaftOptions {
        let data_dir = self.data_dir(name);
        fs::create_dir_all(&data_dir).unwrap();
        RaftOptions {
            cluster_name: "test".into(),
            node_name: name.into(),
            advertise: self.address(name).to_string(),
            nodes: self
                .addresses
                .iter()
                .map(|(other, _)| (other.clone(), self.address_between(name, other).to_string()))
                .collect(),
            data_dir,
            tls: self.tls(name),
            dev: true,
            election_timeout: self.election_timeout,
            snapshots: self.snapshots,
            reserves: Reserves {
                ordinary_bytes: 2000,
                relieving_bytes: 1000,
            },
            classify: Arc::new(|payload| {
                if payload.starts_with(b"free") {
                    EntryClass::Relieving
                } else {
                    EntryClass::Ordinary
                }
            }),
            free_space_file: Some(self.free_space(name, 1_000_000_000)),
            sync: true,
            on_fatal: OnFatal::new(|reason| panic!("the disk failed: {reason}")),
        }
    }

    /// Sets the free disk space that a node sees.
    pub(crate) fn free_space(&self, name: &str, bytes: u64) -> PathBuf {
        let path = self.directory.path().join(format!("{name}.free"));
        let next = self.directory.path().join(format!("{name}.free.next"));
        fs::write(&next, bytes.to_string()).unwrap();
        fs::rename(next, &path).unwrap();
        path
    }

    /// Issues a node's certificate.
    pub(crate) fn tls(&self, name: &str) -> TlsFiles {
        self.authority.issue(
            &self.directory.path().join("pki").join(name),
            &[&format!("conclave://test/{name}")],
        )
    }

    pub(crate) fn data_dir(&self, name: &str) -> PathBuf {
        self.directory.path().join("data").join(name)
    }

    pub(crate) fn address(&self, name: &str) -> SocketAddr {
        self.addresses.iter().find(|(known, _)| known == name).unwrap().1
    }

    /// Stops a node without a leadership transfer.
    pub(crate) async fn kill(&mut self, name: &str) {
        let node = self.nodes.remove(name).unwrap();
        node.raft.shutdown(Duration::ZERO).await;
    }

    /// Stops a node and deletes its disk.
    pub(crate) async fn wipe(&mut self, name: &str) {
        self.kill(name).await;
        fs::remove_dir_all(self.data_dir(name)).unwrap();
    }

    /// Grants join requests from now on.
    pub(crate) fn allow_joins(&self) {
        self.service.admits.get_or_init(|| ());
    }

    /// Makes this node reject join requests, with or without a redirect to the leader.
    pub(crate) fn reject_joins(&self, name: &str, names_the_leader: bool) {
        *self.service.closed.lock().unwrap() = Some((name.to_owned(), names_the_leader));
    }

    pub(crate) fn node(&self, name: &str) -> &TestNode {
        &self.nodes[name]
    }

    pub(crate) fn status(&self, name: &str) -> RaftStatus {
        self.node(name).raft.status().borrow().clone()
    }

    /// Waits until a node's status is as wanted.
    pub(crate) async fn wait(
        &self,
        name: &str,
        what: &str,
        condition: impl Fn(&RaftStatus) -> bool,
    ) -> RaftStatus {
        let mut status = self.node(name).raft.status();
        match timeout(TEST_TIMEOUT, status.wait_for(|status| condition(status))).await {
            Ok(reached) => reached.unwrap().clone(),
            Err(_) => panic!("{name}: {what} was not reached: {:?}", self.status(name)),
        }
    }

    /// Waits until one running node leads and the others know it; returns its name.
    pub(crate) async fn leader(&self) -> String {
        let deadline = Instant::now() + TEST_TIMEOUT;
        loop {
            for (name, node) in &self.nodes {
                let status = node.raft.status().borrow().clone();
                if status.role == Role::Leader {
                    let agreed = self.nodes.values().all(|other| {
                        let other = other.raft.status();
                        let other = other.borrow();
                        other.leader == status.raft_id && other.term == status.term
                    });
                    if agreed {
                        return name.clone();
                    }
                }
            }
            assert!(Instant::now() < deadline, "no leader: {:?}", self.statuses());
            let changes = self.nodes.values().map(|node| {
                let mut status = node.raft.status();
                status.mark_unchanged();
                Box::pin(async move { status.changed().await })
            });
            // Use a timeout, because a change may have come between the check and the subscription.
            let _ = timeout(Duration::from_millis(20), futures::future::select_all(changes)).await;
        }
    }

    fn statuses(&self) -> Vec<(String, RaftStatus)> {
        let status = |node: &TestNode| node.raft.status().borrow().clone();
        self.nodes
            .iter()
            .map(|(name, node)| (name.clone(), status(node)))
            .collect()
    }

    /// Proposes on the current leader, and retries until the entry is applied there.
    pub(crate) async fn propose(&self, payload: &str) -> ProposalResult {
        timeout(TEST_TIMEOUT, async {
            loop {
                let leader = self.leader().await;
                let node = &self.node(&leader).raft;
                let term = self.status(&leader).term;
                match node.propose(term, Bytes::from(payload.to_owned())).await {
                    Ok(applied) => return applied,
                    Err(ProposeError::NotLeader { .. }) => tokio::task::yield_now().await,
                    Err(error) => panic!("{error}"),
                }
            }
        })
        .await
        .expect("a proposal is applied in time")
    }

    /// Waits until a node has applied an index.
    pub(crate) async fn wait_applied(&self, name: &str, index: u64) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        let reached = self.node(name).raft.wait_applied(index, deadline).await;
        assert!(reached, "{name} did not apply {index}: {:?}", self.status(name));
    }

    /// Waits until every running node has applied an index.
    pub(crate) async fn wait_applied_everywhere(&self, index: u64) {
        for name in self.nodes.keys() {
            self.wait_applied(name, index).await;
        }
    }

    pub(crate) fn raft_id(&self, name: &str) -> RaftId {
        self.status(name).raft_id.unwrap()
    }

    pub(crate) async fn stop(mut self) {
        for name in self.nodes.keys().cloned().collect::<Vec<_>>() {
            self.kill(&name).await;
        }
    }
}

/// A snapshot policy that purges the log after a few entries of 10 kB.
pub(crate) fn short_log_policy() -> SnapshotPolicyOptions {
    SnapshotPolicyOptions {
        after_log_bytes: 200_000,
        keep_log_bytes: 20_000,
        log_limit_bytes: 300_000,
        check_every: Duration::from_millis(20),
        ..SnapshotPolicyOptions::default()
    }
}

/// A deadline that is not the subject of a test.
pub(crate) fn test_deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

/// Copies a directory with everything in it.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_directory(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}
