//! Decodes a secret's value from a JSON string in standard base64.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_types::plaintext::Plaintext;
use zeroize::Zeroizing;

/// Decodes a raw JSON string, including its quotes, and zeroizes intermediate copies. `None` if it is not a
/// base64 string.
pub fn read(raw: &str) -> Option<Plaintext> {
    let inner = raw.strip_prefix('"')?.strip_suffix('"')?;
    decode(inner).or_else(|| {
        // The rare case with escapes: `\/`, or line breaks, which Go ignores.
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
