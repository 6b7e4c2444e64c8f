//! The compact encoding of an audit entry's details, which is encrypted instead of their JSON. It decodes to
//! the same bytes, so commitments and exports do not depend on it.
//!
//! Outside its strings, JSON is ASCII. There, a byte from `0x80` stands for one of the [`FRAGMENTS`], and any
//! other byte for itself. So plain JSON decodes to itself, and readers need not know how an entry was written.
//!
//! This is not compression. Strings are copied unchanged, so the encoded length reveals no more about a name
//! or path than the JSON's length does. The exceptions are whole values that are not secret: a few constants,
//! and the random IDs and digests of fixed fields.

use Suffix::{Hex, Nothing, Text};

/// What follows a fragment.
#[derive(Clone, Copy, Debug)]
enum Suffix {
    Nothing,
    /// The rest of a string, including its closing quote.
    Text,
    /// The rest of a string of exactly 32 lowercase hex digits, encoded as [`HEX_BYTES`] bytes.
    Hex,
}

const HEX_BYTES: usize = 16;
const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";
/// The code of the first fragment.
const FIRST_CODE: u8 = 0x80;

/// The fragments by code. The first match is used. Codes are stored, so never change or reorder one. Adding one
/// at the end needs a new state machine version, because older nodes cannot decode it.
const FRAGMENTS: &[(&str, Suffix)] = &[
    (r#"{"action":"get""#, Nothing),
    (r#"{"action":"put""#, Nothing),
    (r#"{"action":""#, Text),
    (r#","api":"setec""#, Nothing),
    (r#","api":"vault""#, Nothing),
    (r#","api":""#, Text),
    (r#","format":2"#, Nothing),
    (r#","name":""#, Text),
    (r#","namespace":"""#, Nothing),
    (r#","namespace":""#, Text),
    (r#","node":""#, Text),
    (r#","operation":""#, Hex),
    (r#","operation":""#, Text),
    (r#","principal":""#, Text),
    (r#","remote":""#, Text),
    (r#","request_id":""#, Hex),
    (r#","request_id":""#, Text),
    (r#","store":"secret"}"#, Nothing),
    (r#","store":""#, Text),
    (r#","asked":{"operation":"read""#, Nothing),
    (r#","asked":{"operation":""#, Text),
    (r#","asked":{"namespace":""#, Text),
    (r#","path":""#, Text),
    (r#","policies":[""#, Text),
    (r#"],"token":""#, Hex),
    (r#","token":""#, Hex),
    (r#","identity":{"auth_accessor":""#, Text),
    (r#","identity":{"method":""#, Text),
    (r#","identity":"#, Nothing),
    (r#"{"auth_accessor":""#, Text),
    (r#"{"created_by":"#, Nothing),
    (r#"{"device":""#, Text),
    (r#"{"method":""#, Text),
    (r#","auth_mount":""#, Text),
    (r#","auth_namespace":""#, Text),
    (r#","created_by":"#, Nothing),
    (r#","device":""#, Text),
    (r#","entity_id":""#, Text),
    (r#","entity_name":""#, Text),
    (r#","issued":""#, Text),
    (r#","key":""#, Text),
    (r#","method":""#, Text),
    (r#","role":""#, Text),
    (r#","tags":[""#, Text),
    (r#","user":""#, Text),
    (r#","attempts":"#, Nothing),
    (r#","detail":""#, Text),
    (r#","decision":{"decided_by":""#, Text),
    (r#","decision_id":""#, Hex),
    (r#","decision_id":""#, Text),
    (r#","effect":""#, Text),
    (r#","obligations":[""#, Text),
    (r#","purpose":""#, Text),
    (r#","resource_ref":""#, Text),
    (r#","subject":""#, Text),
];

/// Encodes JSON in place, which leaves no second copy of the plaintext, and returns the new length.
pub(super) fn encode(json: &mut [u8]) -> usize {
    // No code is longer than its text, so `write` never passes `read`.
    let (mut read, mut write) = (0, 0);
    while let Some(&first) = json.get(read) {
        let (code, text_bytes, suffix) = match fragment_at(&json[read..]) {
            Some(fragment) => fragment,
            None if first == b'"' => (first, 1, Text),
            None => (first, 1, Nothing),
        };
        json[write] = code;
        (read, write) = (read + text_bytes, write + 1);
        match suffix {
            Nothing => {}
            Text => {
                let string_bytes = rest_of_string(&json[read..]).len();
                json.copy_within(read..read + string_bytes, write);
                (read, write) = (read + string_bytes, write + string_bytes);
            }
            Hex => {
                for _ in 0..HEX_BYTES {
                    json[write] = (hex_value(json[read]) << 4) | hex_value(json[read + 1]);
                    (read, write) = (read + 2, write + 1);
                }
                // The closing quote.
                read += 1;
            }
        }
    }
    write
}

/// Returns the JSON of encoded details, or `None` if they are malformed. Each byte yields at most one fragment.
pub(super) fn decode(encoded: &[u8]) -> Option<Vec<u8>> {
    let mut json = Vec::with_capacity(3 * encoded.len());
    let mut rest = encoded;
    while let Some((&code, after)) = rest.split_first() {
        let suffix = match code.checked_sub(FIRST_CODE) {
            Some(number) => {
                let (text, suffix) = FRAGMENTS.get(usize::from(number))?;
                json.extend_from_slice(text.as_bytes());
                *suffix
            }
            None => {
                json.push(code);
                if code == b'"' { Text } else { Nothing }
            }
        };
        rest = match suffix {
            Nothing => after,
            Text => {
                let string = rest_of_string(after);
                json.extend_from_slice(string);
                &after[string.len()..]
            }
            Hex => {
                let (hex_bytes, after) = after.split_first_chunk::<HEX_BYTES>()?;
                for byte in hex_bytes {
                    json.push(HEX_DIGITS[usize::from(byte >> 4)]);
                    json.push(HEX_DIGITS[usize::from(byte & 0xf)]);
                }
                json.push(b'"');
                after
            }
        };
    }
    Some(json)
}

/// Returns the code, length and suffix of the first fragment with which `json` starts.
fn fragment_at(json: &[u8]) -> Option<(u8, usize, Suffix)> {
    // The third byte is usually a key's first letter, and rules out most fragments without a call to `memcmp`.
    let third = *json.get(2)?;
    let number = FRAGMENTS.iter().position(|(text, suffix)| {
        text.as_bytes()[2] == third
            && json
                .strip_prefix(text.as_bytes())
                .is_some_and(|rest| !matches!(suffix, Hex) || is_hex_string(rest))
    })?;
    let (text, suffix) = FRAGMENTS[number];
    Some((FIRST_CODE + number as u8, text.len(), suffix))
}

/// Returns the start of `bytes` up to and including the first unescaped quote, or all of them.
fn rest_of_string(bytes: &[u8]) -> &[u8] {
    let mut offset = 0;
    while let Some(byte) = bytes.get(offset) {
        match byte {
            b'"' => return &bytes[..=offset],
            b'\\' => offset += 2,
            _ => offset += 1,
        }
    }
    bytes
}

fn is_hex_string(bytes: &[u8]) -> bool {
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    bytes.get(2 * HEX_BYTES) == Some(&b'"') && bytes[..2 * HEX_BYTES].iter().all(is_digit)
}

fn hex_value(digit: u8) -> u8 {
    if digit <= b'9' {
        digit - b'0'
    } else {
        digit - b'a' + 10
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;
    use sha2::{Digest, Sha256};

    const SETEC_GET: &str = r#"{"action":"get","api":"setec","format":2,"name":"prod/db","namespace":"","node":"n1","operation":"30313233343536373839616263646566","principal":"cn:app","remote":"192.0.2.7:4711","request_id":"4142434445464748494a4b4c4d4e4f50","store":"secret"}"#;

    fn encoded(json: &[u8]) -> Vec<u8> {
        let mut bytes = json.to_vec();
        let length = encode(&mut bytes);
        bytes.truncate(length);
        bytes
    }

    #[test]
    fn golden_details() {
        let golden = b"\x80\x83\x86\x87prod/db\"\x88\x8an1\"\x8b0123456789abcdef\x8dcn:app\"\x8e192.0.2.7:4711\"\x8fABCDEFGHIJKLMNOP\x91";
        assert_eq!(encoded(SETEC_GET.as_bytes()), golden);
        assert_eq!(decode(golden).unwrap(), SETEC_GET.as_bytes());
    }

    #[test]
    fn the_meaning_of_every_code_is_fixed() {
        let mut hasher = Sha256::new();
        for (text, suffix) in FRAGMENTS {
            assert!(text.len() >= 3 && text.is_ascii());
            hasher.update(text);
            hasher.update([*suffix as u8]);
        }
        assert!(FRAGMENTS.len() <= 128);
        assert_eq!(
            hex::encode(hasher.finalize()),
            "f14cf898118a91afb366eefbc3170bb3185958225432f300983d90057b2f8099"
        );
    }

    #[test]
    fn unknown_codes_and_truncated_digits_are_malformed() {
        assert_eq!(decode(&[FIRST_CODE + FRAGMENTS.len() as u8]), None);
        assert_eq!(decode(b"\x8b0123456789abcde"), None);
    }

    /// Strings that resemble fragments, IDs and escapes.
    fn text() -> impl Strategy<Value = String> {
        let fragment = prop::sample::select(FRAGMENTS).prop_map(|(text, _)| text.to_owned());
        prop_oneof![any::<String>(), "[0-9a-fA]{31,33}", r#"["\\,:}é]{0,6}"#, fragment]
    }

    proptest! {
        #[test]
        fn encoded_and_plain_json_decode_to_the_json(one in text(), other in text(), number: u32) {
            let json = json!({
                "action": one, "api": other, "asked": { "operation": one, "policies": [one, other], "token": other },
                "attempts": number, "format": number, "identity": { "method": other, "tags": [one] },
                "name": one, "namespace": other, "operation": other, "request_id": one, "store": other,
                "unknown": { one.clone(): [other, null] },
            });
            let json = serde_json::to_vec(&json).unwrap();
            prop_assert_eq!(decode(&encoded(&json)), Some(json.clone()));
            prop_assert_eq!(decode(&json), Some(json));
        }

        #[test]
        fn the_savings_do_not_depend_on_a_name(name in text()) {
            let json = SETEC_GET.replace(r#""prod/db""#, &json!(name).to_string());
            let saved = |json: &str| json.len() - encoded(json.as_bytes()).len();
            prop_assert_eq!(saved(&json), saved(SETEC_GET));
        }
    }
}
