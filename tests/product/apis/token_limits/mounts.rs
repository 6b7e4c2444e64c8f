//! Each setting of a mount is enforced, stored or rejected.

use super::start;
use serde_json::{Value, json};

#[tokio::test]
async fn mount_settings_are_stored_or_rejected() {
    let (_cluster, root) = start().await;
    let data = async |path: &str| root.get(path).await.expect(200).json()["data"].clone();
    assert_eq!(
        data("sys/auth").await["token/"]["description"],
        "token based credentials"
    );
    for (path, mount) in data("sys/mounts").await.as_object().expect("an object") {
        assert_ne!(mount["description"], "", "{path}");
    }
    // Vault's CLI sends `null`.
    let mount = json!({"type": "approle", "options": null, "config": {"Max_Lease_TTL": "1h"}});
    root.post("sys/auth/a", mount).await.expect(204);
    assert_eq!(data("sys/auth/a").await["options"], Value::Null);
    assert_eq!(data("sys/auth/a/tune").await["max_lease_ttl"], 3_600);

    for name in ["allowed_managed_keys", "delegated_auth_accessors"] {
        root.post("sys/auth/a/tune", json!({ name: ["x"] }))
            .await
            .expect(204);
        assert_eq!(data("sys/auth/a/tune").await[name], json!(["x"]));
    }
    for (name, value) in [
        ("identity_token_key", json!("mine")),
        ("plugin_version", json!("v9.9.9")),
        ("user_lockout_config", json!({"lockout_threshold": "many"})),
        ("max_lease_ttl", json!("9999999h")),
    ] {
        let setting = json!({ name: value });
        let enable = json!({"type": "approle", "config": setting});
        for (path, body) in [("sys/auth/b", enable), ("sys/auth/a/tune", setting)] {
            let error = root.post(path, body).await.expect(400).text();
            assert!(error.contains(name), "{error}");
        }
    }
    for (path, misplaced) in [
        ("sys/auth/b", json!({"type": "approle", "max_lease_ttl": "5m"})),
        ("sys/auth/a/tune", json!({"config": {"max_lease_ttl": "5m"}})),
    ] {
        let error = root.post(path, misplaced).await.expect(400).text();
        assert!(error.contains("`config`"), "{error}");
    }
    root.get("sys/auth/b").await.expect(400);
}

#[tokio::test]
async fn a_trimmed_path_is_authorized_as_it_is_written() {
    let (_cluster, root) = start().await;
    root.post("sys/mounts/kv", json!({"type": "kv"}))
        .await
        .expect(204);
    let policy = r#"
        path "kv/*" { capabilities = ["create", "update"] }
        path "kv/denied" { capabilities = ["deny"] }"#;
    root.write_policy("writer", policy).await;
    let (writer, _) = root.create_token(json!({"policies": ["writer"]})).await;
    let value = json!({"a": "b"});
    writer.post("kv/allowed/", value.clone()).await.expect(400);

    let trim = json!({"trim_request_trailing_slashes": true});
    root.post("sys/mounts/kv/tune", trim).await.expect(204);
    writer.post("kv/allowed/", value.clone()).await.expect(204);
    writer.post("kv/denied/", value.clone()).await.expect(403);
    assert_eq!(root.get("kv/allowed").await.expect(200).json()["data"], value);
    root.get("kv/denied").await.expect(404);
}
