//! The codec for all records on disk and on the wire.
//!
//! A record is `[format: u8][body: bincode 2, standard configuration]`. The format byte names the body's
//! encoding, so that bincode can be replaced (see `docs/dev/decisions/dependencies.md`) while old records
//! stay readable. Decoding never panics, allocates in proportion to the record's real size instead of the
//! lengths that it claims, and rejects trailing bytes.

use bincode::{
    config::{Configuration, Limit, LittleEndian, Varint},
    error::DecodeError,
};
use serde::{Serialize, de::DeserializeOwned};

/// The format that this build writes: bincode 2 with variable-length integers.
pub const FORMAT_BINCODE_2: u8 = 1;

/// Hard limit on one decoded record: 64 MiB. Every caller has a smaller limit of its own.
pub const RECORD_LIMIT_BYTES: usize = 64 * 1024 * 1024;

/// Records up to this size are decoded with a lower memory limit, because bincode allocates a claimed length
/// before it finds that the bytes are missing.
const SHORT_RECORD_BYTES: usize = 64 * 1024;
/// The memory limit for short records. One encoded byte decodes to at most 16 bytes.
const SHORT_RECORD_LIMIT_BYTES: usize = 16 * SHORT_RECORD_BYTES;

/// An initial buffer capacity that fits most records.
const INITIAL_CAPACITY_BYTES: usize = 512;

/// Why a record could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The record has no format byte.
    #[error("the record is empty")]
    Empty,
    /// The record was written by a format that this build does not know.
    #[error("record format {0} is unknown to this version")]
    UnknownFormat(u8),
    /// The body is not a well-formed record of the expected type.
    #[error("malformed record: {0}")]
    Malformed(String),
    /// Bytes follow the record.
    #[error("the record has {0} trailing bytes")]
    Trailing(usize),
}

/// Encodes a record with its format version in front.
pub fn encode<T: Serialize + ?Sized>(record: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY_BYTES);
    encode_into(record, &mut bytes);
    bytes
}

/// Like [`encode`], but appends to `bytes`, for callers that must control where copies end up.
pub fn encode_into<T: Serialize + ?Sized>(record: &T, bytes: &mut Vec<u8>) {
    bytes.push(FORMAT_BINCODE_2);
    bincode::serde::encode_into_std_write(record, bytes, configuration::<RECORD_LIMIT_BYTES>())
        .expect("writing to memory cannot fail, and every record type is serializable");
}

/// Decodes a complete record.
///
/// # Errors
/// The input is not exactly one record of this type. A value can have several valid encodings; [`encode`]
/// writes the shortest.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (record, length) = decode_prefix(bytes)?;
    match bytes.len() - length {
        0 => Ok(record),
        trailing_bytes => Err(CodecError::Trailing(trailing_bytes)),
    }
}

/// Decodes the first fields of a record as a tuple, and returns them with the number of bytes consumed.
///
/// # Errors
/// The record does not begin with these fields.
pub fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, usize), CodecError> {
    let (&format, body) = bytes.split_first().ok_or(CodecError::Empty)?;
    if format != FORMAT_BINCODE_2 {
        return Err(CodecError::UnknownFormat(format));
    }
    let decoded = if body.len() <= SHORT_RECORD_BYTES {
        decode_body::<T, SHORT_RECORD_LIMIT_BYTES>(body)
    } else {
        decode_body::<T, RECORD_LIMIT_BYTES>(body)
    };
    let (prefix, read) = decoded.map_err(|error| CodecError::Malformed(error.to_string()))?;
    Ok((prefix, 1 + read))
}

fn decode_body<T: DeserializeOwned, const LIMIT_BYTES: usize>(
    body: &[u8],
) -> Result<(T, usize), DecodeError> {
    bincode::serde::decode_from_slice(body, configuration::<LIMIT_BYTES>())
}

fn configuration<const LIMIT_BYTES: usize>() -> Configuration<LittleEndian, Varint, Limit<LIMIT_BYTES>> {
    bincode::config::standard().with_limit::<LIMIT_BYTES>()
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::decode_prefix as decode_beginning;

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use proptest::prelude::*;

    #[test]
    fn golden_record() {
        let record = (7_u64, "place".to_owned(), vec![1_u8, 2, 300_u16 as u8]);
        let bytes = encode(&record);
        assert_eq!(bytes, [1, 7, 5, b'p', b'l', b'a', b'c', b'e', 3, 1, 2, 44]);
        assert_eq!(decode::<(u64, String, Vec<u8>)>(&bytes).unwrap(), record);
    }

    #[test]
    fn unknown_formats_and_trailing_bytes_are_rejected() {
        assert!(matches!(decode::<u8>(&[]), Err(CodecError::Empty)));
        assert!(matches!(decode::<u8>(&[9, 1]), Err(CodecError::UnknownFormat(9))));
        assert!(matches!(decode::<u8>(&[1, 1, 1]), Err(CodecError::Trailing(1))));
    }

    #[test]
    fn a_claimed_length_allocates_no_memory() {
        // Claims 48 MiB of bytes, text or list elements, with no data following.
        let claimed = [&[1, 252][..], &(48_u32 << 20).to_le_bytes()].concat();
        conclave_fuzz::in_bounded_memory(claimed.len(), || {
            assert!(decode::<Bytes>(&claimed).is_err());
            assert!(decode::<String>(&claimed).is_err());
            assert!(decode::<Vec<u128>>(&claimed).is_err());
        });
    }

    #[test]
    fn short_records_of_long_numbers_are_read() {
        for length in [
            0,
            SHORT_RECORD_BYTES - 4,
            SHORT_RECORD_BYTES,
            SHORT_RECORD_BYTES + 9,
        ] {
            let numbers = vec![7_u128; length];
            assert_eq!(decode::<Vec<u128>>(&encode(&numbers)).unwrap(), numbers);
            let bytes = Bytes::from(vec![7; length]);
            assert_eq!(decode::<Bytes>(&encode(&bytes)).unwrap(), bytes);
        }
    }

    proptest! {
        #[test]
        fn records_round_trip(a: u64, b: Vec<u8>, c: Option<(u32, String)>) {
            let record = (a, b, c);
            prop_assert_eq!(decode::<(u64, Vec<u8>, Option<(u32, String)>)>(&encode(&record)).unwrap(), record);
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let _ = decode::<(u64, Vec<u8>, Option<(u32, String)>)>(&bytes);
        }
    }
}
