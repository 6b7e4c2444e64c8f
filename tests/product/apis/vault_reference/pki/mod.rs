//! The PKI engine's routes, issuers and keys compared with Vault's.

use super::differential::assert_same_responses;
use serde_json::{Value, json};
use x509_parser::{certification_request::X509CertificationRequest, pem::Pem, prelude::FromDer};

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn issuers_and_keys_are_managed_as_in_vault() {
    assert_same_responses(include_str!("issuers.txt"), mask).await;
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn every_route_of_vault_is_served() {
    super::openapi::assert_every_route_is_served("pki", 149).await;
}

/// Replaces PEM by what it says, and random or timed values by their shapes.
fn mask(value: &mut Value) {
    match value {
        Value::Object(members) => members.values_mut().for_each(mask),
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Number(number) if number.as_u64() > Some(1_000_000_000) => *value = json!("a time"),
        Value::String(text) if text.starts_with("-----BEGIN") => {
            let blocks = Pem::iter_from_buffer(text.as_bytes()).map(|block| describe(&block.expect("PEM")));
            *value = json!([blocks.collect::<Vec<_>>(), text.ends_with('\n')]);
        }
        Value::String(text) if text.split(':').count() >= 16 => *value = json!("hexadecimal"),
        Value::String(text) if text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) => *value = json!("an ID"),
        _ => {}
    }
}

/// The bytes of a certificate's or request's names and extensions, apart from key IDs, and its lifetime in minutes.
fn describe(block: &Pem) -> Value {
    if block.label == "CERTIFICATE REQUEST" {
        let (_, request) = X509CertificationRequest::from_der(&block.contents).expect("a request");
        let extensions = request.requested_extensions().into_iter().flatten();
        let mut extensions: Vec<String> = extensions.map(|extension| format!("{extension:?}")).collect();
        extensions.sort();
        let subject = request.certification_request_info.subject.as_raw();
        return json!([
            subject,
            request.signature_algorithm.algorithm.to_id_string(),
            extensions
        ]);
    }
    let Ok(certificate) = block.parse_x509() else {
        return json!(block.label);
    };
    let validity = certificate.validity();
    let mut view = json!({
        "subject": certificate.subject().as_raw(),
        "issuer": certificate.issuer().as_raw(),
        "algorithm": certificate.signature_algorithm.algorithm.to_id_string(),
        "key_bytes": certificate.public_key().raw.len(),
        // Both servers backdate by 30 seconds, so a few seconds' difference does not change this.
        "minutes": (validity.not_after.timestamp() - validity.not_before.timestamp()) / 60,
    });
    if validity.not_after.timestamp() % 86_400 == 86_399 {
        view["minutes"] = json!("until a fixed time");
    }
    for extension in certificate.iter_extensions() {
        let oid = extension.oid.to_id_string();
        let is_key_id = ["2.5.29.14", "2.5.29.35"].contains(&oid.as_str());
        view[oid] = json!([extension.critical, (!is_key_id).then_some(extension.value)]);
    }
    view
}
