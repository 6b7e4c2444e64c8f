//! Managing ACL policies, and their survival of a restore.

use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    setec::{TestResponse, send},
    vault::Vault,
};
use serde_json::{Value, json};
use std::fs;

const TEXT: &str = "# Team A\r\npath \"secret/data/app\" {\n  capabilities = [\"read\"]\n}\n\n";

#[tokio::test]
async fn policies_are_written_read_listed_and_deleted() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let data = |response: TestResponse| response.expect(200).json()["data"].clone();
    let listed = async |path: &str| data(send(root.request("LIST", path)).await)["keys"].clone();

    assert_eq!(listed("sys/policies/acl").await, json!(["default", "root"]));
    root.get("sys/policies/acl/app").await.expect(404);
    root.write_policy("app", TEXT).await;
    root.write_policy("team/b", TEXT).await;
    let app = data(root.get("sys/policies/acl/app").await);
    assert_eq!((&app["name"], &app["version"]), (&json!("app"), &json!(1)));
    assert_eq!(app["policy"], TEXT, "it reads back byte for byte");
    assert!(app["modified"].is_string() && app["expiration"].is_null());
    assert_eq!(
        listed("sys/policies/acl").await,
        json!(["app", "default", "team/b", "root"])
    );
    assert_eq!(listed("sys/policies/acl/team").await, json!(["team/b"]));

    root.delete("sys/policies/acl/app").await.expect(204);
    root.delete("sys/policies/acl/app").await.expect(204);
    root.get("sys/policies/acl/app").await.expect(404);

    // Policy changes are audited.
    let log = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(log.contains("vault policy team/b"), "{log}");
}

#[tokio::test]
async fn a_prefix_selects_stored_and_built_in_policies() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for name in ["dba", "dev", "team", "team-a", "team-b", "teams"] {
        let path = format!("sys/policies/acl/{name}");
        root.post(&path, json!({ "policy": TEXT })).await.expect(204);
    }
    let list =
        async |prefix: &str| send(root.request("LIST", &format!("sys/policies/acl?prefix={prefix}"))).await;
    for (prefix, names) in [
        ("team-", json!(["team-a", "team-b"])),
        ("d", json!(["dba", "default", "dev"])),
        ("r", json!(["root"])),
    ] {
        assert_eq!(list(prefix).await.expect(200).json()["data"]["keys"], names);
    }
    list("x").await.expect(404);
}

#[tokio::test]
async fn an_expired_policy_leaves_the_list_without_a_write() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (name, ttl) in [("lasting", "1h"), ("brief", "2s")] {
        let body = json!({ "policy": TEXT, "ttl": ttl });
        root.post(&format!("sys/policies/acl/{name}"), body)
            .await
            .expect(204);
    }
    eventually("the policy is not listed", TIMEOUT, async || {
        let response = send(root.request("LIST", "sys/policies/acl")).await;
        let names = response.expect(200).json()["data"]["keys"].clone();
        match names == json!(["default", "lasting", "root"]) {
            true => Ok(()),
            false => Err(names.to_string()),
        }
    })
    .await;
}

#[tokio::test]
async fn an_invalid_policy_request_changes_nothing() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let data = |response: TestResponse| response.expect(200).json()["data"].clone();
    root.write_policy("app", TEXT).await;
    let app = data(root.get("sys/policies/acl/app").await);

    // A syntax error is reported with its position, and changes nothing.
    let faulty = json!({"policy": "path \"a\" {\n  capabilities = [\"fly\"]\n}"});
    let refused = root.post("sys/policies/acl/app", faulty).await;
    assert_error(&refused, "line 2, column ");
    assert_error(
        &root.post("sys/policies/acl/app", json!({})).await,
        "'policy' parameter not supplied or empty",
    );
    for name in ["root", "response-wrapping"] {
        let path = format!("sys/policies/acl/{name}");
        assert_error(
            &root.post(&path, json!({ "policy": TEXT })).await,
            "cannot update",
        );
        assert_error(&root.delete(&path).await, "cannot delete");
    }
    assert_error(
        &root.delete("sys/policies/acl/default").await,
        "cannot delete default policy",
    );
    assert_eq!(data(root.get("sys/policies/acl/app").await), app);
}

#[tokio::test]
async fn policies_support_check_and_set_and_patches() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let data = |response: TestResponse| response.expect(200).json()["data"].clone();
    root.write_policy("app", TEXT).await;

    let strict = json!({"policy": TEXT, "cas": 1, "cas_required": true});
    root.post("sys/policies/acl/app", strict.clone())
        .await
        .expect(204);
    assert_error(
        &root.post("sys/policies/acl/app", strict).await,
        "did not match the current version",
    );
    assert_error(
        &root.post("sys/policies/acl/app", json!({ "policy": TEXT })).await,
        "check-and-set parameter required",
    );
    root.patch("sys/policies/acl/app", json!({"cas_required": false}))
        .await
        .expect(204);
    let app = data(root.get("sys/policies/acl/app").await);
    assert_eq!((&app["version"], &app["policy"]), (&json!(3), &json!(TEXT)));
    root.patch("sys/policies/acl/nowhere", json!({}))
        .await
        .expect(404);
}

#[tokio::test]
async fn policy_names_are_lowercased_and_the_old_path_works() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);

    let warned = root
        .post("sys/policies/acl/Other", json!({ "policy": TEXT }))
        .await
        .expect(200)
        .json();
    assert_eq!(warned["warnings"], json!(["policy name was converted to other"]));
    root.post("sys/policy/old", json!({ "rules": TEXT }))
        .await
        .expect(200);
    let old = root.get("sys/policy/old").await.expect(200).json();
    assert_eq!(
        (&old["rules"], &old["data"]["rules"]),
        (&json!(TEXT), &json!(TEXT))
    );
    let names = root.get("sys/policy").await.expect(200).json();
    assert_eq!(names["policies"], names["data"]["keys"]);
}

#[tokio::test]
async fn a_deny_covers_every_spelling_of_a_policy_name() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.write_policy("team/b", TEXT).await;
    let all_but_one = r#"
        path "sys/policies/acl/*" { capabilities = ["read", "update", "delete"] }
        path "sys/policies/acl/team/b" { capabilities = ["deny"] }"#;
    root.write_policy("most", all_but_one).await;
    let (most, _) = root.create_token(json!({"policies": ["most"]})).await;
    most.write_policy("some", TEXT).await;
    for path in [
        "sys/policies/acl/team/b",
        "sys/policies/acl/Team/B",
        "sys/policies/acl/team/b%20",
    ] {
        most.get(path).await.expect(403);
        most.post(path, json!({ "policy": TEXT })).await.expect(403);
        most.delete(path).await.expect(403);
    }
}

#[tokio::test]
async fn capabilities_are_those_of_the_token_that_is_asked_about() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.write_policy("app", TEXT).await;
    let (app, accessor) = root.create_token(json!({"policies": ["app"]})).await;
    let capabilities = async |vault: &Vault, path: &str, body: Value| {
        let response = vault.post(&format!("sys/{path}"), body).await;
        response.expect(200).json()["data"].clone()
    };
    let path = json!({"path": "secret/data/app"});
    let reads = json!({"secret/data/app": ["read"], "capabilities": ["read"]});
    assert_eq!(capabilities(&app, "capabilities-self", path.clone()).await, reads);
    let by_token = json!({"token": app.token(), "paths": ["secret/data/app"]});
    assert_eq!(capabilities(&root, "capabilities", by_token).await, reads);
    let by_accessor = json!({"accessor": accessor, "paths": "secret/data/app,sys/mounts"});
    let both = json!({"secret/data/app": ["read"], "sys/mounts": ["deny"]});
    assert_eq!(
        capabilities(&root, "capabilities-accessor", by_accessor).await,
        both
    );
    assert_eq!(
        capabilities(&root, "capabilities-self", path.clone()).await["capabilities"],
        json!(["root"])
    );

    assert_error(
        &app.post("sys/capabilities-self", json!({})).await,
        "paths must be supplied",
    );
    let unknown = json!({"token": "s.unknown", "paths": ["a"]});
    assert_error(&root.post("sys/capabilities", unknown).await, "invalid token");
    app.post("sys/capabilities", path).await.expect(403);
}

#[tokio::test]
async fn a_restored_cluster_has_its_policies() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    Vault::root(&cluster).write_policy("app", TEXT).await;
    let backup = cluster.path().join("backup");
    let backup = backup.to_str().expect("a path in UTF-8");
    cluster.succeed(&["backup", backup]);
    let keys = cluster.succeed(&["audit", "key"]);
    let key = keys.lines().next().expect("the log's key");
    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster
        .node(0)
        .config
        .to_str()
        .expect("a path in UTF-8")
        .to_owned();
    cluster.succeed(&["restore", backup, "--key", key, "--config", &config]);
    cluster.restart(0).await;
    let root = Vault::root(&cluster);
    let app = root.get("sys/policies/acl/app").await.expect(200).json();
    assert_eq!(app["data"]["policy"], TEXT);
    // The policy's encryption is bound to its revision, which must continue after the restore.
    root.write_policy("app", "path \"a\" {}").await;
}

#[track_caller]
fn assert_error(response: &TestResponse, words: &str) {
    assert_eq!(response.status, 400, "{}", response.text());
    assert!(response.text().contains(words), "{}", response.text());
}
