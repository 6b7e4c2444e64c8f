//! The transit secrets engine. The helpers take paths within a mount at `transit/`.

mod management;
mod operations;
mod reports;
mod usage;
mod uses;

use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::{Value, json};

/// Starts one node with a mount that has these keys. Returns it with a client that has the root token.
async fn start(keys: &[(&str, Value)]) -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/mounts/transit", json!({"type": "transit"}))
        .await
        .expect(204);
    for (name, settings) in keys {
        call(&root, &format!("keys/{name}"), settings.clone()).await;
    }
    (cluster, root)
}

/// The `data` of a write, which must return 200.
async fn call(vault: &Vault, path: &str, body: Value) -> Value {
    let response = vault.post(&format!("transit/{path}"), body.clone()).await;
    assert_eq!(response.status, 200, "{path} {body}: {}", response.text());
    response.json()["data"].take()
}

/// The `data` of a read, which must return 200.
async fn read(vault: &Vault, path: &str) -> Value {
    let response = vault.get(&format!("transit/{path}")).await;
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.json()["data"].take()
}

/// Asserts that a write returns 400 with `message` in its error.
async fn assert_rejected(vault: &Vault, path: &str, body: Value, message: &str) {
    let response = vault.post(&format!("transit/{path}"), body.clone()).await;
    assert_eq!(response.status, 400, "{path} {body}: {}", response.text());
    let error = response.json()["errors"][0].take();
    assert!(text(&error).contains(message), "{path} {body}: {error}");
}

/// A client whose token has only this policy, which replaces that of an earlier call.
async fn token_with(root: &Vault, policy: &str) -> Vault {
    root.write_policy("transit-test", policy).await;
    root.create_token(json!({"policies": ["transit-test"]})).await.0
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}
