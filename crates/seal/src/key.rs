//! A key of 32 bytes: wiped when dropped, never printed, compared in constant time.

use conclave_types::random::random_bytes;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use std::hint::black_box;
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, ZeroizeOnDrop};

/// Key material. Only the keyring, which is sealed, writes it ([`super::keyring`]).
#[derive(Clone)]
pub struct Key {
    bytes: [u8; 32],
    /// HMAC begun with it, which takes as long as the MAC of a short message.
    mac: Hmac<Sha256>,
}

impl Key {
    /// A fresh random key.
    pub fn random() -> Self {
        Self::from(random_bytes())
    }

    /// Takes over 32 bytes; `None` for another length.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        <[u8; 32]>::try_from(bytes).ok().map(Self::from)
    }

    /// The bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.bytes
    }

    /// HMAC-SHA-256 over the concatenation of `parts`; whoever calls makes that unambiguous.
    pub fn mac(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut mac = self.begin_mac();
        parts.iter().for_each(|part| mac.update(part));
        mac.finalize().into_bytes().into()
    }

    /// The same for parts that come one after the other.
    pub(super) fn begin_mac(&self) -> Hmac<Sha256> {
        self.mac.clone()
    }
}

/// HMAC-SHA-256 with a key that is needed once, and is as secret as the message.
pub fn mac_once(key: &[u8; 32], message: &[u8]) -> [u8; 32] {
    begun_with(key)
        .chain_update(message)
        .finalize()
        .into_bytes()
        .into()
}

fn begun_with(key: &[u8; 32]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes keys of any length")
}

impl Zeroize for Key {
    fn zeroize(&mut self) {
        self.bytes.zeroize();
        // What was begun with another key lies where this one's did.
        self.mac = begun_with(&self.bytes);
        black_box(&self.mac);
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        self.zeroize();
    }
}

impl ZeroizeOnDrop for Key {}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.bytes.ct_eq(&other.bytes).into()
    }
}

impl Eq for Key {}

impl From<[u8; 32]> for Key {
    fn from(bytes: [u8; 32]) -> Self {
        let mac = begun_with(&bytes);
        Self { bytes, mac }
    }
}
