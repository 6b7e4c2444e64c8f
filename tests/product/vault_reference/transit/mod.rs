//! The transit engine compared with Vault's: its routes, its responses, and keys that move between the two.

mod interchange;

use super::{
    differential::assert_same_responses,
    openapi::{self, DOCUMENT, paths, pattern},
    server::RealServer,
};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn keys_are_used_as_in_vault() {
    assert_same_responses(include_str!("uses.txt"), mask).await;
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn keys_are_managed_as_in_vault() {
    assert_same_responses(include_str!("management.txt"), mask).await;
}

/// `every_field_of_vault_has_a_class` compares the fields of these routes.
#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn every_route_of_vault_is_served() {
    let real = RealServer::start().await;
    real.call("POST", "sys/mounts/transit", json!({"type": "transit"}))
        .await;
    let theirs = real.call("GET", DOCUMENT, Value::Null).await;
    let cluster = TestCluster::builder().nodes(1).start().await;
    let ours = openapi::document(&Vault::root(&cluster)).await;
    let served: BTreeMap<String, &Value> = paths(&ours).map(|(path, item)| (pattern(path), item)).collect();

    let (mut compared, mut missing) = (0, Vec::new());
    for (path, item) in paths(&theirs).filter(|(path, _)| path.starts_with("/transit/")) {
        let own = served.get(openapi::served_as(&pattern(path))).copied();
        for method in ["get", "post", "delete"]
            .into_iter()
            .filter(|method| item[method].is_object())
        {
            compared += 1;
            if !own.is_some_and(|own| own[method].is_object()) {
                missing.push(format!("{method} {path}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
    assert!(compared >= 39, "only {compared} operations were compared");
}

/// Replaces keys, ciphertexts, times and messages by their shapes.
fn mask(value: &mut Value) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                match (name.as_str(), member.as_str()) {
                    ("backup" | "error" | "time", Some(_)) => *member = json!("a text"),
                    // The length of a signature in DER varies.
                    ("signature", Some(text)) => *member = json!(text.rsplit_once(':').map(|parts| parts.0)),
                    _ => mask(member),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Number(number) if number.as_u64() > Some(1_000_000_000) => *value = json!("a time"),
        Value::String(text) if text.starts_with("-----BEGIN") => {
            *value = json!([text.lines().next(), text.ends_with('\n')]);
        }
        Value::String(text) if text.len() >= 24 && !text.contains(' ') => {
            let (prefix, encoded) = text.rsplit_once(':').unwrap_or(("", text));
            *value = json!([prefix, encoded.len()]);
        }
        _ => {}
    }
}
