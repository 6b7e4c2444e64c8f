//! One Shamir share of a seal key (an unseal key), in Vault's format.

use super::ShareError;
use crate::Delivery;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use sha2::{Digest as _, Sha256};
use std::fmt::Write;
use zeroize::Zeroizing;

/// A truncated hash of a share.
pub(super) type Digest = [u8; 8];

/// A share of a seal key. It is zeroized on drop and cannot be printed. It is boxed, so that a growing list
/// of shares leaves no copies.
pub struct Share(Box<Zeroizing<[u8; Self::BYTES]>>);

impl Share {
    /// The size of a share: 32 bytes and the share's number.
    pub const BYTES: usize = KEY_BYTES + 1;

    /// Reads a share from its bytes.
    ///
    /// # Errors
    /// The length is wrong.
    pub fn read(bytes: &[u8]) -> Result<Self, ShareError> {
        if bytes.len() != Self::BYTES {
            return Err(ShareError::Length { bytes: bytes.len() });
        }
        let mut share = Box::new(Zeroizing::new([0; Self::BYTES]));
        share.copy_from_slice(bytes);
        Ok(Self(share))
    }

    /// Reads a share in hexadecimal or base64. `None` if the text is neither.
    pub fn from_text(text: &str) -> Option<Result<Self, ShareError>> {
        let text = text.trim();
        let readings = [decode_hex(text), decode_base64(text)];
        // Hexadecimal digits are valid base64 too, so the reading with a share's length wins.
        let is_whole = |bytes: &&Zeroizing<Vec<u8>>| bytes.len() == Self::BYTES;
        let mut read = readings.iter().flatten();
        let bytes = read.clone().find(is_whole).or_else(|| read.next())?;
        Some(Self::read(bytes))
    }

    pub(super) fn new(number: u8, value: &[u8; KEY_BYTES]) -> Self {
        let mut share = Box::new(Zeroizing::new([number; Self::BYTES]));
        share[..KEY_BYTES].copy_from_slice(value);
        Self(share)
    }

    /// The share's bytes, with its number last.
    pub fn as_bytes(&self) -> &[u8; Self::BYTES] {
        &self.0
    }

    /// The share in hexadecimal.
    pub fn to_digits(&self) -> Zeroizing<String> {
        // Reserve enough up front, because reallocation would leave copies.
        let mut digits = Zeroizing::new(String::with_capacity(2 * Self::BYTES));
        for byte in self.as_bytes() {
            write!(digits, "{byte:02x}").expect("writing to a string never fails");
        }
        digits
    }

    /// The x coordinate.
    pub(super) fn number(&self) -> u8 {
        self.0[KEY_BYTES]
    }

    /// The y coordinates, one per byte of the key.
    pub(super) fn value(&self) -> &[u8] {
        &self.0[..KEY_BYTES]
    }

    /// Identifies the share. 64 bits of a hash of 256 random bits are useless for recovering it.
    pub(super) fn digest(&self) -> Digest {
        let hash = Sha256::new_with_prefix(b"conclave seal share 1\0").chain_update(self.as_bytes());
        let mut digest = Digest::default();
        digest.copy_from_slice(&hash.finalize()[..8]);
        digest
    }
}

impl Delivery<Share> {
    /// The share, or the PGP message that contains it, in base64.
    pub fn to_base64(&self) -> Zeroizing<String> {
        let bytes = match self {
            Self::InClear(share) => share.as_bytes().as_slice(),
            Self::Encrypted(pgp_message) => pgp_message.message.as_slice(),
        };
        // Reserve the full length, because a reallocation would leave a copy in freed memory.
        let mut text = Zeroizing::new(String::with_capacity(bytes.len().div_ceil(3) * 4));
        STANDARD.encode_string(bytes, &mut text);
        text
    }
}

const KEY_BYTES: usize = 32;

fn decode_hex(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let is_plain = text.len().is_multiple_of(2) && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    let mut bytes = Zeroizing::new(Vec::with_capacity(text.len() / 2));
    for offset in (0..text.len()).step_by(2).filter(|_| is_plain) {
        bytes.push(u8::from_str_radix(&text[offset..offset + 2], 16).ok()?);
    }
    is_plain.then_some(bytes)
}

fn decode_base64(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(vec![0; text.len() / 4 * 3 + 3]);
    let length = STANDARD.decode_slice(text, &mut bytes).ok()?;
    bytes.truncate(length);
    Some(bytes)
}
