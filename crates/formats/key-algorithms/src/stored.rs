//! The stored form of one key version. It must stay readable by every later release.
//!
//! ```text
//! format (1)  key type (1)  derivation (1)  secret  HMAC key  public key
//! ```
//!
//! Each of the last three has a two-byte big-endian length first, and can be empty. The public key is stored, so that
//! decoding needs no arithmetic.

use crate::{
    Derivation, KeyMaterial, KeyType, PublicKey, SecretBytes,
    error::{KeyError, Result},
    fast_rsa::FastRsaKey,
    key_type::{Family, HMAC_KEY_BYTES},
};
use std::sync::OnceLock;

const FORMAT: u8 = 1;

impl KeyMaterial {
    /// The plaintext to encrypt and store: 73 bytes for AES-256, and under 3,000 for RSA 4096.
    pub fn encode(&self) -> SecretBytes {
        let public_key = self.public_key().map_or(&[][..], PublicKey::as_bytes);
        let fields = [&self.secret[..], &self.hmac_key[..], public_key];
        let size = 3 + fields.iter().map(|field| 2 + field.len()).sum::<usize>();
        let mut bytes = SecretBytes::new(Vec::with_capacity(size));
        bytes.extend([FORMAT, self.key_type as u8, self.derivation as u8]);
        for field in fields {
            let length = u16::try_from(field.len()).expect("every constructor limits the sizes");
            bytes.extend(length.to_be_bytes());
            bytes.extend_from_slice(field);
        }
        bytes
    }

    /// Reads the result of [`Self::encode`]. This is fast for every type, and not meant for a caller's input.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        match bytes {
            [FORMAT, rest @ ..] => decode_fields(rest).ok_or(KeyError::CORRUPT),
            _ => Err(KeyError::Internal("the stored key has an unknown format")),
        }
    }
}

fn decode_fields(bytes: &[u8]) -> Option<KeyMaterial> {
    let (&[key_type, derivation], mut rest) = bytes.split_first_chunk()?;
    let (key_type, derivation) = (
        KeyType::from_stored_number(key_type)?,
        Derivation::from_number(derivation)?,
    );
    derivation.check(key_type).ok()?;
    let mut field = || {
        let (length, tail) = rest.split_first_chunk()?;
        let (field, tail) = tail.split_at_checked(u16::from_be_bytes(*length).into())?;
        rest = tail;
        Some(field)
    };
    let (secret, hmac_key, public_key) = (field()?, field()?, field()?);
    let has_valid_sizes = match key_type.family() {
        Family::Aead(algorithm) => secret.len() == algorithm.key_len() && public_key.is_empty(),
        Family::Hmac => HMAC_KEY_BYTES.contains(&secret.len()) && public_key.is_empty(),
        Family::Ed25519 | Family::Ecdsa(_) | Family::Rsa { .. } => !public_key.is_empty(),
    };
    (has_valid_sizes && rest.is_empty()).then(|| KeyMaterial {
        key_type,
        derivation,
        secret: SecretBytes::new(secret.into()),
        hmac_key: SecretBytes::new(hmac_key.into()),
        public_key: key_type
            .supports_signing()
            .then(|| PublicKey::from_stored(key_type, public_key)),
        parsed: OnceLock::new(),
        fast_rsa: FastRsaKey::shared(key_type, secret),
    })
}
