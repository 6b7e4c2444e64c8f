//! Deleting, recovering and destroying keys.

use super::{assert_decrypts, encrypt};
use crate::engines::transit::{assert_rejected, call, read, start, text, token_with};
use conclave_testkit::{setec::send, vault::Vault};
use serde_json::json;

async fn delete(root: &Vault, key: &str) {
    call(
        root,
        &format!("keys/{key}/config"),
        json!({"deletion_allowed": true}),
    )
    .await;
    let response = root.delete(&format!("transit/keys/{key}")).await;
    assert!(response.status < 300, "{}", response.text());
}

#[tokio::test]
async fn a_deleted_key_is_recoverable_until_it_is_destroyed() {
    let (_cluster, root) = start(&[("a", json!({}))]).await;
    let ciphertext = encrypt(&root, "a").await;
    root.delete("transit/keys/a").await.expect(400);
    root.get("transit/deleted-keys?list=true").await.expect(404);
    delete(&root, "a").await;
    root.get("transit/keys/a").await.expect(404);
    root.delete("transit/keys/a").await.expect(400);
    assert_rejected(&root, "decrypt/a", json!({"ciphertext": ciphertext}), "not found").await;

    let key = call(&root, "keys/a", json!({"type": "ed25519"})).await;
    assert_eq!(key["latest_version"], 1);
    assert_rejected(
        &root,
        "deleted-keys/a/recover",
        json!({}),
        "another key has this name",
    )
    .await;
    delete(&root, "a").await;
    let deleted = read(&root, "deleted-keys/a").await;
    let listed = read(&root, "deleted-keys?list=true").await;
    assert_eq!(listed, json!({"keys": ["a"], "key_info": {"a": deleted}}));
    let [newer, older] = deleted["deleted_keys"].as_array().unwrap().as_slice() else {
        panic!("{deleted}");
    };
    assert_eq!(
        (text(&newer["type"]), text(&older["type"])),
        ("ed25519", "aes256-gcm96")
    );
    let time = |name: &str| text(&older[name]).parse::<jiff::Timestamp>().unwrap().as_second();
    assert_eq!(
        time("recoverable_until") - time("deletion_time"),
        7 * 24 * 60 * 60
    );

    root.delete("transit/deleted-keys/a").await.expect(400);
    call(&root, "deleted-keys/a/recover", json!({"id": older["id"]})).await;
    assert_decrypts(&root, "a", &ciphertext).await;
    for (deleted_key, status) in [(older, 400), (newer, 204)] {
        let path = format!("transit/deleted-keys/a?id={}", text(&deleted_key["id"]));
        root.delete(&path).await.expect(status);
    }
    root.get("transit/deleted-keys/a").await.expect(404);
    assert_decrypts(&root, "a", &ciphertext).await;
}

#[tokio::test]
async fn a_deny_on_a_key_outlasts_its_deletion() {
    let (_cluster, root) = start(&[("prod", json!({})), ("test", json!({}))]).await;
    let policy = r#"path "transit/*" { capabilities = ["read", "list", "update", "delete"] }
                    path "transit/keys/" { capabilities = ["deny"] }
                    path "transit/keys/prod" { capabilities = ["deny"] }"#;
    let token = token_with(&root, policy).await;
    delete(&root, "prod").await;
    delete(&root, "test").await;
    token.get("transit/deleted-keys?list=true").await.expect(403);
    token.get("transit/deleted-keys/prod").await.expect(403);
    token.delete("transit/deleted-keys/prod").await.expect(403);
    token
        .post("transit/deleted-keys/prod/recover", json!({}))
        .await
        .expect(403);
    token.delete("transit/deleted-keys/test").await.expect(204);
}

#[tokio::test]
async fn a_route_without_a_dry_run_rejects_one() {
    let (_cluster, root) = start(&[("a", json!({})), ("deleted", json!({}))]).await;
    call(&root, "keys/a/config", json!({"deletion_allowed": true})).await;
    delete(&root, "deleted").await;
    for (method, path) in [
        ("DELETE", "deleted-keys/deleted"),
        ("POST", "keys/a/rotate"),
        ("POST", "keys/a/import_version"),
        ("POST", "restore"),
        ("POST", "restore/a"),
        ("DELETE", "keys/a"),
    ] {
        for (query, body) in [("?dry_run=true", "{}"), ("", r#"{"dry_run": true}"#)] {
            let response = send(root.request(method, &format!("transit/{path}{query}")).body(body)).await;
            assert!(response.expect(400).text().contains("dry_run"), "{path}{query}");
        }
    }
    assert_eq!(read(&root, "keys/a").await["latest_version"], 1);
    read(&root, "deleted-keys/deleted").await;
}
