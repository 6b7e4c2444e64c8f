//! ECDSA signs the leftmost bits of a digest that the caller chose, whatever its length (FIPS 186-5, section 6.4.1).

use super::version;
use crate::{Marshaling, SignatureOptions};
use std::collections::BTreeSet;

const CURVES: [(&str, usize); 3] = [("ecdsa-p256", 256), ("ecdsa-p384", 384), ("ecdsa-p521", 521)];

fn options() -> SignatureOptions {
    SignatureOptions {
        prehashed: true,
        marshaling: Marshaling::Jws,
        ..SignatureOptions::default()
    }
}

/// A digest of the curve's width that stands for the same integer.
fn full_width(digest: &[u8], bits: usize) -> Vec<u8> {
    let width = bits.div_ceil(8);
    if digest.len() >= width {
        return digest[..width].to_vec();
    }
    let padded = [&vec![0; width - digest.len()], digest, &[0]].concat();
    let shift = |pair: &[u8]| (u16::from_be_bytes([pair[0], pair[1]]) << (8 * width - bits)).to_be_bytes()[0];
    padded.windows(2).map(shift).collect()
}

#[test]
fn short_and_long_digests_stand_for_their_leftmost_bits() {
    for (name, bits) in CURVES {
        let key = version(name, 1);
        for length in [1, 20, 32, 48, 64, 65, 66, 67, 100] {
            let digest = Vec::from_iter((0..length).map(|position: u8| !position));
            let signature = key.sign(&digest, &[], &options()).expect("a signature");
            let verify = |digest: &[u8]| key.verify(digest, &[], &signature, &options());
            let mut equivalent = full_width(&digest, bits);
            assert_eq!(verify(&equivalent), Ok(true), "{name}, {length} bytes");
            equivalent[0] ^= 1;
            assert_eq!(verify(&equivalent), Ok(false), "{name}, {length} bytes");
        }
    }
}

/// Two signatures of different integers with one nonce reveal the key.
#[test]
fn different_integers_never_share_a_nonce() {
    for (name, bits) in CURVES {
        let (key, width) = (version(name, 1), bits.div_ceil(8));
        let mut nonces = BTreeSet::new();
        for (position, bit) in [(0, 7), (0, 0), (width - 2, 0), (width - 1, 7)] {
            let mut digest = vec![0; width];
            digest[position] = 1 << bit;
            let signature = key.sign(&digest, &[], &options()).expect("a signature");
            assert!(nonces.insert(signature[..width].to_vec()), "{name}");
        }
    }
}
