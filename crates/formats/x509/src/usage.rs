//! Key usages and extended key usages, with Vault's names.

use crate::{
    Oid, Result,
    der::{self, NOT_DER, Parsed},
    invalid, quote,
};
use std::{
    collections::HashSet,
    ops::{BitOr, BitOrAssign},
};

/// In the order of their bits.
const USAGE_NAMES: [&str; 9] = [
    "DigitalSignature",
    "ContentCommitment",
    "KeyEncipherment",
    "DataEncipherment",
    "KeyAgreement",
    "CertSign",
    "CRLSign",
    "EncipherOnly",
    "DecipherOnly",
];

/// In the order in which Vault writes them.
static EXTENDED_USAGES: [(&str, Oid); 14] = [
    ("Any", Oid::ANY_EXTENDED_KEY_USAGE),
    ("ServerAuth", Oid::SERVER_AUTH),
    ("ClientAuth", Oid::CLIENT_AUTH),
    ("CodeSigning", Oid::CODE_SIGNING),
    ("EmailProtection", Oid::EMAIL_PROTECTION),
    ("IPSECEndSystem", Oid::known(&[0x2b, 6, 1, 5, 5, 7, 3, 5])),
    ("IPSECTunnel", Oid::known(&[0x2b, 6, 1, 5, 5, 7, 3, 6])),
    ("IPSECUser", Oid::known(&[0x2b, 6, 1, 5, 5, 7, 3, 7])),
    ("TimeStamping", Oid::known(&[0x2b, 6, 1, 5, 5, 7, 3, 8])),
    ("OCSPSigning", Oid::OCSP_SIGNING),
    (
        "MicrosoftServerGatedCrypto",
        Oid::known(&[0x2b, 6, 1, 4, 1, 0x82, 0x37, 10, 3, 3]),
    ),
    (
        "NetscapeServerGatedCrypto",
        Oid::known(&[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 4, 1]),
    ),
    (
        "MicrosoftCommercialCodeSigning",
        Oid::known(&[0x2b, 6, 1, 4, 1, 0x82, 0x37, 2, 1, 22]),
    ),
    (
        "MicrosoftKernelCodeSigning",
        Oid::known(&[0x2b, 6, 1, 4, 1, 0x82, 0x37, 61, 1, 1]),
    ),
];

/// A set of key usages. The bits are in DER's order, from the most significant one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyUsage(u16);

impl KeyUsage {
    pub const DIGITAL_SIGNATURE: Self = Self::bit(0);
    pub const CONTENT_COMMITMENT: Self = Self::bit(1);
    pub const KEY_ENCIPHERMENT: Self = Self::bit(2);
    pub const DATA_ENCIPHERMENT: Self = Self::bit(3);
    pub const KEY_AGREEMENT: Self = Self::bit(4);
    pub const CERT_SIGN: Self = Self::bit(5);
    pub const CRL_SIGN: Self = Self::bit(6);
    pub const ENCIPHER_ONLY: Self = Self::bit(7);
    pub const DECIPHER_ONLY: Self = Self::bit(8);

    /// Parses one name, in any case.
    pub fn parse(name: &str) -> Result<Self> {
        let index = USAGE_NAMES
            .iter()
            .position(|known| known.eq_ignore_ascii_case(name.trim()));
        index.map(Self::bit).ok_or_else(|| {
            invalid(format!(
                "unknown key usage {}; use {}",
                quote(name),
                USAGE_NAMES.join(", ")
            ))
        })
    }

    pub fn contains(self, usages: Self) -> bool {
        self.0 & usages.0 == usages.0
    }

    pub fn without(self, usages: Self) -> Self {
        Self(self.0 & !usages.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn names(self) -> Vec<&'static str> {
        let indexes = (0..USAGE_NAMES.len()).filter(|index| self.contains(Self::bit(*index)));
        indexes.map(|index| USAGE_NAMES[index]).collect()
    }

    const fn bit(index: usize) -> Self {
        Self(0x8000 >> index)
    }

    pub(crate) fn from_der(der: &[u8]) -> Parsed<Self> {
        match *der::only(der, der::BIT_STRING)? {
            [0] => Ok(Self(0)),
            [0..=7, high] => Ok(Self(u16::from_be_bytes([high, 0]))),
            [0..=7, high, low, ..] => Ok(Self(u16::from_be_bytes([high, low & 0x80]))),
            _ => Err(NOT_DER),
        }
    }

    /// No bytes if the set is empty.
    pub(crate) fn to_der(self) -> Vec<u8> {
        let unused_bits = (self.0.trailing_zeros() % 8) as u8;
        match self.0.to_be_bytes() {
            [0, 0] => Vec::new(),
            [high, 0] => der::encode(der::BIT_STRING, &[&[unused_bits, high]]),
            [high, low] => der::encode(der::BIT_STRING, &[&[unused_bits, high, low]]),
        }
    }
}

impl BitOr for KeyUsage {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for KeyUsage {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl Oid {
    pub const ANY_EXTENDED_KEY_USAGE: Self = Self::known(&[0x55, 29, 37, 0]);
    pub const SERVER_AUTH: Self = Self::known(&[0x2b, 6, 1, 5, 5, 7, 3, 1]);
    pub const CLIENT_AUTH: Self = Self::known(&[0x2b, 6, 1, 5, 5, 7, 3, 2]);
    pub const CODE_SIGNING: Self = Self::known(&[0x2b, 6, 1, 5, 5, 7, 3, 3]);
    pub const EMAIL_PROTECTION: Self = Self::known(&[0x2b, 6, 1, 5, 5, 7, 3, 4]);
    pub const OCSP_SIGNING: Self = Self::known(&[0x2b, 6, 1, 5, 5, 7, 3, 9]);

    /// The extended key usage with this name, in any case.
    pub fn extended_key_usage(name: &str) -> Result<Self> {
        let usage = EXTENDED_USAGES
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name.trim()));
        usage.map(|(_, oid)| oid.clone()).ok_or_else(|| {
            let names: Vec<_> = EXTENDED_USAGES.iter().map(|(name, _)| *name).collect();
            invalid(format!(
                "unknown extended key usage {}; use {}",
                quote(name),
                names.join(", ")
            ))
        })
    }

    pub fn extended_key_usage_name(&self) -> Option<&'static str> {
        position(self).map(|index| EXTENDED_USAGES[index].0)
    }
}

/// Removes duplicates, and puts the usages that have names first, in Vault's order.
pub fn sort_extended_key_usages(usages: &mut Vec<Oid>) {
    let mut unique = HashSet::new();
    usages.retain(|usage| unique.insert(usage.clone()));
    usages.sort_by_key(|usage| position(usage).unwrap_or(usize::MAX));
}

fn position(usage: &Oid) -> Option<usize> {
    EXTENDED_USAGES.iter().position(|(_, oid)| oid == usage)
}
