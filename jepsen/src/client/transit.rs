//! The harness's client for the transit engine. Histories refer to a ciphertext by the number in its plaintext.

use super::{Tokens, classify_rejection, decode_value, encode_value, tokens::DataEnvelope};
use crate::history::{NodeResponse, Outcome, TransitCall};
use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::{Method, RequestBuilder, StatusCode};
use serde::Deserialize;
use serde_json::json;
use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The ciphertexts that one client received, by value.
#[derive(Default)]
pub(super) struct Ciphertexts(Mutex<HashMap<u64, String>>);

const ALREADY_MOUNTED: &str = "already in use";
const RETIRED: &str = "too old";

impl Ciphertexts {
    /// Builds the request for a call. `to` supplies the node's address.
    pub(super) fn request(
        &self,
        call: TransitCall,
        tokens: &Tokens,
        to: impl Fn(Method, &str) -> RequestBuilder,
    ) -> RequestBuilder {
        let name = TransitCall::key_name;
        let (path, token, body) = match call {
            TransitCall::Mount => (
                "sys/mounts/transit".to_owned(),
                None,
                json!({ "type": "transit" }),
            ),
            TransitCall::MakeKey { key } => (format!("transit/keys/{}", name(key)), None, json!({})),
            TransitCall::Rotate { key } => (format!("transit/keys/{}/rotate", name(key)), None, json!({})),
            TransitCall::Retire { key } => {
                let body = json!({ "min_decryption_version": 2 });
                (format!("transit/keys/{}/config", name(key)), None, body)
            }
            TransitCall::Encrypt { key, token, value } => {
                let body = json!({ "plaintext": STANDARD.encode(encode_value(value)) });
                (format!("transit/encrypt/{}", name(key)), Some(token), body)
            }
            TransitCall::Decrypt {
                key, token, value, ..
            } => {
                let ciphertext = self.lock().get(&value).cloned();
                let body = json!({ "ciphertext": ciphertext });
                (format!("transit/decrypt/{}", name(key)), Some(token), body)
            }
        };
        let request = to(Method::POST, &format!("/v1/{path}")).body(body.to_string());
        tokens.authorize(request, token)
    }

    /// Classifies a response as an outcome, and stores its ciphertext.
    pub(super) fn classify_response(&self, call: TransitCall, status: StatusCode, body: &[u8]) -> Outcome {
        let text = String::from_utf8_lossy(body);
        let response = match (status, call) {
            (StatusCode::OK, TransitCall::Encrypt { value, .. }) => self.store(value, body),
            (StatusCode::OK, TransitCall::Decrypt { version, .. }) => {
                parse_plaintext(body).map(|value| NodeResponse::Value { version, value })
            }
            (StatusCode::OK | StatusCode::NO_CONTENT, _) => Some(NodeResponse::Done),
            (StatusCode::BAD_REQUEST, TransitCall::Mount) => {
                text.contains(ALREADY_MOUNTED).then_some(NodeResponse::Done)
            }
            (StatusCode::BAD_REQUEST, TransitCall::Decrypt { .. }) => {
                text.contains(RETIRED).then_some(NodeResponse::Retired)
            }
            (StatusCode::FORBIDDEN, _) => Some(NodeResponse::Denied),
            _ => None,
        };
        match response {
            Some(response) => Outcome::Ok { answer: response },
            None => classify_rejection(status, text.trim()),
        }
    }

    /// Stores the ciphertext in a response, and returns the version that its prefix names.
    fn store(&self, value: u64, body: &[u8]) -> Option<NodeResponse> {
        let response: DataEnvelope<Encryption> = serde_json::from_slice(body).ok()?;
        let ciphertext = response.data.ciphertext;
        let version = ciphertext
            .strip_prefix("vault:v")?
            .split_once(':')?
            .0
            .parse()
            .ok()?;
        self.lock().insert(value, ciphertext);
        Some(NodeResponse::Version { version })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn parse_plaintext(body: &[u8]) -> Option<u64> {
    let response: DataEnvelope<Decryption> = serde_json::from_slice(body).ok()?;
    decode_value(&String::from_utf8(STANDARD.decode(response.data.plaintext).ok()?).ok()?)
}

#[derive(Deserialize)]
struct Encryption {
    ciphertext: String,
}

#[derive(Deserialize)]
struct Decryption {
    plaintext: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_retired_version_is_an_expected_failure_to_decrypt() {
        let ciphertexts = Ciphertexts::default();
        let classify = |call, status: u16, body: &str| {
            let status = StatusCode::from_u16(status).expect("a status");
            match ciphertexts.classify_response(call, status, body.as_bytes()) {
                Outcome::Ok { answer } => answer,
                outcome => panic!("{outcome:?}"),
            }
        };
        let (key, token, version, value) = (1, 2, 3, 7);
        let encryption = r#"{"data":{"ciphertext":"vault:v3:AAAA"}}"#;
        assert_eq!(
            classify(TransitCall::Encrypt { key, token, value }, 200, encryption),
            NodeResponse::Version { version }
        );
        let decrypt = TransitCall::Decrypt {
            key,
            token,
            version,
            value,
        };
        let decryption = json!({ "data": { "plaintext": STANDARD.encode("value 7") } }).to_string();
        assert_eq!(
            classify(decrypt, 200, &decryption),
            NodeResponse::Value { version, value }
        );
        assert_eq!(
            classify(decrypt, 400, "disallowed by policy (too old)"),
            NodeResponse::Retired
        );
        let failure = classify(decrypt, 400, "message authentication failed");
        assert!(matches!(failure, NodeResponse::Foreign { .. }));
    }
}
