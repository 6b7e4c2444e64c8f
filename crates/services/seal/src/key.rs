//! A 32-byte key that is zeroized on drop, cannot be printed, and is compared in constant time.

use conclave_types::random::random_bytes;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use std::hint::black_box;
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, ZeroizeOnDrop};

/// Key material. Only [`super::keyring`] serializes it, and only to encrypt it.
#[derive(Clone)]
pub struct Key {
    bytes: [u8; 32],
    /// The keyed HMAC state, cached because initializing it costs as much as the MAC of a short message.
    mac: Hmac<Sha256>,
}

impl Key {
    /// A fresh random key.
    pub fn random() -> Self {
        Self::from(random_bytes())
    }

    /// Copies a key from a slice. Returns `None` unless it has 32 bytes.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        <[u8; 32]>::try_from(bytes).ok().map(Self::from)
    }

    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.bytes
    }

    /// HMAC-SHA-256 over the concatenation of `parts`. The caller must make the concatenation unambiguous.
    pub fn mac(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut mac = self.begin_mac();
        parts.iter().for_each(|part| mac.update(part));
        mac.finalize().into_bytes().into()
    }

    /// Starts an incremental HMAC-SHA-256.
    pub(super) fn begin_mac(&self) -> Hmac<Sha256> {
        self.mac.clone()
    }
}

/// HMAC-SHA-256 with a one-time key that is as secret as the message.
pub fn mac_once(key: &[u8; 32], message: &[u8]) -> [u8; 32] {
    new_hmac(key).chain_update(message).finalize().into_bytes().into()
}

fn new_hmac(key: &[u8; 32]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes keys of any length")
}

impl Zeroize for Key {
    fn zeroize(&mut self) {
        self.bytes.zeroize();
        // Overwrite the HMAC state in place with that of the zero key.
        self.mac = new_hmac(&self.bytes);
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
        let mac = new_hmac(&bytes);
        Self { bytes, mac }
    }
}
