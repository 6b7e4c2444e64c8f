//! The raise to state machine version 12, on data that commit 96c3294 stored. It imports the audit chain heads
//! into a file, deletes the old Merkle map, and continues the audit log in segments. Each step may be interrupted.

use crate::{
    released::{path, run, unpack},
    released_format_2::{FORMAT_2, file, unstarted_nodes},
};
use bytes::Bytes;
use conclave_cluster::{apply::NEWEST_STATE_MACHINE_VERSION, state::Store};
use conclave_raft::{
    state_machine::{AppliedState, Checkpoint, CommittedEntry, LogPosition, StateMachine},
    storage::{
        engine::LogDisk, offline_log::OfflineLog, segments::SegmentDisk, space::FREE_BYTES_FILE_VARIABLE,
    },
};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, node_files, requests::metric};
use futures::future::join_all;
use std::{
    fs, io,
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    sync::Mutex,
};

/// The state machine version of the fixture.
const RELEASED_VERSION: u32 = 8;
/// `cluster.reserve_bytes` of a test cluster. The released build needed no more free space than this.
const RESERVE_BYTES: u64 = 64 << 20;
/// A secret with audit entries in the fixture.
const SECRET: &str = "app/password";

mod slow {
    use super::*;

    #[tokio::test]
    async fn the_raise_to_audit_segments_may_lose_power_at_any_step() {
        let mut cluster = unstarted_nodes(TestCluster::builder().with_faults()).await;
        for node in 0..3 {
            unpack(&cluster, FORMAT_2, node);
            cluster.faults(node).mark_durable(&cluster.node(node).data_dir);
            kill_at_sync(&mut cluster, node, ".heads.tmp", 1);
            cluster.spawn(node);
        }
        eventually("a node is killed during the import", TIMEOUT, async || {
            let are_all_running = (0..3).all(|node| cluster.is_running(node));
            (!are_all_running)
                .then_some(())
                .ok_or_else(|| "all run".to_owned())
        })
        .await;
        cluster.cut_power(&[0, 1, 2]).await;
        for node in 0..3 {
            kill_at_sync(&mut cluster, node, "", 0);
            cluster.spawn(node);
        }
        cluster.unseal().await;
        continue_and_prune_the_audit_log(&cluster).await;
        cluster.wait_until_converged().await;
        cluster.cut_power(&[0, 1, 2]).await;

        // Nothing was flushed, so each node has the released state, and all of the above in its Raft log.
        let unflushed = cluster.path().join("unflushed");
        node_files::copy(&cluster.node(0).data_dir, &unflushed);
        let expected = digest_after_replay(&reset_disk(&cluster, &unflushed));
        assert_eq!(digest_with_restarts(&reset_disk(&cluster, &unflushed)), expected);
        cut_power_during_replay(&mut cluster, &unflushed, expected).await;
    }
}

#[tokio::test]
async fn a_lack_of_space_for_the_raise_is_reported_and_postpones_it() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let free_bytes_file = directory.path().join("free");
    let set_free_bytes = |bytes: u64| fs::write(&free_bytes_file, bytes.to_string()).expect("it is written");
    set_free_bytes(RESERVE_BYTES);
    let builder = TestCluster::builder().environment(FREE_BYTES_FILE_VARIABLE, &free_bytes_file);
    let mut cluster = unstarted_nodes(builder).await;
    (0..3).for_each(|node| unpack(&cluster, FORMAT_2, node));

    // One node has no quorum, so it reports this before any raise.
    cluster.spawn(0);
    wait_for_metric(&cluster, &[0], "conclave_raft_space_below_reserve").await;

    (1..3).for_each(|node| cluster.spawn(node));
    wait_for_metric(&cluster, &[0, 1, 2], "conclave_raft_space_refusals_total").await;
    for node in 0..3 {
        cluster.stop(node).await;
        let store = Store::open(&cluster.node(node).data_dir.join("state")).expect("the state opens");
        assert!(store.view().meta().rules_version <= RELEASED_VERSION);
    }

    set_free_bytes(10 << 30);
    (0..3).for_each(|node| cluster.spawn(node));
    cluster.unseal().await;
    wait_for_the_raise(&cluster).await;
    assert_eq!(
        cluster.client().get(SECRET, None).await.expect("a get").version,
        2
    );
}

/// Waits until the metric is positive on one of `nodes`.
async fn wait_for_metric(cluster: &TestCluster, nodes: &[usize], name: &str) {
    eventually(name, TIMEOUT, async || {
        for &node in nodes {
            let address = (Ipv4Addr::LOCALHOST, cluster.node(node).ports.metrics);
            if TcpStream::connect(address).is_ok() && metric(cluster, node, name).await > 0.0 {
                return Ok(());
            }
        }
        Err("it is 0".to_owned())
    })
    .await;
}

async fn wait_for_the_raise(cluster: &TestCluster) {
    eventually("the version is raised", TIMEOUT, async || {
        match cluster.status(0).await.map(|status| status.rules_version) {
            Some(NEWEST_STATE_MACHINE_VERSION) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// Fills a few segments and then prunes all released entries. Before and after that, one secret's chain must
/// verify across the raise.
async fn continue_and_prune_the_audit_log(cluster: &TestCluster) {
    let client = cluster.client();
    wait_for_the_raise(cluster).await;
    let set_limit = async |bytes: &str| {
        run(cluster, &["audit", "limit", "--bytes", bytes, "--yes"]).await;
    };
    let read = async |batches: usize| {
        for _ in 0..batches {
            for got in join_all((0..25).map(|_| client.get(SECRET, None))).await {
                assert_eq!(got.expect("a get").version, 2);
            }
        }
    };
    let keys = fs::read_to_string(file("keys")).expect("keys");
    let export_and_verify = async |name: &str, options: &[&str]| {
        let (bundle, previous) = (path(&cluster.path().join(name)), file("checkpoint"));
        let export = ["audit", "export", "-o", &bundle, "--secret", SECRET];
        run(cluster, &[&export[..], &["--previous", &previous]].concat()).await;
        let verify = ["audit", "verify", &bundle, "--key", &keys];
        run(
            cluster,
            &[&verify[..], &["--previous", &previous], options].concat(),
        )
        .await;
    };

    set_limit("262144").await;
    read(5).await;
    export_and_verify("complete", &[]).await;
    set_limit("16384").await;
    read(2).await;
    set_limit("262144").await;
    export_and_verify("pruned", &["--allow-pruned"]).await;
    run(cluster, &["cluster", "verify"]).await;
}

/// Starts the first node alone, again and again. It replays the raise, flushes and takes a snapshot, and loses
/// power a little later each time.
async fn cut_power_during_replay(cluster: &mut TestCluster, unflushed: &Path, expected: [u8; 32]) {
    node_files::configure(cluster, 0, |config| {
        node_files::section(config, "cluster").insert("snapshot_log_bytes".to_owned(), 4096.into());
    });
    let snapshot_in = |data_dir: &Path| fs::read(data_dir.join("snapshots/current")).ok();
    // The jobs come first. Most later syncs are those of RocksDB's many files.
    for sync in (1..8).chain((8..).step_by(9)) {
        let data_dir = reset_disk(cluster, unflushed);
        cluster.faults(0).mark_durable(&data_dir);
        kill_at_sync(cluster, 0, "/audit-", sync);
        cluster.spawn(0);
        let has_finished = eventually("the node exits or takes a snapshot", TIMEOUT, async || {
            if snapshot_in(&data_dir) != snapshot_in(unflushed) {
                Ok(true)
            } else if cluster.is_running(0) {
                Err("it runs".to_owned())
            } else {
                Ok(false)
            }
        })
        .await;
        cluster.cut_power(&[0]).await;
        assert_eq!(digest_after_replay(&data_dir), expected, "sync {sync}");
        if has_finished {
            assert!(sync > 8, "the node was not killed during its replay");
            return;
        }
        assert!(sync < 300, "the node never takes a snapshot");
    }
}

/// Makes a node's next start end at a sync, counted from the first one of a file whose path contains `from`.
fn kill_at_sync(cluster: &mut TestCluster, node: usize, from: &str, sync: u32) {
    cluster.set_environment(node, "CONCLAVE_TEST_COUNT_SYNCS_FROM", from);
    cluster.set_environment(node, "CONCLAVE_TEST_KILL_AT_SYNC", sync.to_string());
}

/// Replaces the first node's data directory with a copy of `source`, and returns its path.
fn reset_disk(cluster: &TestCluster, source: &Path) -> PathBuf {
    let data_dir = cluster.node(0).data_dir.clone();
    fs::remove_dir_all(&data_dir).expect("it can be removed");
    node_files::copy(source, &data_dir);
    data_dir
}

/// Applies the rest of a stopped node's Raft log, and returns the digest.
fn digest_after_replay(data_dir: &Path) -> [u8; 32] {
    let store = open_state(data_dir);
    open_log(data_dir).apply_to(&store).expect("the log is applied");
    scanned_digest(&store)
}

/// Like [`digest_after_replay`], but the state is flushed and reopened after each entry, because RocksDB may
/// flush at any time.
fn digest_with_restarts(data_dir: &Path) -> [u8; 32] {
    let mut store = open_state(data_dir);
    assert_eq!(store.view().meta().rules_version, RELEASED_VERSION);
    let collector = EntryCollector {
        applied: store.applied().expect("the applied position"),
        entries: Mutex::default(),
    };
    open_log(data_dir).apply_to(&collector).expect("the log is read");
    for entry in collector.entries.into_inner().expect("nothing panicked") {
        store.apply(vec![entry]).expect("the entry is applied");
        if store.view().meta().rules_version > RELEASED_VERSION {
            store.flush().expect("the state is flushed");
            drop(store);
            store = open_state(data_dir);
        }
    }
    assert!(
        store.view().audit_files().len() >= 3,
        "too few files were adopted"
    );
    scanned_digest(&store)
}

fn open_state(data_dir: &Path) -> Store {
    Store::open(&data_dir.join("state")).expect("the state opens")
}

fn open_log(data_dir: &Path) -> OfflineLog {
    let engine = SegmentDisk::within(data_dir).open().expect("the log opens");
    OfflineLog::read(engine).expect("the log is intact")
}

/// The state's digest, after checking its rows and audit files against it.
fn scanned_digest(store: &Store) -> [u8; 32] {
    let digest = store
        .view()
        .scan_digest(None, || true)
        .expect("the state is intact");
    let digest = digest.expect("the scan is not cancelled");
    assert_eq!(digest.scanned, digest.running);
    digest.running
}

/// A state machine that only collects the entries after a position.
struct EntryCollector {
    applied: AppliedState,
    entries: Mutex<Vec<CommittedEntry>>,
}

impl StateMachine for EntryCollector {
    fn applied(&self) -> io::Result<AppliedState> {
        Ok(self.applied.clone())
    }

    fn apply(&self, entries: Vec<CommittedEntry>) -> io::Result<Vec<Bytes>> {
        let responses = vec![Bytes::new(); entries.len()];
        self.entries.lock().expect("nothing panicked").extend(entries);
        Ok(responses)
    }

    fn flush(&self) -> io::Result<Option<LogPosition>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn checkpoint(&self, _: PathBuf) -> io::Result<Checkpoint> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn verify(&self, _: &Checkpoint, _: &dyn Fn() -> bool) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn install(&self, _: Checkpoint) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
