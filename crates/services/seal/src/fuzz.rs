//! Fuzz tests for the keyring's envelope (which is parsed before decryption) and its contents.

use super::{golden::golden, keyring::Keyring, stored_keyring::Envelope};
use conclave_fuzz::{check_round_trip, explore, in_bounded_memory};
use conclave_raft::codec;

#[test]
fn envelopes() {
    let seed = [&[1][..], &[9; 16], &[3], b"key", &[2, 2, 7, 7, 2, 8, 8]].concat();
    explore!("envelopes", [seed], |input: &[u8]| {
        check_round_trip(input, codec::decode::<Envelope>, codec::encode::<Envelope>);
    });
}

#[test]
fn keyrings() {
    explore!("keyrings", [golden("keyring")], |input: &[u8]| {
        if let Ok(keyring) = in_bounded_memory(input.len(), || Keyring::decode(input)) {
            let written = keyring.encode();
            let again = Keyring::decode(&written).ok().map(|again| again.encode());
            assert!(again.is_some_and(|again| *again == *written));
        }
    });
}
