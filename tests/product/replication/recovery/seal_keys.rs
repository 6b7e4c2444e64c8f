//! Each backup names the seal key that decrypts it, and cannot be restored with a different one.

use super::{file, json_of, lose_node, stderr_of, text};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;
use std::fs;

#[track_caller]
fn assert_nothing_restored(cluster: &TestCluster) {
    let entries = fs::read_dir(&cluster.node(0).data_dir).expect("the data directory");
    let names: Vec<_> = entries
        .map(|entry| entry.expect("an entry").file_name())
        .collect();
    assert_eq!(names, ["lock"]);
}

#[tokio::test]
async fn a_backup_from_before_a_rekey_needs_the_previous_key() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    cluster.client().put("app", b"one").await.expect("a put");
    let (backup, config) = (file(&cluster, "backup"), text(&cluster.node(0).config));
    let status = cluster.client().seal_status().await.expect("the seal's status");
    let old_id = status.seal_key_id.expect("a seal key");
    assert!(cluster.succeed(&["backup", &backup]).contains(&old_id));
    assert_eq!(
        json_of(&cluster, &["backup", "verify", &backup])["seal_key_id"],
        *old_id
    );

    let (new_key, old_key) = (file(&cluster, "new.key"), file(&cluster, "old.key"));
    let generated = json_of(&cluster, &["seal", "generate-key", &new_key]);
    let new_id = generated["seal_key_id"].as_str().expect("an ID");
    let warning = stderr_of(&cluster, &["seal", "rekey", &new_key], 0);
    assert!(
        warning.contains("earlier backups") && warning.contains(&old_id),
        "{warning}"
    );
    let later = json_of(&cluster, &["backup", &file(&cluster, "later")]);
    assert_eq!(later["seal_key_id"], new_id);
    let configured = cluster.layout().seal_key();
    fs::rename(&configured, &old_key).expect("the old key is saved");
    fs::rename(&new_key, &configured).expect("the new key is installed");

    lose_node(&mut cluster).await;
    let restore = ["restore", &backup, "--config", &config];
    let error = stderr_of(&cluster, &restore, 5);
    assert!(error.contains(&old_id) && error.contains(new_id), "{error}");
    assert_nothing_restored(&cluster);

    // The key may arrive after the restore, unless it is needed to tell credentials apart.
    fs::remove_file(&configured).expect("the new key is removed");
    let error = stderr_of(&cluster, &[&restore[..], &["--revoke-credentials"]].concat(), 2);
    assert!(error.contains(&old_id), "{error}");
    assert_nothing_restored(&cluster);
    let warning = stderr_of(&cluster, &restore, 0);
    assert!(
        warning.contains("not verified") && warning.contains(&old_id),
        "{warning}"
    );
    fs::rename(&old_key, &configured).expect("the old key is installed");
    cluster.restart(0).await;
    let restored = cluster.client().get("app", None).await.expect("the secret");
    assert_eq!(*restored.value, b"one");
}

#[tokio::test]
async fn a_shamir_seal_is_compared_and_its_unseal_keys_are_verified() {
    let mut cluster = TestCluster::builder().nodes(1).with_shamir_seal().launch();
    let shares = cluster.unseal().await;
    let root_token = cluster.succeed(&["vault", "root-token"]);
    let root = Vault::with_token(&cluster, root_token.trim());
    let (expiring, _) = root
        .create_token(json!({"policies": ["default"], "ttl": "700h"}))
        .await;
    let (backup, config) = (file(&cluster, "backup"), text(&cluster.node(0).config));
    let backup_summary = json_of(&cluster, &["backup", &backup]);
    let id = backup_summary["seal_key_id"].as_str().expect("an ID");
    assert!(id.starts_with("shared-3-of-5-"), "{id}");
    lose_node(&mut cluster).await;

    // Neither type of seal can restore a backup of the other.
    let other = TestCluster::builder().nodes(1).start_only(&[]).launch();
    let other_config = text(&other.node(0).config);
    let error = stderr_of(&other, &["restore", &backup, "--config", &other_config], 5);
    assert!(error.contains(id) && error.contains("key file"), "{error}");
    assert_nothing_restored(&other);
    let by_key_file = conclave_testkit::repository().join("tests/released/format-1/backup");
    let by_key_file = by_key_file.to_str().expect("a path in UTF-8");
    let error = stderr_of(&cluster, &["restore", by_key_file, "--config", &config], 5);
    assert!(error.contains("seal.shares"), "{error}");

    let keys = file(&cluster, "unseal-keys");
    let revoking = ["restore", &backup, "--config", &config, "--revoke-credentials"];
    let with_keys = [&revoking[..], &["--unseal-keys", &keys]].concat();
    assert!(stderr_of(&cluster, &revoking, 2).contains("--unseal-keys"));
    let foreign = "ab".repeat(33);
    for (third, reason) in [
        (shares[0].as_str(), "needs 3 different unseal keys"),
        (foreign.as_str(), "unseal key 3 does not belong"),
        ("no key", "line 3 is not an unseal key"),
    ] {
        fs::write(&keys, format!("{}\n{}\n{third}\n", shares[0], shares[1])).expect("a file");
        let error = stderr_of(&cluster, &with_keys, 5);
        assert!(error.contains(reason), "{error}");
        assert_nothing_restored(&cluster);
    }
    fs::write(&keys, shares[1..].join("\n")).expect("a file");
    let restored = json_of(&cluster, &with_keys);
    assert_eq!(restored["seal_key_verified"], true);
    assert_eq!(restored["credentials"]["vault_token"]["kept"], 0);
    cluster.spawn(0);
    cluster.unseal().await;
    let root = Vault::with_token(&cluster, root_token.trim());
    root.get("auth/token/lookup-self").await.expect(403);

    // Keeping credentials needs no keys.
    lose_node(&mut cluster).await;
    let restored = json_of(
        &cluster,
        &["restore", &backup, "--config", &config, "--keep-credentials"],
    );
    assert_eq!(
        restored["credentials"]["with_expiry"],
        json!({"kept": 1, "revoked": 0})
    );
    cluster.spawn(0);
    cluster.unseal().await;
    let expiring = Vault::with_token(&cluster, expiring.token());
    expiring.get("auth/token/lookup-self").await.expect(200);
}
