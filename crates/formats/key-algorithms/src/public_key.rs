//! Public keys and their encodings.

use crate::{
    KeyType,
    asn1::{EC_PUBLIC_KEY, ED25519, RSA_ENCRYPTION},
    error::{KeyError, Result},
    key_type::Family,
    rsa_keys,
    text::{decode_pem, encode_base64, encode_pem},
};
use der::{
    Decode, Encode,
    asn1::{Any, AnyRef, BitStringRef},
};
use pkcs8::spki::{AlgorithmIdentifier, SubjectPublicKeyInfo, SubjectPublicKeyInfoRef};

const PEM_LABEL: &str = "PUBLIC KEY";

/// The public key of a type that signs. Each key has one encoding, so equal keys compare equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    key_type: KeyType,
    bytes: Vec<u8>,
}

impl PublicKey {
    /// Parses a `PUBLIC KEY` block, which must have the given type.
    pub fn from_pem(key_type: KeyType, text: &str) -> Result<Self> {
        if !key_type.supports_signing() {
            return Err(key_type.unsupported("importing a public key is"));
        }
        Self::from_der(key_type, &decode_pem(text, PEM_LABEL)?)
    }

    /// Parses a SubjectPublicKeyInfo, which must have the given type.
    pub fn from_der(key_type: KeyType, der: &[u8]) -> Result<Self> {
        let malformed = || KeyError::invalid("the public key is malformed");
        let info = SubjectPublicKeyInfoRef::from_der(der).map_err(|_| malformed())?;
        let expected = algorithm_identifier(key_type)?;
        if info.algorithm.oid != expected.oid
            || info.algorithm.parameters != expected.parameters.as_ref().map(AnyRef::from)
        {
            return Err(KeyError::invalid(format!(
                "the public key is not of type {key_type}"
            )));
        }
        Self::from_bytes(
            key_type,
            info.subject_public_key.as_bytes().ok_or_else(malformed)?,
        )
    }

    /// Parses and checks the result of [`Self::as_bytes`].
    pub fn from_bytes(key_type: KeyType, bytes: &[u8]) -> Result<Self> {
        let bytes = match key_type.family() {
            Family::Aead(_) | Family::Hmac => return Err(key_type.unsupported("a public key is")),
            Family::Ed25519 => ed25519_dalek::VerifyingKey::try_from(bytes)
                .ok()
                .map(|_| bytes.into()),
            Family::Ecdsa(curve) => curve.normalize_point(bytes),
            Family::Rsa { modulus_bytes } => {
                rsa_keys::check_public_key(bytes, modulus_bytes)?;
                Some(bytes.into())
            }
        };
        let bytes = bytes.ok_or_else(|| KeyError::invalid("the public key is not a point on its curve"))?;
        Ok(Self { key_type, bytes })
    }

    /// For bytes that were checked before.
    pub(crate) fn from_stored(key_type: KeyType, bytes: &[u8]) -> Self {
        Self {
            key_type,
            bytes: bytes.into(),
        }
    }

    pub fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// The compact form: 32 bytes for Ed25519, an uncompressed point for ECDSA, and PKCS #1 DER for RSA.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The big-endian modulus and exponent, as a JWK has them. `None` unless it is an RSA key.
    pub fn rsa_integers(&self) -> Option<[&[u8]; 2]> {
        rsa_keys::public_integers(&self.bytes).filter(|_| self.key_type.is_rsa())
    }

    /// The SubjectPublicKeyInfo.
    pub fn to_der(&self) -> Vec<u8> {
        let encode = || -> Result<Vec<u8>> {
            let algorithm = algorithm_identifier(self.key_type)?;
            let subject_public_key = BitStringRef::from_bytes(&self.bytes)?;
            Ok(SubjectPublicKeyInfo {
                algorithm,
                subject_public_key,
            }
            .to_der()?)
        };
        encode().expect("the type signs, and the key is short")
    }

    pub fn to_pem(&self) -> String {
        encode_pem(PEM_LABEL, &self.to_der())
    }

    /// The `public_key` that Vault shows when a key is read: base64 for Ed25519, otherwise PEM.
    pub fn to_vault_text(&self) -> String {
        match self.key_type {
            KeyType::Ed25519 => encode_base64(&self.bytes).as_str().into(),
            _ => self.to_pem(),
        }
    }

    /// The text of Vault's `export/public-key`, which has no final newline for ECDSA.
    pub fn to_export_text(&self) -> String {
        let text = self.to_vault_text();
        if self.key_type.is_rsa() {
            text
        } else {
            text.trim_end().into()
        }
    }
}

/// The algorithm of a type's keys in SubjectPublicKeyInfo and PKCS #8.
pub(crate) fn algorithm_identifier(key_type: KeyType) -> Result<AlgorithmIdentifier<Any>> {
    let (oid, parameters) = match key_type.family() {
        Family::Aead(_) | Family::Hmac => return Err(key_type.unsupported("a public key is")),
        Family::Ed25519 => (ED25519, None),
        Family::Ecdsa(curve) => (EC_PUBLIC_KEY, Some(Any::encode_from(&curve.oid())?)),
        Family::Rsa { .. } => (RSA_ENCRYPTION, Some(Any::null())),
    };
    Ok(AlgorithmIdentifier { oid, parameters })
}
