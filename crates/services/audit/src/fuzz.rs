//! Fuzz test of the compact encoding of an entry's details.

use super::compact_details::{decode, encode};
use conclave_fuzz::{explore, in_bounded_memory};

#[test]
fn compact_details() {
    let seeds: [&[u8]; 2] = [
        b"\x80\x83\x86\x87prod/db\"\x88\x8an1\"\x8b0123456789abcdef\x91",
        br#"{"action":"get","api":"vault","name":"a\"b","store":"secret"}"#,
    ];
    explore!("compact_details", seeds, |input: &[u8]| {
        if let Some(mut json) = in_bounded_memory(input.len(), || decode(input)) {
            let original = json.clone();
            let length = encode(&mut json);
            assert_eq!(decode(&json[..length]), Some(original));
        }
    });
}
