//! The lexer for policies, which are HCL version 1 or JSON.
//!
//! Current HCL libraries implement version 2. In version 1, strings have C's escapes, and a quotation mark
//! inside `${…}` does not end them. A text that starts with a brace is JSON.

use super::SyntaxError;
use conclave_types::{name::is_format_character, object};

/// Splits a policy into tokens.
pub(super) struct Lexer<'t> {
    text: &'t str,
    /// The current byte offset.
    offset: usize,
    is_json: bool,
}

#[derive(PartialEq, Debug)]
pub(super) enum Token {
    /// An unquoted identifier.
    Word(String),
    Text(String),
    Number(Number),
    Bool(bool),
    /// JSON only.
    Null,
    /// One of `{}[],=`. JSON's colon is an `=` too.
    Sign(char),
    End,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Number {
    Whole(i64),
    Real(f64),
}

const BLANK: [char; 3] = [' ', '\t', '\n'];

impl<'t> Lexer<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self {
            text,
            offset: 0,
            is_json: text.trim_start().starts_with('{'),
        }
    }

    pub(super) fn is_json(&self) -> bool {
        self.is_json
    }

    /// Returns the next token's offset and the token.
    pub(super) fn next(&mut self) -> Result<(usize, Token), SyntaxError> {
        self.skip_whitespace()?;
        let (offset, rest) = (self.offset, self.rest());
        let token = match rest.chars().next() {
            None => Token::End,
            Some('"') if self.is_json => self.json_string()?,
            Some('"') => self.hcl_string()?,
            Some('<') if rest.starts_with("<<") && !self.is_json => self.heredoc()?,
            Some('-' | '0'..='9') => self.number()?,
            Some(first) if first.is_alphabetic() || first == '_' => self.word()?,
            Some(sign @ ('{' | '}' | '[' | ']' | ',')) => self.punctuation(sign),
            Some('=') if !self.is_json => self.punctuation('='),
            Some(':') if self.is_json => self.punctuation('='),
            Some(other) => return Err(SyntaxError::at(offset, unexpected_char_message(other))),
        };
        Ok((offset, token))
    }

    fn punctuation(&mut self, sign: char) -> Token {
        self.offset += 1;
        Token::Sign(sign)
    }

    fn rest(&self) -> &'t str {
        &self.text[self.offset..]
    }

    /// Skips white space and comments.
    fn skip_whitespace(&mut self) -> Result<(), SyntaxError> {
        loop {
            self.offset = self.text.len() - self.rest().trim_start_matches(BLANK).len();
            let rest = self.rest();
            let length = if self.is_json {
                0
            } else if rest.starts_with('#') || rest.starts_with("//") {
                rest.find('\n').unwrap_or(rest.len())
            } else if let Some(comment) = rest.strip_prefix("/*") {
                let end = comment.find("*/");
                end.ok_or_else(|| SyntaxError::at(self.offset, "unterminated comment"))? + 4
            } else {
                0
            };
            if length == 0 {
                return Ok(());
            }
            self.offset += length;
        }
    }

    fn word(&mut self) -> Result<Token, SyntaxError> {
        let (offset, rest) = (self.offset, self.rest());
        let end = rest.find(|character: char| !character.is_alphanumeric() && !"_-.".contains(character));
        let word = &rest[..end.unwrap_or(rest.len())];
        self.offset += word.len();
        match word {
            "true" => Ok(Token::Bool(true)),
            "false" => Ok(Token::Bool(false)),
            "null" if self.is_json => Ok(Token::Null),
            _ if self.is_json => Err(SyntaxError::at(offset, UNQUOTED)),
            word => Ok(Token::Word(word.to_owned())),
        }
    }

    fn number(&mut self) -> Result<Token, SyntaxError> {
        let (offset, rest) = (self.offset, self.rest());
        // A sign is part of the number at its start and in an exponent.
        let mut before = 'e';
        let end = rest.find(|character: char| {
            let is_sign = matches!(character, '+' | '-') && matches!(before, 'e' | 'E');
            before = character;
            !(is_sign || character == '.' || character.is_ascii_alphanumeric())
        });
        let text = &rest[..end.unwrap_or(rest.len())];
        self.offset += text.len();
        let number = parse_number(text, self.is_json);
        number
            .map(Token::Number)
            .ok_or_else(|| SyntaxError::at(offset, "invalid number, or too large"))
    }

    fn json_string(&mut self) -> Result<Token, SyntaxError> {
        let (offset, rest) = (self.offset, self.rest());
        let mut is_escaped = true;
        let end = rest.bytes().position(|byte| {
            let is_end = byte == b'\n' || (byte == b'"' && !is_escaped);
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        });
        let end = end.filter(|end| rest.as_bytes()[*end] == b'"');
        let string = &rest[..=end.ok_or_else(|| SyntaxError::at(offset, UNTERMINATED))?];
        self.offset += string.len();
        let text = object::decode_json_string(string)
            .ok_or_else(|| SyntaxError::at(offset, "invalid escape in a JSON string"))?;
        Ok(Token::Text(text.to_string()))
    }

    fn hcl_string(&mut self) -> Result<Token, SyntaxError> {
        let begin = self.offset;
        let unterminated_error = || SyntaxError::at(begin, UNTERMINATED);
        self.offset += 1;
        // Bytes, because one character may be written as several escapes.
        let mut text = Vec::new();
        loop {
            let rest = &self.text.as_bytes()[self.offset..];
            match rest {
                [b'"', ..] => break,
                [] | [b'\n', ..] => return Err(unterminated_error()),
                [b'\\', ..] => {
                    let (length, bytes) = decode_escape(rest).ok_or_else(|| {
                        SyntaxError::at(
                            self.offset,
                            "unknown escape; write a literal backslash as two backslashes",
                        )
                    })?;
                    self.offset += length;
                    text.extend(bytes);
                }
                [b'$', b'{', ..] => {
                    let length = interpolation_length(rest).ok_or_else(unterminated_error)?;
                    text.extend_from_slice(&rest[..length]);
                    self.offset += length;
                }
                [byte, ..] => {
                    text.push(*byte);
                    self.offset += 1;
                }
            }
        }
        self.offset += 1;
        let text = String::from_utf8(text);
        text.map(Token::Text)
            .map_err(|_| SyntaxError::at(begin, "the escapes in this string are not valid UTF-8"))
    }

    /// Reads lines up to one that has only the word after `<<`. With `<<-`, that line's indentation is
    /// removed from all lines, provided that all have it.
    fn heredoc(&mut self) -> Result<Token, SyntaxError> {
        let begin = self.offset;
        let header = &self.rest()[2..];
        let indented_header = header.strip_prefix('-');
        let (word, body) = indented_header
            .unwrap_or(header)
            .split_once('\n')
            .filter(|(word, _)| !word.is_empty() && word.chars().all(is_heredoc_marker_char))
            .ok_or_else(|| {
                SyntaxError::at(begin, "expected a word after `<<`, and then the end of the line")
            })?;
        let mut length = 0;
        for line in body.split_inclusive('\n') {
            let trimmed_line = line.trim_start();
            if trimmed_line.trim_end_matches('\n') != word {
                length += line.len();
                continue;
            }
            self.offset = self.text.len() - body.len() + length + line.trim_end_matches('\n').len();
            let (lines, indentation) = (&body[..length], &line[..line.len() - trimmed_line.len()]);
            let text = if indented_header.is_none() {
                lines.to_owned() + indentation
            } else if lines
                .split_inclusive('\n')
                .all(|line| line.starts_with(indentation))
            {
                let lines = lines.split_inclusive('\n');
                lines.map(|line| &line[indentation.len()..]).collect()
            } else {
                lines.to_owned()
            };
            return Ok(Token::Text(text));
        }
        Err(SyntaxError::at(
            begin,
            "unterminated heredoc: no line has only its closing word",
        ))
    }
}

fn is_heredoc_marker_char(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

const UNQUOTED: &str = "strings need quotation marks (\")";
const UNTERMINATED: &str = "unterminated string: no closing quotation mark on this line";

/// The error message for an unexpected character, with a hint at the likely mistake.
fn unexpected_char_message(character: char) -> &'static str {
    match character {
        '\'' => "strings need double quotation marks (\"), not single ones",
        ':' => "expected `=` or `{`: colons are only in JSON, which begins with a brace",
        '=' => "expected a colon: a policy that begins with a brace is JSON",
        '\0' | '\u{fffd}' => "invalid character: save the file as UTF-8",
        other if other.is_whitespace() || is_format_character(other) => {
            "invisible character or non-standard space; replace it with a plain space"
        }
        _ => "unexpected character",
    }
}

/// Parses a number. As in C, `0x1f` and `017` are integers, except in JSON.
fn parse_number(text: &str, is_json: bool) -> Option<Number> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let parse_integer = |digits: &str, radix| {
        let sign = if text.starts_with('-') { "-" } else { "" };
        i64::from_str_radix(&format!("{sign}{digits}"), radix)
            .map(Number::Whole)
            .ok()
    };
    let hexadecimal = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
    if let Some(digits) = hexadecimal.filter(|_| !is_json) {
        return parse_integer(digits, 16);
    }
    if !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        let real = text.parse().ok().filter(|real: &f64| real.is_finite());
        return real.map(Number::Real);
    }
    let is_octal = digits.len() > 1 && digits.starts_with('0');
    match (is_octal, is_json) {
        (true, true) => None,
        (true, false) => parse_integer(digits, 8),
        (false, _) => parse_integer(digits, 10),
    }
}

/// Decodes an escape. Returns its length and the bytes that it stands for.
fn decode_escape(text: &[u8]) -> Option<(usize, Vec<u8>)> {
    let number = |offset: usize, digits: usize, radix: u32| {
        let digits = std::str::from_utf8(text.get(offset..offset + digits)?).ok()?;
        let is_number = digits.chars().all(|digit| digit.is_digit(radix));
        u32::from_str_radix(digits, radix).ok().filter(|_| is_number)
    };
    let byte = |value: u32| u8::try_from(value).ok().map(|byte| vec![byte]);
    let character = |value: u32| char::from_u32(value).map(|character| character.to_string().into_bytes());
    let simple = |byte: u8| Some((2, vec![byte]));
    match *text.get(1)? {
        b'a' => simple(7),
        b'b' => simple(8),
        b't' => simple(b'\t'),
        b'n' => simple(b'\n'),
        b'v' => simple(11),
        b'f' => simple(12),
        b'r' => simple(b'\r'),
        same @ (b'\\' | b'"') => simple(same),
        b'0'..=b'7' => Some((4, byte(number(1, 3, 8)?)?)),
        b'x' => Some((4, byte(number(2, 2, 16)?)?)),
        b'u' => Some((6, character(number(2, 4, 16)?)?)),
        b'U' => Some((10, character(number(2, 8, 16)?)?)),
        _ => None,
    }
}

/// The length of a `${…}`, including nested braces.
fn interpolation_length(text: &[u8]) -> Option<usize> {
    let mut depth = 0_usize;
    for (offset, byte) in text.iter().enumerate() {
        match byte {
            b'{' => depth += 1,
            b'}' if depth == 1 => return Some(offset + 1),
            b'}' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens(text: &str) -> Result<Vec<Token>, String> {
        let mut lexer = Lexer::new(text);
        let mut tokens = Vec::new();
        loop {
            match lexer.next().map_err(|fault| fault.reason.into_owned())?.1 {
                Token::End => return Ok(tokens),
                token => tokens.push(token),
            }
        }
    }

    fn single_token(text: &str) -> Token {
        let mut tokens = tokens(text).unwrap_or_else(|reason| panic!("{text}: {reason}"));
        assert_eq!(tokens.len(), 1, "{text}: {tokens:?}");
        tokens.remove(0)
    }

    #[test]
    fn strings_have_hcl_1_escapes() {
        for (text, meaning) in [
            (r#""secret/*""#, "secret/*"),
            (r#""a\"\\\n\t""#, "a\"\\\n\t"),
            (r#""\a\b\f\r\v""#, "\u{7}\u{8}\u{c}\r\u{b}"),
            (r#""\x41\101\u00e9\U0001F511""#, "AAé🔑"),
            (r#""\xc3\xa9""#, "é"),
            (r#""{{identity.entity.id}}""#, "{{identity.entity.id}}"),
            (r#""a${b["c\n"]{}}d\n""#, "a${b[\"c\\n\"]{}}d\n"),
            ("\"${\n}\"", "${\n}"),
            ("\"$\"", "$"),
        ] {
            assert_eq!(single_token(text), Token::Text(meaning.to_owned()), "{text}");
        }
        for text in [
            "\"a",
            "\"a\nb\"",
            "\"a\\\"",
            "\"${a\"",
            r#""\q""#,
            r#""\x4""#,
            r#""\xff""#,
            r#""\400""#,
            r#""\ud800""#,
            "'a'",
            "“a”",
            "a\u{a0}b",
            "\0",
            "/",
            "/* a",
            "/*/",
        ] {
            assert!(tokens(text).is_err(), "{text}");
        }
    }

    #[test]
    fn heredocs_end_with_their_word() {
        for (text, meaning) in [
            ("<<EOF\na\n b\nEOF\n", "a\n b\n"),
            ("<<EOF\nEOF", ""),
            ("<<EOF\n  a\n  EOF\n", "  a\n  "),
            ("<<-EOF\n    a\n      b\n    EOF\n", "a\n  b\n"),
            ("<<-EOF\n  a\n b\n  EOF\n", "  a\n b\n"),
            ("<<-EOF\na EOF\nEOF\n", "a EOF\n"),
        ] {
            assert_eq!(single_token(text), Token::Text(meaning.to_owned()), "{text}");
        }
        for text in ["<<EOF", "<<\na\n", "<<EOF x\nEOF\n", "<<EOF\nEOF x\n", "<a"] {
            assert!(tokens(text).is_err(), "{text}");
        }
    }

    #[test]
    fn numbers_are_integers_or_floats() {
        for (text, number) in [
            ("0", Number::Whole(0)),
            ("-12", Number::Whole(-12)),
            ("0x1F", Number::Whole(31)),
            ("0755", Number::Whole(493)),
            ("1.5", Number::Real(1.5)),
            ("2e-1", Number::Real(0.2)),
            ("-9223372036854775808", Number::Whole(i64::MIN)),
        ] {
            assert_eq!(single_token(text), Token::Number(number), "{text}");
        }
        for text in [
            "1a",
            "08",
            "--1",
            "-",
            "0x",
            "1e999",
            "9223372036854775808",
            "1..2",
            "{ 01",
        ] {
            assert!(tokens(text).is_err(), "{text}");
        }
    }

    #[test]
    fn comments_are_skipped_except_in_json() {
        let text = "a # b\n// c \"\n/* d\n * e */ b.c-d = 1/**/";
        let word = |word: &str| Token::Word(word.to_owned());
        let expected = [
            word("a"),
            word("b.c-d"),
            Token::Sign('='),
            Token::Number(Number::Whole(1)),
        ];
        assert_eq!(tokens(text).unwrap(), expected);
        for text in ["{ # a\n}", "{ // a\n}", "{ a }", "{ = }", "a : b"] {
            assert!(tokens(text).is_err(), "{text}");
        }
        let expected = [
            Token::Sign('{'),
            Token::Text("a\"/😀".to_owned()),
            Token::Sign('='),
            Token::Null,
            Token::Sign('}'),
        ];
        assert_eq!(tokens(r#"{"a\"\/\ud83d\ude00":null}"#).unwrap(), expected);
    }
}
