//! Reads text files in UTF-8 or UTF-16, and strips a byte-order mark.
//!
//! Other encodings cannot be detected reliably, so they are rejected instead of guessed.

use super::{FileContentError, FileError, line_at, read_bytes};
use std::{borrow::Cow, path::Path};

const UTF_8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Reads a file of at most `limit_bytes`.
///
/// # Errors
/// The error names the file, the line if there is one, and the cause.
pub fn read(path: &Path, limit_bytes: u64) -> Result<String, FileError> {
    decode(&read_bytes(path, limit_bytes)?).map_err(|error| error.of(path))
}

/// Decodes bytes as text.
///
/// # Errors
/// The error names the line with the invalid encoding.
pub fn decode(bytes: &[u8]) -> Result<String, FileContentError> {
    if is_pkcs12(bytes) {
        return Err(FileContentError::of_all(
            "is PKCS #12, not text; import a CA with `conclave pki issuer import`, or convert it to PEM: openssl pkcs12 \
             -nodes -in FILE -out NEW",
        ));
    }
    if sequence_content(bytes).is_some() {
        return Err(FileContentError::of_all(
            "is DER, not text; convert it to PEM: openssl req -inform der -in FILE -out NEW (req for a CSR, x509 for a \
             certificate, crl for a CRL, pkey for a key)",
        ));
    }
    let bytes = to_utf_8(bytes)?;
    let text = std::str::from_utf8(&bytes).map_err(|error| {
        FileContentError::at(
            line_at(&bytes, error.valid_up_to()),
            "a character is not valid UTF-8 (possibly in a comment); save the file as UTF-8",
        )
    })?;
    Ok(text.to_owned())
}

/// Whether the bytes start like a PKCS #12 file: with a sequence whose first member is the version, 3.
pub fn is_pkcs12(bytes: &[u8]) -> bool {
    sequence_content(bytes).is_some_and(|content| content.starts_with(&[2, 1, 3]))
}

/// What follows the header of an ASN.1 sequence with a long or indefinite length. No UTF-8 starts like that.
fn sequence_content(bytes: &[u8]) -> Option<&[u8]> {
    match bytes {
        [0x30, length @ 0x80..=0x84, rest @ ..] => rest.get(usize::from(length - 0x80)..),
        _ => None,
    }
}

/// Strips a byte-order mark and converts UTF-16 to UTF-8. Other input is returned without validation.
pub(super) fn to_utf_8(bytes: &[u8]) -> Result<Cow<'_, [u8]>, FileContentError> {
    let decode_utf_16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| from_utf_16(bytes, unit).map(Cow::Owned);
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(FileContentError::of_all(
            "the file is in UTF-32; save it as UTF-8",
        )),
        [0xff, 0xfe, rest @ ..] => decode_utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf_16(rest, u16::from_be_bytes),
        // UTF-16 without a byte-order mark: the files read here start with ASCII and contain no NUL
        // characters.
        [1..=0xff, 0, 1..=0xff, 0, ..] => decode_utf_16(bytes, u16::from_le_bytes),
        [0, 1..=0xff, 0, 1..=0xff, ..] => decode_utf_16(bytes, u16::from_be_bytes),
        _ => Ok(Cow::Borrowed(bytes.strip_prefix(UTF_8_BOM).unwrap_or(bytes))),
    }
}

fn from_utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Vec<u8>, FileContentError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        // UTF-8 text that was appended to a UTF-16 file usually causes this error.
        text.push(character.map_err(|_| mixed_encoding_error(&text))?);
    }
    if !rest.is_empty() {
        return Err(mixed_encoding_error(&text));
    }
    Ok(text.into_bytes())
}

fn mixed_encoding_error(before: &str) -> FileContentError {
    FileContentError::at(
        line_at(before.as_bytes(), before.len()),
        "the file begins in UTF-16 and continues in another encoding; save it as UTF-8",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn utf_16(text: &str, mark: bool, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let mark = mark.then_some(0xfeff);
        mark.into_iter()
            .chain(text.encode_utf16())
            .flat_map(unit)
            .collect()
    }

    proptest! {
        #[test]
        fn every_detectable_encoding_gives_the_same_text(text in "[ -~]{2}\\PC{0,40}\r?\n?") {
            let marked = [UTF_8_BOM, text.as_bytes()].concat();
            for saved in [
                text.as_bytes().to_vec(),
                marked,
                utf_16(&text, true, u16::to_le_bytes),
                utf_16(&text, true, u16::to_be_bytes),
                utf_16(&text, false, u16::to_le_bytes),
                utf_16(&text, false, u16::to_be_bytes),
            ] {
                prop_assert_eq!(decode(&saved), Ok(text.clone()), "{:?}", saved);
            }
        }

        #[test]
        fn arbitrary_bytes_are_decoded_or_rejected(bytes: Vec<u8>) {
            let _ = decode(&bytes);
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_the_line() {
        let latin_1 = b"a = 1\n\n# B\xfcro\n";
        assert_eq!(decode(latin_1).unwrap_err().line, Some(3));
        assert_eq!(decode(b"a\rb\r\n\xfc").unwrap_err().line, Some(3));
        let utf_32: Vec<u8> = "\u{feff}a = 1"
            .chars()
            .flat_map(|c| (c as u32).to_le_bytes())
            .collect();
        assert!(decode(&utf_32).unwrap_err().reason.contains("UTF-32"));
        let joined = [utf_16("a = 1\n", true, u16::to_le_bytes), b"b = 2".to_vec()].concat();
        let error = decode(&joined).unwrap_err();
        assert_eq!(error.line, Some(2), "{error}");
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn an_error_names_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.toml");
        let path_text = path.display().to_string();
        let missing = read(&path, 9).unwrap_err().to_string();
        assert!(
            missing.starts_with(&format!("{path_text}: No such file")),
            "{missing}"
        );
        std::fs::write(&path, b"ab\n\xfc").unwrap();
        let latin_1 = read(&path, 9).unwrap_err().to_string();
        assert!(
            latin_1.starts_with(&format!("{path_text}:2: a character")),
            "{latin_1}"
        );
        assert!(read(&path, 3).unwrap_err().reason.contains("more than 3 bytes"));
    }
}
