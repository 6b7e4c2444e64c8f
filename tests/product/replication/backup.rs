//! Backup and disaster recovery: taking a backup under load, detecting a corrupt one, restoring it, and
//! recovering a cluster from its last node.

use conclave_testkit::{TIMEOUT, TestCluster, eventually, load::Load};
use serde_json::Value;
use std::{
    fs,
    process::{Output, Stdio},
    time::Instant,
};

mod heavy {
    use super::*;

    #[tokio::test]
    async fn a_backup_taken_under_load_is_verified_and_restored() {
        let mut cluster = TestCluster::builder().start().await;
        // Use the log's shared key. The nodes lose their own keys below, with their disks.
        let keys = text(assert_success(run(&cluster, &["audit", "key"]).await));
        let key = keys.lines().next().expect("the log's key");
        let file = |name: &str| {
            cluster
                .path()
                .join(name)
                .to_str()
                .expect("a path in UTF-8")
                .to_owned()
        };
        let (backup, earlier, bundle) = (file("backup"), file("checkpoint"), file("bundle"));
        let checkpoint = text(assert_success(run(&cluster, &["audit", "checkpoint"]).await));
        fs::write(&earlier, checkpoint).expect("a file");

        let load = Load::start(&cluster, 4);
        load.wait_for_more(200).await;
        let began = Instant::now();
        let place = file("place");
        let follow = |until: &str| {
            let follow = ["--json", "audit", "follow", "--state", &place, "--until", until];
            follow.map(str::to_owned)
        };
        let backup_summary = json(run(&cluster, &["--json", "backup", &backup]).await);
        load.wait_for_more(10).await;
        let mut ledger = load.stop().await;
        assert_eq!(ledger.failed, Vec::<String>::new(), "writes continued");
        // A stream consumer receives entries that the restore will discard.
        fs::write(&place, "1\n").expect("a file");
        let events = text(assert_success(
            run(&cluster, &follow("0s").each_ref().map(String::as_str)).await,
        ));
        let lost = events
            .lines()
            .last()
            .expect("the stream sent many entries")
            .to_owned();
        ledger.acknowledged.retain(|put| put.at < began);

        // Verification needs only the file.
        let verified = json(run(&cluster, &["--json", "backup", "verify", &backup, "--key", key]).await);
        assert_eq!(
            (&verified["digest"], &verified["signed"]),
            (&backup_summary["digest"], &true.into())
        );
        let other =
            "conclave/00000000000000000000000000000000+00000000+AQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
        assert_failure(
            run(&cluster, &["backup", "verify", &backup, "--key", other]).await,
            5,
            "none of the given keys",
        );
        let whole = fs::read(&backup).expect("the backup");
        let altered = file("altered");
        let mut bytes = whole.clone();
        bytes[whole.len() / 2] ^= 1;
        fs::write(&altered, bytes).expect("a file");
        assert_failure(
            run(&cluster, &["backup", "verify", &altered]).await,
            5,
            "is damaged: its checksum",
        );
        fs::write(&altered, &whole[..whole.len() / 2]).expect("a file");
        assert_failure(
            run(&cluster, &["backup", "verify", &altered]).await,
            5,
            "it was cut off after",
        );

        let config = cluster
            .node(0)
            .config
            .to_str()
            .expect("a path in UTF-8")
            .to_owned();
        let restore = ["--json", "restore", &backup, "--key", key, "--config", &config];
        assert_failure(
            run(&cluster, &restore).await,
            1,
            "another process uses this data directory",
        );
        for node in 0..3 {
            cluster.kill(node).await;
        }
        assert_failure(run(&cluster, &restore).await, 1, "belongs to cluster");
        for node in 0..3 {
            fs::remove_dir_all(&cluster.node(node).data_dir).expect("the disk is wiped");
        }
        assert_failure(
            run(&cluster, &["restore", &altered, "--config", &config]).await,
            5,
            "it was cut off after",
        );
        let restored = json(run(&cluster, &restore).await);
        assert_eq!(
            (&restored["digest"], &restored["entry"]),
            (&backup_summary["digest"], &backup_summary["entry"])
        );
        assert_ne!(restored["cluster_id"], backup_summary["cluster_id"]);

        // The same seal key unseals the restored node, and the audit log continues.
        cluster.restart(0).await;
        ledger.assert_nothing_lost(&cluster.client_of(0)).await;
        wait_for_audit_entry(
            &cluster,
            &format!(
                "restore of cluster {}",
                backup_summary["cluster_id"].as_str().expect("an id")
            ),
        )
        .await;
        // The consumer then receives every entry after the backup, with the restored log's numbers.
        let events = text(assert_success(
            run(&cluster, &follow("0s").each_ref().map(String::as_str)).await,
        ));
        let number = |event: &str| {
            let event: Value = serde_json::from_str(event).expect("an event");
            event["id"]
                .as_str()
                .and_then(|id| id.parse::<u64>().ok())
                .expect("a number")
        };
        assert!(events.contains("restore of cluster"), "{events}");
        let first = events.lines().next().expect("an event");
        assert!(number(first) > number(&lost) + 1_000_000, "{lost}\n{first}");
        let leaf =
            |event: &str| serde_json::from_str::<Value>(event).expect("an event")["data"]["leaf"].as_u64();
        assert!(leaf(first) <= leaf(&lost), "{lost}\n{first}");

        assert_success(
            run(
                &cluster,
                &["audit", "export", "-o", &bundle, "--previous", &earlier],
            )
            .await,
        );
        // The restored log has a new name, so that witnesses do not see a fork of the old one.
        let after = text(assert_success(run(&cluster, &["audit", "checkpoint"]).await));
        let before = fs::read_to_string(&earlier).expect("a file");
        assert_ne!(after.lines().next(), before.lines().next());
        let new_keys = text(assert_success(run(&cluster, &["audit", "key"]).await));
        let keys = format!("{keys}\n{new_keys}");
        let verify = ["audit", "verify", &bundle, "--key", &keys, "--previous", &earlier];
        assert_success(run(&cluster, &verify).await);
        assert_failure(
            run(&cluster, &["audit", "verify", &bundle, "--key", key]).await,
            5,
            "after a restore a log has a new name",
        );

        for node in ["node-2", "node-3"] {
            cluster.spawn(if node == "node-2" { 1 } else { 2 });
            assert_success(run(&cluster, &["cluster", "add", node]).await);
            assert_success(run(&cluster, &["cluster", "promote", node]).await);
        }
        cluster.wait_until_serving().await;
        assert_success(run(&cluster, &["cluster", "verify"]).await);
        cluster.kill(0).await;
        ledger.assert_nothing_lost(&cluster.client()).await;
    }
}

#[tokio::test]
async fn a_cluster_is_recovered_from_its_last_node_and_rejects_old_members() {
    let mut cluster = TestCluster::builder().start().await;
    let load = Load::start(&cluster, 4);
    load.wait_for_more(200).await;
    let ledger = load.stop().await;
    // Make sure that the last node has every acknowledged write.
    cluster.wait_until_converged().await;
    for node in 0..3 {
        cluster.kill(node).await;
    }
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("a disk is lost");

    let config = cluster
        .node(2)
        .config
        .to_str()
        .expect("a path in UTF-8")
        .to_owned();
    let recover = ["--json", "cluster", "recover", "--config", &config];
    assert_failure(run(&cluster, &recover).await, 2, "add --yes");
    let recovered = json(run(&cluster, &[&recover[..], &["--yes"]].concat()).await);
    let set_aside = recovered["set_aside"].as_str().expect("its old data");
    assert!(fs::exists(format!("{set_aside}/log")).expect("a directory"));
    cluster.restart(2).await;
    ledger.assert_nothing_lost(&cluster.client_of(2)).await;
    wait_for_audit_entry(&cluster, "recovery of cluster").await;

    // Start a node of the old cluster with its data.
    cluster.spawn(1);
    eventually("the old cluster's node is rejected", TIMEOUT, async || {
        let log = fs::read_to_string(&cluster.node(2).log).map_err(|error| error.to_string())?;
        let refused = log.contains("a disk of another cluster");
        refused.then_some(()).ok_or_else(|| "not yet".to_owned())
    })
    .await;
    let added = run(&cluster, &["cluster", "add", "node-2", "--wait-s", "1"]).await;
    assert!(!added.status.success(), "{added:?}");
    // With an empty data directory it can join.
    cluster.kill(1).await;
    fs::remove_dir_all(&cluster.node(1).data_dir).expect("the disk is wiped");
    cluster.spawn(1);
    assert_success(run(&cluster, &["cluster", "add", "node-2"]).await);
    eventually("all replicas are equal", TIMEOUT, async || {
        let verified = run(&cluster, &["cluster", "verify"]).await;
        let is_equal = verified.status.success();
        is_equal.then_some(()).ok_or_else(|| format!("{verified:?}"))
    })
    .await;
}

/// Without a key file. Restore and recovery need no keys, and the node then waits to be unsealed as after any
/// start.
#[tokio::test]
async fn unseal_keys_work_after_recovery_and_restore() {
    let mut cluster = TestCluster::builder().nodes(1).with_shamir_seal().launch();
    let shares = cluster.unseal().await;
    let put = async |cluster: &TestCluster, value: &str| {
        let put = cluster.client().put("app", value.as_bytes()).await;
        put.expect("the node is unsealed");
    };
    put(&cluster, "in the backup").await;
    let path = |path: &std::path::Path| path.to_str().expect("a path in UTF-8").to_owned();
    let backup = path(&cluster.path().join("backup"));
    assert_success(run(&cluster, &["backup", &backup]).await);
    put(&cluster, "after it").await;
    let config = path(&cluster.node(0).config);

    cluster.kill(0).await;
    let output = assert_success(run(&cluster, &["cluster", "recover", "--yes", "--config", &config]).await);
    let printed = String::from_utf8([output.stderr, output.stdout].concat()).expect("text");
    assert_eq!(printed.matches("tokens and keys:").count(), 1, "{printed}");
    assert!(printed.contains("`conclave restore join "), "{printed}");
    cluster.spawn(0);
    assert_eq!(cluster.unseal().await, shares);
    wait_for_audit_entry(&cluster, "recovery of cluster").await;
    let versions = cluster.client().info("app").await.expect("it exists").versions;
    assert_eq!(versions.len(), 2);

    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    assert_success(run(&cluster, &["restore", &backup, "--config", &config]).await);
    cluster.spawn(0);
    assert_eq!(cluster.unseal().await, shares);
    let value = cluster.client().get("app", None).await.expect("it exists").value;
    assert_eq!(*value, b"in the backup");
}

/// Waits for the audit entry of a restore or recovery, which is written once the node is unsealed.
async fn wait_for_audit_entry(cluster: &TestCluster, detail: &str) {
    eventually("the restore or recovery is audited", TIMEOUT, async || {
        let listed = text(assert_success(
            run(cluster, &["audit", "list", "--action", "operate", "--limit", "0"]).await,
        ));
        let recorded = listed.contains(detail);
        recorded.then_some(()).ok_or(listed)
    })
    .await;
}

/// Runs the CLI without blocking the test's other tasks.
async fn run(cluster: &TestCluster, arguments: &[&str]) -> Output {
    let mut command = tokio::process::Command::from(cluster.command());
    command.args(arguments).stdin(Stdio::null());
    tokio::time::timeout(2 * TIMEOUT, command.output())
        .await
        .expect("the command exits")
        .expect("the command starts")
}

#[track_caller]
fn assert_success(output: Output) -> Output {
    assert!(output.status.success(), "{output:?}");
    output
}

#[track_caller]
fn assert_failure(output: Output, code: i32, reason: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    assert!(stderr.contains(reason), "{stderr}");
}

fn text(output: Output) -> String {
    String::from_utf8(output.stdout).expect("text")
}

#[track_caller]
fn json(output: Output) -> Value {
    serde_json::from_slice(&assert_success(output).stdout).expect("one JSON value")
}
