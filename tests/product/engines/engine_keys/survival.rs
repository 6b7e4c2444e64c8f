//! Keys survive changes of their mount, a rotation of the keyring, and a backup and restore.

use super::{decrypts, encrypt, file, mount_with_key, text};
use conclave_testkit::{TestCluster, programs::json_lines, vault::Vault};
use serde_json::json;
use std::fs;

#[tokio::test]
async fn a_key_follows_its_mount_and_stays_in_its_namespace() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    mount_with_key(&root, "").await;
    mount_with_key(&root, "team/").await;
    let ciphertext = encrypt(&root, "team/transit").await;
    assert!(!decrypts(&root, "transit", &ciphertext).await);

    root.post("team/sys/remount", json!({"from": "transit", "to": "moved"}))
        .await
        .expect(200);
    assert!(decrypts(&root, "team/moved", &ciphertext).await);
    assert!(!decrypts(&root, "team/transit", &ciphertext).await);

    // A later mount at the same path does not see the key.
    let mounts = root.get("team/sys/mounts").await.expect(200).json();
    let accessor = text(&mounts["data"]["moved/"]["accessor"]);
    root.delete("team/sys/mounts/moved").await.expect(204);
    root.post("team/sys/mounts/moved", json!({"type": "transit"}))
        .await
        .expect(204);
    assert!(!decrypts(&root, "team/moved", &ciphertext).await);
    root.delete("team/sys/mounts/moved").await.expect(204);

    // Searches cover a disabled mount with keys, also without its path.
    for selection in [
        &["--namespace", "team"][..],
        &["--all-mounts", "--secret", "orders/*"],
    ] {
        let list = ["--json", "audit", "list", "--action", "use"];
        let entries = cluster.succeed(&[&list, selection].concat());
        assert!(entries.contains(&accessor), "{selection:?}: {entries}");
    }

    cluster.succeed(&["seal", "rotate", "--after-leak", "--wait"]);
    cluster.succeed(&["mount", "restore", &accessor]);
    assert!(decrypts(&root, "team/moved", &ciphertext).await);
}

#[tokio::test]
async fn a_restore_has_the_keys_of_its_backup_and_reuses_no_lost_version() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    mount_with_key(&root, "").await;
    let backed_up = encrypt(&root, "transit").await;
    root.post("transit/keys/old", json!({})).await.expect(200);
    root.post("transit/keys/old/config", json!({"deletion_allowed": true}))
        .await
        .expect(200);
    root.delete("transit/keys/old").await;
    root.get("transit/keys/old").await.expect(404);
    let (backup, log_key) = (file(&cluster, "backup"), cluster.succeed(&["audit", "key"]));
    cluster.succeed(&["backup", &backup]);
    cluster.succeed(&["backup", "verify", &backup, "--key", &log_key]);
    root.post("transit/keys/orders/rotate", json!({}))
        .await
        .expect(200);
    let lost = encrypt(&root, "transit").await;
    assert!(lost.starts_with("vault:v2:"), "{lost}");

    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster.node(0).config.to_string_lossy().into_owned();
    cluster.succeed(&["restore", &backup, "--config", &config]);
    cluster.restart(0).await;
    let root = Vault::root(&cluster);
    assert!(decrypts(&root, "transit", &backed_up).await);
    assert!(!decrypts(&root, "transit", &lost).await);

    let rotate = async |name: &str| {
        let response = root.post(&format!("transit/keys/{name}/rotate"), json!({})).await;
        response.expect(200).json()["data"]["latest_version"]
            .as_u64()
            .expect("a version")
    };
    let jumped = rotate("orders").await;
    assert!(jumped > 1_700_000_000, "{jumped}");
    assert_eq!(rotate("orders").await, jumped + 1);
    let ciphertext = encrypt(&root, "transit").await;
    assert!(
        ciphertext.starts_with(&format!("vault:v{}:", jumped + 1)),
        "{ciphertext}"
    );
    assert!(decrypts(&root, "transit", &ciphertext).await && decrypts(&root, "transit", &backed_up).await);

    // A deleted key may have lost versions too, but a new one has not.
    let recovery = root.post("transit/deleted-keys/old/recover", json!({})).await;
    assert!(recovery.status < 300, "{}", recovery.text());
    assert_eq!(rotate("old").await, jumped);
    root.post("transit/keys/new", json!({})).await.expect(200);
    assert_eq!(rotate("new").await, 2);
}

#[tokio::test]
async fn a_limited_token_spends_one_use_per_request() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    mount_with_key(&root, "").await;
    root.write_policy(
        "keys",
        r#"path "transit/*" { capabilities = ["read", "update"] }"#,
    )
    .await;
    let (limited, _) = root
        .create_token(json!({"policies": ["keys"], "num_uses": 4}))
        .await;
    limited.get("transit/keys/orders").await.expect(200);
    limited
        .post("transit/keys/orders/rotate", json!({}))
        .await
        .expect(200);
    limited
        .get("transit/export/encryption-key/orders")
        .await
        .expect(200);
    limited
        .post("transit/keys/last", json!({"type": "ed25519"}))
        .await
        .expect(200);
    limited.get("transit/keys/orders").await.expect(403);
}

/// Released verifiers reject a bundle if a leaf has an action that they do not know.
#[tokio::test]
async fn the_leaf_of_a_use_says_get_and_its_details_prove_the_use() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    mount_with_key(&root, "").await;
    encrypt(&root, "transit").await;
    root.get("transit/export/encryption-key/orders").await.expect(200);
    let (bundle, log_key) = (file(&cluster, "bundle"), cluster.succeed(&["audit", "key"]));
    cluster.succeed(&["audit", "export", "--action", "use", "-o", &bundle]);
    cluster.succeed(&["audit", "verify", &bundle, "--key", &log_key]);
    let lines = fs::read_to_string(&bundle).expect("the bundle");
    assert!(
        lines.contains("key_use") && !lines.contains(r#""use""#),
        "{lines}"
    );
    let entries = json_lines(&cluster.run(&["--json", "audit", "show", &bundle]));
    let actions: Vec<String> = entries.iter().map(|entry| text(&entry["action"])).collect();
    assert_eq!(actions, ["use", "get"]);
}
