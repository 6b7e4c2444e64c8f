//! A cluster of one node in this process, or of a few, without an API. The tests of `conclave-service` and the
//! white-box tests include this file by path, because the testkit must not depend on `conclave-cluster`.

#![allow(dead_code, reason = "each test program uses a part of it")]

use conclave_cluster::{
    command::{AuditLimitAction, AuditRetention},
    node::{Cluster, ClusterDependencies, ClusterOptions, RejoinPolicy},
    time::{Clocks, SystemClocks},
};
use conclave_pki::{CaKind, CertificateAuthority, NodeName, Validity, write_private_key};
use conclave_raft::storage::fatal::OnFatal;
use conclave_testkit::loopback::unique_address;
use futures::future::join_all;
use std::{
    fs,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// Starts it with all its files in this folder, its data in `data`.
pub(crate) async fn start(folder: &Path) -> Cluster {
    start_with(folder, |_| {}).await
}

/// The same with other parts than the operating system's.
pub(crate) async fn start_with(folder: &Path, change: impl FnOnce(&mut ClusterDependencies)) -> Cluster {
    let nodes = [("n1".to_owned(), unique_address())];
    start_one(folder, &new_ca(), &nodes, 0, change).await
}

/// The same with clocks that run ahead by the returned number of milliseconds, which starts at 0.
pub(crate) async fn start_with_fast_clocks(folder: &Path) -> (Cluster, Arc<AtomicU64>) {
    struct FastClocks(Arc<AtomicU64>);
    impl Clocks for FastClocks {
        fn wall_ms(&self) -> u64 {
            SystemClocks::default().wall_ms() + self.0.load(Ordering::SeqCst)
        }
        fn since_boot(&self) -> Duration {
            SystemClocks::default().since_boot() + Duration::from_millis(self.0.load(Ordering::SeqCst))
        }
    }
    let ahead_ms = Arc::new(AtomicU64::new(0));
    let clocks = FastClocks(ahead_ms.clone());
    (
        start_with(folder, |parts| parts.clocks = Arc::new(clocks)).await,
        ahead_ms,
    )
}

/// Starts a cluster of three nodes, each with its files in a folder of its own in this one.
pub(crate) async fn start_three(folder: &Path) -> Vec<Cluster> {
    let three = ThreeNodes::in_directory(folder);
    join_all((0..3).map(|which| three.start(which, |_| {}))).await
}

/// Three nodes of one cluster, each of which is started by itself.
pub(crate) struct ThreeNodes<'a> {
    folder: &'a Path,
    authority: CertificateAuthority,
    nodes: [(String, SocketAddr); 3],
}

impl<'a> ThreeNodes<'a> {
    pub(crate) fn in_directory(folder: &'a Path) -> Self {
        Self {
            folder,
            authority: new_ca(),
            nodes: ["n1", "n2", "n3"].map(|name| (name.to_owned(), unique_address())),
        }
    }

    pub(crate) async fn start(&self, which: usize, change: impl FnOnce(&mut ClusterDependencies)) -> Cluster {
        let folder = self.folder.join(&self.nodes[which].0);
        start_one(&folder, &self.authority, &self.nodes, which, change).await
    }

    /// Where the others reach one.
    pub(crate) fn address(&self, which: usize) -> SocketAddr {
        self.nodes[which].1
    }
}

fn new_ca() -> CertificateAuthority {
    CertificateAuthority::generate(CaKind::Nodes, "test", Validity::days(1)).expect("an authority")
}

async fn start_one(
    folder: &Path,
    authority: &CertificateAuthority,
    nodes: &[(String, SocketAddr)],
    which: usize,
    change: impl FnOnce(&mut ClusterDependencies),
) -> Cluster {
    let (node_name, address) = nodes[which].clone();
    let path = |file: &str| folder.join(file);
    // Who starts again has them.
    if !path("data").exists() {
        let name = NodeName::new("test", &node_name).expect("a name");
        let issued = authority
            .issue_node(&name, Validity::days(1))
            .expect("a certificate");
        fs::create_dir_all(path("data")).expect("a folder");
        fs::write(path("ca.pem"), authority.certificate_pem()).expect("a file");
        fs::write(path("node.pem"), &issued.certificate_pem).expect("a file");
        write_private_key(&path("node.key"), &issued.private_key_pem).expect("a file");
    }
    let options = ClusterOptions {
        cluster_name: "test".to_owned(),
        node_name,
        listen: address,
        advertise: address.to_string(),
        nodes: nodes
            .iter()
            .map(|(name, address)| (name.clone(), address.to_string()))
            .collect(),
        data_dir: path("data"),
        certificate: path("node.pem"),
        private_key: path("node.key"),
        authority: path("ca.pem"),
        revocations: Default::default(),
        dev: false,
        rejoin: RejoinPolicy::Manual,
        staleness_bound: Duration::from_secs(2),
        clock_skew_bound: Duration::from_secs(5),
        election_timeout: Some(Duration::from_millis(300)),
        proposal_queue_bytes: 64 << 20,
        batch_bytes: 4 << 20,
        snapshot_log_bytes: 1 << 30,
        snapshot_keep_log_bytes: 1 << 30,
        reserve_bytes: 0,
        last_reserve_bytes: 0,
        sync: true,
        audit_retention: AuditRetention {
            limit_bytes: 1 << 30,
            at_limit: AuditLimitAction::PruneOldest,
        },
        checkpoint_every: Duration::from_secs(600),
        audit_keep_ms: None,
        scrub_bytes_per_s: 1 << 20,
    };
    let mut parts = ClusterDependencies::system(&options).expect("its parts");
    // The test removes the directory while nodes still run, so a failed write must not abort its process.
    parts.on_fatal = OnFatal::new(|reason| panic!("the disk failed: {reason}"));
    change(&mut parts);
    Cluster::start_with(options, parts).await.expect("a node")
}
