//! Private keys whose type is not known in advance, in the formats and parts that certificate authorities exchange.

use crate::{
    Derivation, KeyMaterial, KeyType, SecretBytes,
    asn1::{EC_PUBLIC_KEY, ED25519, RSA_ENCRYPTION, RSASSA_PSS, fixed_width},
    error::{KeyError, Result},
    key_type::Family,
    rsa_keys::RsaKey,
};
use der::{Decode, asn1::ObjectIdentifier};
use pkcs8::PrivateKeyInfo;

const ECDSA_TYPES: [KeyType; 4] = [
    KeyType::EcdsaP224,
    KeyType::EcdsaP256,
    KeyType::EcdsaP384,
    KeyType::EcdsaP521,
];

impl KeyMaterial {
    /// Parses an unencrypted private key in PKCS #8, PKCS #1 or SEC 1. Checking a large RSA key takes milliseconds.
    pub fn from_private_der(der: &[u8]) -> Result<Self> {
        if let Ok(info) = PrivateKeyInfo::from_der(der) {
            return Self::from_pkcs8(&info, der);
        }
        if let Ok(key) = sec1::EcPrivateKey::from_der(der) {
            let curve = key.parameters.and_then(sec1::EcParameters::named_curve);
            return Self::from_raw_private_key(type_of_curve(curve)?, key.private_key);
        }
        if pkcs1::RsaPrivateKey::from_der(der).is_ok() {
            return Self::from_rsa_key(&RsaKey::parse(der)?);
        }
        Err(KeyError::invalid(
            "the private key is not PKCS #8, PKCS #1 with two primes, or SEC 1 with a named curve",
        ))
    }

    /// Builds an RSA key from its big-endian modulus, public exponent, private exponent and two primes.
    pub fn from_rsa_integers(integers: [&[u8]; 5]) -> Result<Self> {
        let digits = integers.map(|bytes| &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..]);
        if digits.iter().any(|bytes| bytes.is_empty()) {
            return Err(KeyError::invalid("a number of the RSA private key is zero"));
        }
        Self::from_rsa_key(&RsaKey::from_integers(digits)?)
    }

    /// Builds a key from an Ed25519 seed or a big-endian ECDSA scalar.
    pub fn from_raw_private_key(key_type: KeyType, bytes: &[u8]) -> Result<Self> {
        let secret = match key_type.family() {
            Family::Ed25519 => SecretBytes::new(bytes.into()),
            Family::Ecdsa(curve) => fixed_width(bytes, curve.width())
                .ok_or_else(|| KeyError::invalid("the private key is not valid for its curve"))?,
            _ => return Err(key_type.unsupported("a raw private key is")),
        };
        Self::from_secret(key_type, Derivation::None, secret)
    }

    pub fn to_pkcs8(&self) -> Result<SecretBytes> {
        self.public_key_for("PKCS #8 is")?;
        self.to_import_format()
    }

    /// PKCS #1 for RSA, SEC 1 for ECDSA, and PKCS #8 for Ed25519, which has no other format.
    pub fn to_traditional_der(&self) -> Result<SecretBytes> {
        let secret = self.private_key()?;
        match self.key_type.family() {
            Family::Rsa { .. } => Ok(SecretBytes::new(secret.into())),
            Family::Ecdsa(curve) => self.to_sec1(Some(curve.oid())),
            _ => self.to_pkcs8(),
        }
    }

    /// The inverse of [`Self::from_rsa_integers`], followed by the inverse of the second prime modulo the first.
    pub fn to_rsa_integers(&self) -> Result<[SecretBytes; 6]> {
        if !self.key_type.is_rsa() {
            return Err(self.key_type.unsupported("exporting RSA's numbers is"));
        }
        let key = pkcs1::RsaPrivateKey::from_der(self.private_key()?).map_err(|_| KeyError::CORRUPT)?;
        let integers = [
            key.modulus,
            key.public_exponent,
            key.private_exponent,
            key.prime1,
            key.prime2,
            key.coefficient,
        ];
        Ok(integers.map(|integer| SecretBytes::new(integer.as_bytes().into())))
    }

    /// The inverse of [`Self::from_raw_private_key`]. A scalar has its curve's width.
    pub fn to_raw_private_key(&self) -> Result<SecretBytes> {
        match self.key_type.family() {
            Family::Ed25519 | Family::Ecdsa(_) => Ok(SecretBytes::new(self.private_key()?.into())),
            _ => Err(self.key_type.unsupported("a raw private key is")),
        }
    }

    fn from_pkcs8(info: &PrivateKeyInfo<'_>, der: &[u8]) -> Result<Self> {
        let key_type = match info.algorithm.oid {
            oid if oid == RSA_ENCRYPTION || oid == RSASSA_PSS => {
                return Self::from_rsa_key(&RsaKey::parse(info.private_key)?);
            }
            oid if oid == EC_PUBLIC_KEY => type_of_curve(info.algorithm.parameters_oid().ok())?,
            oid if oid == ED25519 => KeyType::Ed25519,
            _ => {
                return Err(KeyError::invalid(
                    "the private key's algorithm is not supported; use RSA, ECDSA or Ed25519",
                ));
            }
        };
        Self::import(key_type, Derivation::None, der)
    }

    fn from_rsa_key(key: &RsaKey) -> Result<Self> {
        let key_type = KeyType::of_rsa_modulus(key.modulus_bytes())?;
        Self::from_secret(key_type, Derivation::None, key.to_der()?)
    }
}

fn type_of_curve(oid: Option<ObjectIdentifier>) -> Result<KeyType> {
    let has_curve =
        |key_type: &KeyType| matches!(key_type.family(), Family::Ecdsa(curve) if Some(curve.oid()) == oid);
    ECDSA_TYPES.into_iter().find(has_curve).ok_or_else(|| {
        KeyError::invalid("the private key does not name one of the curves P-224, P-256, P-384 and P-521")
    })
}
