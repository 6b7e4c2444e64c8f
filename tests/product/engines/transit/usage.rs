//! `keys/NAME/usage`, and the warnings before a version is retired.

use super::{call, read, start, text, token_with};
use conclave_proto::messages::AuditLimit;
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests::metric, vault::Vault};
use serde_json::{Value, json};

/// The warnings of a successful write.
async fn warnings(vault: &Vault, path: &str, body: Value) -> Vec<String> {
    let response = vault.post(&format!("transit/{path}"), body).await;
    if response.status == 204 {
        return Vec::new();
    }
    serde_json::from_value::<Option<_>>(response.expect(200).json()["warnings"].take())
        .expect("a list")
        .unwrap_or_default()
}

#[track_caller]
fn assert_starts(warnings: &[String], starts: &[&str]) {
    let matches = |(warning, start): (&String, &&str)| warning.starts_with(start);
    assert!(
        warnings.len() == starts.len() && warnings.iter().zip(starts).all(matches),
        "{warnings:?}"
    );
}

#[tokio::test]
async fn a_use_on_another_node_is_reported_immediately_and_after_its_crash() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/mounts/transit", json!({"type": "transit"}))
        .await
        .expect(204);
    call(&root, "keys/orders", json!({})).await;
    call(&root, "keys/orders/rotate", json!({})).await;
    let retire = json!({"min_decryption_version": 2, "dry_run": true});
    assert_starts(&warnings(&root, "keys/orders/config", retire.clone()).await, &[]);

    let leader = cluster.leader().await;
    let old_version = json!({"plaintext": "aGk=", "key_version": 1});
    call(&root.at(leader), "encrypt/orders", old_version).await;
    let other = root.at((leader + 1) % 3);
    let expected = ["version 1 is in use: its last use was encrypt by "];
    assert_starts(
        &warnings(&other, "keys/orders/config", retire.clone()).await,
        &expected,
    );

    cluster.kill(leader).await;
    eventually("the next leader stores the count", TIMEOUT, async || {
        let count = metric(&cluster, (leader + 1) % 3, "conclave_key_encryptions_max").await;
        (count == 1.0).then_some(()).ok_or(count.to_string())
    })
    .await;
    assert_starts(&warnings(&other, "keys/orders/config", retire).await, &expected);
    let usage = read(&other, "keys/orders/usage").await;
    assert_eq!(usage["versions"][0]["state"], "unused", "{usage}");
    assert_eq!(usage["versions"][1]["encryptions"], 1, "{usage}");
}

#[tokio::test]
async fn encryptions_and_callers_survive_a_crash_and_the_audit_log() {
    let (mut cluster, root) = start(&[("orders", json!({})), ("signer", json!({"type": "ed25519"}))]).await;
    let (app, accessor) = root.create_token(json!({"display_name": "web"})).await;
    let item = json!({"plaintext": "aGk="});
    let ciphertext = call(&app, "encrypt/orders", item.clone()).await["ciphertext"].take();
    call(&app, "encrypt/orders", json!({"batch_input": vec![item; 9]})).await;
    call(&app, "datakey/wrapped/orders", json!({})).await;
    // The rotation ends the windows, so that their counts are logged.
    call(&root, "keys/orders/rotate", json!({})).await;
    eventually("the counts are logged", TIMEOUT, async || {
        let usage = read(&root, "keys/orders/usage?version=1").await;
        (usage["versions"][0]["encryptions"] == 11)
            .then_some(())
            .ok_or(usage.to_string())
    })
    .await;
    let item = json!({"ciphertext": ciphertext});
    call(&app, "decrypt/orders", item.clone()).await;
    call(&app, "rewrap/orders", json!({"batch_input": vec![item; 7]})).await;
    let items = metric(&cluster, 0, r#"conclave_key_items_total{operation="encrypt"}"#).await;
    assert_eq!(items, 10.0);
    // The gauge leaves out version 1, which no longer encrypts.
    eventually("the counts are stored", TIMEOUT, async || {
        let count = metric(&cluster, 0, "conclave_key_encryptions_max").await;
        (count == 7.0).then_some(()).ok_or(count.to_string())
    })
    .await;
    cluster.kill(0).await;
    cluster.restart(0).await;

    let limit = AuditLimit {
        limit_bytes: Some(64 * 1024),
        ..AuditLimit::default()
    };
    cluster.client().set_audit_limit(&limit).await.expect("a limit");
    let root = Vault::root(&cluster);
    root.put("filler", json!({"a": "b"})).await;
    eventually("the uses are pruned", TIMEOUT, async || {
        for _ in 0..100 {
            root.fields("filler").await;
        }
        let entries = cluster.succeed(&["--json", "audit", "list", "--action", "use"]);
        (!entries.contains("decrypt")).then_some(()).ok_or(entries)
    })
    .await;
    let usage = read(&root, "keys/orders/usage").await;
    let (new, old) = (&usage["versions"][0], &usage["versions"][1]);
    assert_eq!(
        (&new["encryptions"], &old["encryptions"]),
        (&json!(7), &json!(11)),
        "{usage}"
    );
    assert_eq!(
        (&old["state"], &old["backed_up"]),
        (&json!("in_use"), &json!(false))
    );
    let callers = old["callers"].as_array().expect("a list");
    let operations: Vec<&str> = callers.iter().map(|caller| text(&caller["operation"])).collect();
    assert_eq!(operations, ["rewrap from", "decrypt", "datakey", "encrypt"]);
    assert!(
        text(&callers[0]["caller"]).ends_with(&format!("web/{}", &accessor[..8])),
        "{usage}"
    );
    assert_eq!(callers[0]["address"], "127.0.0.1");

    assert_eq!(
        read(&root, "keys/signer/usage").await["versions"][0]["encryptions"],
        Value::Null
    );
    for (path, status) in [
        ("orders/usage?version=3", 404),
        ("orders/usage?version=x", 400),
        ("none/usage", 404),
    ] {
        root.get(&format!("transit/keys/{path}")).await.expect(status);
    }
}

#[tokio::test]
async fn reading_all_keys_does_not_reveal_their_callers() {
    let (_cluster, root) = start(&[("orders", json!({}))]).await;
    call(&root, "encrypt/orders", json!({"plaintext": "aGk="})).await;
    for (path, capabilities, is_hidden) in [
        ("keys/*", r#"["read"]"#, true),
        ("keys/*", r#"["read", "update"]"#, false),
        ("keys/+/usage", r#"["read"]"#, false),
        ("keys/orders/usage", r#"["read"]"#, false),
    ] {
        let policy = format!(r#"path "transit/{path}" {{ capabilities = {capabilities} }}"#);
        let usage = read(&token_with(&root, &policy).await, "keys/orders/usage").await;
        let last_use = &usage["versions"][0]["callers"][0];
        assert_eq!(last_use["operation"], "encrypt");
        for member in ["caller", "address"] {
            assert_eq!(last_use[member] == "hidden", is_hidden, "{policy}: {usage}");
        }
    }
}

#[tokio::test]
async fn a_recovered_key_has_the_counts_that_were_logged_after_its_deletion() {
    let (cluster, root) = start(&[("orders", json!({}))]).await;
    call(&root, "keys/orders/config", json!({"deletion_allowed": true})).await;
    for _ in 0..3 {
        call(&root, "encrypt/orders", json!({"plaintext": "aGk="})).await;
    }
    root.delete("transit/keys/orders").await.expect(200);
    eventually("the count is logged", TIMEOUT, async || {
        let entries = cluster.succeed(&["audit", "list", "--action", "use"]);
        entries
            .contains("counts earlier calls")
            .then_some(())
            .ok_or(entries)
    })
    .await;
    call(&root, "deleted-keys/orders/recover", json!({})).await;
    let usage = read(&root, "keys/orders/usage").await;
    assert_eq!(usage["versions"][0]["encryptions"], 3, "{usage}");
}

#[tokio::test]
async fn the_commands_of_an_administrator_are_one_caller() {
    let (cluster, root) = start(&[("orders", json!({}))]).await;
    let file = cluster.node(0).config.display().to_string();
    for _ in 0..2 {
        cluster.succeed(&["transit", "encrypt", "orders", "--file", &file]);
    }
    let usage = read(&root, "keys/orders/usage").await;
    let callers = usage["versions"][0]["callers"].as_array().expect("a list");
    assert_eq!(callers.len(), 1, "{usage}");
    assert!(!text(&callers[0]["caller"]).starts_with("token:"), "{usage}");
}

#[tokio::test]
async fn retiring_a_version_warns_and_names_callers_only_to_readers_of_the_usage() {
    let settings = json!({"exportable": true, "allow_plaintext_backup": true});
    let (_cluster, root) = start(&[("orders", settings)]).await;
    call(&root, "encrypt/orders", json!({"plaintext": "aGk="})).await;
    call(&root, "keys/orders/rotate", json!({})).await;
    let config = "keys/orders/config";
    let stop_encrypting = json!({"min_encryption_version": 2, "dry_run": true});
    assert_starts(&warnings(&root, config, stop_encrypting.clone()).await, &[]);
    call(&root, "hmac/orders", json!({"input": "aGk=", "key_version": 1})).await;
    let owner = token_with(
        &root,
        r#"path "transit/keys/orders/*" { capabilities = ["update"] }"#,
    )
    .await;
    let expected = ["version 1 is in use: a caller chose it over a newer one"];
    assert_starts(&warnings(&owner, config, stop_encrypting).await, &expected);

    let backup = read(&root, "backup/orders").await["backup"].take();
    let retire = json!({"min_decryption_version": 2, "min_encryption_version": 2, "deletion_allowed": true});
    let anonymous = ["version 1 is in use: its last use was hmac at "];
    assert_starts(&warnings(&owner, config, retire).await, &anonymous);
    let trim = json!({"min_available_version": 2, "dry_run": true});
    let named = ["version 1 is in use: its last use was hmac by "];
    assert_starts(&warnings(&root, "keys/orders/trim", trim).await, &named);

    call(&root, "encrypt/orders", json!({"plaintext": "aGk="})).await;
    let restore = json!({"backup": backup, "force": true});
    assert_starts(
        &warnings(&root, "restore/orders", restore).await,
        &["version 2 is in use"],
    );

    // What was done with the restored key before is unknown.
    let version = read(&root, "keys/orders/usage").await["versions"][0].take();
    assert_eq!(
        (&version["state"], &version["encryptions_complete"]),
        (&json!("unknown"), &json!(false))
    );
    call(&root, config, json!({"deletion_allowed": true})).await;
    let deletion = root.delete("transit/keys/orders").await.expect(200).json();
    let warning = text(&deletion["warnings"][1]);
    assert!(
        warning.starts_with("version 1 may be in use") && warning.ends_with("imported"),
        "{deletion}"
    );
}

#[tokio::test]
async fn exports_are_uses_and_child_tokens_are_named_after_their_creator() {
    let settings = json!({"exportable": true, "allow_plaintext_backup": true});
    let (_cluster, root) = start(&[("disk", settings)]).await;
    call(&root, "keys/disk/rotate", json!({})).await;
    read(&root, "backup/disk").await;
    root.write_policy("ci", r#"path "*" { capabilities = ["read", "update"] }"#)
        .await;
    root.post("auth/token/roles/ci", json!({})).await.expect(204);
    let response = root
        .post("auth/token/create/ci", json!({"policies": ["ci"]}))
        .await;
    let pipeline = root.with(text(&response.expect(200).json()["auth"]["client_token"]));
    for parameters in [json!({}), json!({"display_name": "job"})] {
        for _ in 0..2 {
            let (child, _) = pipeline.create_token(parameters.clone()).await;
            read(&child, "export/encryption-key/disk/1").await;
        }
    }
    let usage = read(&root, "keys/disk/usage").await;
    assert_eq!(usage["versions"][0]["state"], "unused", "{usage}");
    let callers = usage["versions"][1]["callers"].as_array().expect("a list");
    let names: Vec<&str> = callers.iter().map(|caller| text(&caller["caller"])).collect();
    assert_eq!(names, ["token:token-job via role:ci", "role:ci"]);
    let retire = json!({"min_decryption_version": 2, "dry_run": true});
    let expected = ["version 1 is in use: its last use was export by "];
    assert_starts(&warnings(&root, "keys/disk/config", retire).await, &expected);
}
