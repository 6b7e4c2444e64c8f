//! Encryption and decryption. A symmetric ciphertext is a 12-byte nonce, the text and a 16-byte tag.
//!
//! *ring* cannot wipe its keys, so they exist only on the stack, during one call.

use crate::{
    Derivation, HashAlgorithm, KeyMaterial, KeyType, SecretBytes,
    error::{KeyError, Result},
    key_type::Family,
    random, rsa_keys,
};
use ring::{
    aead::{Aad, Algorithm, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};

/// How many more bytes a convergent key derives, as the key of the nonce's HMAC.
const NONCE_KEY_BYTES: usize = 32;

/// The inputs that encryption and decryption must share. An empty one is absent.
#[derive(Clone, Copy, Default)]
pub struct EncryptionOptions<'a> {
    pub context: &'a [u8],
    pub associated_data: &'a [u8],
    /// Applies only to RSA.
    pub padding: RsaPadding,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RsaPadding {
    /// With SHA-256.
    #[default]
    Oaep,
    /// For encryption only.
    Pkcs1v15,
}

impl RsaPadding {
    /// Parses a `padding_scheme`. The empty string is the default.
    pub fn parse(name: &str) -> Result<Self> {
        match name {
            "" | "oaep" => Ok(Self::Oaep),
            "pkcs1v15" => Ok(Self::Pkcs1v15),
            _ => Err(KeyError::invalid("unknown padding scheme; use oaep or pkcs1v15")),
        }
    }
}

impl EncryptionOptions<'_> {
    /// The checks of [`KeyMaterial::encrypt`] that need no key material.
    pub fn check_encryption(&self, key_type: KeyType, derivation: Derivation) -> Result<()> {
        self.check("message encryption", key_type, derivation)
    }

    /// The checks of [`KeyMaterial::decrypt`] that need no key material.
    pub fn check_decryption(&self, key_type: KeyType, derivation: Derivation) -> Result<()> {
        if key_type.is_rsa() && self.padding == RsaPadding::Pkcs1v15 {
            return Err(KeyError::invalid(
                "decryption with padding scheme pkcs1v15 is not supported, because its results let a caller decrypt \
                 other messages and forge signatures; use oaep",
            ));
        }
        self.check("message decryption", key_type, derivation)
    }

    fn check(&self, operation: &str, key_type: KeyType, derivation: Derivation) -> Result<()> {
        if !key_type.supports_encryption() {
            return Err(key_type.unsupported(operation));
        }
        if !self.associated_data.is_empty() && !key_type.is_aead() {
            return Err(KeyError::invalid(format!(
                "'associated_data' provided for non-AEAD cipher suite {key_type}"
            )));
        }
        derivation.check_context(self.context)
    }
}

impl KeyMaterial {
    pub fn encrypt(&self, plaintext: &[u8], options: &EncryptionOptions<'_>) -> Result<Vec<u8>> {
        options.check_encryption(self.key_type, self.derivation)?;
        match self.key_type.family() {
            Family::Aead(algorithm) => self.encrypt_symmetric(algorithm, plaintext, options),
            _ => {
                let public_key = self.public_key_for("message encryption")?.as_bytes();
                rsa_keys::encrypt(public_key, plaintext, options.padding, HashAlgorithm::Sha256)
            }
        }
    }

    pub fn decrypt(&self, ciphertext: &[u8], options: &EncryptionOptions<'_>) -> Result<SecretBytes> {
        options.check_decryption(self.key_type, self.derivation)?;
        let Family::Aead(algorithm) = self.key_type.family() else {
            let result = self.decrypt_with_fast_rsa(ciphertext);
            return result.unwrap_or_else(|| self.rsa_key()?.decrypt(ciphertext, HashAlgorithm::Sha256));
        };
        let Some((nonce, text)) = ciphertext.split_first_chunk() else {
            return Err(KeyError::invalid("invalid ciphertext length"));
        };
        let key = self.key_for_context(options.context, algorithm.key_len())?;
        let (nonce, associated_data) = (
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(options.associated_data),
        );
        let mut plaintext = SecretBytes::new(text.into());
        let result = cipher(algorithm, &key)?.open_in_place(nonce, associated_data, &mut plaintext);
        let length = result.map_err(|_| KeyError::DecryptionFailed)?.len();
        plaintext.truncate(length);
        Ok(plaintext)
    }

    fn encrypt_symmetric(
        &self,
        algorithm: &'static Algorithm,
        plaintext: &[u8],
        options: &EncryptionOptions<'_>,
    ) -> Result<Vec<u8>> {
        let extra_bytes = if self.derivation == Derivation::Convergent {
            NONCE_KEY_BYTES
        } else {
            0
        };
        let keys = self.key_for_context(options.context, algorithm.key_len() + extra_bytes)?;
        let (key, nonce_key) = keys.split_at(algorithm.key_len());
        let mut nonce = [0; NONCE_LEN];
        match self.derivation {
            Derivation::Convergent => nonce = convergent_nonce(nonce_key, plaintext),
            Derivation::LegacyConvergent => nonce = convergent_nonce(options.context, plaintext),
            Derivation::None | Derivation::Derived | Derivation::LegacyCounter => random::fill(&mut nonce)?,
        }
        seal(algorithm, key, nonce, plaintext, options.associated_data)
    }
}

/// The associated data is no input, as in Vault: ciphertexts that users compare must stay equal after a migration.
fn convergent_nonce(key: &[u8], plaintext: &[u8]) -> [u8; NONCE_LEN] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), plaintext);
    *tag.as_ref()
        .first_chunk()
        .expect("SHA-256 is longer than a nonce")
}

pub(crate) fn seal(
    algorithm: &'static Algorithm,
    key: &[u8],
    nonce: [u8; NONCE_LEN],
    plaintext: &[u8],
    associated_data: &[u8],
) -> Result<Vec<u8>> {
    let mut buffer = SecretBytes::new(Vec::with_capacity(
        NONCE_LEN + plaintext.len() + algorithm.tag_len(),
    ));
    buffer.extend_from_slice(&nonce);
    buffer.extend_from_slice(plaintext);
    let nonce = Nonce::assume_unique_for_key(nonce);
    let tag = cipher(algorithm, key)?
        .seal_in_place_separate_tag(nonce, Aad::from(associated_data), &mut buffer[NONCE_LEN..])
        .map_err(|_| KeyError::invalid("the plaintext is too long"))?;
    buffer.extend_from_slice(tag.as_ref());
    Ok(std::mem::take(&mut buffer))
}

fn cipher(algorithm: &'static Algorithm, key: &[u8]) -> Result<LessSafeKey> {
    UnboundKey::new(algorithm, key)
        .map(LessSafeKey::new)
        .map_err(|_| KeyError::CORRUPT)
}
