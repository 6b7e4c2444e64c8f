//! Upgrade from storage format 1: this build reads everything that a released build stored.
//! `tests/released/make` created the fixtures.

use bytes::Bytes;
use conclave_client::Client;
use conclave_cluster::state::Store;
use conclave_raft::storage::{engine::LogDisk, offline_log::OfflineLog, segments::SegmentDisk};
use conclave_testkit::{Builder, TIMEOUT, TestCluster, eventually};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

/// Storage format 1, state machine version 6.
const FORMAT_1: &str = "format-1";

/// The expected state of a secret in the fixture.
struct StoredSecret {
    name: &'static str,
    versions: &'static [u32],
    active: u32,
    value: &'static [u8],
}

const SECRETS: [StoredSecret; 4] = [
    stored("app/after-rotation", &[1], 1, b"later"),
    stored("app/numbered", &[4_000_000_000], 4_000_000_000, b"far"),
    stored("app/password", &[2, 3], 2, b"second"),
    stored("Übung/Wert mit Leerzeichen", &[1], 1, b"\0\xff\n"),
];
/// Written after the backup, when node-3 had been killed.
const LAST: StoredSecret = stored("app/after-kill", &[1], 1, b"without node-3");

#[tokio::test]
async fn released_data_directories_open_and_accept_writes() {
    let mut cluster = nodes_without_data(TestCluster::builder()).await;
    for node in 0..3 {
        unpack(&cluster, FORMAT_1, node);
        cluster.spawn(node);
    }
    cluster.wait_until_serving().await;
    for node in 0..3 {
        assert_has_secrets(&cluster.client_of(node), SECRETS.iter().chain([&LAST])).await;
    }

    // The audit log is intact, and continues the checkpoint that the released build signed.
    let listed = text(&run(&cluster, &["audit", "list", "--limit", "0"]).await);
    assert!(listed.contains("nothing/here"), "{listed}");
    assert!(listed.contains("app/after-kill"), "{listed}");
    let (bundle, checkpoint) = (
        path(&cluster.path().join("bundle")),
        path(&fixture_directory(FORMAT_1).join("checkpoint")),
    );
    run(
        &cluster,
        &["audit", "export", "-o", &bundle, "--previous", &checkpoint],
    )
    .await;
    let keys = fs::read_to_string(fixture_directory(FORMAT_1).join("keys")).expect("keys");
    let verify = [
        "audit",
        "verify",
        &bundle,
        "--key",
        &keys,
        "--previous",
        &checkpoint,
    ];
    run(&cluster, &verify).await;

    // History does not pretend to know the time before the upgrade.
    let access = text(
        &run(
            &cluster,
            &["report", "access", "app/password", "--at", "2020-01-01"],
        )
        .await,
    );
    assert!(access.contains("history:upgrade"), "{access}");

    // Writes continue with the next version number, and all replicas agree.
    let client = cluster.client();
    assert_eq!(client.put("app/password", b"fourth").await, Ok(4));
    run(&cluster, &["seal", "rotate", "--wait"]).await;
    run(&cluster, &["cluster", "verify"]).await;
    assert_has_secrets(
        &client,
        SECRETS.iter().filter(|secret| secret.name != "app/password"),
    )
    .await;
}

mod slow {
    use super::*;

    /// The first start converts the Raft log and adds column families. The test interrupts it at each sync in
    /// turn.
    #[tokio::test]
    async fn a_first_start_on_released_data_may_be_killed_or_lose_power_at_any_step() {
        // This node was killed, so part of its Raft log is only in RocksDB's write-ahead log.
        const NODE: usize = 2;
        let mut cluster = nodes_without_data(TestCluster::builder().with_faults()).await;
        let data_dir = cluster.node(NODE).data_dir.clone();
        unpack(&cluster, FORMAT_1, NODE);
        let whole = read_log_and_digest(&data_dir);
        for loses_power in [true, false] {
            for sync in 1.. {
                fs::remove_dir_all(&data_dir).expect("it can be removed");
                unpack(&cluster, FORMAT_1, NODE);
                cluster.faults(NODE).mark_durable(&data_dir);
                cluster.set_environment(NODE, "CONCLAVE_TEST_KILL_AT_SYNC", sync.to_string());
                cluster.spawn(NODE);
                let has_started = eventually("the node exits or responds", TIMEOUT, async || {
                    let response = cluster.http(None).head(cluster.api(NODE)).send().await;
                    match response {
                        Ok(_) => Ok(true),
                        Err(_) if !cluster.is_running(NODE) => Ok(false),
                        Err(error) => Err(error.to_string()),
                    }
                })
                .await;
                cluster.kill(NODE).await;
                if loses_power {
                    cluster.faults(NODE).discard_unsynced(&data_dir);
                }
                assert!(
                    read_log_and_digest(&data_dir) == whole,
                    "sync {sync}, {loses_power}"
                );
                if has_started {
                    assert!(
                        sync > 8,
                        "the node was not killed during startup:\n{}",
                        cluster.logs()
                    );
                    break;
                }
                assert!(sync < 500, "it never starts:\n{}", cluster.logs());
            }
        }
    }
}

/// Returns every log record, and the state digest after applying them all.
fn read_log_and_digest(data_dir: &Path) -> (BTreeMap<Vec<u8>, Vec<u8>>, [u8; 32]) {
    let engine = SegmentDisk::within(data_dir).open().expect("the log opens");
    let mut records = BTreeMap::new();
    let scanned = engine.scan(Bytes::new()..Bytes::from_static(b"~"), &mut |key, value| {
        records.insert(key.to_vec(), value.to_vec());
        Ok(true)
    });
    scanned.expect("the log is read");
    let state = Store::open(&data_dir.join("state")).expect("the state opens");
    let applied = OfflineLog::read(engine).and_then(|log| log.apply_to(&state));
    applied.expect("the log is applied");
    (records, state.view().running_digest().expect("a digest"))
}

#[tokio::test]
async fn a_released_backup_is_restored() {
    let mut cluster = nodes_without_data(TestCluster::builder()).await;
    let backup = path(&fixture_directory(FORMAT_1).join("backup"));
    let keys = fs::read_to_string(fixture_directory(FORMAT_1).join("keys")).expect("keys");
    let key = keys.lines().next().expect("the log's key");
    run(&cluster, &["backup", "verify", &backup, "--key", key]).await;
    let config = path(&cluster.node(0).config);
    run(&cluster, &["restore", &backup, "--key", key, "--config", &config]).await;
    cluster.restart(0).await;
    assert_has_secrets(&cluster.client_of(0), &SECRETS).await;
}

#[tokio::test]
async fn a_released_export_is_verified() {
    let cluster = nodes_without_data(TestCluster::builder()).await;
    let file = |name: &str| path(&fixture_directory(FORMAT_1).join(name));
    let keys = fs::read_to_string(file("keys")).expect("keys");
    let verified = run(
        &cluster,
        &["--json", "audit", "verify", &file("audit-export"), "--key", &keys],
    )
    .await;
    assert!(text(&verified).contains("\"records\""), "{verified:?}");
}

/// Three stopped nodes with new certificates and ports, and the fixture's seal key.
async fn nodes_without_data(builder: Builder) -> TestCluster {
    let cluster = builder.start_only(&[]).start().await;
    let key = fs::read(fixture_directory(FORMAT_1).join("seal.key")).expect("the seal key");
    fs::write(cluster.layout().seal_key(), key).expect("the seal key is replaced");
    cluster
}

async fn assert_has_secrets(client: &Client, secrets: impl IntoIterator<Item = &StoredSecret>) {
    for secret in secrets {
        let name = secret.name;
        let info = eventually("the secret exists", TIMEOUT, async || {
            client
                .info(name)
                .await
                .map_err(|error| format!("{name}: {error}"))
        })
        .await;
        assert_eq!(
            (&info.versions[..], info.active_version),
            (secret.versions, secret.active),
            "{name}"
        );
        let got = client.get(name, None).await.map_err(|error| error.to_string());
        let got = got.expect("the active value");
        assert_eq!(
            (&got.value[..], got.version),
            (secret.value, secret.active),
            "{name}"
        );
    }
}

const fn stored(
    name: &'static str,
    versions: &'static [u32],
    active: u32,
    value: &'static [u8],
) -> StoredSecret {
    StoredSecret {
        name,
        versions,
        active,
        value,
    }
}

pub(crate) fn fixture_directory(format: &str) -> PathBuf {
    conclave_testkit::repository().join("tests/released").join(format)
}

/// Unpacks a fixture's data directory for a node.
pub(crate) fn unpack(cluster: &TestCluster, format: &str, node: usize) {
    let archive = &fixture_directory(format).join(format!("node-{}.tar.xz", node + 1));
    let folder = cluster.node(node).config.parent().expect("the node's directory");
    extract(archive, folder);
}

pub(crate) fn extract(archive: &Path, directory: &Path) {
    let unpacked = Command::new("tar")
        .arg("--extract")
        .arg("--file")
        .arg(archive)
        .arg("--directory")
        .arg(directory)
        .status();
    assert!(
        unpacked.expect("tar and xz are installed").success(),
        "{}",
        archive.display()
    );
}

/// Runs the CLI without blocking the test's other tasks, and asserts that it succeeds.
pub(crate) async fn run(cluster: &TestCluster, arguments: &[&str]) -> Output {
    let mut command = tokio::process::Command::from(cluster.command());
    let output = command
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .await
        .expect("it runs");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    output
}

pub(crate) fn text(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("text")
}

pub(crate) fn path(path: &Path) -> String {
    path.to_str().expect("a path in UTF-8").to_owned()
}
