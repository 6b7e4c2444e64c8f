//! Fuzz tests: whatever a client or a validated server sends.

use crate::{
    AccountKey, BindingKey, CertificateId, Identifier, NonceKey, Payload, SignedRequest,
    jws::tests::{URL, binding, jwk, signed},
    messages::{self, AccountUpdate, NewAccount, NewOrder},
    validation::tls,
};
use conclave_fuzz::{explore, in_bounded_memory};
use reqwest::Url;
use serde_json::json;

fn seeds() -> Vec<Vec<u8>> {
    let key_change = json!({"account": URL, "oldKey": jwk(1)}).to_string();
    let documents = [
        signed(
            1,
            &json!({"alg": "EdDSA", "url": URL, "nonce": "AA", "kid": URL}),
            "{}",
        ),
        signed(
            2,
            &json!({"alg": "EdDSA", "url": URL, "jwk": jwk(2)}),
            &key_change,
        ),
        json!({"contact": ["mailto:a@b.test"], "externalAccountBinding": binding(b"key", URL, 1)}),
        json!({"identifiers": [{"type": "dns", "value": "*.a.test"}, {"type": "ip", "value": "::1"}], "replaces": "AQ.Ag"}),
        json!({"status": "deactivated", "csr": "MAA", "certificate": "MAA", "reason": 1}),
    ];
    let mut seeds: Vec<Vec<u8>> = documents.map(|document| document.to_string().into_bytes()).into();
    seeds.extend([
        b"AQ.Ag".to_vec(),
        tls::tests::certificate(&["a.test"], "proof", true),
    ]);
    seeds
}

#[test]
fn acme_messages() {
    let [key, unused_key] = [1, 3].map(|seed| AccountKey::from_jwk(&jwk(seed)).unwrap());
    explore!("acme_messages", seeds(), |input: &[u8]| {
        in_bounded_memory(input.len(), || {
            if let Ok(request) = SignedRequest::parse(input) {
                assert!(request.verify(&unused_key, URL).is_err());
            }
            let payload = Payload::unverified(input);
            if let Some(proof) = NewAccount::parse(&payload)
                .ok()
                .and_then(|account| account.binding)
            {
                assert!(proof.verify(&BindingKey::generate(), &key, URL).is_err());
            }
            for identifier in NewOrder::parse(&payload)
                .into_iter()
                .flat_map(|order| order.identifiers)
            {
                check_identifier(&identifier);
            }
            let _ = AccountUpdate::parse(&payload);
            let _ = messages::deactivates_authorization(&payload);
            let _ = messages::starts_validation(&payload);
            let _ = messages::certificate_request(&payload);
            let _ = messages::revocation(&payload);
            let _ = messages::new_key(&payload, URL, URL, &key);
            let text = String::from_utf8_lossy(input);
            let _ = CertificateId::parse(&text);
            assert!(NonceKey::new(b"unused key").check(&text, 0).is_err());
            let name = Identifier::of_common_name("a.test");
            assert!(tls::check_certificate(input, &name, "unused proof").is_err());
        });
    });
}

/// The host that is validated must be the one that is certified.
fn check_identifier(identifier: &Identifier) {
    assert_eq!(Identifier::of_common_name(&identifier.to_string()), *identifier);
    if let Identifier::Dns(name) = identifier
        && let Ok(url) = Url::parse(&format!("http://{name}/"))
    {
        assert_eq!(url.domain(), Some(name.as_str()));
    }
}
