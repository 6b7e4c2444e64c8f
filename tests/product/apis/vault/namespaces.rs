//! Tokens and policies in namespaces. They apply in their namespace and its children, and nowhere else.

use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::json;

#[tokio::test]
async fn a_token_works_in_its_namespace_and_below_it() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    for namespace in ["team", "other"] {
        root.post(&format!("sys/namespaces/{namespace}"), json!({}))
            .await
            .expect(200);
    }
    root.post("team/sys/namespaces/app", json!({})).await.expect(200);
    for (node, namespace) in ["", "team/", "team/app/", "other/"].into_iter().enumerate() {
        let at = root.at(node % 3);
        at.post(&format!("{namespace}sys/mounts/kv"), json!({"type": "kv"}))
            .await
            .expect(204);
        at.post(&format!("{namespace}kv/a"), json!({"in": namespace}))
            .await
            .expect(204);
    }
    // A policy's paths are relative to its namespace, and can reach child namespaces.
    let text = r#"path "kv/*" { capabilities = ["read"] } path "app/kv/*" { capabilities = ["read"] }"#;
    root.post("team/sys/policies/acl/reader", json!({ "policy": text }))
        .await
        .expect(204);
    root.get("sys/policies/acl/reader").await.expect(404);

    let body = json!({"policies": ["reader"], "ttl": "1h"});
    let response = root
        .at(1)
        .post("team/auth/token/create", body)
        .await
        .expect(200)
        .json();
    let token = response["auth"]["client_token"].as_str().expect("a token");
    for node in 0..cluster.len() {
        let reader = root.with(token).at(node);
        for (path, status) in [
            ("team/kv/a", 200),
            ("team/app/kv/a", 200),
            ("team/auth/token/lookup-self", 200),
            ("team/sys/mounts", 403),
            ("kv/a", 403),
            ("other/kv/a", 403),
            // Requests about the token itself run in the token's namespace.
            ("auth/token/lookup-self", 200),
            ("other/auth/token/lookup-self", 200),
            ("auth/token/accessors", 403),
            ("nowhere/kv/a", 403),
        ] {
            reader.get(path).await.expect(status);
        }
        let within = reader
            .request("GET", "kv/a")
            .header("X-Vault-Namespace", "team/app");
        let read = send(within).await.expect(200).json();
        assert_eq!(read["data"]["in"], "team/app/");
    }
    // As in OpenBao, the token contains its namespace ID, so a client need not send the namespace.
    let described = root.get("sys/namespaces/team").await.expect(200).json();
    let id = described["data"]["id"].as_str().expect("an id");
    assert!(
        token.starts_with("s.") && token.ends_with(&format!(".{id}")),
        "{token}"
    );
    let reader = root.with(token).at(2);
    let lookup = reader.get("auth/token/lookup-self").await.expect(200).json();
    assert_eq!(
        (&lookup["data"]["namespace_path"], &lookup["data"]["id"]),
        (&json!("team/"), &json!(token))
    );
    let accessor = json!({"accessor": lookup["data"]["accessor"]});
    reader.post("auth/token/renew-self", json!({})).await.expect(200);
    let named = json!({ "token": token });
    for path in ["lookup", "renew"] {
        root.post(&format!("auth/token/{path}"), named.clone())
            .await
            .expect(200);
        reader
            .post(&format!("auth/token/{path}"), named.clone())
            .await
            .expect(403);
    }
    reader.post("auth/token/lookup", json!({})).await.expect(403);
    let made_up = format!("s.{}.{id}", "a".repeat(24));
    root.with(&made_up)
        .get("auth/token/lookup-self")
        .await
        .expect(403);
    let listed = send(root.request("LIST", "team/sys/leases/lookup/auth/token/create"))
        .await
        .expect(200);
    let lease = listed.json()["data"]["keys"][0]
        .as_str()
        .expect("a lease")
        .to_owned();
    let lease = json!({"lease_id": format!("auth/token/create/{lease}")});
    let lookup = root.post("sys/leases/lookup", lease).await.expect(200).json();
    assert_eq!(lookup["data"]["namespace_path"], "team/");
    let (another, _) = root.create_token(json!({"ttl": "1h"})).await;
    let response = root
        .post("team/auth/token/create", json!({"ttl": "1h"}))
        .await
        .expect(200)
        .json();
    let short = root.with(response["auth"]["client_token"].as_str().expect("a token"));
    short.post("auth/token/revoke-self", json!({})).await.expect(204);
    short.get("team/auth/token/lookup-self").await.expect(403);
    another.get("auth/token/lookup-self").await.expect(200);

    // The accessor is unknown in other namespaces, and the token is revoked with its namespace.
    root.post("auth/token/lookup-accessor", accessor.clone())
        .await
        .expect(400);
    root.post("team/auth/token/lookup-accessor", accessor)
        .await
        .expect(200);
    root.delete("team/sys/namespaces/app").await.expect(200);
    root.delete("sys/namespaces/team").await.expect(200);
    for node in 0..cluster.len() {
        root.with(token).at(node).get("team/kv/a").await.expect(403);
    }
}
