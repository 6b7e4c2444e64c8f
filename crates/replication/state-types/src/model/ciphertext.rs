//! Ciphertexts and value digests, which are opaque to the state machine.

use super::ValueId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A ciphertext from the API layer, with the header needed to decrypt it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ciphertext {
    /// The generation of the data key. It is unencrypted, so that data left to re-encrypt after a rotation
    /// can be found without a key.
    pub key_term: u32,
    /// Random, and bound into the associated data.
    pub value_id: ValueId,
    /// The nonce of XChaCha20-Poly1305.
    #[serde(with = "serde_bytes")]
    pub nonce: [u8; 24],
    /// Ciphertext and authentication tag.
    pub ciphertext: Bytes,
}

impl Ciphertext {
    /// An empty placeholder.
    pub fn nothing() -> Self {
        Self {
            key_term: 0,
            value_id: ValueId([0; 16]),
            nonce: [0; 24],
            ciphertext: Bytes::new(),
        }
    }
}

/// A keyed digest of a value, bound to its secret's ID. Equal values of one secret have equal digests under
/// one key; nothing else can be learned from it without the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ValueDigest {
    /// Names the digest key; digests under different keys are never compared.
    pub key: u32,
    /// HMAC-SHA-256 over the secret's id and the value.
    #[serde(with = "serde_bytes")]
    pub mac: [u8; 32],
}
