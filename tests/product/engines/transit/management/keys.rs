//! Creating, configuring, rotating and trimming keys.

use super::{PLAINTEXT, assert_decrypts, audit_details, encrypt, numbers};
use crate::engines::transit::{assert_rejected, call, read, start, text, token_with};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use conclave_testkit::{TIMEOUT, eventually, vault::Vault};
use futures::future::join_all;
use serde_json::{Value, json};

#[tokio::test]
async fn a_key_is_created_once_with_the_requested_settings() {
    let (_cluster, root) = start(&[]).await;
    // What Terraform sends, with a name that must not count.
    let mut key = call(
        &root,
        "keys/plain",
        json!({"key_size": 0, "context": "", "name": "other"}),
    )
    .await;
    assert!(key["keys"].take()["1"].is_u64());
    let defaults = json!({
        "allow_plaintext_backup": false, "auto_rotate_period": 0, "deletion_allowed": false, "derived": false,
        "exportable": false, "imported_key": false, "keys": null, "latest_version": 1, "log_every_use": false,
        "min_available_version": 0, "min_decryption_version": 1, "min_encryption_version": 0, "name": "plain",
        "supports_decryption": true, "supports_derivation": true, "supports_encryption": true,
        "supports_signing": false, "type": "aes256-gcm96",
    });
    assert_eq!(key, defaults);
    let again = root
        .post("transit/keys/plain", json!({"type": "ed25519"}))
        .await
        .expect(200)
        .json();
    assert_eq!(again["data"]["type"], "aes256-gcm96");
    assert!(text(&again["warnings"][0]).contains("was not changed"));

    call(
        &root,
        "keys/mac",
        json!({"type": "hmac", "key_size": 48, "exportable": true}),
    )
    .await;
    let exported = read(&root, "export/hmac-key/mac").await;
    assert_eq!(STANDARD.decode(text(&exported["keys"]["1"])).unwrap().len(), 48);
    call(
        &root,
        "keys/same",
        json!({"derived": true, "convergent_encryption": true}),
    )
    .await;
    let input = json!({"plaintext": PLAINTEXT, "context": "YQ=="});
    assert_eq!(
        call(&root, "encrypt/same", input.clone()).await,
        call(&root, "encrypt/same", input).await
    );

    let key = call(&root, "keys/Signer", json!({"type": "ed25519", "derived": true})).await;
    assert_eq!(key["keys"]["1"]["public_key"], "");
    let signed = call(
        &root,
        "sign/Signer",
        json!({"input": PLAINTEXT, "context": "YQ=="}),
    )
    .await;
    let key = read(&root, "keys/Signer?context=YQ==").await;
    assert_eq!(&key["keys"]["1"]["public_key"], &signed["public_key"]);

    for (body, message) in [
        (json!({"type": "aes256-cmac"}), "Enterprise"),
        (json!({"type": "ml-dsa", "parameter_set": "44"}), "Enterprise"),
        (json!({"type": "hmac"}), "key_size"),
        (json!({"key_size": -1}), "key_size"),
        (json!({"convergent_encryption": true}), "requires derivation"),
        (json!({"auto_rotate_period": "59m"}), "at least an hour"),
    ] {
        assert_rejected(&root, "keys/bad", body, message).await;
    }
    assert_rejected(&root, "keys/a%20b", json!({}), "a key's name").await;
    root.get("transit/keys/signer").await.expect(404);
    assert_eq!(
        read(&root, "keys?list=true").await["keys"],
        json!(["Signer", "mac", "plain", "same"])
    );
    assert_eq!(
        read(&root, "keys/?list=true&after=mac&limit=1").await["keys"],
        json!(["plain"])
    );
}

#[tokio::test]
async fn versions_are_retired_and_then_trimmed() {
    let (cluster, root) = start(&[("a", json!({}))]).await;
    let first = encrypt(&root, "a").await;
    join_all((0..3).map(|_| call(&root, "keys/a/rotate", Value::Null))).await;
    assert_eq!(numbers(&read(&root, "keys/a").await), ["1", "2", "3", "4"]);

    let dry_run = json!({"min_decryption_version": 2, "dry_run": true});
    assert!(root.post("transit/keys/a/config", dry_run).await.status < 300);
    assert_rejected(
        &root,
        "keys/a/config?dry_run=true",
        json!({"min_decryption_version": 2}),
        "dry_run",
    )
    .await;
    assert_decrypts(&root, "a", &first).await;
    call(&root, "keys/a/config", json!({"min_decryption_version": 2})).await;
    let key = call(&root, "keys/a/config", json!({"min_decryption_version": null})).await;
    assert_eq!(numbers(&key), ["2", "3", "4"]);
    assert_rejected(&root, "decrypt/a", json!({"ciphertext": first}), "too old").await;
    call(&root, "keys/a/config", json!({"min_decryption_version": 0})).await;
    assert_decrypts(&root, "a", &first).await;

    assert_rejected(
        &root,
        "keys/a/trim",
        json!({"min_available_version": 1}),
        "is not set",
    )
    .await;
    call(
        &root,
        "keys/a/config",
        json!({"min_decryption_version": 3, "min_encryption_version": 4}),
    )
    .await;
    assert_rejected(
        &root,
        "encrypt/a",
        json!({"plaintext": PLAINTEXT, "key_version": 3}),
        "",
    )
    .await;
    let dry_run = json!({"min_available_version": 3, "dry_run": true});
    assert!(root.post("transit/keys/a/trim", dry_run).await.status < 300);
    let key = call(&root, "keys/a/trim", json!({"min_available_version": 2})).await;
    assert_eq!(key["min_available_version"], 2);
    for (path, body, message) in [
        ("trim", json!({}), "missing"),
        ("trim", json!({"min_available_version": 1}), "decremented"),
        (
            "trim",
            json!({"min_available_version": 4}),
            "minimum decryption version",
        ),
        (
            "config",
            json!({"min_decryption_version": 1}),
            "min available version",
        ),
        (
            "config",
            json!({"min_decryption_version": 5}),
            "latest key version is 4",
        ),
        ("config", json!({"min_encryption_version": -1}), "negative"),
        (
            "config",
            json!({"min_encryption_version": 2, "exportable": true}),
            "greater than or equal",
        ),
    ] {
        assert_rejected(&root, &format!("keys/a/{path}"), body, message).await;
    }
    assert_eq!(read(&root, "keys/a").await, key);
    let changes = audit_details(&cluster, "a", "configure", "done").await;
    let expected = "key settings changed: min_decryption_version=3, min_encryption_version=4";
    assert!(changes.iter().any(|detail| detail == expected), "{changes:?}");
}

#[tokio::test]
async fn a_key_can_log_every_use() {
    let (cluster, root) = start(&[("a", json!({"log_every_use": true})), ("b", json!({}))]).await;
    call(&root, "keys/b/config", json!({"log_every_use": true})).await;
    for key in ["a", "b"] {
        for _ in 0..3 {
            encrypt(&root, key).await;
        }
        assert_eq!(audit_details(&cluster, key, "use", "done").await.len(), 3);
    }
}

#[tokio::test]
async fn only_create_lets_an_encryption_create_its_key() {
    let (_cluster, root) = start(&[]).await;
    let policy = r#"
        path "transit/keys/*" { capabilities = ["update"] }
        path "transit/encrypt/*" { capabilities = ["update"] }
        path "transit/encrypt/new-*" { capabilities = ["create"] }"#;
    let (client, input) = (token_with(&root, policy).await, json!({"plaintext": PLAINTEXT}));
    client.post("transit/encrypt/a", input.clone()).await.expect(403);
    call(&client, "keys/a", json!({})).await;
    encrypt(&client, "a").await;
    encrypt(&client, "new-b").await;
    client
        .post("transit/encrypt/new-b", input.clone())
        .await
        .expect(403);

    call(&root, "config/keys", json!({"disable_upsert": true})).await;
    call(&root, "cache-config", json!({"size": 500})).await;
    assert_eq!(read(&root, "config/keys").await, json!({"disable_upsert": true}));
    assert_rejected(&client, "encrypt/new-c", input, "encryption key not found").await;
    assert_eq!(read(&root, "keys?list=true").await["keys"], json!(["a", "new-b"]));
}

#[tokio::test]
async fn an_overdue_key_is_rotated_once() {
    let settings = json!({"exportable": true, "allow_plaintext_backup": true, "auto_rotate_period": "1h"});
    let (mut cluster, root) = start(&[("recent", settings)]).await;
    let backup = STANDARD
        .decode(text(&read(&root, "backup/recent").await["backup"]))
        .unwrap();
    let mut backup: Value = serde_json::from_slice(&backup).unwrap();
    backup["policy"]["keys"]["1"]["time"] = json!("2020-01-01T00:00:00Z");
    let body = json!({"backup": STANDARD.encode(backup.to_string())});
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    root.post("team/sys/mounts/transit", json!({"type": "transit"}))
        .await
        .expect(204);
    for path in ["transit/restore/manual", "team/transit/restore/overdue"] {
        root.post(path, body.clone()).await.expect(204);
    }
    call(&root, "keys/manual/config", json!({"auto_rotate_period": 0})).await;

    // The job runs when a node starts. It visits the root namespace first.
    cluster.stop(0).await;
    cluster.restart(0).await;
    let root = Vault::root(&cluster);
    eventually("the key is rotated", TIMEOUT, async || {
        let response = root.get("team/transit/keys/overdue").await;
        let is_rotated = response.status == 200 && response.json()["data"]["latest_version"] == 2;
        is_rotated.then_some(()).ok_or_else(|| response.text())
    })
    .await;
    for key in ["recent", "manual"] {
        assert_eq!(read(&root, &format!("keys/{key}")).await["latest_version"], 1);
    }
    assert_eq!(audit_details(&cluster, "overdue", "put", "done").await.len(), 2);
}
