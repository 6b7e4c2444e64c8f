//! The fuzz test for user-supplied PGP keys.

use crate::{PgpKey, example_key};
use conclave_fuzz::{explore, in_bounded_memory};

#[test]
fn pgp_keys() {
    let seeds = ["expired_part", "revoked"].map(example_key);
    explore!("pgp_keys", seeds, |input: &[u8]| {
        in_bounded_memory(input.len(), || PgpKey::read(input)).ok();
    });
}
