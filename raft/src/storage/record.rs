//! Checksummed records, as used in the log, in small files of the data directory and in backups: `[codec
//! record][its crc32c: u32, little-endian]`.
//!
//! The codec supplies the format version, and the checksum detects corruption. A record with a wrong checksum
//! is never decoded.

use crate::codec;
use serde::{Serialize, de::DeserializeOwned};
use std::io;

const CHECKSUM_BYTES: usize = 4;
/// Enough capacity for the overhead of most records.
const OVERHEAD_BYTES: usize = 128;

/// Encodes a record with its checksum.
pub fn encode_checksummed<T: Serialize>(record: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_checksummed_into(record, 0, &mut bytes);
    bytes
}

/// Like [`encode_checksummed`], into an empty buffer. It reserves space for `content_bytes` up front, so that the content
/// is copied only once.
pub fn encode_checksummed_into<T: Serialize>(record: &T, content_bytes: usize, bytes: &mut Vec<u8>) {
    bytes.reserve(content_bytes + OVERHEAD_BYTES);
    codec::encode_into(record, bytes);
    let checksum = crc32c::crc32c(bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
}

/// Checks and decodes a record.
///
/// # Errors
/// `location` and `description` name the record in the error.
pub fn decode_checksummed<T: DeserializeOwned>(
    bytes: &[u8],
    location: &str,
    description: &str,
) -> io::Result<T> {
    let corruption_error = |reason: String| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{description} in {location} is damaged: {reason}"),
        )
    };
    let (record, checksum) = bytes
        .split_last_chunk::<CHECKSUM_BYTES>()
        .ok_or_else(|| corruption_error(format!("it has only {} bytes", bytes.len())))?;
    if crc32c::crc32c(record) != u32::from_le_bytes(*checksum) {
        return Err(corruption_error("its checksum does not match".to_owned()));
    }
    codec::decode(record).map_err(|error| corruption_error(error.to_string()))
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    decode_checksummed as open, encode_checksummed as seal, encode_checksummed_into as seal_into,
};

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn golden_record() {
        assert_eq!(encode_checksummed(&7_u8), [1, 7, 78, 139, 9, 54]);
    }

    proptest! {
        #[test]
        fn every_flipped_bit_is_detected(value: (u64, String), at: prop::sample::Index, bit in 0_u8..8) {
            let mut bytes = encode_checksummed(&value);
            prop_assert_eq!(&decode_checksummed::<(u64, String)>(&bytes, "d", "r").unwrap(), &value);
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            let error = decode_checksummed::<(u64, String)>(&bytes, "directory", "record").unwrap_err();
            prop_assert!(error.to_string().contains("record in directory"));
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let _ = decode_checksummed::<(u64, String)>(&bytes, "d", "r");
        }
    }
}
