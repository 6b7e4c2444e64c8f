//! One version of a key: how it is generated or built from its parts, and its HMACs.

use crate::{
    Cancellation, Derivation, HashAlgorithm, KeySpec, KeyType, PublicKey, SecretBytes,
    error::{KeyError, Result},
    fast_rsa::FastRsaKey,
    key_type::{Family, HMAC_KEY_BYTES},
    random_bytes, rsa_keys,
    signing::{ParsedKey, ed25519_key},
};
use std::sync::{Arc, OnceLock};
use subtle::ConstantTimeEq;

/// The size of the HMAC key that every version of another type than `hmac` has.
const SEPARATE_HMAC_KEY_BYTES: usize = 32;

/// One version of a key. It is wiped when dropped, and cannot be printed or serialized. Threads can share it.
pub struct KeyMaterial {
    pub(crate) key_type: KeyType,
    pub(crate) derivation: Derivation,
    /// A symmetric key, an Ed25519 seed, an ECDSA scalar of the curve's width, or an RSA key in PKCS #1. Empty if only the
    /// public key was imported.
    pub(crate) secret: SecretBytes,
    /// Empty for the type `hmac`, which uses `secret`, and in versions from before Vault had HMACs.
    pub(crate) hmac_key: SecretBytes,
    pub(crate) public_key: Option<PublicKey>,
    /// `secret` in its library's form. Parsing can cost as much as a signature, so the first use does it for all.
    pub(crate) parsed: OnceLock<Result<ParsedKey>>,
    /// An RSA `secret` in the faster library, which is tried first.
    pub(crate) fast_rsa: Option<Arc<FastRsaKey>>,
}

impl KeyMaterial {
    /// Generates a version. RSA takes seconds, so a server calls [`SlowPool::generate`](crate::SlowPool::generate).
    pub fn generate(spec: KeySpec) -> Result<Self> {
        Self::generate_until(spec, &Cancellation::default())
    }

    pub(crate) fn generate_until(spec: KeySpec, cancellation: &Cancellation) -> Result<Self> {
        spec.check()?;
        let secret = match spec.key_type.family() {
            Family::Aead(algorithm) => random_bytes(algorithm.key_len())?,
            Family::Hmac => random_bytes(spec.key_size)?,
            Family::Ed25519 => random_bytes(ed25519_dalek::SECRET_KEY_LENGTH)?,
            Family::Ecdsa(curve) => curve.generate()?,
            Family::Rsa { modulus_bytes } => {
                let unknown_size = || spec.key_type.unsupported("generation");
                rsa_keys::generate(modulus_bytes.ok_or_else(unknown_size)?, cancellation)?
            }
        };
        Self::from_secret(spec.key_type, spec.derivation, secret)
    }

    /// A version that can only verify, encrypt with RSA, and compute HMACs with a new HMAC key.
    pub fn from_public_key(public_key: PublicKey, derivation: Derivation) -> Result<Self> {
        if derivation.is_derived() {
            return Err(KeyError::invalid(
                "a derived key cannot be imported from its public key alone",
            ));
        }
        Self::new(
            public_key.key_type(),
            derivation,
            SecretBytes::default(),
            Some(public_key),
        )
    }

    /// Completes a version that has only a public key with the private key of `imported`. Its HMAC key stays.
    pub fn with_private_key(&self, imported: &Self) -> Result<Self> {
        if self.has_private_key() {
            return Err(KeyError::invalid(
                "private key imported, key version cannot be updated",
            ));
        }
        if !imported.has_private_key() {
            return Err(KeyError::invalid(
                "cannot add a public key to a key version that already has a public key set",
            ));
        }
        if self.public_key != imported.public_key {
            return Err(KeyError::invalid("cannot import key, key pair does not match"));
        }
        Ok(Self {
            secret: imported.secret.clone(),
            hmac_key: self.hmac_key.clone(),
            public_key: self.public_key.clone(),
            parsed: OnceLock::new(),
            fast_rsa: imported.fast_rsa.clone(),
            ..*self
        })
    }

    /// Checks a secret in the form of [`Self::secret`], and computes its public key. An RSA key must come from `rsa_keys`.
    pub(crate) fn from_secret(
        key_type: KeyType,
        derivation: Derivation,
        secret: SecretBytes,
    ) -> Result<Self> {
        let public_bytes = match key_type.family() {
            Family::Aead(algorithm) if secret.len() == algorithm.key_len() => None,
            Family::Hmac if HMAC_KEY_BYTES.contains(&secret.len()) => None,
            Family::Aead(_) | Family::Hmac => {
                let size = secret.len();
                return Err(KeyError::invalid(format!(
                    "invalid key size {size} bytes for key type {key_type}"
                )));
            }
            Family::Ed25519 => Some(ed25519_key(&secret)?.verifying_key().to_bytes().to_vec()),
            Family::Ecdsa(curve) => Some(curve.parse_private_key(&secret)?.public_point()),
            Family::Rsa { .. } => Some(rsa_keys::public_part(&secret)?),
        };
        let public_key = public_bytes.map(|bytes| PublicKey::from_bytes(key_type, &bytes));
        Self::new(key_type, derivation, secret, public_key.transpose()?)
    }

    fn new(
        key_type: KeyType,
        derivation: Derivation,
        secret: SecretBytes,
        public_key: Option<PublicKey>,
    ) -> Result<Self> {
        derivation.check(key_type)?;
        let hmac_key = match key_type {
            KeyType::Hmac => SecretBytes::default(),
            _ => random_bytes(SEPARATE_HMAC_KEY_BYTES)?,
        };
        Ok(Self {
            key_type,
            derivation,
            fast_rsa: FastRsaKey::shared(key_type, &secret),
            secret,
            hmac_key,
            public_key,
            parsed: OnceLock::new(),
        })
    }

    pub fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// The settings of the version that a rotation adds after this one.
    pub fn spec(&self) -> KeySpec {
        KeySpec {
            key_type: self.key_type,
            derivation: match self.derivation {
                Derivation::LegacyConvergent => Derivation::Convergent,
                derivation => derivation,
            },
            key_size: if self.key_type == KeyType::Hmac {
                self.secret.len()
            } else {
                0
            },
        }
    }

    /// False if only the public key was imported.
    pub fn has_private_key(&self) -> bool {
        !self.secret.is_empty()
    }

    /// `None` for symmetric types. A derived Ed25519 key signs with [another key](Self::derived_public_key) per context.
    pub fn public_key(&self) -> Option<&PublicKey> {
        self.public_key.as_ref()
    }

    /// Every type has an HMAC key. Derivation does not apply to it.
    pub fn hmac(&self, algorithm: HashAlgorithm, input: &[u8]) -> Result<Vec<u8>> {
        Ok(algorithm.hmac(self.key_for_hmac()?, input))
    }

    /// Compares in constant time.
    pub fn verify_hmac(&self, algorithm: HashAlgorithm, input: &[u8], hmac: &[u8]) -> Result<bool> {
        Ok(SecretBytes::new(self.hmac(algorithm, input)?).ct_eq(hmac).into())
    }

    pub(crate) fn key_for_hmac(&self) -> Result<&[u8]> {
        match self.key_type {
            KeyType::Hmac => Ok(&self.secret),
            _ if self.hmac_key.is_empty() => {
                Err(KeyError::invalid("no HMAC key exists for that key version"))
            }
            _ => Ok(&self.hmac_key),
        }
    }

    pub(crate) fn private_key(&self) -> Result<&[u8]> {
        match self.has_private_key() {
            true => Ok(&self.secret),
            false => Err(KeyError::invalid(
                "this key version has only a public key; import its private key first",
            )),
        }
    }

    /// The public key, for an `operation` that symmetric types do not have.
    pub(crate) fn public_key_for(&self, operation: &str) -> Result<&PublicKey> {
        self.public_key()
            .ok_or_else(|| self.key_type.unsupported(operation))
    }
}
