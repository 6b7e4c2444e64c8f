//! Shamir's secret sharing over GF(2^8), byte by byte, with the same field and share format as Vault.
//!
//! Each byte of the key is the value at 0 of a polynomial whose other coefficients are uniformly random. A
//! share is the polynomial's value at the share's number. Any `threshold` shares determine the key, and fewer
//! reveal nothing about it.
//!
//! The code is constant-time: no branch or memory access depends on a secret byte.

use super::{ShamirParameters, Share};
use crate::Key;
use zeroize::Zeroizing;

/// Splits a key into shares.
pub(super) fn split(key: &Key, parameters: ShamirParameters) -> Vec<Share> {
    let coefficients: Vec<Key> = (1..parameters.threshold()).map(|_| Key::random()).collect();
    split_with_coefficients(key, &coefficients, parameters.shares())
}

/// `coefficients`: those of x, x² and so on, for all bytes of the key.
fn split_with_coefficients(key: &Key, coefficients: &[Key], shares: u8) -> Vec<Share> {
    let share = |number| {
        let mut value = Zeroizing::new([0; 32]);
        for coefficient in coefficients.iter().rev().chain([key]) {
            for (byte, coefficient) in value.iter_mut().zip(coefficient.as_bytes()) {
                *byte = multiply(*byte, number) ^ coefficient;
            }
        }
        Share::new(number, &value)
    };
    (1..=shares).map(share).collect()
}

/// Interpolates the shares at 0. The result is the key if there are at least `threshold` valid shares. Their
/// numbers must be distinct.
pub(super) fn combine(shares: &[Share]) -> Key {
    let mut key = Zeroizing::new([0; 32]);
    for share in shares {
        let others = shares
            .iter()
            .map(Share::number)
            .filter(|other| *other != share.number());
        let (numerator, denominator) = others.fold((1, 1), |(numerator, denominator), other| {
            (
                multiply(numerator, other),
                multiply(denominator, other ^ share.number()),
            )
        });
        let weight = multiply(numerator, inverse(denominator));
        for (byte, value) in key.iter_mut().zip(share.value()) {
            *byte ^= multiply(*value, weight);
        }
    }
    Key::from(*key)
}

/// The product modulo x^8 + x^4 + x^3 + x + 1.
fn multiply(factor: u8, other: u8) -> u8 {
    let all_bits_if = |bit: u8| (bit & 1).wrapping_neg();
    (0..8).rev().fold(0, |product: u8, bit| {
        let shifted_product = (product << 1) ^ (all_bits_if(product >> 7) & 0x1b);
        shifted_product ^ (all_bits_if(other >> bit) & factor)
    })
}

/// The 254th power: the inverse, and 0 for 0.
fn inverse(element: u8) -> u8 {
    let (mut power, mut product) = (element, 1);
    for _ in 0..7 {
        power = multiply(power, power);
        product = multiply(product, power);
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::golden;
    use proptest::{prelude::*, sample::subsequence};

    #[test]
    fn field_arithmetic_matches_published_values() {
        // FIPS 197, sections 4.2 and 4.2.1.
        assert_eq!((multiply(0x57, 0x83), multiply(0x57, 0x13)), (0xc1, 0xfe));
        for number in 1..=255 {
            assert_eq!(multiply(number, inverse(number)), 1);
        }
    }

    #[test]
    fn the_share_format_is_stable() {
        let coefficients = [[0x66; 32], [0x77; 32]].map(Key::from);
        let shares = split_with_coefficients(&Key::from([0x55; 32]), &coefficients, 5);
        let written: Vec<u8> = shares.iter().flat_map(|share| *share.as_bytes()).collect();
        assert_eq!(written, golden("shares"));
    }

    fn split_inputs() -> impl Strategy<Value = (Vec<[u8; 32]>, u8)> {
        prop::collection::vec(any::<[u8; 32]>(), 1..=12).prop_flat_map(|polynomial| {
            let threshold = polynomial.len() as u8;
            (Just(polynomial), threshold..=threshold.saturating_add(20))
        })
    }

    proptest! {
        #[test]
        fn any_threshold_of_the_shares_gives_the_key(
            ((polynomial, shares), chosen) in split_inputs().prop_flat_map(|(polynomial, shares)| {
                let numbers: Vec<usize> = (0..usize::from(shares)).collect();
                let chosen = subsequence(numbers, polynomial.len()).prop_shuffle();
                (Just((polynomial, shares)), chosen)
            })
        ) {
            let polynomial: Vec<Key> = polynomial.into_iter().map(Key::from).collect();
            let (key, coefficients) = polynomial.split_first().unwrap();
            let all = split_with_coefficients(key, coefficients, shares);
            let some: Vec<Share> = chosen.iter().map(|at| Share::read(all[*at].as_bytes()).unwrap()).collect();
            prop_assert!(combine(&some) == *key);
        }

        /// Fewer shares reveal nothing: for any guessed key, some polynomial produces the same shares.
        #[test]
        fn fewer_shares_than_the_threshold_fit_every_key(
            polynomial in prop::collection::vec(any::<[u8; 32]>(), 2..=8),
            guessed: [u8; 32],
        ) {
            let polynomial: Vec<Key> = polynomial.into_iter().map(Key::from).collect();
            let (key, coefficients) = polynomial.split_first().unwrap();
            let known = split_with_coefficients(key, coefficients, coefficients.len() as u8);
            prop_assume!(*key.as_bytes() != guessed);
            let needs_no_more = *polynomial.last().unwrap().as_bytes() == [0; 32];
            prop_assert_eq!(combine(&known) == *key, needs_no_more);
            // Add the guess as the point at 0, and evaluate the polynomial through all points at the next
            // number.
            let next = polynomial.len() as u8;
            let missing = interpolate_share(&known, &guessed, next);
            let mut all = known;
            all.push(missing);
            prop_assert!(*combine(&all).as_bytes() == guessed);
        }
    }

    /// The value at `number` of the polynomial that has the shares' values, and this one at 0.
    fn interpolate_share(shares: &[Share], at_zero: &[u8; 32], number: u8) -> Share {
        let points: Vec<(u8, &[u8])> = shares
            .iter()
            .map(|share| (share.number(), share.value()))
            .chain([(0, &at_zero[..])])
            .collect();
        let mut value = [0; 32];
        for (at, values) in &points {
            let others = points.iter().map(|(other, _)| *other).filter(|other| other != at);
            let weight = others.fold(1, |weight, other| {
                multiply(weight, multiply(number ^ other, inverse(at ^ other)))
            });
            for (byte, known) in value.iter_mut().zip(*values) {
                *byte ^= multiply(*known, weight);
            }
        }
        Share::new(number, &value)
    }
}
