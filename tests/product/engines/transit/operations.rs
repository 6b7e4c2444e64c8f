//! The backups of new keys, and what a restored cluster says about the keys that it lost.

use super::{assert_rejected, call, read, start, text};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests::metric, vault::Vault};
use serde_json::json;
use std::{fs, time::Duration};

const WITHOUT_BACKUP: &str = "conclave_key_versions_without_backup";

/// Waits until a backup has the key's latest version, and returns the Raft index of that backup.
async fn wait_for_backup(cluster: &TestCluster, key: &str) -> u64 {
    let root = Vault::root(cluster);
    eventually("a backup has the key", TIMEOUT, async || {
        // Each request is audited, which a tight loop would make part of the test.
        tokio::time::sleep(Duration::from_millis(200)).await;
        let usage = read(&root, &format!("keys/{key}/usage")).await;
        (usage["versions"][0]["backed_up"] == true)
            .then_some(())
            .ok_or(usage.to_string())
    })
    .await;
    let status = cluster.client().backup_status().await.expect("a status");
    status.last_success.expect("a backup").entry
}

#[tokio::test]
async fn new_keys_start_backups_that_survive_a_crash_and_displace_no_scheduled_one() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let address = directory.path().to_str().expect("a path in UTF-8");
    let builder = TestCluster::builder().nodes(1).setting("backup.to", address);
    let mut cluster = builder
        .setting("backup.every", "1d")
        .setting("backup.keep", "1")
        .start()
        .await;
    let scheduled = eventually("there is a first backup", TIMEOUT, async || {
        let status = cluster.client().backup_status().await.expect("a status");
        status.last_success.ok_or("none".to_owned())
    })
    .await;
    let root = Vault::root(&cluster);
    root.post("sys/mounts/transit", json!({"type": "transit"}))
        .await
        .expect(204);
    for name in ["a", "b", "c"] {
        call(&root, &format!("keys/{name}"), json!({})).await;
    }
    cluster.kill(0).await;
    cluster.restart(0).await;
    wait_for_backup(&cluster, "c").await;
    call(&Vault::root(&cluster), "keys/a/rotate", json!({})).await;
    let newest = wait_for_backup(&cluster, "a").await;

    eventually(
        "the second extra backup replaces the first",
        TIMEOUT,
        async || {
            let listing = cluster.succeed(&["--json", "backup", "list", address]);
            let entry = |line: &str| serde_json::from_str::<serde_json::Value>(line).ok()?["entry"].as_u64();
            let entries: Vec<u64> = listing.lines().filter_map(entry).collect();
            let is_done =
                entries == [scheduled.entry, newest] && metric(&cluster, 0, WITHOUT_BACKUP).await == 0.0;
            is_done.then_some(()).ok_or(listing)
        },
    )
    .await;
    assert!(!cluster.succeed(&["status"]).contains("key versions"));
}

#[tokio::test]
async fn a_restored_cluster_names_the_period_of_its_lost_keys() {
    let (mut cluster, root) = start(&[("kept", json!({}))]).await;
    let status = cluster.succeed(&["status"]);
    let expected = "key versions that no backup has: transit/kept version 1; no backups are scheduled";
    assert!(
        status.contains(expected) && !status.contains("may be lost"),
        "{status}"
    );
    eventually("the gauge counts the version", TIMEOUT, async || {
        let count = metric(&cluster, 0, WITHOUT_BACKUP).await;
        (count == 1.0).then_some(()).ok_or(count.to_string())
    })
    .await;
    let backup = cluster.path().join("keys.backup").display().to_string();
    cluster.succeed(&["backup", "-o", &backup]);
    call(&root, "keys/kept/rotate", json!({})).await;
    let plaintext = json!({"plaintext": "aGk="});
    let of_lost_version = call(&root, "encrypt/kept", plaintext.clone()).await;
    let of_lost_key = call(&root, "encrypt/lost", plaintext.clone()).await;
    let [of_lost_version, of_lost_key] =
        [of_lost_version, of_lost_key].map(|data| json!({"ciphertext": data["ciphertext"]}));

    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster.node(0).config.display().to_string();
    cluster.succeed(&["restore", &backup, "--config", &config]);
    cluster.restart(0).await;
    let root = Vault::root(&cluster);
    let key_status = cluster.client().engine_key_status().await.expect("a status");
    let [period] = key_status.lost_periods[..] else {
        panic!("{key_status:?}");
    };
    let created_ms = key_status.without_backup[0].created_ms;
    assert!(
        (Some(created_ms)..Some(period.until_ms)).contains(&period.since_ms),
        "{key_status:?}"
    );
    let hint = format!("keys that were created or rotated {period} may be lost");
    assert!(cluster.succeed(&["status"]).contains(&hint));

    assert_rejected(&root, "decrypt/kept", of_lost_version.clone(), &hint).await;
    call(&root, "keys/kept/rotate", json!({})).await;
    assert_rejected(&root, "rewrap/kept", of_lost_version, &hint).await;
    assert_rejected(&root, "decrypt/lost", of_lost_key.clone(), &hint).await;
    call(&root, "encrypt/lost", plaintext).await;
    let replaced = format!("{hint}, and this key was created afterwards");
    assert_rejected(&root, "decrypt/lost", of_lost_key.clone(), &replaced).await;
    let batch = root
        .post("transit/decrypt/lost", json!({"batch_input": [of_lost_key]}))
        .await;
    assert!(batch.text().contains(&replaced), "{}", batch.text());

    let usage = read(&root, "keys/kept/usage").await;
    let states = [0, 1].map(|position| text(&usage["versions"][position]["state"]));
    assert_eq!(states, ["unused", "unknown"], "{usage}");
    // A key from the backup is the right one, so the restore does not explain this failure.
    let failure = root.post("transit/decrypt/kept", of_lost_key).await.expect(400);
    assert!(!failure.text().contains("may be lost"), "{}", failure.text());
}
