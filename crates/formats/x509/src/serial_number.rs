//! Serial numbers, and Vault's hexadecimal notation.

use crate::{
    Result,
    der::{self, Malformed, Parsed, Reader},
    invalid, quote,
};
use conclave_key_algorithms::{KeyError, random_bytes};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most that RFC 5280 allows.
const GENERATED_BYTES: usize = 20;
/// Some CAs exceed RFC 5280's limit.
const LIMIT_BYTES: usize = 32;

/// A certificate's serial number. The order is numeric.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SerialNumber {
    length: u8,
    digits: [u8; LIMIT_BYTES],
}

impl SerialNumber {
    /// A number with almost 159 random bits. It always has 20 bytes, also in DER.
    pub fn random() -> Result<Self> {
        let mut bytes = random_bytes(GENERATED_BYTES)?;
        bytes[0] = (bytes[0] & 0x7f).max(1);
        Self::from_bytes(&bytes)
    }

    /// Parses hexadecimal bytes, as [`parse_hex`] does.
    pub fn parse(text: &str) -> Result<Self> {
        let bytes = parse_hex(text).filter(|bytes| !bytes.is_empty()).ok_or_else(|| {
            invalid(format!(
                "{} is not a serial number; write its bytes in hexadecimal, separated by colons or hyphens",
                quote(text)
            ))
        })?;
        Self::from_bytes(&bytes)
    }

    /// From big-endian bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        let bytes = der::without_leading_zeros(bytes);
        let mut digits = [0; LIMIT_BYTES];
        digits
            .get_mut(..bytes.len())
            .ok_or_else(|| invalid(format!("a serial number has at most {LIMIT_BYTES} bytes")))?
            .copy_from_slice(bytes);
        Ok(Self {
            length: bytes.len().max(1) as u8,
            digits,
        })
    }

    /// The big-endian bytes. Only zero starts with a zero byte.
    pub fn as_bytes(&self) -> &[u8] {
        &self.digits[..usize::from(self.length)]
    }

    pub fn to_hyphenated(self) -> String {
        self.to_string().replace(':', "-")
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Parsed<Self> {
        Self::from_bytes(reader.unsigned()?).map_err(|_| Malformed("a serial number is too long"))
    }

    pub(crate) fn to_der(self) -> Vec<u8> {
        der::unsigned(self.as_bytes())
    }
}

/// Bytes as Vault shows them: `0a:1b`.
pub fn colon_hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(3 * bytes.len());
    for (index, digit) in hex::encode(bytes).chars().enumerate() {
        if index > 0 && index.is_multiple_of(2) {
            text.push(':');
        }
        text.push(digit);
    }
    text
}

/// Parses pairs of hexadecimal digits in any case. Colons, hyphens, dots and spaces can separate them.
pub fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let groups = text
        .trim()
        .split([':', '-', '.', ' '])
        .map(|digits| hex::decode(digits).ok());
    groups.collect::<Option<Vec<_>>>().map(|groups| groups.concat())
}

impl fmt::Display for SerialNumber {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&colon_hex(self.as_bytes()))
    }
}

impl fmt::Debug for SerialNumber {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl TryFrom<String> for SerialNumber {
    type Error = KeyError;

    fn try_from(text: String) -> Result<Self> {
        Self::parse(&text)
    }
}

impl From<SerialNumber> for String {
    fn from(serial_number: SerialNumber) -> Self {
        serial_number.to_string()
    }
}
