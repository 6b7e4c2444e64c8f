//! The subset of BER that LDAP uses: one-byte tags and definite lengths (RFC 4511, section 5.1).
//!
//! The reader borrows its input and never recurses, so no input can exhaust the stack or the heap.

use zeroize::Zeroizing;

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTETS: u8 = 0x04;
pub(super) const ENUMERATED: u8 = 0x0a;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;

/// The input is not the expected LDAP message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MalformedError;

/// An encoded element. It can contain a password.
pub(super) type Element = Zeroizing<Vec<u8>>;

/// Encodes the element whose content is these parts.
pub(super) fn element(tag: u8, parts: &[&[u8]]) -> Element {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    // The capacity is final, so that no copy of a password stays behind in freed memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(length + 2 + size_of::<usize>()));
    bytes.push(tag);
    let length_bytes = length.to_be_bytes();
    let zeros = length_bytes.iter().take_while(|byte| **byte == 0).count();
    match u8::try_from(length) {
        Ok(length @ ..0x80) => bytes.push(length),
        _ => {
            let digits = &length_bytes[zeros..];
            bytes.push(digits.iter().fold(0x80, |first, _| first + 1));
            bytes.extend_from_slice(digits);
        }
    }
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    bytes
}

pub(super) fn octets(bytes: impl AsRef<[u8]>) -> Element {
    element(OCTETS, &[bytes.as_ref()])
}

/// Encodes an integer or an enumerated value.
pub(super) fn number(tag: u8, value: u32) -> Element {
    let bytes = u64::from(value).to_be_bytes();
    let is_redundant = |pair: &&[u8]| pair[0] == 0 && pair[1] < 0x80;
    element(
        tag,
        &[&bytes[bytes.windows(2).take_while(is_redundant).count()..]],
    )
}

/// The number of length bytes that follow the first one.
pub(super) fn further_length_bytes(first: u8) -> Result<usize, MalformedError> {
    match first {
        0..=0x7f => Ok(0),
        0x81..=0x84 => Ok(usize::from(first - 0x80)),
        _ => Err(MalformedError),
    }
}

pub(super) fn length(first: u8, further: &[u8]) -> usize {
    match further {
        [] => usize::from(first),
        _ => further
            .iter()
            .fold(0, |length, byte| length << 8 | usize::from(*byte)),
    }
}

/// Reads consecutive elements.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The tag and content of the next element.
    pub(super) fn any(&mut self) -> Result<(u8, &'a [u8]), MalformedError> {
        let (&[tag, first], rest) = self.0.split_first_chunk().ok_or(MalformedError)?;
        let (further, rest) = rest
            .split_at_checked(further_length_bytes(first)?)
            .ok_or(MalformedError)?;
        let (content, rest) = rest
            .split_at_checked(length(first, further))
            .ok_or(MalformedError)?;
        self.0 = rest;
        Ok((tag, content))
    }

    /// The content of the next element, which must have this tag.
    pub(super) fn content(&mut self, expected_tag: u8) -> Result<&'a [u8], MalformedError> {
        let (tag, content) = self.any()?;
        (tag == expected_tag).then_some(content).ok_or(MalformedError)
    }

    /// Like [`Self::content`], for an element that can be absent.
    pub(super) fn optional(&mut self, tag: u8) -> Result<Option<&'a [u8]>, MalformedError> {
        (self.0.first() == Some(&tag))
            .then(|| self.content(tag))
            .transpose()
    }

    pub(super) fn nested(&mut self, tag: u8) -> Result<Self, MalformedError> {
        self.content(tag).map(Self)
    }

    pub(super) fn text(&mut self) -> Result<&'a str, MalformedError> {
        str::from_utf8(self.content(OCTETS)?).map_err(|_| MalformedError)
    }

    /// An integer or an enumerated value that is not negative. Without content it is malformed: 0 would mean success.
    pub(super) fn number(&mut self, tag: u8) -> Result<u32, MalformedError> {
        match self.content(tag)? {
            bytes @ [..0x80, ..] if bytes.len() <= 4 => Ok(bytes
                .iter()
                .fold(0, |number, byte| number << 8 | u32::from(*byte))),
            _ => Err(MalformedError),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_lengths_have_their_shortest_form() {
        for (value, expected) in [(0, &[2, 1, 0][..]), (127, &[2, 1, 127]), (128, &[2, 2, 0, 128])] {
            assert_eq!(*number(INTEGER, value), expected);
            assert_eq!(Reader(expected).number(INTEGER), Ok(value));
        }
        for (length, header) in [
            (127, &[4, 127][..]),
            (128, &[4, 0x81, 128]),
            (256, &[4, 0x82, 1, 0]),
        ] {
            let encoded = octets(vec![7; length]);
            assert!(encoded.starts_with(header));
            assert_eq!(Reader(&encoded).content(OCTETS).map(<[u8]>::len), Ok(length));
        }
    }

    #[test]
    fn empty_negative_long_and_truncated_numbers_are_malformed() {
        for bytes in [
            &[2, 0][..],
            &[2, 1, 0x80],
            &[2, 5, 1, 0, 0, 0, 0],
            &[2, 2, 0],
            &[2, 0x80, 0, 0],
        ] {
            assert_eq!(Reader(bytes).number(INTEGER), Err(MalformedError), "{bytes:?}");
        }
    }
}
