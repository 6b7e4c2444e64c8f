//! Setting a mount's `repeated_read_window`: who may, what is rejected, and what the audit log says about it.

use conclave_testkit::{TestCluster, requests, vault::Vault};
use serde_json::{Value, json};

const MOUNTS: &str = r#"path "sys/*" { capabilities = ["create", "read", "update", "delete", "sudo"] }
    path "eu/sys/*" { capabilities = ["create", "read", "update"] }"#;
const AUDIT: &str = r#"path "sys/conclave/audit" { capabilities = ["read"] }"#;

fn setting(window: impl Into<Value>) -> Value {
    json!({"repeated_read_window": window.into()})
}

fn option(window: impl Into<Value>) -> Value {
    json!({"options": setting(window)})
}

async fn tuning(root: &Vault, mount: &str) -> Value {
    root.get(&format!("sys/mounts/{mount}/tune"))
        .await
        .expect(200)
        .json()["data"]
        .clone()
}

/// The outcome and detail of each entry about a window whose principal ends in `accessor`.
async fn changes(cluster: &TestCluster, accessor: &str) -> Vec<String> {
    let entries = requests::audit(cluster).await.into_iter();
    let entries = entries.filter(|entry| {
        entry
            .principal
            .as_ref()
            .is_some_and(|name| name.ends_with(accessor))
    });
    let lines = entries.map(|entry| format!("{}: {}", entry.outcome, entry.detail.unwrap_or_default()));
    lines
        .filter(|line| line.contains("repeated_read_window"))
        .collect()
}

#[tokio::test]
async fn a_longer_window_needs_audit_and_every_change_is_logged() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.write_policy("mounts", MOUNTS).await;
    root.write_policy("audit", AUDIT).await;
    let (operator, operator_accessor) = root.create_token(json!({"policies": ["mounts"]})).await;
    let (auditor, auditor_accessor) = root.create_token(json!({"policies": ["mounts", "audit"]})).await;
    let tune = "sys/mounts/kv/tune";

    let new_mount = json!({"type": "kv-v2", "config": setting("30s")});
    let denial = operator
        .post("sys/mounts/kv", new_mount.clone())
        .await
        .expect(403)
        .text();
    assert!(denial.contains("also needs `audit`"), "{denial}");
    root.get(tune).await.expect(400);
    auditor.post("sys/mounts/kv", new_mount).await.expect(204);
    for body in [setting(31), option("31s")] {
        operator.post(tune, body).await.expect(403);
    }
    // Terraform repeats every option with each change.
    for body in [
        json!({"description": "d"}),
        json!({"options": {"version": "2"}}),
        option("30s"),
    ] {
        operator.post(tune, body).await.expect(204);
        assert_eq!(tuning(&root, "kv").await["repeated_read_window"], 30);
    }
    operator.post(tune, setting("10s")).await.expect(204);
    assert_eq!(
        tuning(&root, "kv").await["options"]["repeated_read_window"],
        "10s"
    );
    operator.post(tune, option("")).await.expect(204);
    assert_eq!(tuning(&root, "kv").await.get("repeated_read_window"), None);
    operator.post(tune, setting("1s")).await.expect(403);
    auditor.post(tune, option("1m")).await.expect(204);
    assert_eq!(
        tuning(&root, "kv").await["options"],
        json!({"repeated_read_window": "1m", "version": "2"})
    );

    // The window stays with its secrets, and does not return with a restore, which needs only `operate`.
    operator
        .post("sys/remount", json!({"from": "kv", "to": "moved"}))
        .await
        .expect(200);
    operator
        .post("sys/mounts/kv", json!({"type": "kv"}))
        .await
        .expect(204);
    assert_eq!(tuning(&root, "moved").await["repeated_read_window"], 60);
    assert_eq!(tuning(&root, "kv").await.get("repeated_read_window"), None);
    operator.delete("sys/mounts/moved").await.expect(204);
    cluster.succeed(&["mount", "restore", "moved"]);
    let restored = tuning(&root, "moved").await;
    assert_eq!(restored.get("repeated_read_window"), None);
    assert_eq!(restored["options"]["repeated_read_window"], "0s");

    let denied = "denied: raising repeated_read_window for mount kv/";
    let shortened = "done: repeated_read_window changed from 30 s to 10 s for mount kv/";
    let turned_off = "done: repeated_read_window turned off for mount kv/";
    assert_eq!(
        changes(&cluster, &operator_accessor).await,
        [denied, denied, denied, shortened, turned_off, denied]
    );
    let turned_on =
        [30, 60].map(|window_s| format!("done: repeated_read_window turned on ({window_s} s) for mount kv/"));
    assert_eq!(changes(&cluster, &auditor_accessor).await, turned_on);
    assert_eq!(
        changes(&cluster, "").await.last(),
        Some(&turned_off.replace("kv/", "moved/"))
    );

    // A namespace's administrator cannot have `audit`, whatever their policies say.
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    let policy = json!({"policy": format!("{MOUNTS}\n{AUDIT}")});
    root.post("eu/sys/policies/acl/all", policy).await.expect(204);
    let created = root
        .post("eu/auth/token/create", json!({"policies": ["all"]}))
        .await
        .expect(200)
        .json();
    let administrator = root.with(created["auth"]["client_token"].as_str().expect("a token"));
    administrator
        .post("eu/sys/mounts/kv", json!({"type": "kv"}))
        .await
        .expect(204);
    administrator
        .post("eu/sys/mounts/kv/tune", setting("1s"))
        .await
        .expect(403);
    let denial = changes(&cluster, "").await.pop().expect("an entry");
    assert!(denial.starts_with(&format!("{denied} in eu~")), "{denial}");
    auditor
        .post("eu/sys/mounts/kv/tune", setting("1s"))
        .await
        .expect(204);
}

#[tokio::test]
async fn the_window_is_validated_and_shown() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let rejected = async |path: &str, body: Value, reason: &str| {
        let error = root.post(path, body.clone()).await.expect(400).text();
        assert!(error.contains(reason), "{path} {body}: {error}");
    };
    let tune = "sys/mounts/secret/tune";
    for window in [
        json!("301s"),
        json!("-1s"),
        json!("500ms"),
        json!("true"),
        json!(true),
    ] {
        rejected(tune, setting(window.clone()), "from 1s to 300s").await;
        rejected(tune, option(window), "from 1s to 300s").await;
    }
    rejected(
        tune,
        json!({"repeated_read_window": 1, "options": setting(2)}),
        "different value",
    )
    .await;
    rejected(tune, json!({"config": setting(1)}), "outside `config`").await;
    rejected(
        "sys/mounts/new",
        json!({"type": "kv", "repeated_read_window": 1}),
        "in `config`",
    )
    .await;
    for (path, body) in [
        (
            "sys/mounts/new",
            json!({"type": "transit", "options": setting(1)}),
        ),
        ("sys/auth/new", json!({"type": "userpass", "config": setting(1)})),
        ("sys/auth/token/tune", setting(1)),
        ("sys/mounts/cubbyhole/tune", setting(1)),
    ] {
        rejected(path, body, "only to KV mounts").await;
    }
    assert_eq!(changes(&cluster, "").await, [""; 0]);

    cluster.succeed(&["mount", "create", "hot", "--repeated-read-window", "1m"]);
    cluster.succeed(&["mount", "tune", "secret", "--repeated-read-window", "5s"]);
    cluster.succeed(&["mount", "create", "cold"]);
    let list = cluster.succeed(&["mount", "list"]);
    let counting = Vec::from_iter(list.lines().filter(|line| line.contains("counts repeated reads")));
    assert!(
        matches!(counting[..], [hot, default] if hot.contains("(60s)") && default.contains("(5s)")),
        "{list}"
    );
    assert!(
        cluster
            .succeed(&["mount", "show", "hot"])
            .contains("counted, in windows of 60s")
    );
    let table = root.get("sys/mounts").await.expect(200).json();
    assert_eq!(table["data"]["hot/"]["config"]["repeated_read_window"], 60);
    cluster.succeed(&["mount", "tune", "hot", "--repeated-read-window", "0"]);
    assert!(
        cluster
            .succeed(&["mount", "show", "hot"])
            .contains("each has an audit entry")
    );
}
