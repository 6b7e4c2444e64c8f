//! Decodes a version's data from a request: base64, limited in size, with an optional checksum.

use super::argument::{ArgumentError, Reason};
use conclave_api::base64_value;
use conclave_types::plaintext::Plaintext;

/// The maximum size of a version created through this API. Larger ones from other APIs are still served.
pub(super) const DATA_BYTES_MAX: usize = 65_536;

/// The name of the data field.
pub(super) const DATA: &str = "data";
/// The name of the checksum field.
pub(super) const DATA_CRC32: &str = "data_crc32";

/// Decodes the raw JSON of `data`.
pub(super) fn decode(json: &str) -> Result<Plaintext, ArgumentError> {
    let data = base64_value::read(json).ok_or_else(|| {
        let help = "must be a string in standard base64, with padding";
        Reason::Format.error(DATA, help)
    })?;
    match data.len() {
        0 => Err(Reason::Required.error(DATA, "must contain at least 1 byte")),
        1..=DATA_BYTES_MAX => Ok(data),
        bytes => {
            let help = format!("has {bytes} bytes; a version may have at most {DATA_BYTES_MAX}");
            Err(Reason::Constraint.error(DATA, help))
        }
    }
}

/// Verifies the data against the client's checksum.
pub(super) fn check_crc32(data: &Plaintext, expected: u32) -> Result<(), ArgumentError> {
    if crc32fast::hash(data.as_bytes()) == expected {
        return Ok(());
    }
    // The actual checksum is not returned, because it would leak information about the data.
    let help = "does not match the CRC-32 (IEEE 802.3) of the decoded data; send both again";
    Err(Reason::Constraint.error(DATA_CRC32, help))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine, engine::general_purpose::STANDARD};

    fn decode_with_size(bytes: usize) -> Result<Plaintext, ArgumentError> {
        decode(&format!("\"{}\"", STANDARD.encode(vec![7; bytes])))
    }

    #[test]
    fn data_is_base64_of_limited_size() {
        assert!(decode("\"aGk=\"").is_ok_and(|data| data.as_bytes() == b"hi"));
        for bytes in [1, DATA_BYTES_MAX] {
            assert!(decode_with_size(bytes).is_ok_and(|data| data.len() == bytes));
        }
        for (read, reason) in [
            (decode_with_size(0), Reason::Required),
            (decode_with_size(DATA_BYTES_MAX + 1), Reason::Constraint),
            (decode("\"aGk\""), Reason::Format),
            (decode("\"a-_=\""), Reason::Format),
            (decode("12"), Reason::Format),
            (decode("{}"), Reason::Format),
        ] {
            let Err(refused) = read else {
                panic!("the data is rejected");
            };
            assert_eq!((refused.argument, refused.reason), (DATA, reason));
        }
    }

    #[test]
    fn the_checksum_is_crc32_ieee() {
        let data = Plaintext::new(b"123456789".to_vec());
        assert_eq!(check_crc32(&data, 0xcbf4_3926), Ok(()));
        // The CRC-32C (Castagnoli) of the same data.
        let refused = check_crc32(&data, 0xe306_9283).expect_err("the checksum differs");
        assert_eq!(refused.argument, DATA_CRC32);
    }
}
