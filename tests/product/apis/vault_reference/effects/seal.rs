//! Tests that the fields of `sys/rekey` take effect.

use super::{read, write};
use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::{Value, json};

/// Starts one node with a Shamir seal. Returns it with a client that has the root token, and its unseal keys.
async fn start() -> (TestCluster, Vault, Vec<String>) {
    let cluster = TestCluster::builder().nodes(1).with_shamir_seal().launch();
    let keys = cluster.unseal().await;
    let root = Vault::root(&cluster);
    (cluster, root, keys)
}

#[tokio::test]
async fn a_cancellation_with_a_nonce_cancels_only_that_rekey() {
    let (_cluster, root, _) = start().await;
    let begun = write(
        &root,
        "sys/rekey/init",
        json!({"secret_shares": 1, "secret_threshold": 1}),
    )
    .await;
    for (nonce, status, is_started) in [(json!("other"), 400, true), (begun["nonce"].clone(), 204, false)] {
        let request = root
            .request("DELETE", "sys/rekey/init")
            .body(json!({"nonce": nonce}).to_string());
        send(request).await.expect(status);
        assert_eq!(
            root.get("sys/rekey/init").await.expect(200).json()["started"],
            is_started
        );
    }
}

#[tokio::test]
async fn a_rekey_after_a_leak_also_rotates_the_data_key() {
    let (_cluster, root, old_keys) = start().await;
    let mut keys = json!(old_keys);
    for is_after_leak in [false, true] {
        let term = read(&root, "sys/key-status").await["term"].clone();
        let body = json!({"secret_shares": 3, "secret_threshold": 3, "require_verification": true, "after_leak": is_after_leak});
        let begun = write(&root, "sys/rekey/init", body).await;
        let issued = enter_three(&root, "sys/rekey/update", &keys, &begun["nonce"]).await;
        keys = issued["keys"].clone();
        assert_eq!(
            enter_three(&root, "sys/rekey/verify", &keys, &issued["verification_nonce"]).await["complete"],
            true
        );
        assert_eq!(read(&root, "sys/key-status").await["term"] != term, is_after_leak);
    }
}

/// Enters the first three keys and returns the last response. A key with another nonce is rejected.
async fn enter_three(root: &Vault, path: &str, keys: &Value, nonce: &Value) -> Value {
    root.post(path, json!({"key": keys[0], "nonce": "other"}))
        .await
        .expect(400);
    for index in [0, 1] {
        write(root, path, json!({"key": keys[index], "nonce": nonce})).await;
    }
    write(root, path, json!({"key": keys[2], "nonce": nonce})).await
}
