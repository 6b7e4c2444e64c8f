//! The Bloom filter of a segment's keys. Its hashing is part of the file format.

use super::StoredKey;

/// With these, about 1% of absent keys pass the filter.
const BITS_PER_KEY: usize = 10;
const PROBES: u64 = 7;

/// Bit `n` is bit `n % 8` of byte `n / 8`, counted from the lowest. An empty filter contains nothing.
pub(super) struct KeyFilter(pub(super) Vec<u8>);

impl KeyFilter {
    /// The filter of some distinct keys.
    pub(super) fn of(keys: &[StoredKey]) -> Self {
        let mut bytes = vec![0; (keys.len() * BITS_PER_KEY).div_ceil(8)];
        for key in keys {
            for (byte, mask) in probes(*key, bytes.len()) {
                bytes[byte] |= mask;
            }
        }
        Self(bytes)
    }

    pub(super) fn may_contain(&self, key: StoredKey) -> bool {
        !self.0.is_empty() && probes(key, self.0.len()).all(|(byte, mask)| self.0[byte] & mask != 0)
    }
}

/// The bits of a key, by double hashing.
fn probes(key: StoredKey, filter_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let first = mix(key.key ^ mix(u64::from(key.kind)));
    let step = mix(first);
    (0..PROBES).map(move |probe| {
        let hash = first.wrapping_add(step.wrapping_mul(probe));
        // Scales the hash to the number of bits without a division.
        let bit = (u128::from(hash) * (filter_bytes as u128 * 8)) >> 64;
        ((bit / 8) as usize, 1_u8 << (bit % 8))
    })
}

/// One step of SplitMix64. Not all keys are uniformly distributed by themselves.
fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_present_keys_and_few_absent_ones_pass() {
        let keys = |kind| -> Vec<_> { (0..10_000).map(|key| StoredKey { kind, key }).collect() };
        let filter = KeyFilter::of(&keys(0));
        let passing = |kind| keys(kind).iter().filter(|key| filter.may_contain(**key)).count();
        assert_eq!(passing(0), 10_000);
        assert!(passing(1) < 150, "{}", passing(1));
        assert!(!KeyFilter::of(&[]).may_contain(StoredKey { kind: 0, key: 0 }));
    }
}
