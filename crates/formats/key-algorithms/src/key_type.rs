//! The types of keys, what each can do, and the settings that are fixed when a key is created.

use crate::{
    ecdsa::Curve,
    error::{KeyError, Result},
};
use serde::{Deserialize, Serialize};
use std::{fmt, ops::RangeInclusive};

/// The sizes of a key of type `hmac`.
pub(crate) const HMAC_KEY_BYTES: RangeInclusive<usize> = 32..=512;
const ENTERPRISE_TYPES: [&str; 9] = [
    "aes128-cbc",
    "aes256-cbc",
    "aes128-cmac",
    "aes192-cmac",
    "aes256-cmac",
    "hybrid",
    "managed_key",
    "ml-dsa",
    "slh-dsa",
];

/// A key type. The discriminants are the numbers in Vault's backups, and are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum KeyType {
    #[serde(rename = "aes128-gcm96")]
    Aes128Gcm = 8,
    #[serde(rename = "aes256-gcm96")]
    Aes256Gcm = 0,
    #[serde(rename = "chacha20-poly1305")]
    ChaCha20Poly1305 = 5,
    #[serde(rename = "ed25519")]
    Ed25519 = 2,
    #[serde(rename = "ecdsa-p256")]
    EcdsaP256 = 1,
    #[serde(rename = "ecdsa-p384")]
    EcdsaP384 = 6,
    #[serde(rename = "ecdsa-p521")]
    EcdsaP521 = 7,
    #[serde(rename = "rsa-2048")]
    Rsa2048 = 3,
    #[serde(rename = "rsa-3072")]
    Rsa3072 = 9,
    #[serde(rename = "rsa-4096")]
    Rsa4096 = 4,
    #[serde(rename = "hmac")]
    Hmac = 11,
    // Vault's transit engine lacks the types below. They are for certificates, and their numbers are Conclave's own.
    #[serde(rename = "ecdsa-p224")]
    EcdsaP224 = 128,
    #[serde(rename = "rsa-8192")]
    Rsa8192 = 129,
    /// An imported RSA key of any other size from 2048 to 8192 bits.
    #[serde(rename = "rsa")]
    RsaOther = 130,
}

/// Key types that share their code.
#[derive(Clone, Copy)]
pub(crate) enum Family {
    Aead(&'static ring::aead::Algorithm),
    Hmac,
    Ed25519,
    Ecdsa(Curve),
    /// The size is `None` if the type does not fix it.
    Rsa {
        modulus_bytes: Option<usize>,
    },
}

impl KeyType {
    /// The types of the transit engine.
    pub const ALL: [Self; 11] = [
        Self::Aes128Gcm,
        Self::Aes256Gcm,
        Self::ChaCha20Poly1305,
        Self::Ed25519,
        Self::EcdsaP256,
        Self::EcdsaP384,
        Self::EcdsaP521,
        Self::Rsa2048,
        Self::Rsa3072,
        Self::Rsa4096,
        Self::Hmac,
    ];

    const ONLY_FOR_CERTIFICATES: [Self; 3] = [Self::EcdsaP224, Self::Rsa8192, Self::RsaOther];

    /// The type of an RSA key whose modulus has this many bytes.
    pub fn of_rsa_modulus(bytes: usize) -> Result<Self> {
        match bytes {
            256 => Ok(Self::Rsa2048),
            384 => Ok(Self::Rsa3072),
            512 => Ok(Self::Rsa4096),
            1024 => Ok(Self::Rsa8192),
            _ if (256..1024).contains(&bytes) => Ok(Self::RsaOther),
            _ => Err(KeyError::invalid(format!(
                "an RSA key must have 2048 to 8192 bits, but this one has {}",
                8 * bytes
            ))),
        }
    }

    /// Parses Vault's name of a type of the transit engine.
    pub fn parse(name: &str) -> Result<Self> {
        if ENTERPRISE_TYPES.contains(&name) {
            return Err(KeyError::invalid(format!(
                "key type {name} is not supported; only Vault Enterprise has it"
            )));
        }
        let key_type = Self::ALL.into_iter().find(|key_type| key_type.name() == name);
        key_type.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            KeyError::invalid(format!("unknown key type; use one of {names}"))
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Aes128Gcm => "aes128-gcm96",
            Self::Aes256Gcm => "aes256-gcm96",
            Self::ChaCha20Poly1305 => "chacha20-poly1305",
            Self::Ed25519 => "ed25519",
            Self::EcdsaP256 => "ecdsa-p256",
            Self::EcdsaP384 => "ecdsa-p384",
            Self::EcdsaP521 => "ecdsa-p521",
            Self::Rsa2048 => "rsa-2048",
            Self::Rsa3072 => "rsa-3072",
            Self::Rsa4096 => "rsa-4096",
            Self::Hmac => "hmac",
            Self::EcdsaP224 => "ecdsa-p224",
            Self::Rsa8192 => "rsa-8192",
            Self::RsaOther => "rsa",
        }
    }

    /// The `name` that Vault shows next to a public key.
    pub fn public_key_name(self) -> &'static str {
        match self {
            Self::EcdsaP224 => "P-224",
            Self::EcdsaP256 => "P-256",
            Self::EcdsaP384 => "P-384",
            Self::EcdsaP521 => "P-521",
            _ => self.name(),
        }
    }

    pub fn supports_encryption(self) -> bool {
        self.is_aead() || self.is_rsa()
    }

    /// The types that sign are the ones that have a public key.
    pub fn supports_signing(self) -> bool {
        !matches!(self.family(), Family::Aead(_) | Family::Hmac)
    }

    pub fn supports_derivation(self) -> bool {
        self.is_aead() || self == Self::Ed25519
    }

    /// Whether the type encrypts with a 96-bit nonce, and supports associated data and convergence.
    pub fn is_aead(self) -> bool {
        matches!(self.family(), Family::Aead(_))
    }

    pub fn is_rsa(self) -> bool {
        matches!(self.family(), Family::Rsa { .. })
    }

    /// Whether one signature or decryption can take a millisecond or more, and so belongs in the
    /// [`SlowPool`](crate::SlowPool). HMACs never do.
    pub fn is_slow(self) -> bool {
        self.is_rsa() || matches!(self, Self::EcdsaP224 | Self::EcdsaP384 | Self::EcdsaP521)
    }

    /// The type with this number in Vault's backups.
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|key_type| *key_type as u8 == number)
    }

    pub(crate) fn from_stored_number(number: u8) -> Option<Self> {
        let mut types = Self::ALL.into_iter().chain(Self::ONLY_FOR_CERTIFICATES);
        types.find(|key_type| *key_type as u8 == number)
    }

    pub(crate) fn family(self) -> Family {
        let rsa = |modulus_bytes| Family::Rsa { modulus_bytes };
        match self {
            Self::Aes128Gcm => Family::Aead(&ring::aead::AES_128_GCM),
            Self::Aes256Gcm => Family::Aead(&ring::aead::AES_256_GCM),
            Self::ChaCha20Poly1305 => Family::Aead(&ring::aead::CHACHA20_POLY1305),
            Self::Ed25519 => Family::Ed25519,
            Self::EcdsaP224 => Family::Ecdsa(Curve::P224),
            Self::EcdsaP256 => Family::Ecdsa(Curve::P256),
            Self::EcdsaP384 => Family::Ecdsa(Curve::P384),
            Self::EcdsaP521 => Family::Ecdsa(Curve::P521),
            Self::Rsa2048 => rsa(Some(256)),
            Self::Rsa3072 => rsa(Some(384)),
            Self::Rsa4096 => rsa(Some(512)),
            Self::Rsa8192 => rsa(Some(1024)),
            Self::RsaOther => rsa(None),
            Self::Hmac => Family::Hmac,
        }
    }

    /// The error for an `operation` that this type does not have.
    pub(crate) fn unsupported(self, operation: &str) -> KeyError {
        KeyError::invalid(format!("{operation} not supported for key type {self}"))
    }
}

impl fmt::Display for KeyType {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// How the key of an operation follows from the stored key and the caller's context. The discriminants are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
pub enum Derivation {
    /// The stored key is used.
    #[default]
    None = 0,
    /// HKDF-SHA-256 without a salt, with the context as info.
    Derived = 1,
    /// Like `Derived`, and the nonce is an HMAC of the plaintext under 32 more derived bytes.
    Convergent = 2,
    /// Only from Vault's backups: HMAC-SHA-256 in counter mode (NIST SP 800-108).
    LegacyCounter = 3,
    /// Only from Vault's backups: its convergent version 2, in which the context is the key of the nonce's HMAC.
    LegacyConvergent = 4,
}

impl Derivation {
    /// The derivation that Vault's fields `derived` and `convergent_encryption` request.
    pub fn new(key_type: KeyType, derived: bool, convergent: bool) -> Result<Self> {
        let derivation = match (derived, convergent) {
            (false, false) => Self::None,
            (true, false) => Self::Derived,
            (true, true) => Self::Convergent,
            (false, true) => {
                return Err(KeyError::invalid(
                    "convergent encryption requires derivation to be enabled",
                ));
            }
        };
        derivation.check(key_type).map(|()| derivation)
    }

    pub fn is_derived(self) -> bool {
        self != Self::None
    }

    pub fn is_convergent(self) -> bool {
        matches!(self, Self::Convergent | Self::LegacyConvergent)
    }

    /// The `kdf` that Vault shows for a derived key.
    pub fn kdf_name(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::LegacyCounter => Some("hmac-sha256-counter"),
            Self::Derived | Self::Convergent | Self::LegacyConvergent => Some("hkdf_sha256"),
        }
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        let all = [
            Self::None,
            Self::Derived,
            Self::Convergent,
            Self::LegacyCounter,
            Self::LegacyConvergent,
        ];
        all.into_iter().find(|derivation| *derivation as u8 == number)
    }

    pub(crate) fn check(self, key_type: KeyType) -> Result<()> {
        let has_256_bit_cipher = matches!(key_type, KeyType::Aes256Gcm | KeyType::ChaCha20Poly1305);
        if self.is_derived() && !key_type.supports_derivation() {
            Err(key_type.unsupported("key derivation"))
        } else if self.is_convergent() && !key_type.is_aead() {
            Err(key_type.unsupported("convergent encryption"))
        } else if self == Self::LegacyCounter && !has_256_bit_cipher {
            Err(key_type.unsupported("the derivation function hmac-sha256-counter is"))
        } else {
            Ok(())
        }
    }
}

/// What is needed to generate a version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySpec {
    pub key_type: KeyType,
    pub derivation: Derivation,
    /// In bytes for the type `hmac`, otherwise 0.
    pub key_size: usize,
}

impl KeySpec {
    /// Checks the fields of a request to create a key.
    pub fn new(key_type: KeyType, derived: bool, convergent: bool, key_size: usize) -> Result<Self> {
        let derivation = Derivation::new(key_type, derived, convergent)?;
        let spec = Self {
            key_type,
            derivation,
            key_size,
        };
        spec.check().map(|()| spec)
    }

    /// A key without derivation. The type `hmac` gets 32 bytes.
    pub fn of(key_type: KeyType) -> Self {
        let key_size = if key_type == KeyType::Hmac {
            *HMAC_KEY_BYTES.start()
        } else {
            0
        };
        Self {
            key_type,
            derivation: Derivation::None,
            key_size,
        }
    }

    pub(crate) fn check(self) -> Result<()> {
        match self.key_type {
            KeyType::Hmac if !HMAC_KEY_BYTES.contains(&self.key_size) => Err(KeyError::invalid(format!(
                "invalid key_size for an HMAC key: must be between {} and {} bytes",
                HMAC_KEY_BYTES.start(),
                HMAC_KEY_BYTES.end()
            ))),
            key_type if key_type != KeyType::Hmac && self.key_size != 0 => Err(KeyError::invalid(format!(
                "key_size is not valid for algorithm {key_type}"
            ))),
            key_type => self.derivation.check(key_type),
        }
    }
}
