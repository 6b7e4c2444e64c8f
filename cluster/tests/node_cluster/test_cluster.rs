//! The cluster fixture: certificates, directories, addresses and nodes, all removed when it is dropped.

use crate::{commands, loopback::unique_address};
use conclave_cluster::{
    command::{AuditLimitAction, AuditRetention},
    model::AuditKey,
    node::{Cluster, ClusterDependencies, ClusterOptions, ClusterStatus, RejoinPolicy},
    time::{Clocks, SystemClocks},
};
use conclave_raft::storage::fatal::OnFatal;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType,
};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

/// Far longer than anything here takes; reaching it fails the test.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn test_deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

/// A wall clock that a test sets.
#[derive(Default)]
pub(crate) struct TestWallClock {
    offset_ms: AtomicI64,
    suspended_ms: AtomicU64,
}

impl TestWallClock {
    pub(crate) fn shift(&self, offset_ms: i64) {
        self.offset_ms.store(offset_ms, Ordering::SeqCst);
    }

    /// Advances the boot clock, as if the host had been suspended for this long.
    pub(crate) fn suspend(&self, for_ms: u64) {
        self.suspended_ms.fetch_add(for_ms, Ordering::SeqCst);
    }
}

impl Clocks for TestWallClock {
    fn wall_ms(&self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        now.saturating_add_signed(self.offset_ms.load(Ordering::SeqCst))
    }

    fn since_boot(&self) -> Duration {
        let suspended = Duration::from_millis(self.suspended_ms.load(Ordering::SeqCst));
        SystemClocks::default().since_boot() + suspended
    }
}

pub(crate) struct TestCluster {
    directory: TempDir,
    issuer: Issuer<'static, KeyPair>,
    pub options: Vec<ClusterOptions>,
    pub walls: Vec<Arc<TestWallClock>>,
    nodes: Vec<Option<Cluster>>,
}

impl TestCluster {
    /// Starts `count` nodes and waits until they are ready.
    pub(crate) async fn start(count: usize) -> Self {
        Self::start_with(count, |_| {}).await
    }

    /// As [`Self::start`], with other options.
    pub(crate) async fn start_with(count: usize, change: impl Fn(&mut ClusterOptions)) -> Self {
        let mut cluster = Self::prepare(count, change);
        for number in 0..count {
            cluster.run(number).await;
        }
        cluster.leader().await;
        cluster
    }

    /// Prepares the configuration without starting any node.
    pub(crate) fn prepare(count: usize, change: impl Fn(&mut ClusterOptions)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        fs::write(
            directory.path().join("ca.pem"),
            params.self_signed(&key).unwrap().pem(),
        )
        .unwrap();
        let mut cluster = Self {
            directory,
            issuer: Issuer::new(params, key),
            options: Vec::new(),
            walls: Vec::new(),
            nodes: Vec::new(),
        };
        let addresses: Vec<_> = (0..count).map(|_| unique_address().to_string()).collect();
        let nodes: Vec<_> = addresses
            .iter()
            .enumerate()
            .map(|(i, address)| (name(i), address.clone()))
            .collect();
        for (number, address) in addresses.into_iter().enumerate() {
            let mut options = cluster.options_of(number, address, nodes.clone());
            change(&mut options);
            cluster.push(options);
        }
        cluster
    }

    /// Configures one more node without starting it.
    pub(crate) fn add(&mut self) -> usize {
        let number = self.options.len();
        let address = unique_address().to_string();
        let mut nodes = self.options[0].nodes.clone();
        nodes.push((name(number), address.clone()));
        let options = self.options_of(number, address, nodes);
        self.push(options);
        number
    }

    /// Starts a stopped node.
    pub(crate) async fn run(&mut self, number: usize) {
        assert!(self.nodes[number].is_none(), "node {number} runs already");
        let (options, parts) = self.parts(number).await;
        let node = Cluster::start_with(options, parts).await.unwrap();
        self.nodes[number] = Some(node);
    }

    /// Retries, because a node that just stopped may hold its port for a moment.
    async fn parts(&self, number: usize) -> (ClusterOptions, ClusterDependencies) {
        let options = self.options[number].clone();
        let deadline = test_deadline();
        let system = loop {
            match ClusterDependencies::system(&options) {
                Ok(parts) => break parts,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        let parts = ClusterDependencies {
            clocks: self.walls[number].clone(),
            // The test removes the directory while nodes still run, so a failed write must not abort its process.
            on_fatal: OnFatal::new(|reason| panic!("the disk failed: {reason}")),
            ..system
        };
        (options, parts)
    }

    /// The error with which a stopped node fails to start.
    pub(crate) async fn start_error(&self, number: usize) -> String {
        let deadline = test_deadline();
        loop {
            let (options, parts) = self.parts(number).await;
            let error = match Cluster::start_with(options, parts).await {
                Ok(_) => panic!("node {number} starts"),
                Err(error) => error.to_string(),
            };
            // A node that just stopped may also hold its files.
            if !is_lock_held(&error) || Instant::now() > deadline {
                return error;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Rescans a stopped node's data.
    pub(crate) async fn rescan(&self, number: usize) -> Result<(), String> {
        let deadline = test_deadline();
        loop {
            let data_dir = self.options[number].data_dir.clone();
            match Cluster::rescan(data_dir).await.map_err(|error| error.to_string()) {
                // Its files are still held, as above.
                Err(error) if is_lock_held(&error) && Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                rescanned => return rescanned,
            }
        }
    }

    /// Stops a node as a crash would, without a leadership transfer.
    pub(crate) async fn kill(&mut self, number: usize) {
        let node = self.nodes[number].take().expect("the node runs");
        node.crash().await;
    }

    /// Stops a node as SIGTERM would.
    pub(crate) async fn stop(&mut self, number: usize) {
        let node = self.nodes[number].take().expect("the node runs");
        node.shutdown(Duration::from_secs(5)).await;
    }

    /// Empties a stopped node's directory.
    pub(crate) fn wipe(&self, number: usize) {
        assert!(self.nodes[number].is_none(), "node {number} runs");
        fs::remove_dir_all(&self.options[number].data_dir).unwrap();
        fs::create_dir(&self.options[number].data_dir).unwrap();
    }

    pub(crate) fn node(&self, number: usize) -> &Cluster {
        self.nodes[number].as_ref().expect("the node runs")
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = (usize, &Cluster)> {
        self.nodes
            .iter()
            .enumerate()
            .filter_map(|(number, node)| Some((number, node.as_ref()?)))
    }

    /// Waits until all running nodes agree on a running leader, and returns its number.
    pub(crate) async fn leader(&self) -> usize {
        let deadline = test_deadline();
        loop {
            let seen: Vec<_> = self
                .running()
                .map(|(number, node)| (number, node.status().borrow().raft.clone()))
                .collect();
            let leader = seen[0].1.leader;
            let agreed = leader.is_some() && seen.iter().all(|(_, raft)| raft.leader == leader);
            if let (true, Some((number, _))) = (agreed, seen.iter().find(|(_, raft)| raft.raft_id == leader))
            {
                return *number;
            }
            assert!(Instant::now() < deadline, "no leader: {seen:#?}");
            // Any node's status may be the one that changes.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// A running follower.
    pub(crate) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        self.running()
            .map(|(number, _)| number)
            .find(|&number| number != leader)
            .unwrap()
    }

    /// Waits until a node's status satisfies `predicate`.
    pub(crate) async fn status(
        &self,
        number: usize,
        predicate: impl Fn(&ClusterStatus) -> bool,
    ) -> ClusterStatus {
        let mut status = self.node(number).status();
        match timeout(TEST_TIMEOUT, status.wait_for(|status| predicate(status))).await {
            Ok(status) => status.expect("the node runs").clone(),
            Err(_) => panic!(
                "node {number} never reached the expected status: {:#?}",
                self.node(number).status().borrow().clone()
            ),
        }
    }

    /// Writes the audit entry that a membership change or leadership transfer needs, as the API layer does.
    pub(crate) async fn write_audit_entry(&self, number: usize) -> AuditKey {
        let node = self.node(number);
        loop {
            let response = node
                .propose(commands::operator_command(), test_deadline())
                .await
                .unwrap();
            assert!(node.wait_applied(response.index, test_deadline()).await);
            if let Some(record) = node.record_of(&response).unwrap() {
                return record;
            }
        }
    }

    fn push(&mut self, options: ClusterOptions) {
        fs::create_dir_all(&options.data_dir).unwrap();
        self.options.push(options);
        self.walls.push(Arc::default());
        self.nodes.push(None);
    }

    fn options_of(&self, number: usize, address: String, nodes: Vec<(String, String)>) -> ClusterOptions {
        let (certificate, private_key) = self.issue_certificate(&name(number));
        ClusterOptions {
            cluster_name: "test".into(),
            node_name: name(number),
            listen: address.parse().unwrap(),
            advertise: address,
            nodes,
            data_dir: self.directory.path().join(format!("data-{number}")),
            certificate,
            private_key,
            authority: self.directory.path().join("ca.pem"),
            revocations: Default::default(),
            dev: true,
            rejoin: RejoinPolicy::Automatic,
            staleness_bound: Duration::from_secs(2),
            clock_skew_bound: Duration::from_secs(5),
            election_timeout: Some(Duration::from_millis(200)),
            proposal_queue_bytes: 64 * 1024 * 1024,
            batch_bytes: 4 * 1024 * 1024,
            snapshot_log_bytes: 256 * 1024 * 1024,
            snapshot_keep_log_bytes: 64 * 1024 * 1024,
            reserve_bytes: 0,
            last_reserve_bytes: 0,
            sync: true,
            audit_retention: AuditRetention {
                limit_bytes: 1 << 30,
                at_limit: AuditLimitAction::PruneOldest,
            },
            checkpoint_every: Duration::from_secs(60),
            audit_keep_ms: None,
            scrub_bytes_per_s: 1 << 30,
        }
    }

    fn issue_certificate(&self, node: &str) -> (PathBuf, PathBuf) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(
            format!("conclave://test/{node}").try_into().unwrap(),
        )];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let write = |file: PathBuf, pem: String| {
            fs::write(&file, pem).unwrap();
            file
        };
        let path = |ending: &str| Path::join(self.directory.path(), format!("{node}.{ending}"));
        (
            write(path("pem"), certificate.pem()),
            write(path("key"), key.serialize_pem()),
        )
    }
}

fn name(number: usize) -> String {
    format!("node-{number}")
}

/// Whether the error is a lock still held by a node that just stopped.
fn is_lock_held(error: &str) -> bool {
    error.contains("/LOCK") || error.contains("another process uses")
}
