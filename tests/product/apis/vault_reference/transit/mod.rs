//! The transit engine compared with Vault's: its routes, its responses, and keys that move between the two.

mod interchange;

use super::{differential::assert_same_responses, openapi};
use serde_json::{Value, json};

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
    openapi::assert_every_route_is_served("transit", 39).await;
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
