//! A native route gives a token nothing that the rules of KV withhold.

use super::{Bearer, one_node};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;

const READ_UPDATE: &str = r#"path "+/data/*" { capabilities = ["read", "update"] }"#;

/// A cluster in which `secret/` and `kv/` each have `db` with two versions.
async fn cluster_with_versions() -> (TestCluster, Vault) {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    root.post("sys/mounts/kv", json!({"type": "kv-v2"}))
        .await
        .expect(204);
    for path in ["secret/data/db", "kv/data/db"] {
        for pin in ["4711", "0815"] {
            root.post(path, json!({"data": {"pin": pin}})).await.expect(200);
        }
    }
    (cluster, root)
}

async fn require_cas(root: &Vault, path: &str) {
    let response = root.post(path, json!({"cas_required": true})).await;
    assert!(response.status < 300, "{path}");
}

#[tokio::test]
async fn activate_obeys_check_and_set() {
    let (cluster, root) = cluster_with_versions().await;
    let bearer = Bearer::with_policy(&cluster, "app", READ_UPDATE).await;
    for (mount, rule) in [("secret", "secret/metadata/db"), ("kv", "kv/config")] {
        require_cas(&root, rule).await;
        for (cas, status, active) in [
            (None, 409, 2),
            (Some(0), 409, 2),
            (Some(1), 409, 2),
            (Some(2), 200, 1),
        ] {
            let mut request = json!({"location": {"mount": mount}, "secret": "db", "version": 1});
            if let Some(cas) = cas {
                request["cas"] = json!(cas);
            }
            bearer.call("store/activate", &request).await.expect(status);
            let secret = root.get(&format!("{mount}/data/db")).await.expect(200).json();
            assert_eq!(secret["data"]["metadata"]["version"], active, "{mount} {cas:?}");
        }
    }
    let request = json!({"Name": "db", "Version": 2});
    bearer.setec("activate", &request).await.expect(400);
}

#[tokio::test]
async fn the_default_mounts_rules_apply_only_with_apply_to_setec() {
    let (cluster, root) = cluster_with_versions().await;
    let bearer = Bearer::with_policy(&cluster, "app", READ_UPDATE).await;
    require_cas(&root, "secret/config").await;
    let requests = [
        ("store/activate", json!({"secret": "db", "version": 1})),
        ("store/put", json!({"secret": "db", "value": "eA=="})),
    ];
    for (route, request) in &requests {
        bearer.call(route, request).await.expect(200);
    }
    root.post("secret/config", json!({"apply_to_setec": true}))
        .await
        .expect(204);
    for (route, request) in &requests {
        bearer.call(route, request).await.expect(409);
    }
}

#[tokio::test]
async fn the_cli_sends_check_and_set_to_activate() {
    let (cluster, root) = cluster_with_versions().await;
    let bearer = Bearer::with_policy(&cluster, "app", READ_UPDATE).await;
    for mount in ["secret", "kv"] {
        require_cas(&root, &format!("{mount}/metadata/db")).await;
        for (token, arguments, succeeds, active) in [
            (bearer.vault.token(), &["activate", "db", "1"][..], true, 1),
            (
                bearer.vault.token(),
                &["activate", "db", "2", "--cas", "2"],
                false,
                1,
            ),
            (
                bearer.vault.token(),
                &["activate", "db", "2", "--cas", "1"],
                true,
                2,
            ),
            (root.token(), &["rollback", "db"], true, 1),
            (root.token(), &["activate", "db", "2"], true, 2),
        ] {
            let mut command = cluster.command();
            command.env("CONCLAVE_TOKEN", token).args(arguments);
            if mount != "secret" {
                command.args(["--mount", mount]);
            }
            let output = command.output().expect("it runs");
            assert_eq!(output.status.success(), succeeds, "{arguments:?}: {output:?}");
            let secret = root.get(&format!("{mount}/data/db")).await.expect(200).json();
            assert_eq!(secret["data"]["metadata"]["version"], active, "{arguments:?}");
        }
    }
}

#[tokio::test]
async fn an_import_confirms_no_guess_without_read() {
    let (cluster, root) = cluster_with_versions().await;
    root.post("sys/mounts/old", json!({"type": "kv"}))
        .await
        .expect(204);
    root.post("old/db", json!({"pin": "4711"})).await.expect(204);
    for (capabilities, status) in [
        (r#""create", "update""#, 403),
        (r#""create", "update", "read""#, 200),
    ] {
        let policy = format!(r#"path "*" {{ capabilities = [{capabilities}] }}"#);
        let bearer = Bearer::with_policy(&cluster, "importer", &policy).await;
        for (guess, is_dry_run) in [("0000", true), ("4711", true), ("0000", false)] {
            let value = STANDARD.encode(json!({"pin": guess}).to_string());
            for (mount, version) in [("secret", Some(1)), ("old", None)] {
                let versions = json!([{"version": version, "value": value}]);
                let request =
                    json!({"mount": mount, "secret": "db", "dry_run": is_dry_run, "versions": versions});
                let text = bearer
                    .call("secrets/import", &request)
                    .await
                    .expect(status)
                    .text();
                assert!(!text.contains("create-version"), "{text}");
            }
        }
    }
}

#[tokio::test]
async fn a_token_cannot_use_up_the_version_numbers() {
    let (cluster, root) = cluster_with_versions().await;
    let policy = r#"path "secret/*" { capabilities = ["create", "read", "update"] }"#;
    let bearer = Bearer::with_policy(&cluster, "writer", policy).await;
    let request =
        |version: u32| json!({"secret": "db", "version": version, "value": "eA==", "activate": true});
    for route in ["store/create-version", "secrets/create-version"] {
        let response = bearer.call(route, &request(u32::MAX)).await.expect(400);
        assert!(response.text().contains("only a root token"), "{route}");
    }
    let by_setec = json!({"Name": "db", "Version": u32::MAX, "Value": "eA=="});
    bearer.setec("create-version", &by_setec).await.expect(400);
    let import = json!({"secret": "new", "versions": [{"version": u32::MAX, "value": "eA=="}]});
    bearer.call("secrets/import", &import).await.expect(400);

    bearer
        .call("store/create-version", &request(2_000_000_000))
        .await
        .expect(200);
    assert_eq!(root.put("db", json!({"pin": "next"})).await, 2_000_000_001);
    let root = Bearer::new(&cluster, root.token());
    root.call("store/create-version", &request(u32::MAX))
        .await
        .expect(200);
}
