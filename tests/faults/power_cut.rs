//! Simulated power cuts of one node and of all nodes under load. All unsynced file data and directory entries
//! are discarded, yet no acknowledged write is lost. As a control, the same check fails when syncing is
//! disabled.

use conclave_fault_layer::{FaultLayer, LostChange};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    load::{Ledger, Load},
};
use std::{
    collections::HashMap,
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    process::Command,
    time::{Duration, SystemTime},
};

#[tokio::test]
async fn nothing_acknowledged_is_lost_when_the_power_is_cut() {
    let mut cluster = TestCluster::builder().nodes(3).with_faults().start().await;
    let load = Load::start(&cluster, 8);
    load.wait_for_more(200).await;

    for follows in [false, true] {
        let leader = cluster.leader().await;
        let node = if follows {
            (leader + 1) % cluster.len()
        } else {
            leader
        };
        let id = cluster.status(node).await.and_then(|status| status.node_id);
        let lost = cluster.cut_power(&[node]).await;
        assert!(
            !lost.is_empty(),
            "RocksDB does not sync its info log, so something must be lost"
        );
        load.wait_for_more(200).await;
        cluster.restart(node).await;
        // Its disk has everything that it acknowledged, so it keeps its Raft ID.
        assert_eq!(cluster.status(node).await.and_then(|status| status.node_id), id);
        load.wait_for_more(100).await;
    }

    // All nodes together.
    let lost = cluster.cut_power(&[0, 1, 2]).await;
    eprintln!("lost in the power cut of all nodes: {} files", lost.len());
    (0..cluster.len()).for_each(|node| cluster.spawn(node));
    cluster.wait_until_serving().await;
    load.wait_for_more(100).await;

    let ledger = load.stop().await;
    assert_eq!(ledger.failed, Vec::<String>::new());
    ledger.assert_nothing_lost(&cluster.client()).await;
    cluster.assert_digests_agree().await;
    assert!(cluster.client().verify().await.expect("verified").agreed);
}

/// A busy log overwrites purged segments, so old frames follow the newest one.
#[tokio::test]
async fn nothing_acknowledged_is_lost_from_a_reused_log_segment() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .with_faults()
        .setting("cluster.snapshot_log_bytes", "4194304")
        .setting("cluster.snapshot_keep_log_bytes", "65536")
        .start()
        .await;
    let (client, log) = (cluster.client(), cluster.node(0).data_dir.join("log"));
    let load = Load::start(&cluster, 2);
    let mut first_names = HashMap::new();
    let mut puts = 0_u32;
    eventually("the log is written to a reused segment", TIMEOUT, async || {
        puts += 1;
        let value = puts.to_le_bytes().repeat(128 << 10);
        client.put("large", &value).await.expect("a put");
        let is_reused = is_newest_segment_reused(&log, &mut first_names);
        is_reused.then_some(()).ok_or_else(|| format!("{puts} puts"))
    })
    .await;
    load.wait_for_more(20).await;
    cluster.cut_power(&[0]).await;
    cluster.restart(0).await;
    load.wait_for_more(20).await;
    load.stop().await.assert_nothing_lost(&client).await;
    assert!(client.verify().await.expect("verified").agreed);
}

/// Whether the segment that is being written had another name before. `first_names` has the name under which
/// each segment file was first seen, by inode and creation time.
fn is_newest_segment_reused(log: &Path, first_names: &mut HashMap<(u64, SystemTime), String>) -> bool {
    let mut is_reused = false;
    for entry in fs::read_dir(log).expect("the log").flatten() {
        let path = entry.path();
        // The file may have been renamed or deleted since it was listed.
        if let Ok(metadata) = entry.metadata()
            && path.extension() == Some("segment".as_ref())
        {
            let name = path.display().to_string();
            let identity = (metadata.ino(), metadata.created().expect("a creation time"));
            let first_name = first_names.entry(identity).or_insert_with(|| name.clone());
            is_reused |= *first_name != name && path.with_extension("started").exists();
        }
    }
    is_reused
}

#[tokio::test]
async fn without_syncing_a_power_cut_loses_what_was_acknowledged() {
    let mut cluster = TestCluster::builder()
        .nodes(3)
        .with_faults()
        .setting("cluster.sync", "false")
        .start()
        .await;
    let load = Load::start(&cluster, 8);
    load.wait_for_more(200).await;
    let ledger = load.stop().await;
    cluster.cut_power(&[0, 1, 2]).await;
    (0..cluster.len()).for_each(|node| cluster.spawn(node));
    let losses = lost_writes_after_restart(&mut cluster, &ledger).await;
    assert!(
        !losses.is_empty(),
        "all puts survived, so the simulated power cut discards nothing"
    );
    eprintln!(
        "without syncing: {} of {} puts lost",
        losses.len(),
        ledger.acknowledged.len()
    );
}

/// The fault layer undoes every creation, rename and removal since the directory's last sync.
#[test]
fn the_fault_layer_reverts_unsynced_directory_entries() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let layer = FaultLayer::new(folder.path());
    let data = folder.path().join("data");
    fs::create_dir(&data).expect("a directory");
    let script = "
        mkdir kept; echo 12 > kept/file; echo 12 > replaced; echo 12 > moved; echo 12 > removed
        sync kept/file replaced moved removed kept .
        echo 3 >> kept/file; echo 4567 > next; sync next; mv next replaced; mv moved elsewhere; rm removed
        echo 12 > new; sync new; mkdir unsynced; echo 12 > unsynced/file; sync unsynced/file unsynced
        rm kept/file; echo 8 > kept/other; sync kept/other kept";
    let shell = Command::new("sh")
        .args(["-ec", script])
        .current_dir(&data)
        .envs(layer.environment())
        .status();
    assert!(shell.expect("a shell runs").success());
    let mut lost = layer.discard_unsynced(&data);
    lost.sort_by_key(|lost| format!("{lost:?}"));
    let [name, removal] =
        [LostChange::Name, LostChange::Removal].map(|kind| move |path: &str| kind(path.into()));
    let expected = [
        name("elsewhere"),
        name("new"),
        name("unsynced"),
        name("unsynced/file"),
        removal("moved"),
        removal("removed"),
        removal("replaced"),
    ];
    assert_eq!(lost, expected);
    let read = |path: &str| fs::read_to_string(data.join(path)).expect("a file");
    assert_eq!(
        (read("replaced"), read("kept/other")),
        ("12\n".into(), "8\n".into())
    );
    // What survived one power cut is durable, so a second one loses nothing.
    assert_eq!(layer.discard_unsynced(&data), []);
}

/// The fault layer restores the bytes that were overwritten since the file's last sync.
#[test]
fn the_fault_layer_reverts_unsynced_overwrites() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let layer = FaultLayer::new(folder.path());
    let data = folder.path().join("data");
    fs::create_dir(&data).expect("a directory");
    let script = "
import os
file = os.open('file', os.O_RDWR | os.O_CREAT)
os.pwrite(file, b'first-second-rest', 0)
os.ftruncate(file, 12)
os.fsync(file)
os.fsync(os.open('.', os.O_RDONLY))
os.pwrite(file, b'FIRST', 0)
os.fsync(file)
os.pwrite(file, b'SEC', 6)
os.pwrite(file, b'2nd-third', 6)";
    let python = Command::new("python3")
        .args(["-c", script])
        .current_dir(&data)
        .envs(layer.environment())
        .status();
    assert!(python.expect("python3 runs").success());
    let file = || "file".into();
    let expected = [
        LostChange::Bytes {
            file: file(),
            bytes: 3,
        },
        LostChange::Overwritten {
            file: file(),
            bytes: 9,
        },
    ];
    assert_eq!(layer.discard_unsynced(&data), expected);
    let left = fs::read(data.join("file")).expect("a file");
    assert_eq!(String::from_utf8_lossy(&left), "FIRST-second");
    assert_eq!(layer.discard_unsynced(&data), []);
}

/// A control: the nodes depend on directory syncs, and lose their files without them.
#[tokio::test]
async fn without_syncing_directories_a_power_cut_loses_what_was_acknowledged() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .with_faults()
        .environment("CONCLAVE_TEST_NO_DIRECTORY_SYNC", "1")
        .start()
        .await;
    cluster.client().put("a", b"value").await.expect("a put");
    let lost = cluster.cut_power(&[0]).await;
    assert!(lost.contains(&LostChange::Name("log".into())), "{lost:?}");
}

/// Returns the lost writes once the cluster is ready. If a node refuses to start, all writes are lost.
async fn lost_writes_after_restart(cluster: &mut TestCluster, ledger: &Ledger) -> Vec<String> {
    let client = cluster.client().with_timeout(Duration::from_secs(5));
    let put = eventually(
        "the cluster is ready, or a node refuses to start",
        Duration::from_secs(30),
        async || {
            if (0..cluster.len()).any(|node| !cluster.is_running(node)) {
                return Ok(None);
            }
            client
                .put("after", b"the cut")
                .await
                .map(Some)
                .map_err(|error| error.to_string())
        },
    );
    match put.await {
        Some(_) => ledger.lost_puts(&client).await,
        None => vec!["a node refuses its disk".to_owned()],
    }
}
