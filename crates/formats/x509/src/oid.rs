//! Object identifiers. The constants of this module are their DER contents, so that they can be matched.

use crate::{
    Result,
    der::{self, Malformed, Parsed, Reader},
    invalid, quote,
};
use conclave_key_algorithms::{HashAlgorithm, KeyError};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, fmt};

// Attributes of names: 2.5.4 and 0.9.2342.19200300.100.1
pub(crate) const COMMON_NAME: &[u8] = &[0x55, 4, 3];
pub(crate) const SERIAL_NUMBER: &[u8] = &[0x55, 4, 5];
pub(crate) const COUNTRY: &[u8] = &[0x55, 4, 6];
pub(crate) const LOCALITY: &[u8] = &[0x55, 4, 7];
pub(crate) const PROVINCE: &[u8] = &[0x55, 4, 8];
pub(crate) const STREET_ADDRESS: &[u8] = &[0x55, 4, 9];
pub(crate) const ORGANIZATION: &[u8] = &[0x55, 4, 10];
pub(crate) const ORGANIZATIONAL_UNIT: &[u8] = &[0x55, 4, 11];
pub(crate) const POSTAL_CODE: &[u8] = &[0x55, 4, 17];
pub(crate) const USER_ID: &[u8] = &[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 100, 1, 1];
pub(crate) const DOMAIN_COMPONENT: &[u8] = &[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 100, 1, 25];

// Extensions: 2.5.29
pub(crate) const SUBJECT_KEY_ID: &[u8] = &[0x55, 29, 14];
pub(crate) const KEY_USAGE: &[u8] = &[0x55, 29, 15];
pub(crate) const PRIVATE_KEY_USAGE_PERIOD: &[u8] = &[0x55, 29, 16];
pub(crate) const SUBJECT_ALT_NAME: &[u8] = &[0x55, 29, 17];
pub(crate) const ISSUER_ALT_NAME: &[u8] = &[0x55, 29, 18];
pub(crate) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
pub(crate) const CRL_NUMBER: &[u8] = &[0x55, 29, 20];
pub(crate) const CRL_REASON: &[u8] = &[0x55, 29, 21];
pub(crate) const DELTA_CRL_INDICATOR: &[u8] = &[0x55, 29, 27];
pub(crate) const NAME_CONSTRAINTS: &[u8] = &[0x55, 29, 30];
pub(crate) const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 29, 31];
pub(crate) const POLICIES: &[u8] = &[0x55, 29, 32];
pub(crate) const ANY_POLICY: &[u8] = &[0x55, 29, 32, 0];
pub(crate) const POLICY_MAPPINGS: &[u8] = &[0x55, 29, 33];
pub(crate) const AUTHORITY_KEY_ID: &[u8] = &[0x55, 29, 35];
pub(crate) const POLICY_CONSTRAINTS: &[u8] = &[0x55, 29, 36];
pub(crate) const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 29, 37];
pub(crate) const FRESHEST_CRL: &[u8] = &[0x55, 29, 46];
pub(crate) const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 29, 54];

// Active Directory Certificate Services: 1.3.6.1.4.1.311.21
pub(crate) const MICROSOFT_CA_VERSION: &[u8] = &[0x2b, 6, 1, 4, 1, 0x82, 0x37, 21, 1];
pub(crate) const MICROSOFT_PREVIOUS_CA_HASH: &[u8] = &[0x2b, 6, 1, 4, 1, 0x82, 0x37, 21, 2];
pub(crate) const MICROSOFT_APPLICATION_POLICIES: &[u8] = &[0x2b, 6, 1, 4, 1, 0x82, 0x37, 21, 10];

// PKIX: 1.3.6.1.5.5.7
pub(crate) const AUTHORITY_INFO_ACCESS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];
pub(crate) const CPS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 2, 1];
pub(crate) const USER_NOTICE: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 2, 2];
pub(crate) const OCSP: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 48, 1];
pub(crate) const OCSP_BASIC_RESPONSE: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 48, 1, 1];
pub(crate) const OCSP_NONCE: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 48, 1, 2];
pub(crate) const OCSP_NO_CHECK: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 48, 1, 5];
pub(crate) const CA_ISSUERS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 48, 2];

// PKCS: 1.2.840.113549.1
pub(crate) const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
pub(crate) const SHA1_WITH_RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5];
pub(crate) const MGF1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 8];
pub(crate) const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
pub(crate) const SHA256_WITH_RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 11];
pub(crate) const SHA384_WITH_RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 12];
pub(crate) const SHA512_WITH_RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 13];
pub(crate) const EXTENSION_REQUEST: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 14];

// Elliptic curves: 1.2.840.10045, 1.3.132.0 and 1.3.101
pub(crate) const EC_PUBLIC_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
pub(crate) const ECDSA_WITH_SHA1: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1];
pub(crate) const ECDSA_WITH_SHA256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
pub(crate) const ECDSA_WITH_SHA384: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 3];
pub(crate) const ECDSA_WITH_SHA512: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 4];
pub(crate) const P224: &[u8] = &[0x2b, 0x81, 0x04, 0, 33];
pub(crate) const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
pub(crate) const P384: &[u8] = &[0x2b, 0x81, 0x04, 0, 34];
pub(crate) const P521: &[u8] = &[0x2b, 0x81, 0x04, 0, 35];
pub(crate) const ED25519: &[u8] = &[0x2b, 101, 112];

// 1.3.14.3.2.26 and 2.16.840.1.101.3.4.2
pub(crate) const HASHES: [(&[u8], HashAlgorithm); 4] = [
    (&[0x2b, 14, 3, 2, 26], HashAlgorithm::Sha1),
    (&[0x60, 0x86, 0x48, 1, 101, 3, 4, 2, 1], HashAlgorithm::Sha256),
    (&[0x60, 0x86, 0x48, 1, 101, 3, 4, 2, 2], HashAlgorithm::Sha384),
    (&[0x60, 0x86, 0x48, 1, 101, 3, 4, 2, 3], HashAlgorithm::Sha512),
];

/// The longest identifiers in use, of Microsoft's certificate templates, have about 40 bytes.
const LIMIT_BYTES: usize = 128;

/// An object identifier. An arc can have 128 bits, as the UUIDs below 2.25 do.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Oid(Cow<'static, [u8]>);

impl Oid {
    pub const COMMON_NAME: Self = Self::known(COMMON_NAME);
    pub const SUBJECT_ALT_NAME: Self = Self::known(SUBJECT_ALT_NAME);
    pub const KEY_USAGE: Self = Self::known(KEY_USAGE);
    pub const EXTENDED_KEY_USAGE: Self = Self::known(EXTENDED_KEY_USAGE);
    pub const BASIC_CONSTRAINTS: Self = Self::known(BASIC_CONSTRAINTS);
    pub const NAME_CONSTRAINTS: Self = Self::known(NAME_CONSTRAINTS);
    pub const SUBJECT_KEY_ID: Self = Self::known(SUBJECT_KEY_ID);
    /// An obsolete extension that has its own flags for CAs.
    pub const NETSCAPE_CERT_TYPE: Self = Self::known(&[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1]);
    /// The extension of ACME's `tls-alpn-01` challenge (RFC 8737).
    pub const ACME_IDENTIFIER: Self = Self::known(&[0x2b, 6, 1, 5, 5, 7, 1, 31]);

    /// Parses dotted decimal notation.
    pub fn parse(text: &str) -> Result<Self> {
        from_dotted(text)
            .map(|bytes| Self(bytes.into()))
            .ok_or_else(|| invalid(format!("{} is not a valid OID", quote(text))))
    }

    pub(crate) const fn known(bytes: &'static [u8]) -> Self {
        Self(Cow::Borrowed(bytes))
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Parsed<Self> {
        let bytes = reader.content(der::OBJECT_IDENTIFIER)?;
        let is_valid = (1..=LIMIT_BYTES).contains(&bytes.len()) && arcs(bytes).all(|arc| arc.is_some());
        match is_valid {
            true => Ok(Self(Cow::Owned(bytes.into()))),
            false => Err(Malformed("an OID is not valid, or too long")),
        }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn to_der(&self) -> Vec<u8> {
        encode(&self.0)
    }
}

pub(crate) fn encode(oid: &[u8]) -> Vec<u8> {
    der::encode(der::OBJECT_IDENTIFIER, &[oid])
}

/// Reads the AlgorithmIdentifier of a hash function. `None` if it is not one of [`HASHES`].
pub(crate) fn read_hash(reader: &mut Reader<'_>) -> Parsed<Option<HashAlgorithm>> {
    let mut algorithm = reader.enter(der::SEQUENCE)?;
    let oid = algorithm.content(der::OBJECT_IDENTIFIER)?;
    if !algorithm.is_empty() && algorithm.any()?.raw != der::NULL {
        return Ok(None);
    }
    algorithm.finish()?;
    Ok(HASHES
        .into_iter()
        .find(|(known, _)| *known == oid)
        .map(|(_, hash)| hash))
}

/// The AlgorithmIdentifier of one of [`HASHES`].
pub(crate) fn encode_hash(hash: HashAlgorithm) -> Vec<u8> {
    let (oid, _) = HASHES
        .into_iter()
        .find(|(_, known)| *known == hash)
        .expect("the hash is in the table");
    der::sequence(&[&encode(oid), der::NULL])
}

/// The numbers in base 128, or `None` for one that is not valid. The first number combines two arcs.
fn arcs(bytes: &[u8]) -> impl Iterator<Item = Option<u128>> {
    bytes.split_inclusive(|byte| *byte < 0x80).map(|digits| {
        if digits.first() == Some(&0x80) || *digits.last()? >= 0x80 {
            return None;
        }
        digits.iter().try_fold(0_u128, |arc, digit| {
            Some(arc.checked_mul(128)? | u128::from(digit & 0x7f))
        })
    })
}

fn from_dotted(text: &str) -> Option<Vec<u8>> {
    let mut numbers = text.split('.').map(|digits| {
        let is_decimal = digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse::<u128>().ok().filter(|_| is_decimal)
    });
    let (first, second) = (numbers.next()??, numbers.next()??);
    if first > 2 || (first < 2 && second >= 40) {
        return None;
    }
    let mut bytes = Vec::new();
    for arc in [second.checked_add(40 * first)].into_iter().chain(numbers) {
        let arc = arc?;
        for position in (1..(u128::BITS - arc.leading_zeros()).div_ceil(7)).rev() {
            bytes.push(0x80 | (arc >> (7 * position)) as u8);
        }
        bytes.push(arc as u8 & 0x7f);
    }
    (bytes.len() <= LIMIT_BYTES).then_some(bytes)
}

impl fmt::Display for Oid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut numbers = arcs(&self.0).flatten();
        let combined = numbers.next().unwrap_or_default();
        let first = (combined / 40).min(2);
        write!(formatter, "{first}.{}", combined - 40 * first)?;
        numbers.try_for_each(|arc| write!(formatter, ".{arc}"))
    }
}

impl fmt::Debug for Oid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl TryFrom<String> for Oid {
    type Error = KeyError;

    fn try_from(text: String) -> Result<Self> {
        Self::parse(&text)
    }
}

impl From<Oid> for String {
    fn from(oid: Oid) -> Self {
        oid.to_string()
    }
}
