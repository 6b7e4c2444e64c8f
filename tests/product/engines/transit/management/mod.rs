//! The routes that manage keys.

mod deletion;
mod keys;
mod mounts;
mod transfer;

use super::{call, text};
use conclave_testkit::{TestCluster, requests, vault::Vault};
use serde_json::{Value, json};

/// `one` in base64.
const PLAINTEXT: &str = "b25l";

async fn encrypt(vault: &Vault, key: &str) -> String {
    let data = call(vault, &format!("encrypt/{key}"), json!({"plaintext": PLAINTEXT})).await;
    text(&data["ciphertext"]).to_owned()
}

async fn assert_decrypts(vault: &Vault, key: &str, ciphertext: &str) {
    let data = call(
        vault,
        &format!("decrypt/{key}"),
        json!({"ciphertext": ciphertext}),
    )
    .await;
    assert_eq!(data["plaintext"], PLAINTEXT);
}

/// The version numbers in the `keys` of a key or an export.
fn numbers(data: &Value) -> Vec<&str> {
    let versions = data["keys"].as_object().expect("versions");
    versions.keys().map(String::as_str).collect()
}

/// The details of the audit entries about a key that have this action and outcome.
async fn audit_details(cluster: &TestCluster, key: &str, action: &str, outcome: &str) -> Vec<String> {
    let mut entries = requests::audit(cluster).await;
    entries.retain(|entry| {
        let name = entry
            .secret
            .as_deref()
            .and_then(|secret| secret.split('/').next());
        name == Some(key) && entry.action == action && entry.outcome == outcome
    });
    entries
        .into_iter()
        .map(|entry| entry.detail.unwrap_or_default())
        .collect()
}
