//! Derives the key of one context from a key version.

use crate::{
    Derivation, KeyMaterial, SecretBytes,
    error::{KeyError, Result},
};
use ring::{hkdf, hmac};

impl Derivation {
    /// Checks that a derived key has a context. Other keys ignore it, as in Vault.
    pub fn check_context(self, context: &[u8]) -> Result<()> {
        if self.is_derived() && context.is_empty() {
            return Err(KeyError::invalid(
                "missing 'context' for key derivation; this key is derived, so every request needs one",
            ));
        }
        Ok(())
    }
}

impl KeyMaterial {
    /// The first `length` bytes of the context's key, or the stored key if it is not derived.
    pub(crate) fn key_for_context(&self, context: &[u8], length: usize) -> Result<SecretBytes> {
        self.derivation.check_context(context)?;
        Ok(match self.derivation {
            Derivation::None => self.secret.clone(),
            Derivation::LegacyCounter => counter_mode(&self.secret, context),
            Derivation::Derived | Derivation::Convergent | Derivation::LegacyConvergent => {
                hkdf_sha256(&self.raw_key(), context, length)
            }
        })
    }

    /// The bytes that Vault holds for a symmetric or Ed25519 key. For the latter, the public key follows the seed.
    pub(crate) fn raw_key(&self) -> SecretBytes {
        let public_key = self.public_key().map_or(&[][..], |key| key.as_bytes());
        SecretBytes::new([&self.secret, public_key].concat())
    }
}

pub(crate) fn hkdf_sha256(key: &[u8], info: &[u8], length: usize) -> SecretBytes {
    struct Length(usize);
    impl hkdf::KeyType for Length {
        fn len(&self) -> usize {
            self.0
        }
    }
    let mut output = SecretBytes::new(vec![0; length]);
    hkdf::Salt::new(hkdf::HKDF_SHA256, &[])
        .extract(key)
        .expand(&[info], Length(length))
        .and_then(|expansion| expansion.fill(&mut output))
        .expect("keys are far shorter than HKDF's limit");
    output
}

/// One block of NIST SP 800-108, with a counter that starts at 0 and without a label.
fn counter_mode(key: &[u8], context: &[u8]) -> SecretBytes {
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    mac.update(&0_u32.to_be_bytes());
    mac.update(context);
    mac.update(&256_u32.to_be_bytes());
    SecretBytes::new(mac.sign().as_ref().into())
}
