//! Parses the nested objects of a JSON text into a tree whose leaves borrow from the text.

use super::string::{self, Key};

/// A JSON value: a parsed object, or the raw text of anything else.
pub(super) enum Node<'a> {
    Object(Vec<(Key<'a>, Node<'a>)>),
    Other(&'a str),
}

/// The keys and raw values of an object. The text must be valid JSON without white space.
pub(super) fn fields(object: &str) -> impl Iterator<Item = (Key<'_>, &str)> {
    let mut rest = &object[1..];
    std::iter::from_fn(move || {
        let key = &rest[..string::length(rest)?];
        let value = &rest[key.len() + 1..];
        let length = length(value);
        rest = value[length..].strip_prefix(',').unwrap_or_default();
        Some((Key::parse(key)?, &value[..length]))
    })
}

/// The length of the value at the start of `text`.
fn length(text: &str) -> usize {
    let (mut offset, mut depth) = (0, 0_usize);
    while let Some(byte) = text.as_bytes().get(offset) {
        match byte {
            b'}' | b']' | b',' if depth == 0 => break,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b'"' => {
                offset += string::length(&text[offset..]).unwrap_or(text.len() - offset);
                continue;
            }
            _ => {}
        }
        offset += 1;
    }
    offset
}

impl<'a> Node<'a> {
    /// Parses a value. The text must be valid JSON without white space and of bounded depth.
    pub(super) fn parse(text: &'a str) -> Self {
        let mut rest = text;
        Self::take(&mut rest)
    }

    /// Parses one value from the start of `rest`. Each byte is read a constant number of times, whatever its
    /// depth.
    fn take(rest: &mut &'a str) -> Self {
        let text: &'a str = rest;
        let Some(mut inner) = text.strip_prefix('{') else {
            let (value, after) = text.split_at(length(text));
            *rest = after;
            return Self::Other(value);
        };
        let mut fields = Vec::new();
        while let Some(length) = string::length(inner) {
            let (key, value) = inner.split_at(length);
            inner = &value[1..];
            let value = Self::take(&mut inner);
            fields.push((
                Key::parse(key).expect("the key was validated when the object was parsed"),
                value,
            ));
            inner = inner.strip_prefix(',').unwrap_or(inner);
        }
        *rest = &inner[1..];
        Self::Object(fields)
    }

    /// Replaces with `null` every value that is not an object, is empty, or is deeper than `levels`.
    pub(super) fn subkeys(self, levels: usize) -> Self {
        match self {
            Self::Other(_) => Self::Other(NULL),
            Self::Object(fields) => Self::Object(
                fields
                    .into_iter()
                    .map(|(key, value)| match value {
                        Self::Object(inner) if levels > 1 && !inner.is_empty() => {
                            (key, Self::Object(inner).subkeys(levels - 1))
                        }
                        _ => (key, Self::Other(NULL)),
                    })
                    .collect(),
            ),
        }
    }

    pub(super) fn write(&self, buffer: &mut Vec<u8>) {
        match self {
            Self::Other(text) => buffer.extend_from_slice(text.as_bytes()),
            Self::Object(fields) => {
                buffer.push(b'{');
                for (position, (key, value)) in fields.iter().enumerate() {
                    if position > 0 {
                        buffer.push(b',');
                    }
                    key.write(buffer);
                    buffer.push(b':');
                    value.write(buffer);
                }
                buffer.push(b'}');
            }
        }
    }

    /// An upper bound on the bytes that [`Self::write`] appends.
    pub(super) fn size_bytes(&self) -> usize {
        match self {
            Self::Other(text) => text.len(),
            Self::Object(fields) => {
                let fields = fields
                    .iter()
                    .map(|(key, value)| key.size_bytes() + value.size_bytes() + 2);
                fields.sum::<usize>() + 2
            }
        }
    }
}

pub(super) const NULL: &str = "null";
