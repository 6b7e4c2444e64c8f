//! Public keys in certificates, and Vault's `key_type` and `key_bits`.

use crate::{
    DER_LIMIT_BYTES, Result, check_size,
    der::{self, Parsed, Reader},
    invalid, oid,
    pem::{only_block, to_pem},
    quote,
};
use conclave_key_algorithms::{HashAlgorithm, KeyMaterial, KeyType, PublicKey, SignatureOptions, verify_rsa};
use serde::{Deserialize, Serialize};
use std::fmt;

const PEM_LABEL: &str = "PUBLIC KEY";
const CURVES: [(&[u8], u32, KeyType); 4] = [
    (oid::P224, 224, KeyType::EcdsaP224),
    (oid::P256, 256, KeyType::EcdsaP256),
    (oid::P384, 384, KeyType::EcdsaP384),
    (oid::P521, 521, KeyType::EcdsaP521),
];
/// The first byte of an uncompressed point. Go reads no other form.
const UNCOMPRESSED: u8 = 4;

/// Vault's `key_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    Rsa,
    Ec,
    Ed25519,
}

impl KeyKind {
    pub fn parse(name: &str) -> Result<Self> {
        let kind = [Self::Rsa, Self::Ec, Self::Ed25519]
            .into_iter()
            .find(|kind| kind.name() == name);
        kind.ok_or_else(|| {
            invalid(format!(
                "unknown key type {}; use rsa, ec or ed25519",
                quote(name)
            ))
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Rsa => "rsa",
            Self::Ec => "ec",
            Self::Ed25519 => "ed25519",
        }
    }

    pub fn default_bits(self) -> u32 {
        match self {
            Self::Rsa => 2048,
            Self::Ec => 256,
            Self::Ed25519 => 0,
        }
    }

    /// The type to generate for Vault's `key_bits`, where 0 is the default.
    pub fn key_type(self, bits: u32) -> Result<KeyType> {
        let bits = if bits == 0 { self.default_bits() } else { bits };
        match (self, bits) {
            (Self::Ed25519, _) => Ok(KeyType::Ed25519),
            (Self::Rsa, 2048 | 3072 | 4096 | 8192) => KeyType::of_rsa_modulus(bits as usize / 8),
            (Self::Rsa, ..2048) => Err(invalid(format!(
                "RSA keys < 2048 bits are unsafe and not supported: got {bits}"
            ))),
            (Self::Rsa, _) => Err(invalid(format!(
                "unsupported bit length for RSA key: {bits}; use 2048, 3072, 4096 or 8192"
            ))),
            (Self::Ec, _) => {
                let curve = CURVES.into_iter().find(|(_, curve_bits, _)| *curve_bits == bits);
                curve.map(|(_, _, key_type)| key_type).ok_or_else(|| {
                    invalid(format!(
                        "unsupported bit length for EC key: {bits}; use 224, 256, 384 or 521"
                    ))
                })
            }
        }
    }
}

impl fmt::Display for KeyKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// A SubjectPublicKeyInfo. A supported key has only one encoding, so equal keys compare equal.
///
/// Parsing does no arithmetic. A key that is not valid verifies no signature.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SubjectKey {
    der: Vec<u8>,
    /// The length of the key itself, which ends `der`.
    key_bytes: usize,
    kind_and_bits: Option<(KeyKind, u32)>,
}

impl SubjectKey {
    pub fn of(key: &KeyMaterial) -> Result<Self> {
        let public_key = key.public_key().ok_or_else(|| invalid("the key cannot sign"))?;
        Self::from_der(&public_key.to_der())
    }

    pub fn from_pem(text: &str) -> Result<Self> {
        Self::from_der(&only_block(text, PEM_LABEL)?)
    }

    pub fn from_der(der: &[u8]) -> Result<Self> {
        check_size("the public key", der.len(), DER_LIMIT_BYTES)?;
        Self::parse(der).map_err(|error| error.of("the public key"))
    }

    /// `None` for other algorithms and curves, and for compressed points.
    pub fn kind(&self) -> Option<KeyKind> {
        self.kind_and_bits.map(|(kind, _)| kind)
    }

    /// The size of the modulus or the curve; 0 if the kind is unknown.
    pub fn bits(&self) -> u32 {
        self.kind_and_bits.map_or(0, |(_, bits)| bits)
    }

    /// The SHA-1 hash of the key (RFC 5280, section 4.2.1.2).
    pub fn key_id(&self) -> Vec<u8> {
        HashAlgorithm::Sha1.digest(self.as_bytes())
    }

    pub fn as_der(&self) -> &[u8] {
        &self.der
    }

    pub fn to_pem(&self) -> String {
        to_pem(PEM_LABEL, &self.der)
    }

    /// The key without its algorithm.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.der[self.der.len() - self.key_bytes..]
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Parsed<Self> {
        Self::parse(reader.element(der::SEQUENCE)?.raw)
    }

    pub(crate) fn verify(&self, message: &[u8], signature: &[u8], options: &SignatureOptions) -> bool {
        match self.kind_and_bits {
            Some((KeyKind::Rsa, _)) => verify_rsa(self.as_bytes(), message, signature, options),
            Some((kind, bits)) => kind
                .key_type(bits)
                .and_then(|key_type| PublicKey::from_bytes(key_type, self.as_bytes()))
                .and_then(|key| key.verify(message, signature, options))
                .unwrap_or(false),
            None => false,
        }
    }

    fn parse(der: &[u8]) -> Parsed<Self> {
        let mut reader = Reader::of_sequence(der)?;
        let (mut algorithm, key) = (reader.enter(der::SEQUENCE)?, reader.bits()?);
        let oid = algorithm.content(der::OBJECT_IDENTIFIER)?;
        let parameters = (!algorithm.is_empty()).then(|| algorithm.any()).transpose()?;
        algorithm.finish().and(reader.finish())?;
        let kind_and_bits = match (oid, parameters) {
            (oid::RSA, Some(parameters)) if parameters.raw == der::NULL => {
                Some((KeyKind::Rsa, modulus_bits(key)?))
            }
            (oid::EC_PUBLIC_KEY, Some(curve)) if curve.tag == der::OBJECT_IDENTIFIER => CURVES
                .into_iter()
                .find(|(oid, bits, _)| {
                    *oid == curve.content && key.len() == 1 + 2 * bits.div_ceil(8) as usize
                })
                .filter(|_| key[0] == UNCOMPRESSED)
                .map(|(_, bits, _)| (KeyKind::Ec, bits)),
            (oid::ED25519, None) if key.len() == 32 => Some((KeyKind::Ed25519, 256)),
            _ => None,
        };
        Ok(Self {
            der: der.into(),
            key_bytes: key.len(),
            kind_and_bits,
        })
    }
}

fn modulus_bits(key: &[u8]) -> Parsed<u32> {
    let mut reader = Reader::of_sequence(key)?;
    let (modulus, _exponent) = (reader.unsigned()?, reader.unsigned()?);
    reader.finish()?;
    Ok(8 * modulus.len() as u32 - modulus[0].leading_zeros())
}
