//! A strict single-pass JSON scanner that removes white space.

use super::{ObjectError, string};
use std::collections::HashSet;
use zeroize::Zeroizing;

/// Validates that the text is exactly one object, and returns it without white space.
pub(super) fn object(
    text: &str,
    depth_max: usize,
    values_max: usize,
) -> Result<Zeroizing<Vec<u8>>, ObjectError> {
    let mut scanner = Scanner {
        text,
        offset: 0,
        depth_max,
        values: 0,
        values_max,
        // The output is never longer than the input, so the buffer never reallocates and leaves a copy
        // behind.
        compact: Zeroizing::new(Vec::with_capacity(text.len())),
    };
    scanner.skip_white_space();
    let is_object = match scanner.peek() {
        None => return Err(ObjectError::Empty),
        Some(first) => first == b'{',
    };
    scanner.value(0)?;
    scanner.skip_white_space();
    if scanner.peek().is_some() {
        return Err(scanner.malformed());
    }
    if is_object {
        Ok(scanner.compact)
    } else {
        Err(ObjectError::NotAnObject)
    }
}

struct Scanner<'a> {
    text: &'a str,
    offset: usize,
    depth_max: usize,
    /// Values seen so far, at any depth.
    values: usize,
    values_max: usize,
    compact: Zeroizing<Vec<u8>>,
}

impl<'a> Scanner<'a> {
    /// Scans one value at this nesting depth.
    fn value(&mut self, depth: usize) -> Result<(), ObjectError> {
        if self.values == self.values_max {
            return Err(ObjectError::TooManyValues {
                limit: self.values_max,
            });
        }
        self.values += 1;
        match self.peek() {
            Some(b'{' | b'[') if depth == self.depth_max => Err(ObjectError::TooDeep {
                limit: self.depth_max,
            }),
            Some(b'{') => self.fields(depth),
            Some(b'[') => self.list(depth),
            Some(b'"') => self.string().map(drop),
            _ => self.literal(),
        }
    }

    fn fields(&mut self, depth: usize) -> Result<(), ObjectError> {
        self.take(b'{')?;
        if self.take_if(b'}') {
            return Ok(());
        }
        let mut keys = HashSet::new();
        loop {
            self.skip_white_space();
            let offset = self.offset;
            let key = string::Key::parse(self.string()?).ok_or(ObjectError::Malformed { at: offset })?;
            if !keys.insert(key) {
                return Err(ObjectError::DuplicateKey { at: offset });
            }
            self.skip_white_space();
            self.take(b':')?;
            self.skip_white_space();
            self.value(depth + 1)?;
            if self.take_if(b'}') {
                return Ok(());
            }
            self.take(b',')?;
        }
    }

    fn list(&mut self, depth: usize) -> Result<(), ObjectError> {
        self.take(b'[')?;
        if self.take_if(b']') {
            return Ok(());
        }
        loop {
            self.skip_white_space();
            self.value(depth + 1)?;
            if self.take_if(b']') {
                return Ok(());
            }
            self.take(b',')?;
        }
    }

    /// Scans a string and returns it with its quotes.
    fn string(&mut self) -> Result<&'a str, ObjectError> {
        let rest = &self.text[self.offset..];
        let length = string::length(rest).ok_or_else(|| self.malformed())?;
        let string = &rest[..length];
        if !string::is_well_formed(string) {
            return Err(self.malformed());
        }
        self.keep(length);
        Ok(string)
    }

    /// Scans a number, `true`, `false` or `null`.
    fn literal(&mut self) -> Result<(), ObjectError> {
        let rest = &self.text[self.offset..];
        let is_terminator = |byte: u8| !(byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.'));
        let length = rest.bytes().position(is_terminator).unwrap_or(rest.len());
        // `IgnoredAny` validates a number's syntax without converting it.
        if serde_json::from_str::<serde::de::IgnoredAny>(&rest[..length]).is_err() {
            return Err(self.malformed());
        }
        self.keep(length);
        Ok(())
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.offset).copied()
    }

    fn skip_white_space(&mut self) {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.peek() {
            self.offset += 1;
        }
    }

    fn take(&mut self, byte: u8) -> Result<(), ObjectError> {
        if self.peek() != Some(byte) {
            return Err(self.malformed());
        }
        self.keep(1);
        Ok(())
    }

    /// Skips white space, and consumes `byte` if it comes next.
    fn take_if(&mut self, byte: u8) -> bool {
        self.skip_white_space();
        self.take(byte).is_ok()
    }

    fn keep(&mut self, length: usize) {
        self.compact
            .extend_from_slice(&self.text.as_bytes()[self.offset..self.offset + length]);
        self.offset += length;
    }

    fn malformed(&self) -> ObjectError {
        ObjectError::Malformed { at: self.offset }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_say_what_and_where() {
        for (text, error) in [
            ("", ObjectError::Empty),
            (" \n", ObjectError::Empty),
            ("[1]", ObjectError::NotAnObject),
            ("null", ObjectError::NotAnObject),
            ("{", ObjectError::Malformed { at: 1 }),
            ("{\"a\"", ObjectError::Malformed { at: 4 }),
            ("{\"a\":01}", ObjectError::Malformed { at: 5 }),
            ("{\"a\":1,}", ObjectError::Malformed { at: 7 }),
            ("{} {}", ObjectError::Malformed { at: 3 }),
            ("{\"a\":\"\\ud800\"}", ObjectError::Malformed { at: 5 }),
            ("{\"a\":\"\u{1}\"}", ObjectError::Malformed { at: 5 }),
            (
                "{\"a\":{\"b\":1, \"\\u0062\":2}}",
                ObjectError::DuplicateKey { at: 13 },
            ),
        ] {
            assert_eq!(object(text, 8, usize::MAX).err(), Some(error), "{text}");
        }
    }

    #[test]
    fn scanning_stops_at_the_first_value_over_the_limit() {
        assert!(object(r#"{"a":[1,{}]}"#, 8, 4).is_ok());
        // The malformed end is never reached.
        let error = object(r#"{"a":[1,{},2,!"#, 8, 4).err();
        assert_eq!(error, Some(ObjectError::TooManyValues { limit: 4 }));
    }
}
