//! Individual policy rules, and the built-in `default` policy.

use super::{assert_error, start, with_policy};
use conclave_testkit::setec::send;
use serde_json::json;

#[tokio::test]
async fn a_trailing_slash_does_not_delete_a_denied_namespace_or_mount() {
    let (_cluster, root) = start().await;
    let policy = r#"
        path "sys/*"               { capabilities = ["update", "delete", "sudo"] }
        path "sys/namespaces/keep" { capabilities = ["deny"] }
        path "sys/mounts/kv1"      { capabilities = ["deny"] }
    "#;
    let client = with_policy(&root, "operator", policy).await;
    root.post("sys/namespaces/keep", json!({})).await.expect(200);
    for path in ["sys/namespaces/keep", "sys/mounts/kv1"] {
        client.delete(&format!("{path}/")).await.expect(403);
        root.get(path).await.expect(200);
    }
    client.delete("sys/auth/jwt/").await.expect(204);
    let tuned = root
        .post("sys/mounts/kv1/tune/", json!({"description": "a"}))
        .await;
    assert_error(&tuned, 400, "cannot write to a path ending in '/'");
}

#[tokio::test]
async fn allowed_parameters_apply_to_each_item_of_a_list() {
    let (_cluster, root) = start().await;
    let policy = r#"path "auth/approle/role/*" {
        capabilities = ["create", "update"]
        allowed_parameters = { "token_policies" = ["app-*"] }
    }"#;
    let client = with_policy(&root, "roles", policy).await;
    for (policies, status) in [
        (json!(["app-a"]), 204),
        (json!("app-a, app-b"), 204),
        (json!(["app-a", "admin"]), 403),
        (json!("app-a,admin"), 403),
    ] {
        let response = client
            .post("auth/approle/role/web", json!({ "token_policies": policies }))
            .await;
        assert_eq!(response.status, status, "{policies}");
    }
    let role = root.get("auth/approle/role/web").await.expect(200).json();
    assert_eq!(role["data"]["token_policies"], json!(["app-a", "app-b"]));
}

#[tokio::test]
async fn denies_apply_to_lists_and_to_numbers_in_a_query() {
    let (_cluster, root) = start().await;
    for name in ["a/private/key", "a/public/key", "a/public/key"] {
        root.put(name, json!({"a": "b"})).await;
    }
    let policy = r#"
        path "secret/metadata/*"         { capabilities = ["list"] }
        path "secret/metadata/+/private" { capabilities = ["deny"] }
        path "secret/data/*"             { capabilities = ["read"] denied_parameters = { "version" = ["1"] } }
    "#;
    let client = with_policy(&root, "reader", policy).await;
    for (method, path, status) in [
        ("LIST", "secret/metadata/a/public", 200),
        ("LIST", "secret/metadata/a/private", 403),
        ("SCAN", "secret/metadata/a/private", 403),
        ("GET", "secret/data/a/public/key?version=2", 200),
        ("GET", "secret/data/a/public/key?version=01", 403),
    ] {
        assert_eq!(
            send(client.request(method, path)).await.status,
            status,
            "{method} {path}"
        );
    }
}

#[tokio::test]
async fn subscribe_and_recover_are_accepted_and_grant_nothing() {
    let (_cluster, root) = start().await;
    let policy = r#"
        path "secret/data/*"      { capabilities = ["read", "subscribe"] subscribe_event_types = ["*"] }
        path "secret/data/events" { capabilities = ["subscribe", "recover"] }
    "#;
    let client = with_policy(&root, "events", policy).await;
    for (name, status) in [("app", 200), ("events", 403)] {
        root.put(name, json!({"a": "b"})).await;
        client.get(&format!("secret/data/{name}")).await.expect(status);
    }
}

#[tokio::test]
async fn the_default_policy_allows_hashing_unless_it_was_replaced() {
    let (_cluster, root) = start().await;
    let (client, _) = root.create_token(json!({"policies": ["default"]})).await;
    let input = || json!({"input": "YQ=="});
    for path in ["sys/tools/hash", "sys/tools/hash/sha2-512"] {
        client.post(path, input()).await.expect(200);
    }
    let renewed = client.post("sys/renew", json!({"lease_id": "unknown"})).await;
    assert_error(&renewed, 400, "lease not found");

    root.write_policy("default", r#"path "cubbyhole/*" { capabilities = ["read"] }"#)
        .await;
    client.post("sys/tools/hash", input()).await.expect(403);
}
