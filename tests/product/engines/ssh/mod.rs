//! The SSH secrets engine. The helpers take paths within a mount at `ssh/`.
//!
//! These tests need no OpenSSH. `vault::clients::openssh` checks the formats with it.

mod commands;
pub(crate) mod formats;
mod issuers;
mod revocation;
mod roles;

use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use formats::Certificate;
use serde_json::{Value, json};

/// Starts one node with a mount that has an Ed25519 CA and the role `r`. Returns it with a client that has the root token.
async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/mounts/ssh", json!({"type": "ssh"}))
        .await
        .expect(204);
    call(&root, "config/ca", json!({"key_type": "ed25519"})).await;
    write_role(&root, json!({})).await;
    (cluster, root)
}

/// The members of both objects. Those of `changes` win.
pub(crate) fn merged(mut base: Value, changes: Value) -> Value {
    for (name, value) in changes.as_object().expect("an object") {
        base[name] = value.clone();
    }
    base
}

/// Replaces the role `r`. Without `settings`, it signs for any user, and for `ada` by default.
async fn write_role(root: &Vault, settings: Value) {
    let role = json!({"key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "default_user": "ada"});
    let response = root.post("ssh/roles/r", merged(role, settings)).await;
    assert!(response.status < 300, "{}", response.text());
}

/// The `data` of a write, which must return 200.
async fn call(vault: &Vault, path: &str, body: Value) -> Value {
    let response = vault.post(&format!("ssh/{path}"), body).await;
    response.expect(200).json()["data"].take()
}

/// The `data` of a read, which must return 200.
async fn read(vault: &Vault, path: &str) -> Value {
    vault.get(&format!("ssh/{path}")).await.expect(200).json()["data"].take()
}

/// Reads a path without a token.
async fn fetch(vault: &Vault, path: &str) -> TestResponse {
    send(vault.without_token("GET", &format!("ssh/{path}"))).await
}

/// Asserts that a write returns 400 with this message.
async fn assert_rejected(vault: &Vault, path: &str, body: Value, message: &str) {
    let response = vault.post(&format!("ssh/{path}"), body.clone()).await;
    let is_rejected = response.status == 400 && response.text().contains(message);
    assert!(
        is_rejected,
        "{path} {body}: {} {}",
        response.status,
        response.text()
    );
}

/// Has the role `r` sign a key.
async fn sign(vault: &Vault, request: Value) -> Certificate {
    Certificate::of(&call(vault, "sign/r", with_key(request)).await)
}

fn with_key(request: Value) -> Value {
    merged(json!({"public_key": formats::ed25519_key()}), request)
}

/// The values of one member in the rows of the inventory's first page.
async fn inventory(vault: &Vault, query: &str, member: &str) -> Vec<Value> {
    let page = read(vault, &format!("inventory?{query}")).await;
    let rows = page["certificates"].as_array().expect("rows");
    rows.iter().map(|row| row[member].clone()).collect()
}
