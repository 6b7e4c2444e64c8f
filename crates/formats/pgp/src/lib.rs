//! Encrypts unseal keys and root tokens to PGP public keys. `conclave-seal` re-exports it.
//!
//! The `pgp` library instantiates much generic code in its caller. That code is in this crate, so that an edit of
//! `conclave-seal` does not compile it again. Keep the functions non-generic, or their callers compile that code again.
//!
//! May depend on no other Conclave crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

#[cfg(test)]
mod fuzz;
mod key;

pub use key::{PgpKey, PgpKeyError, PgpMessage};

/// The named key of `pgp_keys.txt`, which GnuPG generated.
#[cfg(test)]
fn example_key(name: &str) -> Vec<u8> {
    let mut lines = include_str!("pgp_keys.txt").lines();
    let digits = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    hex::decode(digits.expect("the key exists")).expect("hexadecimal")
}
