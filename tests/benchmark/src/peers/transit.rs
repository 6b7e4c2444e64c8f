//! Clients of the transit engine, which Conclave and Vault serve.

use super::vault::{VaultClient, create_token, text};
use crate::BenchmarkError;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use conclave_load::{Driver, Target};
use serde_json::json;
use std::sync::Arc;

/// The number of keys of each type.
pub(crate) const TRANSIT_KEYS: usize = 16;

const POLICY: &str = r#"
path "transit/encrypt/*" { capabilities = ["update"] }
path "transit/decrypt/*" { capabilities = ["update"] }
path "transit/sign/*" { capabilities = ["update"] }
"#;

/// The request that a client repeats.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TransitWorkload {
    /// With AES-256-GCM.
    Encrypt,
    Decrypt,
    /// With ECDSA P-256.
    Sign,
}

/// The path and body of one request per key.
type Requests = Arc<[(String, Bytes)]>;

/// A transit mount with its keys, and a token for each client.
pub(crate) struct TransitMount {
    tokens: Vec<String>,
    encryptions: Requests,
    decryptions: Requests,
    signatures: Requests,
}

/// The load generator's driver for one token. Each operation picks a key and one of its connections.
pub(crate) struct TransitCaller {
    clients: Vec<VaultClient>,
    requests: Requests,
}

impl TransitMount {
    /// Enables the engine, and creates the keys and tokens.
    ///
    /// # Errors
    /// Fails if a request does, or a ciphertext does not decrypt to its plaintext.
    pub(crate) async fn create(
        root: &mut VaultClient,
        token_count: u32,
        input_bytes: usize,
    ) -> Result<Self, BenchmarkError> {
        root.post("sys/mounts/transit", r#"{"type":"transit"}"#).await?;
        let policy = json!({ "policy": POLICY }).to_string();
        root.post("sys/policies/acl/transit", policy).await?;
        let mut tokens = Vec::new();
        for _ in 0..token_count {
            tokens.push(create_token(root, "transit").await?);
        }
        let input = STANDARD.encode(vec![b'x'; input_bytes]);
        let body = |field: &str, value: &str| Bytes::from(json!({ field: value }).to_string());
        let (mut encryptions, mut decryptions, mut signatures) = (Vec::new(), Vec::new(), Vec::new());
        for key in 0..TRANSIT_KEYS {
            for key_type in ["aes256-gcm96", "ecdsa-p256"] {
                let path = format!("transit/keys/{key_type}-{key}");
                root.post(&path, body("type", key_type)).await?;
            }
            let encrypt_path = format!("transit/encrypt/aes256-gcm96-{key}");
            let decrypt_path = format!("transit/decrypt/aes256-gcm96-{key}");
            let response = root.post(&encrypt_path, body("plaintext", &input)).await?;
            let decrypt_body = body("ciphertext", &text(&response, "/data/ciphertext")?);
            let response = root.post(&decrypt_path, decrypt_body.clone()).await?;
            if text(&response, "/data/plaintext")? != input {
                return Err(format!("{decrypt_path} returned another plaintext").into());
            }
            encryptions.push((encrypt_path, body("plaintext", &input)));
            decryptions.push((decrypt_path, decrypt_body));
            signatures.push((format!("transit/sign/ecdsa-p256-{key}"), body("input", &input)));
        }
        Ok(Self {
            tokens,
            encryptions: encryptions.into(),
            decryptions: decryptions.into(),
            signatures: signatures.into(),
        })
    }

    /// Returns a driver per token. `targets` gives the nodes of the token with an index.
    pub(crate) fn callers(
        &self,
        workload: TransitWorkload,
        targets: impl Fn(usize) -> Vec<Target>,
    ) -> Vec<TransitCaller> {
        let requests = match workload {
            TransitWorkload::Encrypt => &self.encryptions,
            TransitWorkload::Decrypt => &self.decryptions,
            TransitWorkload::Sign => &self.signatures,
        };
        let caller = |(index, token): (usize, &String)| TransitCaller {
            clients: targets(index)
                .into_iter()
                .map(|target| VaultClient::new(target, token.clone()))
                .collect(),
            requests: requests.clone(),
        };
        self.tokens.iter().enumerate().map(caller).collect()
    }
}

impl Driver for TransitCaller {
    async fn perform(&mut self, number: u64) -> Result<(), String> {
        let (path, body) = &self.requests[number as usize % TRANSIT_KEYS];
        let client = (number as usize / TRANSIT_KEYS) % self.clients.len();
        self.clients[client].post(path, body.clone()).await.map(drop)
    }
}
