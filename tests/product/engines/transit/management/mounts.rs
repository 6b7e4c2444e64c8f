//! The settings of a mount, and what happens to its keys when it is moved or removed.

use super::{assert_decrypts, encrypt};
use crate::engines::transit::{assert_rejected, call, read, start};
use serde_json::json;

#[tokio::test]
async fn terraform_can_set_the_cache_size_and_reload_the_mount() {
    let (_cluster, root) = start(&[]).await;
    assert_eq!(read(&root, "cache-config").await, json!({"size": 0}));
    assert_rejected(&root, "cache-config", json!({"size": 5}), "size must be").await;
    call(&root, "cache-config", json!({"size": 500})).await;
    assert_eq!(read(&root, "cache-config").await, json!({"size": 500}));
    for (body, status) in [
        (json!({"mounts": ["transit/"]}), 200),
        (json!({"plugin": "transit", "scope": "global"}), 202),
        (json!({"mounts": ["missing/"]}), 400),
        (json!({}), 400),
    ] {
        root.post("sys/plugins/reload/backend", body).await.expect(status);
    }
}

#[tokio::test]
async fn keys_follow_their_mount() {
    let (cluster, root) = start(&[("a", json!({}))]).await;
    let ciphertext = encrypt(&root, "a").await;
    let mount = root
        .get("sys/internal/ui/mounts/transit/keys/a")
        .await
        .expect(200)
        .json();
    assert_eq!(mount["data"]["type"], "transit");

    root.post("sys/remount", json!({"from": "transit", "to": "moved"}))
        .await
        .expect(200);
    root.post("sys/mounts/transit", json!({"type": "transit"}))
        .await
        .expect(204);
    root.get("transit/keys/a").await.expect(404);
    root.delete("sys/mounts/moved").await.expect(204);
    root.get("moved/keys/a").await.expect(404);
    root.delete("sys/mounts/transit").await.expect(204);

    cluster.succeed(&["mount", "restore", "moved"]);
    root.post("sys/remount", json!({"from": "moved", "to": "transit"}))
        .await
        .expect(200);
    assert_decrypts(&root, "a", &ciphertext).await;
}
