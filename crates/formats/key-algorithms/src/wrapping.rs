//! Moves keys in and out without showing them in plaintext ("bring your own key").
//!
//! A wrapped key is a random AES-256 key, encrypted with RSA-OAEP, and then the key itself, wrapped under that AES key with
//! AES-KWP (RFC 5649). PKCS #11 calls this `CKM_RSA_AES_KEY_WRAP`.

use crate::{
    Derivation, HashAlgorithm, KeyMaterial, KeyType, PublicKey, RsaPadding, SecretBytes,
    asn1::{EC_PUBLIC_KEY, ED25519, RSA_ENCRYPTION, RSASSA_PSS, fixed_width},
    error::{KeyError, Result},
    key_type::Family,
    random_bytes,
    rsa_keys::{self, RsaKey},
};
use aes_kw::{KekAes256, SEMIBLOCK_SIZE};
use der::{
    Decode,
    asn1::{ObjectIdentifier, OctetStringRef},
};
use pkcs8::PrivateKeyInfo;

const AES_KEY_BYTES: usize = 32;
/// Several times the size of an RSA 4096 key in PKCS #8.
const WRAPPED_LIMIT_BYTES: usize = 16 << 10;
/// NSS, and so some HSMs, write an Ed25519 key as an elliptic curve key with one of these curves.
const ED25519_CURVES: [ObjectIdentifier; 3] = [
    ED25519,
    ObjectIdentifier::new_unwrap("1.3.6.1.4.1.11591.15.1"),
    ObjectIdentifier::new_unwrap("1.3.101.110"),
];

impl KeyMaterial {
    /// Wraps this version for the holder of an RSA key. Its separate HMAC key is not included.
    pub fn wrap_for(&self, destination: &PublicKey, hash: HashAlgorithm) -> Result<Vec<u8>> {
        if !destination.key_type().is_rsa() {
            return Err(KeyError::invalid("the destination must be an RSA key"));
        }
        let aes_key = random_bytes(AES_KEY_BYTES)?;
        let mut ciphertext = rsa_keys::encrypt(destination.as_bytes(), &aes_key, RsaPadding::Oaep, hash)?;
        ciphertext.extend(wrap_with_padding(&aes_key, &self.to_import_format()?)?);
        Ok(ciphertext)
    }

    /// Unwraps a key that was wrapped for this RSA key, for [`Self::import`].
    pub fn unwrap_key(&self, ciphertext: &[u8], hash: HashAlgorithm) -> Result<SecretBytes> {
        let wrapping_key = self.rsa_key()?;
        if ciphertext.len() > WRAPPED_LIMIT_BYTES {
            return Err(KeyError::invalid(
                "provided ciphertext is too long for a wrapped key",
            ));
        }
        if ciphertext.len() <= wrapping_key.modulus_bytes() {
            return Err(KeyError::invalid("provided ciphertext is too short"));
        }
        let (encrypted_aes_key, wrapped_key) = ciphertext.split_at(wrapping_key.modulus_bytes());
        let aes_key = wrapping_key.decrypt(encrypted_aes_key, hash).ok();
        aes_key.and_then(|aes_key| unwrap_with_padding(&aes_key, wrapped_key)).ok_or_else(|| {
            KeyError::invalid(
                "the key could not be unwrapped; wrap it with AES-KWP under a 256-bit key, encrypt that key with \
                 RSA-OAEP for this mount's wrapping key, and set hash_function to OAEP's hash",
            )
        })
    }

    /// Builds a version from the bytes of a symmetric key, or else from PKCS #8 DER. It gets a new HMAC key.
    pub fn import(key_type: KeyType, derivation: Derivation, key: &[u8]) -> Result<Self> {
        let secret = match key_type.supports_signing() {
            true => secret_in_pkcs8(key_type, key)?,
            false => SecretBytes::new(key.into()),
        };
        Self::from_secret(key_type, derivation, secret)
    }
}

fn secret_in_pkcs8(key_type: KeyType, der: &[u8]) -> Result<SecretBytes> {
    let info = PrivateKeyInfo::from_der(der).map_err(|_| {
        KeyError::invalid(
            "the private key must be unencrypted PKCS #8 in DER; convert it: openssl pkcs8 -topk8 -nocrypt -outform der",
        )
    })?;
    let curve_oid = info.algorithm.parameters_oid().ok();
    let scalar = || {
        sec1::EcPrivateKey::from_der(info.private_key)
            .ok()
            .map(|key| key.private_key)
    };
    let secret = match (key_type.family(), info.algorithm.oid) {
        (Family::Rsa { .. }, oid) if oid == RSA_ENCRYPTION || oid == RSASSA_PSS => {
            Some(RsaKey::parse(info.private_key)?.to_der()?)
        }
        (Family::Ecdsa(curve), oid) if oid == EC_PUBLIC_KEY && curve_oid == Some(curve.oid()) => {
            scalar().and_then(|scalar| fixed_width(scalar, curve.width()))
        }
        (Family::Ed25519, oid) if oid == ED25519 => {
            let seed = OctetStringRef::from_der(info.private_key).ok();
            seed.map(|seed| SecretBytes::new(seed.as_bytes().into()))
        }
        (Family::Ed25519, oid)
            if oid == EC_PUBLIC_KEY && curve_oid.is_some_and(|oid| ED25519_CURVES.contains(&oid)) =>
        {
            scalar().map(|seed| SecretBytes::new(seed.into()))
        }
        _ => {
            return Err(KeyError::invalid(format!(
                "the private key is not of type {key_type}"
            )));
        }
    };
    secret.ok_or_else(|| KeyError::invalid("the private key is malformed"))
}

pub(crate) fn wrap_with_padding(aes_key: &[u8], key: &[u8]) -> Result<Vec<u8>> {
    let mut wrapped_key = vec![0; key.len().next_multiple_of(SEMIBLOCK_SIZE) + SEMIBLOCK_SIZE];
    KekAes256::try_from(aes_key)
        .and_then(|cipher| cipher.wrap_with_padding(key, &mut wrapped_key))
        .map_err(|_| KeyError::Internal("the key could not be wrapped"))?;
    Ok(wrapped_key)
}

pub(crate) fn unwrap_with_padding(aes_key: &[u8], wrapped_key: &[u8]) -> Option<SecretBytes> {
    // The library does not check for at least one block of data.
    let padded_length = wrapped_key
        .len()
        .checked_sub(SEMIBLOCK_SIZE)
        .filter(|length| *length > 0)?;
    let mut key = SecretBytes::new(vec![0; padded_length]);
    let cipher = KekAes256::try_from(aes_key).ok()?;
    let length = cipher.unwrap_with_padding(wrapped_key, &mut key).ok()?.len();
    key.truncate(length);
    Some(key)
}
