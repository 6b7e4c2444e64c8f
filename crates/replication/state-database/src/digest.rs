//! The state digest: a multiset hash over every stored key-value pair, equal on replicas that agree.
//!
//! It is the sum, modulo 2^256, of the BLAKE3 hash of each pair. A write adds the new pair and subtracts the
//! old one in constant time, and a full scan gives the same sum in any order. A plain sum detects accidents,
//! such as a bit flip or a diverging apply, but an attacker who chooses pairs could build a collision.
//! Tampering is detected by the audit log's Merkle tree instead (rule 9 of docs/dev/rules.md).

use super::table::Table;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The digest is saved at each index divisible by this, so that nodes can compare. Changing it needs a new
/// state machine version.
pub const DIGEST_INTERVAL: u64 = 256;

/// Maximum number of saved digests.
pub const SAVED_DIGESTS_MAX: u64 = 64;
/// The key of the running digest in its table.
pub const RUNNING_DIGEST_KEY: &[u8] = b"running";

/// The state digest from a full scan, next to the running digest. They match if the stored state is intact.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ScannedDigest {
    /// The index of the state that was scanned.
    pub index: u64,
    /// The digest computed from every stored pair.
    pub scanned: [u8; 32],
    /// The digest that apply updates with each write.
    pub running: [u8; 32],
}

/// A multiset hash of stored pairs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Digest([u64; 4]);

/// One stored pair's summand in the digest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DigestTerm([u64; 4]);

impl Digest {
    /// Adds a stored pair.
    #[inline]
    pub fn add(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.add_term(DigestTerm::of(table, key, value));
    }

    /// Adds a pair's term.
    #[inline]
    pub fn add_term(&mut self, term: DigestTerm) {
        let mut carry = 0;
        for (limb, term) in self.0.iter_mut().zip(term.0) {
            let sum = u128::from(*limb) + u128::from(term) + carry;
            *limb = sum as u64;
            carry = sum >> 64;
        }
    }

    /// Adds all pairs of another digest.
    pub fn add_all(&mut self, other: Self) {
        self.add_term(DigestTerm(other.0));
    }

    /// Subtracts a pair's term.
    #[inline]
    pub fn remove_term(&mut self, term: DigestTerm) {
        let mut borrow = false;
        for (limb, term) in self.0.iter_mut().zip(term.0) {
            let (difference, underflow) = limb.overflowing_sub(term);
            let (difference, under_again) = difference.overflowing_sub(u64::from(borrow));
            *limb = difference;
            borrow = underflow || under_again;
        }
    }

    /// The digest as bytes, little-endian.
    pub fn to_bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        for (chunk, limb) in bytes.chunks_exact_mut(8).zip(self.0) {
            chunk.copy_from_slice(&limb.to_le_bytes());
        }
        bytes
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_bytes()
            .iter()
            .try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl DigestTerm {
    /// Hashes a pair.
    pub fn of(table: Table, key: &[u8], value: &[u8]) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&[table as u8]);
        hasher.update(&(key.len() as u64).to_le_bytes());
        hasher.update(key);
        hasher.update(value);
        let hash = hasher.finalize();
        let mut limbs = [0; 4];
        for (limb, chunk) in limbs.iter_mut().zip(hash.as_bytes().chunks_exact(8)) {
            *limb = u64::from_le_bytes(chunk.try_into().expect("chunks_exact(8) gives 8 bytes"));
        }
        Self(limbs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pair() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
        (
            prop::collection::vec(any::<u8>(), 0..8),
            prop::collection::vec(any::<u8>(), 0..8),
        )
    }

    proptest! {
        #[test]
        fn the_digest_is_commutative_and_invertible(pairs in prop::collection::vec(pair(), 0..40), extra in pair()) {
            let mut forwards = Digest::default();
            let mut backwards = Digest::default();
            pairs.iter().for_each(|(key, value)| forwards.add(Table::Value, key, value));
            pairs.iter().rev().for_each(|(key, value)| backwards.add(Table::Value, key, value));
            prop_assert_eq!(forwards, backwards);
            forwards.add(Table::Place, &extra.0, &extra.1);
            prop_assert_ne!(forwards, backwards);
            forwards.remove_term(DigestTerm::of(Table::Place, &extra.0, &extra.1));
            prop_assert_eq!(forwards, backwards);
        }
    }

    #[test]
    fn key_and_value_cannot_be_confused() {
        let (mut a, mut b, mut c) = (Digest::default(), Digest::default(), Digest::default());
        a.add(Table::Value, b"ab", b"c");
        b.add(Table::Value, b"a", b"bc");
        c.add(Table::Version, b"ab", b"c");
        assert_ne!(a, b);
        assert_ne!(a, c);
    }

    #[test]
    fn golden_digest() {
        let mut digest = Digest::default();
        digest.add(Table::Meta, b"key", b"value");
        assert_eq!(
            format!("{digest:?}"),
            blake3::hash(b"\x00\x03\x00\x00\x00\x00\x00\x00\x00keyvalue")
                .to_hex()
                .as_str()
        );
    }
}
