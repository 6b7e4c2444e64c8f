//! A secret's value as JSON carries it: a string in standard base64.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_types::plaintext::Plaintext;
use zeroize::Zeroizing;

/// Decodes the string, quotes included, without leaving a copy of it behind. `None`: it is no such string.
pub fn read(raw: &str) -> Option<Plaintext> {
    let inner = raw.strip_prefix('"')?.strip_suffix('"')?;
    decode(inner).or_else(|| {
        // Few have escapes: base64 needs none but `\/` and the line breaks that Go ignores.
        let mut text: Zeroizing<String> = Zeroizing::new(serde_json::from_str(raw).ok()?);
        text.retain(|character| !matches!(character, '\r' | '\n'));
        decode(&text)
    })
}

fn decode(text: &str) -> Option<Plaintext> {
    let mut bytes = Zeroizing::new(vec![0; text.len() / 4 * 3 + 3]);
    let length = STANDARD.decode_slice(text, &mut bytes).ok()?;
    bytes.truncate(length);
    Some(bytes.into())
}
