//! RSA signing and decryption with AWS-LC's assembly code. For a key or option that it lacks, `rsa_keys` takes over.
//!
//! AWS-LC blinds every private-key operation, and wipes all memory that it frees.

use crate::{
    HashAlgorithm, KeyMaterial, KeyType, RsaSignatureScheme, SaltLength, SecretBytes, SignatureOptions,
    error::{KeyError, Result},
};
use aws_lc_rs::{
    digest::{self, Digest},
    rsa::{KeyPair, OAEP_SHA256_MGF1SHA256, OaepPrivateDecryptingKey, PrivateDecryptingKey},
    signature::{RsaPssSaltLength, RsaSignatureEncoding, RsaSignaturePadding},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak},
};

/// A private key in AWS-LC's form, which is parsed at its first use.
///
/// Parsing and the first blinding factor cost about as much as a signature, and most engines decode their key for each
/// request. So all copies of a key share one of these, and it is wiped with the last copy.
pub(crate) struct FastRsaKey {
    /// The SHA-256 of the private key, so only a caller who has that key can find this one.
    id: Vec<u8>,
    /// Each holds `None` if AWS-LC rejects the key.
    signing_key: OnceLock<Option<KeyPair>>,
    decryption_key: OnceLock<Option<OaepPrivateDecryptingKey>>,
}

impl FastRsaKey {
    /// `None` unless `secret` is an RSA private key. It does no arithmetic.
    pub(crate) fn shared(key_type: KeyType, secret: &[u8]) -> Option<Arc<Self>> {
        if !key_type.is_rsa() || secret.is_empty() {
            return None;
        }
        let id = HashAlgorithm::Sha256.digest(secret);
        let mut live_keys = live_keys();
        if let Some(key) = live_keys.get(&id).and_then(Weak::upgrade) {
            return Some(key);
        }
        let key = Arc::new(Self {
            id: id.clone(),
            signing_key: OnceLock::new(),
            decryption_key: OnceLock::new(),
        });
        live_keys.insert(id, Arc::downgrade(&key));
        Some(key)
    }
}

impl Drop for FastRsaKey {
    fn drop(&mut self) {
        let mut live_keys = live_keys();
        // Another thread may already have replaced the entry.
        if live_keys.get(&self.id).is_some_and(|key| key.strong_count() == 0) {
            live_keys.remove(&self.id);
        }
    }
}

/// The keys that some [`KeyMaterial`] has, by ID. Dropping a key takes this lock.
fn live_keys() -> MutexGuard<'static, BTreeMap<Vec<u8>, Weak<FastRsaKey>>> {
    static KEYS: Mutex<BTreeMap<Vec<u8>, Weak<FastRsaKey>>> = Mutex::new(BTreeMap::new());
    KEYS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl KeyMaterial {
    /// `None` if AWS-LC does not sign this, which includes every invalid request.
    pub(crate) fn sign_with_fast_rsa(&self, input: &[u8], options: &SignatureOptions) -> Option<Vec<u8>> {
        let key = self.fast_rsa.as_ref()?;
        let algorithm: &'static digest::Algorithm = match options.hash? {
            HashAlgorithm::Sha224 => &digest::SHA224,
            HashAlgorithm::Sha256 => &digest::SHA256,
            HashAlgorithm::Sha384 => &digest::SHA384,
            HashAlgorithm::Sha512 => &digest::SHA512,
            HashAlgorithm::Sha3_256 => &digest::SHA3_256,
            HashAlgorithm::Sha3_384 => &digest::SHA3_384,
            HashAlgorithm::Sha3_512 => &digest::SHA3_512,
            HashAlgorithm::Sha1 | HashAlgorithm::Sha3_224 => return None,
        };
        let padding = match options.rsa_scheme {
            RsaSignatureScheme::Pss => RsaSignaturePadding::PSS,
            RsaSignatureScheme::Pkcs1v15 => RsaSignaturePadding::PKCS1,
        };
        let salt_length = match options.salt_length {
            SaltLength::Auto => RsaPssSaltLength::Max,
            SaltLength::Hash => RsaPssSaltLength::Digest,
            SaltLength::Bytes(bytes) => RsaPssSaltLength::Custom(u16::try_from(bytes).ok()?),
        };
        let encoding = RsaSignatureEncoding::get(padding, algorithm)?.copy_with_pss_salt_length(salt_length);
        let digest = Digest::import_less_safe(&options.digest(input), algorithm).ok()?;
        let parse = || KeyPair::from_der(&self.secret).ok();
        let key_pair = key.signing_key.get_or_init(parse).as_ref()?;
        let mut signature = vec![0; key_pair.public_modulus_len()];
        key_pair.sign_digest(&encoding, &digest, &mut signature).ok()?;
        Some(signature)
    }

    /// Decrypts OAEP with SHA-256. `None` depends only on the key, and all failures look alike.
    pub(crate) fn decrypt_with_fast_rsa(&self, ciphertext: &[u8]) -> Option<Result<SecretBytes>> {
        let key = self.fast_rsa.as_ref()?;
        let parse = || {
            let private_key = PrivateDecryptingKey::from_pkcs8(&self.to_pkcs8().ok()?).ok()?;
            OaepPrivateDecryptingKey::new(private_key).ok()
        };
        let key = key.decryption_key.get_or_init(parse).as_ref()?;
        let mut buffer = SecretBytes::new(vec![0; key.min_output_size()]);
        Some(
            key.decrypt(&OAEP_SHA256_MGF1SHA256, ciphertext, &mut buffer, None)
                .map(|plaintext| SecretBytes::new(plaintext.to_vec()))
                .map_err(|_| KeyError::DecryptionFailed),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::unusual_rsa_key;

    #[test]
    fn copies_share_the_parsed_key_until_the_last_is_dropped() {
        // No other test uses this key.
        let first = unusual_rsa_key("unshared");
        let second = KeyMaterial::decode(&first.encode()).unwrap();
        first.sign(b"input", &[], &SignatureOptions::default()).unwrap();
        let key = second.fast_rsa.as_ref().unwrap();
        assert!(matches!(key.signing_key.get(), Some(Some(_))));
        assert!(second.parsed.get().is_none() && first.parsed.get().is_none());

        let (id, weak) = (key.id.clone(), Arc::downgrade(key));
        drop(first);
        assert!(live_keys().contains_key(&id));
        drop(second);
        assert_eq!(weak.strong_count(), 0);
        assert!(!live_keys().contains_key(&id));
    }
}
