//! DER's tags and lengths. Why this is no library: docs/dev/decisions/dependencies.md.
//!
//! A [`Reader`] borrows its input and enters an element only when told to, so nesting in the input costs nothing.

use crate::invalid;
use conclave_key_algorithms::KeyError;

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_IDENTIFIER: u8 = 0x06;
pub(crate) const ENUMERATED: u8 = 0x0a;
pub(crate) const UTF8_STRING: u8 = 0x0c;
pub(crate) const PRINTABLE_STRING: u8 = 0x13;
pub(crate) const IA5_STRING: u8 = 0x16;
pub(crate) const UTC_TIME: u8 = 0x17;
pub(crate) const GENERALIZED_TIME: u8 = 0x18;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
const NUMERIC_STRING: u8 = 0x12;
const TELETEX_STRING: u8 = 0x14;
const VISIBLE_STRING: u8 = 0x1a;
const BMP_STRING: u8 = 0x1e;

/// Complete elements.
pub(crate) const NULL: &[u8] = &[0x05, 0];
pub(crate) const TRUE: &[u8] = &[BOOLEAN, 1, 0xff];

/// The tag `[number]` of an element that contains bytes.
pub(crate) const fn primitive(number: u8) -> u8 {
    0x80 | number
}

/// The tag `[number]` of an element that contains elements.
pub(crate) const fn constructed(number: u8) -> u8 {
    0xa0 | number
}

/// Why an input cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed(pub(crate) &'static str);

pub(crate) type Parsed<T> = Result<T, Malformed>;

pub(crate) const NOT_DER: Malformed = Malformed("it is truncated, or not the expected DER structure");

impl Malformed {
    /// The error for the caller. `subject` is the input, such as "the certificate".
    pub(crate) fn of(self, subject: &str) -> KeyError {
        invalid(format!("{subject} is malformed: {}", self.0))
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Element<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// The tag, the length and the content.
    pub(crate) raw: &'a [u8],
}

impl Element<'_> {
    /// The text of a string element, or `None` for other types.
    pub(crate) fn text(&self) -> Parsed<Option<String>> {
        let text = match self.tag {
            UTF8_STRING => String::from_utf8(self.content.into()).ok(),
            PRINTABLE_STRING | IA5_STRING | NUMERIC_STRING | VISIBLE_STRING => {
                String::from_utf8(self.content.into())
                    .ok()
                    .filter(|text| text.is_ascii())
            }
            // In practice, this type contains Latin-1.
            TELETEX_STRING => Some(self.content.iter().copied().map(char::from).collect()),
            BMP_STRING => {
                let unit = |pair: &[u8]| <[u8; 2]>::try_from(pair).ok().map(u16::from_be_bytes);
                let units: Option<Vec<u16>> = self.content.chunks(2).map(unit).collect();
                units.and_then(|units| String::from_utf16(&units).ok())
            }
            _ => return Ok(None),
        };
        text.map(Some)
            .ok_or(Malformed("a string has characters that its type does not allow"))
    }
}

/// Reads consecutive elements.
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Enters the SEQUENCE that is all of `bytes`.
    pub(crate) fn of_sequence(bytes: &'a [u8]) -> Parsed<Self> {
        only(bytes, SEQUENCE).map(Self)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn next_tag(&self) -> Option<u8> {
        self.0.first().copied()
    }

    /// Checks that nothing is left.
    pub(crate) fn finish(&self) -> Parsed<()> {
        self.is_empty()
            .then_some(())
            .ok_or(Malformed("it has trailing data"))
    }

    pub(crate) fn any(&mut self) -> Parsed<Element<'a>> {
        let input = self.0;
        let (&[tag, first], rest) = input.split_first_chunk::<2>().ok_or(NOT_DER)?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f)).ok_or(NOT_DER)?;
                let length = digits
                    .iter()
                    .fold(0_usize, |length, digit| (length << 8) | usize::from(*digit));
                if length < 0x80 || digits[0] == 0 {
                    return Err(NOT_DER);
                }
                (length, rest)
            }
            _ => return Err(NOT_DER),
        };
        // X.509 has no tag of more than one byte.
        if tag & 0x1f == 0x1f {
            return Err(NOT_DER);
        }
        let (content, rest) = rest.split_at_checked(length).ok_or(NOT_DER)?;
        self.0 = rest;
        Ok(Element {
            tag,
            content,
            raw: &input[..input.len() - rest.len()],
        })
    }

    pub(crate) fn element(&mut self, tag: u8) -> Parsed<Element<'a>> {
        let element = self.any()?;
        (element.tag == tag).then_some(element).ok_or(NOT_DER)
    }

    pub(crate) fn content(&mut self, tag: u8) -> Parsed<&'a [u8]> {
        Ok(self.element(tag)?.content)
    }

    pub(crate) fn enter(&mut self, tag: u8) -> Parsed<Self> {
        self.content(tag).map(Self)
    }

    /// The content of the next element, if it has this tag.
    pub(crate) fn optional(&mut self, tag: u8) -> Parsed<Option<&'a [u8]>> {
        (self.next_tag() == Some(tag))
            .then(|| self.content(tag))
            .transpose()
    }

    /// A BOOLEAN whose default is false. Some programs write the default, which DER forbids.
    pub(crate) fn flag(&mut self) -> Parsed<bool> {
        match self.optional(BOOLEAN)? {
            None | Some([0]) => Ok(false),
            Some([0xff]) => Ok(true),
            Some(_) => Err(NOT_DER),
        }
    }

    /// A BIT STRING of whole bytes.
    pub(crate) fn bits(&mut self) -> Parsed<&'a [u8]> {
        match self.content(BIT_STRING)? {
            [0, bytes @ ..] => Ok(bytes),
            _ => Err(NOT_DER),
        }
    }

    /// The digits of an INTEGER that is not negative, without a sign byte.
    pub(crate) fn unsigned(&mut self) -> Parsed<&'a [u8]> {
        let content = self.content(INTEGER)?;
        match content {
            [] | [0, 0..=0x7f, ..] => Err(NOT_DER),
            [0x80..=0xff, ..] => Err(Malformed("a serial number or another number is negative")),
            [0, _, ..] => Ok(&content[1..]),
            _ => Ok(content),
        }
    }

    pub(crate) fn number(&mut self) -> Parsed<u64> {
        let digits = self.unsigned()?;
        match digits.len() <= 8 {
            true => Ok(digits
                .iter()
                .fold(0_u64, |number, digit| (number << 8) | u64::from(*digit))),
            false => Err(Malformed("a number has more than 64 bits")),
        }
    }

    /// Calls `read`, which must consume at least one element, until nothing is left.
    pub(crate) fn all<T>(mut self, mut read: impl FnMut(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = Vec::new();
        while !self.is_empty() {
            items.push(read(&mut self)?);
        }
        Ok(items)
    }
}

/// The content of the element that is all of `bytes`.
pub(crate) fn only(bytes: &[u8], tag: u8) -> Parsed<&[u8]> {
    let mut reader = Reader(bytes);
    let content = reader.content(tag)?;
    reader.finish().map(|()| content)
}

/// An element whose content is the concatenation of `parts`.
pub(crate) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut der = Vec::with_capacity(length + 6);
    der.push(tag);
    if length < 0x80 {
        der.push(length as u8);
    } else {
        let digits = length.to_be_bytes();
        let digits = without_leading_zeros(&digits);
        der.push(0x80 | digits.len() as u8);
        der.extend_from_slice(digits);
    }
    for part in parts {
        der.extend_from_slice(part);
    }
    der
}

pub(crate) fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    encode(SEQUENCE, parts)
}

/// An element that contains the items, or no bytes at all if there are none.
pub(crate) fn optional_list(tag: u8, items: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    optional(tag, &items.into_iter().collect::<Vec<_>>().concat())
}

/// An element with this content, or no bytes at all if it is empty.
pub(crate) fn optional(tag: u8, content: &[u8]) -> Vec<u8> {
    match content.is_empty() {
        true => Vec::new(),
        false => encode(tag, &[content]),
    }
}

pub(crate) fn bits(bytes: &[u8]) -> Vec<u8> {
    encode(BIT_STRING, &[&[0], bytes])
}

/// An INTEGER from big-endian digits.
pub(crate) fn unsigned(digits: &[u8]) -> Vec<u8> {
    let digits = without_leading_zeros(digits);
    match digits.first() {
        Some(0..=0x7f) => encode(INTEGER, &[digits]),
        _ => encode(INTEGER, &[&[0], digits]),
    }
}

pub(crate) fn number(number: u64) -> Vec<u8> {
    unsigned(&number.to_be_bytes())
}

pub(crate) fn without_leading_zeros(digits: &[u8]) -> &[u8] {
    &digits[digits.iter().take_while(|digit| **digit == 0).count()..]
}
