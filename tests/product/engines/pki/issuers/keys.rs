//! Importing and deleting keys, the atomicity of changes, and their audit entries.

use super::{foreign_root, joined, new_root, sign_with};
use crate::engines::pki::{assert_rejected, call, call_at, mount, new_csr, read, start, text, token_with};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests, setec::send, vault::Vault};
use futures::future::join_all;
use rcgen::KeyPair;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The IDs in the list `keys` or `issuers`.
async fn ids(vault: &Vault, list: &str) -> BTreeSet<String> {
    let keys = vault.get(&format!("pki/{list}?list=true")).await.json()["data"]["keys"].take();
    keys.as_array()
        .into_iter()
        .flatten()
        .map(|id| text(id).to_owned())
        .collect()
}

/// The ID, action and detail of each audit entry about a private key of any mount.
async fn key_entries(cluster: &TestCluster) -> Vec<(String, String, String)> {
    let entries = requests::audit(cluster).await.into_iter();
    let entries = entries.filter_map(|entry| {
        let (id, _) = entry.secret.as_deref()?.split_once('/')?;
        Some((id.to_owned(), entry.action, entry.detail.unwrap_or_default()))
    });
    entries.collect()
}

/// The IDs of the private keys that were stored and not deleted.
async fn stored_keys(cluster: &TestCluster) -> BTreeSet<String> {
    let mut stored = BTreeSet::new();
    for (id, action, _) in key_entries(cluster).await {
        match action.as_str() {
            "put" => stored.insert(id),
            "delete" => stored.remove(&id),
            _ => continue,
        };
    }
    stored
}

#[tokio::test]
async fn keys_and_issuers_find_each_other_in_any_order() {
    let (_cluster, root) = start().await;
    let (first, second) = (
        foreign_root(&root, "first").await,
        foreign_root(&root, "second").await,
    );
    let imported = call(
        &root,
        "issuers/import/cert",
        json!({"pem_bundle": first["certificate"]}),
    )
    .await;
    let issuer = text(&imported["imported_issuers"][0]);
    assert_eq!(read(&root, "config/issuers").await["default"], "");
    let key = call(
        &root,
        "keys/import",
        json!({"pem_bundle": first["private_key"], "key_name": "first"}),
    )
    .await;
    assert_eq!(read(&root, "config/issuers").await["default"], issuer);
    assert_eq!(read(&root, "key/first").await["key_id"], key["key_id"]);
    sign_with(&root, issuer, json!({})).await;
    let again = call(
        &root,
        "keys/import",
        json!({"pem_bundle": first["private_key"], "key_name": "again"}),
    )
    .await;
    assert_eq!(again, key);

    // A file from Windows, with text around its blocks.
    let parts = [
        &first["certificate"],
        &second["private_key"],
        &second["certificate"],
        &first["private_key"],
    ];
    let bundle = format!("\u{feff}subject=CA\n{}\n", joined(&parts)).replace('\n', "\r\n");
    for path in ["issuers/import/cert", "intermediate/set-signed"] {
        let body = json!({"pem_bundle": bundle, "certificate": bundle});
        assert_rejected(&root, path, body, "private keys found").await;
    }
    assert_rejected(&root, "keys/import", json!({"pem_bundle": bundle}), "single key").await;
    assert_rejected(
        &root,
        "config/ca",
        json!({"pem_bundle": "@ca.pem"}),
        "not its path",
    )
    .await;
    let imported = call(&root, "issuers/import/bundle", json!({"pem_bundle": bundle})).await;
    assert_eq!(imported["existing_issuers"], json!([issuer]));
    assert_eq!(imported["existing_keys"], json!([key["key_id"]]));
    let (second_issuer, second_key) = (
        text(&imported["imported_issuers"][0]),
        text(&imported["imported_keys"][0]),
    );
    assert_eq!(imported["mapping"][second_issuer], second_key);
    let repeated = call(&root, "config/ca", json!({"pem_bundle": bundle})).await;
    assert_eq!(
        (&repeated["imported_issuers"], &repeated["mapping"]),
        (&Value::Null, &imported["mapping"])
    );

    let key_path = format!("key/{second_key}");
    assert_rejected(&root, &key_path, json!({"key_name": "first"}), "already in use").await;
    call(&root, &key_path, json!({"key_name": "second"})).await;
    call(&root, "config/keys", json!({"default": "second"})).await;
    assert_eq!(
        call(&root, "intermediate/cross-sign", json!({})).await["key_id"],
        second_key
    );
    root.delete("pki/key/second").await.expect(400);
    root.delete(&format!("pki/issuer/{second_issuer}"))
        .await
        .expect(200);
    root.delete("pki/key/second").await.expect(200);
    root.get("pki/key/default").await.expect(404);
    root.delete("pki/key/second").await.expect(204);
}

#[tokio::test]
async fn signatures_and_exports_are_audited_and_deleted_keys_go() {
    let (cluster, root) = start().await;
    let internal = new_root(&root, "internal", json!({})).await;
    let exported = call(&root, "intermediate/generate/exported", json!({"key_type": "ec"})).await;
    let signed = call(
        &root,
        "root/sign-intermediate",
        json!({"csr": new_csr("Child CA", &[]).0}),
    )
    .await;
    let entries = key_entries(&cluster).await;
    let has_entry = |key: &Value, action: &str, words: &str| {
        let mut entries = entries.iter();
        entries.any(|entry| entry.0 == key["key_id"] && entry.1 == action && entry.2.contains(words))
    };
    assert!(
        has_entry(&internal, "use", text(&internal["serial_number"])),
        "{entries:?}"
    );
    assert!(
        has_entry(&internal, "use", text(&signed["serial_number"]))
            && has_entry(&internal, "use", "Child CA")
    );
    assert!(has_entry(&exported, "use", "certificate request") && has_entry(&exported, "get", "exported"));
    assert!(!has_entry(&internal, "get", ""));
    for certificate in [&internal, &signed] {
        let stored = read(&root, &format!("cert/{}", text(&certificate["serial_number"]))).await;
        assert_eq!(
            text(&stored["certificate"]).trim_end(),
            certificate["certificate"]
        );
    }

    assert_eq!(stored_keys(&cluster).await, ids(&root, "keys").await);
    root.delete("pki/root").await.expect(200);
    assert!(ids(&root, "issuers").await.is_empty() && ids(&root, "keys").await.is_empty());
    assert!(stored_keys(&cluster).await.is_empty());
    let details: Vec<String> = requests::audit(&cluster)
        .await
        .into_iter()
        .filter_map(|entry| entry.detail)
        .collect();
    assert!(
        details
            .iter()
            .any(|detail| detail == "all 1 issuers and 2 keys deleted in pki/"),
        "{details:?}"
    );

    // One request is one use, although it takes several commands.
    root.write_policy(
        "generate",
        r#"path "pki/root/generate/*" { capabilities = ["update"] }"#,
    )
    .await;
    let (once, _) = root
        .create_token(json!({"policies": ["generate"], "num_uses": 1}))
        .await;
    call(&once, "root/generate/exported", json!({"key_type": "ec"})).await;
    once.post("pki/root/generate/exported", json!({"key_type": "ec"}))
        .await
        .expect(403);
}

#[tokio::test]
async fn an_expiring_issuer_is_reported_until_it_is_retired() {
    let (cluster, root) = start().await;
    new_root(&root, "lasting", json!({})).await;
    new_root(
        &root,
        "ending",
        json!({"ttl": "1h", "not_before_duration": "100h"}),
    )
    .await;
    let expiring = async || {
        let url = format!("{}/conclave/v1/engine-certificates", cluster.api(0));
        let response = send(cluster.http(Some(&cluster.administrator())).get(url)).await;
        let issuers = response.expect(200).json()["expiring_issuers"].take();
        let issuers = issuers.as_array().expect("a list").iter();
        issuers
            .map(|issuer| text(&issuer["issuer"]).to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(expiring().await, ["ending"]);
    call(&root, "issuer/ending", json!({"usage": "crl-signing"})).await;
    assert!(expiring().await.is_empty());
}

#[tokio::test]
async fn nodes_that_race_keep_names_unique_and_lose_nothing() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    mount(&root, "pki").await;
    let foreign = foreign_root(&root, "foreign").await;
    let bundle = joined(&[&foreign["private_key"], &foreign["certificate"]]);
    root.delete("foreign/root").await.expect(200);
    let race = async |path: &str, body: Value| -> Vec<Value> {
        let attempts = (0..6).map(|index| {
            let (node, body) = (root.at(index % 3), body.clone());
            async move { node.post(path, body).await.json() }
        });
        join_all(attempts).await
    };
    let successes = |responses: &[Value]| {
        responses
            .iter()
            .filter(|response| response["errors"].is_null())
            .count()
    };

    let named = race(
        "pki/root/generate/internal",
        json!({"key_type": "ec", "issuer_name": "only"}),
    )
    .await;
    assert_eq!(successes(&named), 1, "{named:?}");
    assert_eq!(
        successes(&race("pki/root/rotate/internal", json!({"key_type": "ec"})).await),
        6
    );
    let imports = race("pki/config/ca", json!({"pem_bundle": bundle})).await;
    assert!(
        imports
            .iter()
            .all(|import| import["data"]["mapping"] == imports[0]["data"]["mapping"])
    );
    assert_eq!(successes(&imports), 6, "{imports:?}");

    assert_eq!(ids(&root, "issuers").await.len(), 8);
    let keys = ids(&root, "keys").await;
    assert_eq!((keys.len(), stored_keys(&cluster).await), (8, keys));
    for node in 0..3 {
        call_at(
            &root.at(node),
            "pki/issuer/next/sign-intermediate",
            json!({"csr": new_csr("CA", &[]).0}),
        )
        .await;
    }
}

#[tokio::test]
async fn an_interrupted_import_leaves_nothing() {
    // A caller can cause 20 audit entries in a burst, which is too few to store the bundle's keys.
    let builder = TestCluster::builder().nodes(1).with_faults();
    let mut cluster = builder
        .setting("limits.audit_records_per_day_per_principal", "200")
        .start()
        .await;
    let root = Vault::root(&cluster);
    mount(&root, "pki").await;
    let kept = new_root(&root, "kept", json!({})).await;
    let keys: Vec<String> = (0..30)
        .map(|_| KeyPair::generate().expect("a key").serialize_pem())
        .collect();
    let importer = token_with(&root, r#"path "pki/config/*" { capabilities = ["update"] }"#).await;
    // This leaves fewer keys than the job, which has the same limit, can delete in one run.
    for _ in 0..12 {
        call(&importer, "config/cluster", json!({})).await;
    }
    importer
        .post("pki/config/ca", json!({"pem_bundle": keys.concat()}))
        .await
        .expect(429);
    let listed = BTreeSet::from([text(&kept["key_id"]).to_owned()]);
    assert!(stored_keys(&cluster).await.len() > 1);

    cluster.stop(0).await;
    cluster.set_clock_offset_ms(0, 3 * 3_600_000);
    cluster.restart(0).await;
    // The job's first run can precede the new leader's clock, and then sees the state time. A write advances that.
    call(&Vault::root(&cluster), "config/cluster", json!({})).await;
    cluster.stop(0).await;
    cluster.restart(0).await;
    let root = Vault::root(&cluster);
    eventually("the job has run", TIMEOUT, async || {
        let metrics = requests::metrics(&cluster, 0).await;
        let name = r#"conclave_task_last_success_timestamp_seconds{task="pki-key-cleanup"} "#;
        let time = metrics.lines().find_map(|line| line.strip_prefix(name));
        time.filter(|time| *time != "0")
            .map(drop)
            .ok_or_else(|| "not yet".to_owned())
    })
    .await;
    assert_eq!(
        (&stored_keys(&cluster).await, &ids(&root, "keys").await),
        (&listed, &listed)
    );
    sign_with(&root, "kept", json!({})).await;
}
