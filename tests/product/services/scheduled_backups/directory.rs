//! Scheduled backups to a directory.

use super::{
    FAILURES, LAST_SUCCESS, assert_contains, expect_exit, fill, json_of, lose_node, next_backup, text,
    value_of, wait_for,
};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    requests::{audit, metric},
};
use rustix::process::Signal;
use serde_json::Value;
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

fn location(backup: &Value) -> &str {
    backup["location"].as_str().expect("a location")
}

#[tokio::test]
async fn backups_are_pruned_and_the_latest_valid_one_is_restored() {
    let directory = tempfile::tempdir().expect("a directory");
    let to = text(directory.path());
    let builder = TestCluster::builder().nodes(1).setting("backup.to", to);
    let mut cluster = builder
        .setting("backup.every", "1s")
        .setting("backup.keep", "2")
        .start()
        .await;
    let (keys, config) = (
        cluster.succeed(&["audit", "key"]),
        text(&cluster.node(0).config).to_owned(),
    );
    let first = next_backup(&cluster).await;
    cluster.client().put("name", b"value").await.expect("a put");
    next_backup(&cluster).await;
    let last = next_backup(&cluster).await;
    eventually(
        "the first backup is deleted",
        TIMEOUT,
        async || match Path::new(&first.location).exists() {
            true => Err("it exists".to_owned()),
            false => Ok(()),
        },
    )
    .await;
    assert!(metric(&cluster, 0, LAST_SUCCESS).await >= last.time_ms as f64 / 1000.0);
    assert_contains(&cluster.succeed(&["status"]), "last verified backup: ");
    assert_contains(&cluster.succeed(&["doctor"]), "ok    backups");
    assert_eq!(
        json_of(&cluster, &["status"])[0]["backups"]["schedule"]["keep"],
        2
    );
    let by_node =
        |principal: &Option<String>| principal.as_deref().is_some_and(|name| name.ends_with("/node-1"));
    let entries = audit(&cluster).await;
    assert!(
        entries
            .iter()
            .any(|entry| entry.detail.as_deref() == Some("backup") && by_node(&entry.principal))
    );

    lose_node(&mut cluster).await;
    let listed = json_of(&cluster, &["backup", "list", "--config", &config]);
    // The node may have been killed before it pruned.
    let ([oldest @ valid, newest] | [oldest, valid, newest]) = &listed[..] else {
        panic!("{listed:?}")
    };
    assert_eq!(
        fs::metadata(location(valid))
            .expect("a file")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    cluster.succeed(&["backup", "verify", to, "--key", keys.trim()]);

    // Neither a truncated file nor an old one under a new name is chosen.
    let content = fs::read(location(newest)).expect("a backup");
    fs::write(location(newest), &content[..content.len() - 1]).expect("it is truncated");
    let renamed = Path::new(location(newest)).with_file_name("20990101T000000Z-999999-node-1.backup");
    fs::copy(location(oldest), renamed).expect("a copy");
    let printed = expect_exit(&cluster, &["backup", "verify", to], 5);
    for part in [
        "it was cut off",
        "its name is that of another backup",
        "backups failed verification",
    ] {
        assert_contains(&printed, part);
    }
    let restore = |options: &[&str], code| {
        expect_exit(
            &cluster,
            &[&["restore", to, "--config", &config][..], options].concat(),
            code,
        )
    };
    assert_contains(&restore(&[], 2), "--latest");
    assert_contains(&restore(&["--latest"], 2), "--key");
    let latest = ["--latest", "--key", keys.trim()];
    assert_contains(
        &restore(&[&latest[..], &["--cluster", "other"]].concat(), 3),
        "no backup of the cluster",
    );
    // A file names its signer itself, so one with an unknown signer says nothing about the others.
    assert_contains(
        &restore(&["--latest", "--key", "conclave/other+0+A"], 5),
        &format!("skipped {}: none of the given keys", location(valid)),
    );
    assert_contains(&restore(&latest, 5), "--allow-older");
    let printed = restore(&[&latest[..], &["--allow-older"]].concat(), 0);
    assert_contains(&printed, &format!("The latest backup is {}", location(valid)));
    assert_contains(&printed, &format!("skipped {}", location(newest)));

    // The copy has the same settings. It writes and prunes only its own directory.
    let original_id = valid["cluster_id"].as_str().expect("an ID");
    let list_original = ["backup", "list", to, "--cluster", original_id];
    let before = json_of(&cluster, &list_original);
    cluster.restart(0).await;
    assert_eq!(value_of(&cluster, "name", None).await, "value");
    for _ in 0..3 {
        assert!(!next_backup(&cluster).await.location.contains(original_id));
    }
    assert_eq!(json_of(&cluster, &list_original), before);
    let both_keys = keys.clone() + &cluster.succeed(&["audit", "key"]);
    cluster.kill(0).await;
    let verify = ["backup", "verify", to, "--latest", "--allow-older", "--key"];
    let latest = json_of(&cluster, &[&verify[..], &[keys.trim()]].concat());
    assert_eq!(latest[0]["cluster_id"], original_id);
    assert_contains(
        &expect_exit(&cluster, &[&verify[..], &[both_keys.trim()]].concat(), 2),
        "--cluster ID",
    );
}

#[tokio::test]
async fn a_backup_survives_a_reload_and_is_repeated_after_the_leader_is_killed() {
    const BYTES_PER_S: u64 = 131_072;
    let directory = tempfile::tempdir().expect("a directory");
    let (mount, to) = (
        directory.path().join("mount"),
        directory.path().join("mount/backups"),
    );
    let builder = TestCluster::builder().setting("backup.to", text(&to));
    let mut cluster = builder
        .setting("backup.bytes_per_s", &BYTES_PER_S.to_string())
        .start()
        .await;
    let leader = cluster.leader().await;
    let failure = wait_for(&cluster, leader, "a backup fails", |status| {
        status.last_failure.clone()
    })
    .await;
    assert_contains(&failure.message, "No such file or directory");
    fill(&cluster, 2, BYTES_PER_S as usize).await;

    fs::create_dir(mount).expect("the disk is mounted");
    let wait_until_writing = async |cluster: &TestCluster, node: usize| {
        wait_for(cluster, node, "the node writes a backup", |status| {
            status.running.clone().filter(|running| running.written_bytes > 0)
        })
        .await
    };
    let leader = cluster.leader().await;
    assert_eq!(wait_until_writing(&cluster, leader).await.verified_bytes, 0);
    cluster.kill(leader).await;
    assert_eq!(
        json_of(&cluster, &["backup", "list", text(&to)]),
        Vec::<Value>::new()
    );

    let successor = cluster.wait_for_new_leader(leader).await;
    let running = wait_until_writing(&cluster, successor).await;
    let failures = metric(&cluster, successor, FAILURES).await;
    cluster.signal(successor, Signal::HUP);
    // A scheduled backup does not keep an operator from taking one.
    let download = cluster.client_of(successor).backup().await;
    drop(download.expect("a download"));
    let backup = wait_for(&cluster, successor, "the backup succeeds", |status| {
        status.last_success.clone()
    })
    .await;
    assert_eq!(metric(&cluster, successor, FAILURES).await, failures);
    assert!(
        backup.time_ms.abs_diff(running.started_ms) < backup.duration_ms,
        "{backup:?} is not {running:?}"
    );
    assert!(
        backup.duration_ms >= backup.bytes * 1000 / BYTES_PER_S,
        "the rate is limited: {backup:?}"
    );
    cluster.succeed(&["backup", "verify", &backup.location]);

    cluster.restart(leader).await;
    for node in 0..3 {
        eventually("every node exports the backup", TIMEOUT, async || {
            match metric(&cluster, node, LAST_SUCCESS).await {
                time_s if time_s >= backup.time_ms as f64 / 1000.0 => Ok(()),
                time_s => Err(format!("node {node} has {time_s}")),
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_node_takes_one_extra_backup_per_interval() {
    let directory = tempfile::tempdir().expect("a directory");
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("backup.bytes_per_s", "131072");
    let cluster = builder.setting("backup.to", text(directory.path())).start().await;
    let first = wait_for(&cluster, 0, "there is a backup", |status| {
        status.last_success.clone()
    })
    .await;
    fill(&cluster, 3, 131_072).await;
    cluster.client().start_backup().await.expect("it is accepted");
    wait_for(&cluster, 0, "the node writes the extra backup", |status| {
        status.running.clone().filter(|running| running.written_bytes > 0)
    })
    .await;
    cluster
        .client()
        .start_backup()
        .await
        .expect("it joins the running backup");
    wait_for(&cluster, 0, "there is an extra backup", |status| {
        status
            .last_success
            .clone()
            .filter(|backup| backup.entry > first.entry)
    })
    .await;
    let error = cluster.client().start_backup().await.expect_err("it is rejected");
    assert!(error.to_string().contains("at most one extra backup"), "{error}");
}
