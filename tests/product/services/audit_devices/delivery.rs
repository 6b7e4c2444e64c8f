//! At least once and in order, across failures of the writer, pruning and a recovery.

use super::{
    assert_none_skipped, builder, enable_file, numbers_in, parse_lines, read_and_wait, read_numbered,
    wait_for_status, wait_for_text,
};
use conclave_proto::audit_devices::AuditDeviceState;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, node_files, requests,
    setec::{Setec, send},
    vault::Vault,
};
use rustix::process::Signal;
use serde_json::json;
use std::fs;

async fn wait_for_metric(cluster: &TestCluster, node: usize, name: &str, minimum: f64) {
    eventually(name, TIMEOUT, async || {
        let value = requests::metric(cluster, node, name).await;
        if value >= minimum {
            Ok(())
        } else {
            Err(value.to_string())
        }
    })
    .await;
}

#[tokio::test]
async fn another_node_continues_after_the_writer_is_killed_or_cannot_write() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = builder(3, directory.path()).start().await;
    let (root, operator) = (Vault::root(&cluster), Setec::administrator(&cluster));
    let file = directory.path().join("audit.log");
    enable_file(&root, "file", &file).await.expect(204);
    read_numbered(&root, 0..10).await;
    wait_for_text(&file, "secret/data/n9").await;
    let first = cluster.leader().await;
    let (survivor, first_name) = ((first + 1) % 3, Some(cluster.node(first).name.clone()));
    let (root, operator) = (root.at(survivor), operator.at(survivor));
    wait_for_status(&operator, "file/", |status| status.writer == first_name).await;

    read_numbered(&root, 10..20).await;
    cluster.kill(first).await;
    let second = cluster.wait_for_new_leader(first).await;
    read_numbered(&root, 20..30).await;
    let second_name = Some(cluster.node(second).name.clone());
    wait_for_status(&operator, "file/", |status| status.writer == second_name).await;
    assert_none_skipped(&numbers_in(&wait_for_text(&file, "secret/data/n29").await), 30);

    node_files::configure(&cluster, second, |config| {
        node_files::section(config, "audit_devices")
            .insert("directories".to_owned(), Vec::<String>::new().into());
    });
    cluster.signal(second, Signal::HUP);
    wait_for_status(&operator, "file/", |status| {
        status.state == AuditDeviceState::Failing
    })
    .await;
    read_numbered(&root, 30..40).await;
    let third = 3 - first - second;
    // A node that does not write reports the lag too.
    wait_for_metric(&cluster, third, "conclave_audit_device_lag_seconds", 2.0).await;
    assert_none_skipped(&numbers_in(&wait_for_text(&file, "secret/data/n39").await), 40);
    let status = wait_for_status(&operator, "file/", |status| {
        status.state == AuditDeviceState::Active
    })
    .await;
    assert_eq!(status.writer, Some(cluster.node(third).name.clone()));
}

#[tokio::test]
async fn entries_that_are_pruned_during_an_outage_are_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = builder(1, directory.path())
        .setting("audit.limit_bytes", "32768")
        .start()
        .await;
    cluster.wait_for_audit_limit(32768).await;
    let (root, operator) = (Vault::root(&cluster), Setec::administrator(&cluster));
    let file = directory.path().join("audit.log");
    enable_file(&root, "file", &file).await.expect(204);
    read_and_wait(&root, "before", &file).await;
    eventually("a directory replaces the file", TIMEOUT, async || {
        fs::remove_file(&file)
            .and_then(|()| fs::create_dir(&file))
            .map_err(|error| error.to_string())
    })
    .await;
    wait_for_status(&operator, "file/", |status| {
        status.state == AuditDeviceState::Failing
    })
    .await;
    read_numbered(&root, 0..200).await;
    fs::remove_dir(&file).unwrap();

    let text = wait_for_text(&file, "secret/data/n199").await;
    let (line, numbers) = (parse_lines(&text).remove(0), numbers_in(&text));
    assert!(
        line["error"]
            .as_str()
            .is_some_and(|error| error.starts_with("audit gap")),
        "{line}"
    );
    assert!(
        numbers[0] > 0 && numbers.iter().copied().eq(numbers[0]..200),
        "{numbers:?}"
    );
    let status = wait_for_status(&operator, "file/", |status| !status.gaps.is_empty()).await;
    let gap = &status.gaps[0];
    assert_eq!(
        line["gap"],
        json!({"first": gap.first, "last": gap.last, "entries": gap.entries})
    );
    assert!(
        gap.entries >= u64::from(numbers[0]) && gap.entries == gap.last - gap.first + 1,
        "{gap:?}"
    );
    wait_for_metric(
        &cluster,
        0,
        "conclave_audit_device_skipped_entries_total",
        gap.entries as f64,
    )
    .await;
}

#[tokio::test]
async fn a_recovered_cluster_writes_nothing_until_the_device_is_resumed() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = builder(1, directory.path()).start().await;
    let (root, operator) = (Vault::root(&cluster), Setec::administrator(&cluster));
    let file = directory.path().join("audit.log");
    enable_file(&root, "file", &file).await.expect(204);
    read_numbered(&root, 0..5).await;
    cluster.kill(0).await;
    let config = cluster.node(0).config.to_str().unwrap().to_owned();
    cluster.succeed(&["cluster", "recover", "--config", &config, "--yes"]);
    let before = fs::read(&file).unwrap();
    cluster.restart(0).await;

    read_numbered(&root, 5..10).await;
    wait_for_metric(&cluster, 0, "conclave_audit_device_lag_seconds", 3.0).await;
    wait_for_status(&operator, "file/", |status| {
        status.state == AuditDeviceState::Paused
    })
    .await;
    assert_eq!(fs::read(&file).unwrap(), before);
    let resume = |path: &str| {
        let request = operator.bare_request(reqwest::Method::POST, "/conclave/v1/audit/devices/resume");
        send(request.json(&json!({"path": path})))
    };
    resume("absent").await.expect(400);
    assert_eq!(
        resume("file/").await.expect(200).json()["devices"][0]["state"],
        "active"
    );
    assert_none_skipped(&numbers_in(&wait_for_text(&file, "secret/data/n9").await), 10);
}
