//! On routes about secrets, a token gets the decision of the equivalent KV request.

use super::{Bearer, WILDCARDS, one_node};
use conclave_client::ClientError;
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::{Value, json};

/// `x` in base64.
const VALUE: &str = "eA==";

fn rule(path: &str, capabilities: &str, constraints: &str) -> String {
    let capabilities: Vec<&str> = capabilities.split(' ').collect();
    format!("path {path:?} {{\n capabilities = {capabilities:?}\n {constraints}\n}}\n")
}

async fn listed(bearer: &Bearer) -> Vec<String> {
    let secrets = bearer.client.list().await.expect("a listing");
    secrets.into_iter().map(|secret| secret.name).collect()
}

/// Asks both APIs about a secret of their own, with two versions. Returns the operations that are allowed.
async fn allowed_operations(cluster: &TestCluster, bearer: &Bearer, directory: &str) -> Vec<&'static str> {
    let [kv, setec] = ["kv", "setec"].map(|api| format!("{directory}/{api}"));
    for name in [&kv, &setec] {
        for value in [b"1", b"2"] {
            cluster.client().put(name, value).await.expect("a put");
        }
    }
    let data = json!({"data": {"value": "x"}});
    let mut allowed = Vec::new();
    for (operation, (method, path, kv_body), (route, body)) in [
        (
            "get",
            ("GET", format!("data/{kv}"), Value::Null),
            ("get", json!({"Name": setec})),
        ),
        (
            "poll",
            ("GET", format!("data/{kv}"), Value::Null),
            (
                "get",
                json!({"Name": setec, "Version": 1, "UpdateIfChanged": true}),
            ),
        ),
        (
            "get-2",
            ("GET", format!("data/{kv}?version=2"), Value::Null),
            ("get", json!({"Name": setec, "Version": 2})),
        ),
        (
            "info",
            ("GET", format!("metadata/{kv}"), Value::Null),
            ("info", json!({"Name": setec})),
        ),
        (
            "update",
            ("POST", format!("data/{kv}"), data.clone()),
            ("put", json!({"Name": setec, "Value": VALUE})),
        ),
        (
            "create",
            ("POST", format!("data/{kv}-new"), data.clone()),
            ("put", json!({"Name": format!("{setec}-new"), "Value": VALUE})),
        ),
        (
            "create-version",
            ("POST", format!("data/{kv}"), data.clone()),
            (
                "create-version",
                json!({"Name": setec, "Version": 10, "Value": VALUE}),
            ),
        ),
        (
            "add-version",
            ("POST", format!("data/{kv}"), data.clone()),
            (
                "secrets/create-version",
                json!({"secret": setec, "version": 11, "activate": false, "value": VALUE}),
            ),
        ),
        (
            "destroy",
            ("POST", format!("destroy/{kv}"), json!({"versions": [2]})),
            ("delete-version", json!({"Name": setec, "Version": 2})),
        ),
        (
            "delete",
            ("DELETE", format!("metadata/{kv}"), Value::Null),
            ("delete", json!({"Name": setec})),
        ),
        (
            "native-delete",
            ("DELETE", format!("metadata/{kv}"), Value::Null),
            ("secrets/delete", json!({"secret": setec})),
        ),
    ] {
        let path = format!("secret/{path}");
        let by_kv = match method {
            "GET" => bearer.vault.get(&path).await,
            "DELETE" => bearer.vault.delete(&path).await,
            _ => bearer.vault.post(&path, kv_body).await,
        };
        let by_conclave = match route.contains('/') {
            true => bearer.call(route, &body).await,
            false => bearer.setec(route, &body).await,
        };
        let statuses = [by_kv.status, by_conclave.status];
        if statuses != [403, 403] {
            assert!(
                statuses.iter().all(|status| *status < 400),
                "{directory} {operation}: {statuses:?}"
            );
            allowed.push(operation);
        }
    }
    allowed
}

#[tokio::test]
async fn each_operation_gets_the_decision_of_its_kv_request() {
    let cluster = one_node().await;
    let data = |capabilities: &str, constraints: &str| rule("secret/data/*", capabilities, constraints);
    let updates = ["update", "create-version", "add-version"];
    let cases: [(String, &[&str]); 12] = [
        (rule("other/*", "read", ""), &[]),
        (data("read", ""), &["get", "poll", "get-2"]),
        (
            data("read", r#"denied_parameters = { "version" = [] }"#),
            &["get", "poll"],
        ),
        (data("read", r#"required_parameters = ["version"]"#), &["get-2"]),
        (data("read", r#"min_wrapping_ttl = "1m""#), &[]),
        (data("create", ""), &["create"]),
        (data("update delete", ""), &updates),
        (data("create update", r#"required_parameters = ["options"]"#), &[]),
        (rule("secret/metadata/*", "read", ""), &["info"]),
        (
            rule("secret/metadata/*", "delete", ""),
            &["delete", "native-delete"],
        ),
        (rule("secret/destroy/*", "update", ""), &["destroy"]),
        (rule("secret/*", "read", "") + &data("deny", ""), &["info"]),
    ];
    for (number, (policy, expected)) in cases.iter().enumerate() {
        let name = format!("case-{number}");
        let bearer = Bearer::with_policy(&cluster, &name, policy).await;
        assert_eq!(
            allowed_operations(&cluster, &bearer, &name).await,
            *expected,
            "{policy}"
        );
    }
}

#[tokio::test]
async fn activating_needs_what_a_rollback_needs() {
    let cluster = one_node().await;
    for value in [b"1", b"2"] {
        cluster.client().put("db", value).await.expect("a put");
    }
    for (capabilities, constraints, is_allowed) in [
        ("read", "", false),
        ("update", "", false),
        ("read update", r#"denied_parameters = { "data" = [] }"#, false),
        ("read update", "", true),
    ] {
        let bearer =
            Bearer::with_policy(&cluster, "db", &rule("secret/data/db", capabilities, constraints)).await;
        assert_eq!(
            bearer.client.activate("db", 2).await.is_ok(),
            is_allowed,
            "{capabilities} {constraints}"
        );
    }
}

#[tokio::test]
async fn an_import_needs_every_write_on_the_secret() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    for (path, version) in [("team/sys/mounts/kv", "2"), ("sys/mounts/old", "1")] {
        let mount = json!({"type": "kv", "options": {"version": version}});
        root.post(path, mount).await.expect(204);
    }
    let import = |mount: &str| json!({"mount": mount, "secret": "db", "active": 1, "versions": [{"version": 1, "value": VALUE}]});
    let all = rule("team/kv/*", "create update", "");
    let mut insufficient: Vec<String> = ["data", "metadata", "delete", "undelete", "destroy"]
        .map(|route| all.clone() + &rule(&format!("team/kv/{route}/db"), "read", ""))
        .into();
    insufficient.push(rule(
        "team/kv/*",
        "create update",
        r#"denied_parameters = { "max_versions" = [] }"#,
    ));
    for policy in &insufficient {
        let bearer = Bearer::with_policy(&cluster, "importer", policy).await;
        assert_eq!(
            bearer.call("secrets/import", &import("team/kv")).await.status,
            403,
            "{policy}"
        );
    }
    let bearer = Bearer::with_policy(&cluster, "importer", &(all + &rule("old/db", "create", ""))).await;
    bearer
        .call("secrets/import", &import("team/kv"))
        .await
        .expect(200);
    root.get("team/kv/data/db").await.expect(200);
    let unversioned = json!({"mount": "old", "secret": "db", "versions": [{"value": VALUE}]});
    for status in [200, 403] {
        bearer.call("secrets/import", &unversioned).await.expect(status);
    }
    for mount in ["secret", "absent"] {
        bearer.call("secrets/import", &import(mount)).await.expect(403);
    }
}

#[tokio::test]
async fn a_listing_shows_what_the_token_can_list_and_describe() {
    let cluster = one_node().await;
    for name in ["app/a", "app/hidden", "app/deep/b", "unlisted/c", "top"] {
        cluster.client().put(name, b"value").await.expect("a put");
    }
    let policy = rule("secret/metadata/app/*", "read list", "")
        + &rule("secret/metadata/app/hidden", "deny", "")
        + &rule("secret/metadata/unlisted/*", "read", "");
    let bearer = Bearer::with_policy(&cluster, "lister", &policy).await;
    assert_eq!(listed(&bearer).await, ["app/a", "app/deep/b"]);
    let everything = Bearer::with_policy(&cluster, "everything", WILDCARDS).await;
    assert_eq!(listed(&everything).await.len(), 5);
}

#[tokio::test]
async fn policies_apply_to_the_path_of_a_moved_default_mount() {
    let cluster = one_node().await;
    cluster.client().put("db", b"value").await.expect("a put");
    let old = Bearer::with_policy(&cluster, "old", &rule("secret/*", "read list", "")).await;
    let new = Bearer::with_policy(&cluster, "new", &rule("moved/*", "read list", "")).await;
    old.client.get("db", None).await.expect("a get");
    let remount = json!({"from": "secret", "to": "moved"});
    Vault::root(&cluster)
        .post("sys/remount", remount)
        .await
        .expect(200);
    assert!(matches!(
        old.client.get("db", None).await,
        Err(ClientError::Denied(_))
    ));
    assert!(matches!(old.client.list().await, Err(ClientError::Denied(_))));
    new.client.get("db", None).await.expect("a get");
    assert_eq!(listed(&new).await, ["db"]);
}

#[tokio::test]
async fn polls_spend_uses_and_odd_names_are_denied() {
    let cluster = one_node().await;
    cluster.client().put("app/db", b"value").await.expect("a put");
    let reader = Bearer::with_policy(&cluster, "reader", &rule("secret/data/app/*", "read", "")).await;
    // No KV request names this secret.
    reader
        .setec("get", &json!({"Name": "app/../db"}))
        .await
        .expect(403);

    let twice = Bearer::create(&cluster, json!({"policies": ["reader"], "num_uses": 2})).await;
    let poll = json!({"Name": "app/db", "Version": 1, "UpdateIfChanged": true});
    for status in [304, 304, 403] {
        twice.setec("get", &poll).await.expect(status);
    }
}
