//! Decodes and encodes JSON strings without leaving unzeroized copies.

use std::hash::{Hash, Hasher};
use zeroize::Zeroizing;

/// The length, including quotes, of the string at the start of `text`.
pub(super) fn length(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate();
    if bytes.next()?.1 != b'"' {
        return None;
    }
    while let Some((offset, byte)) = bytes.next() {
        match byte {
            b'"' => return Some(offset + 1),
            b'\\' => {
                bytes.next()?;
            }
            _ => {}
        }
    }
    None
}

/// Whether a quoted string has only valid escapes and no control characters.
pub(super) fn is_well_formed(string: &str) -> bool {
    let mut is_plain = true;
    for byte in string.bytes() {
        match byte {
            ..0x20 => return false,
            b'\\' => is_plain = false,
            _ => {}
        }
    }
    is_plain || pieces(&string[1..string.len() - 1]).all(|piece| piece.is_some())
}

/// Decodes a quoted string. `None` if it is not one.
pub(super) fn unquoted(string: &str) -> Option<Zeroizing<String>> {
    let inner = string.strip_prefix('"')?.strip_suffix('"')?;
    // A decoded escape is never longer than the escape.
    let mut text = Zeroizing::new(String::with_capacity(inner.len()));
    for piece in pieces(inner) {
        match piece? {
            Piece::Plain(literal) => text.push_str(literal),
            Piece::Escaped(character) => text.push(character),
        }
    }
    Some(text)
}

/// Appends `text` as a quoted string.
pub(super) fn quote(text: &str, buffer: &mut Vec<u8>) {
    serde_json::to_writer(buffer, text).expect("serializing a string to memory cannot fail");
}

/// An upper bound on the length of `text` when quoted.
pub(super) fn quoted_bytes(text: &str) -> usize {
    let escaped_sizes = text.bytes().map(|byte| match byte {
        ..0x20 => 6,
        b'"' | b'\\' => 2,
        _ => 1,
    });
    escaped_sizes.sum::<usize>() + 2
}

/// An object's key. Keys are compared after decoding their escapes.
pub(super) enum Key<'a> {
    Plain(&'a str),
    Unescaped { raw: &'a str, text: Zeroizing<String> },
}

impl<'a> Key<'a> {
    /// Parses a quoted key.
    pub(super) fn parse(raw: &'a str) -> Option<Self> {
        if raw.contains('\\') {
            let text = unquoted(raw)?;
            return Some(Self::Unescaped { raw, text });
        }
        Some(Self::Plain(raw.strip_prefix('"')?.strip_suffix('"')?))
    }

    /// The decoded key.
    pub(super) fn as_str(&self) -> &str {
        match self {
            Self::Plain(text) => text,
            Self::Unescaped { text, .. } => text,
        }
    }

    /// Appends the key as it was written.
    pub(super) fn write(&self, buffer: &mut Vec<u8>) {
        match self {
            Self::Plain(text) => {
                buffer.push(b'"');
                buffer.extend_from_slice(text.as_bytes());
                buffer.push(b'"');
            }
            Self::Unescaped { raw, .. } => buffer.extend_from_slice(raw.as_bytes()),
        }
    }

    /// The number of bytes that [`Self::write`] appends.
    pub(super) fn size_bytes(&self) -> usize {
        match self {
            Self::Plain(text) => text.len() + 2,
            Self::Unescaped { raw, .. } => raw.len(),
        }
    }
}

impl PartialEq for Key<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Key<'_> {}

impl Hash for Key<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

enum Piece<'a> {
    Plain(&'a str),
    Escaped(char),
}

/// Splits a string's content into literal runs and escapes. Yields `None` for an invalid escape.
fn pieces(inner: &str) -> impl Iterator<Item = Option<Piece<'_>>> {
    let mut rest = inner;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let Some(escape) = rest.strip_prefix('\\') else {
            let (literal, after) = rest.split_at(rest.find('\\').unwrap_or(rest.len()));
            rest = after;
            return Some(Some(Piece::Plain(literal)));
        };
        let (character, after) = unescaped(escape).unzip();
        rest = after.unwrap_or_default();
        Some(character.map(Piece::Escaped))
    })
}

/// Decodes the escape that follows a backslash, and returns the rest of the text too.
fn unescaped(text: &str) -> Option<(char, &str)> {
    let character = match text.bytes().next()? {
        byte @ (b'"' | b'\\' | b'/') => char::from(byte),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => return decode_unicode_escape(&text[1..]),
        _ => return None,
    };
    Some((character, &text[1..]))
}

/// Decodes the four digits of a `\u` escape, or a surrogate pair.
fn decode_unicode_escape(text: &str) -> Option<(char, &str)> {
    let (first, after) = utf16_unit(text)?;
    if let Some(character) = char::from_u32(first.into()) {
        return Some((character, after));
    }
    let (second, after) = utf16_unit(after.strip_prefix("\\u")?)?;
    let character = char::decode_utf16([first, second]).next()?.ok()?;
    Some((character, after))
}

fn utf16_unit(text: &str) -> Option<(u16, &str)> {
    let digits = text.get(..4)?;
    let is_number = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let unit = u16::from_str_radix(digits, 16).ok().filter(|_| is_number)?;
    Some((unit, &text[4..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn strings_decode_as_in_serde_json(inner in "([a-z\"é😀]|\\\\[\"\\\\/bfnrtux]|\\\\u[0-9a-fD-]{4}|\\\\ud83d\\\\ude00){0,6}") {
            let string = format!("\"{inner}\"");
            let theirs = serde_json::from_str::<String>(&string).ok();
            let ours = (length(&string) == Some(string.len()) && is_well_formed(&string))
                .then(|| unquoted(&string).expect("well-formed").to_string());
            prop_assert_eq!(ours, theirs);
        }

        #[test]
        fn every_string_round_trips(text: String) {
            let mut string = Vec::new();
            quote(&text, &mut string);
            prop_assert!(string.len() <= quoted_bytes(&text));
            let string = String::from_utf8(string).expect("text");
            let read = unquoted(&string).expect("a string");
            prop_assert_eq!(read.as_str(), text);
        }
    }
}
