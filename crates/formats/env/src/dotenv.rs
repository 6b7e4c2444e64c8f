//! The parser of .env files.
//!
//! ```text
//! # A comment
//! export PLAIN=no quotes, a#b   # a comment needs white space before it
//! LITERAL='every character, on any number of lines'
//! ESCAPED="\n, \r, \t, \" and \\ are escapes"
//! PEM=-----BEGIN CERTIFICATE-----
//! MIIB...
//! -----END CERTIFICATE-----
//! ```
//!
//! The format has no specification. Where bash, python-dotenv and Node's dotenv disagree, this parser keeps the
//! characters and sets [`Entry::warning`], or rejects the file. Existing crates do not fit: `dotenvy` always expands
//! `$NAME`, and its errors quote the line.

use conclave_files::{FileContentError, FileError, text};
use std::{collections::BTreeMap, fs::File, io::Read, path::Path};
use zeroize::Zeroizing;

/// The size limit of a file.
const FILE_BYTES_MAX: u64 = 16 << 20;

const PEM_BEGIN: &str = "-----BEGIN ";
const PEM_END: &str = "-----END ";

/// One assignment.
pub struct Entry {
    /// In a .env file: ASCII letters, digits, `_`, `.` and `-`.
    pub name: String,
    pub value: Zeroizing<String>,
    /// The 1-based line on which the assignment starts.
    pub line: usize,
    /// How the value differs from what another program would read.
    pub warning: Option<&'static str>,
    /// Whether the value is in single quotes, within which no program expands variables.
    pub is_single_quoted: bool,
}

/// Reads a file in UTF-8 or UTF-16.
///
/// # Errors
/// The error names the file, the line and the cause.
pub fn read(path: &Path) -> Result<Vec<Entry>, FileError> {
    let file = File::open(path).map_err(|error| FileContentError::of_all(error.to_string()));
    file.and_then(read_from).map_err(|error| error.of(path))
}

/// Like [`read`], for input without a path.
///
/// # Errors
/// The error names the line and the cause.
pub fn read_from(reader: impl Read) -> Result<Vec<Entry>, FileContentError> {
    parse(&read_text(reader)?)
}

/// Reads and decodes a file of limited size.
pub(crate) fn read_text(reader: impl Read) -> Result<Zeroizing<String>, FileContentError> {
    let mut bytes = Zeroizing::new(Vec::new());
    let result = reader.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
    result.map_err(|error| FileContentError::of_all(error.to_string()))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(FileContentError::of_all(format!(
            "has more than {FILE_BYTES_MAX} bytes"
        )));
    }
    Ok(Zeroizing::new(text::decode(&bytes)?))
}

/// Parses the assignments, in order. Every line ending is read as a line feed, also within quotes.
///
/// # Errors
/// A line is not an assignment, a quote is not closed, or a name occurs twice.
pub fn parse(text: &str) -> Result<Vec<Entry>, FileContentError> {
    let text = with_line_feeds(text);
    if let Some((before, _)) = text.split_once('\0') {
        return Err(FileContentError::at(
            before.matches('\n').count() + 1,
            "a variable cannot hold a NUL character",
        ));
    }
    let mut parser = Parser {
        rest: text.as_str(),
        line: 1,
    };
    let (mut entries, mut lines) = (Vec::new(), BTreeMap::new());
    while let Some(entry) = parser.next_entry()? {
        if let Some(first) = lines.insert(entry.name.clone(), entry.line) {
            let reason = format!(
                "{} is already set on line {first}; remove one of them",
                entry.name
            );
            return Err(FileContentError::at(entry.line, reason));
        }
        entries.push(entry);
    }
    Ok(entries)
}

struct Parser<'a> {
    rest: &'a str,
    /// The line on which `rest` starts.
    line: usize,
}

impl<'a> Parser<'a> {
    fn next_entry(&mut self) -> Result<Option<Entry>, FileContentError> {
        loop {
            // Concatenated files have byte-order marks in the middle.
            self.take_while(|character| character.is_whitespace() || character == '\u{feff}');
            if self.rest.is_empty() {
                return Ok(None);
            }
            if !self.rest.starts_with('#') {
                break;
            }
            self.take_line();
        }
        let line = self.line;
        let line_error = |reason: String| FileContentError::at(line, reason);
        let name = self.name().map_err(line_error)?.to_owned();
        let is_single_quoted = self.rest.trim_start_matches(is_blank).starts_with('\'');
        let (value, warning) = self.value().map_err(line_error)?;
        Ok(Some(Entry {
            name,
            value,
            line,
            warning,
            is_single_quoted,
        }))
    }

    /// Reads `export NAME =`.
    fn name(&mut self) -> Result<&'a str, String> {
        let mut name = self.take_while(is_name_character);
        self.take_while(is_blank);
        if name == "export" && !self.rest.starts_with('=') {
            name = self.take_while(is_name_character);
            self.take_while(is_blank);
        }
        if name.is_empty() || !self.rest.starts_with('=') {
            return Err(
                "expected NAME=VALUE, with a name of letters, digits, `_`, `.` and `-`; a value on several \
                        lines needs quotes"
                    .to_owned(),
            );
        }
        self.take(1);
        Ok(name)
    }

    fn value(&mut self) -> Result<(Zeroizing<String>, Option<&'static str>), String> {
        let line = self.line;
        let has_space = !self.take_while(is_blank).is_empty();
        let (value, warning) = match self.rest.chars().next() {
            Some('\'') => (self.single_quoted()?, None),
            Some('"') => {
                let raw_value = self.double_quoted()?;
                (unescape(raw_value), double_quoted_warning(raw_value))
            }
            Some('#') if has_space => (Zeroizing::default(), None),
            _ => {
                let value = self.unquoted()?;
                (Zeroizing::new(value.to_owned()), unquoted_warning(value))
            }
        };
        let trailing_text = self.take_line().trim_start();
        if trailing_text.is_empty() || trailing_text.starts_with('#') {
            Ok((value, warning))
        } else if self.line == line {
            Err(
                "there is text after the closing quote; put a value that contains quotes into the other kind"
                    .to_owned(),
            )
        } else {
            Err(format!(
                "the quote is closed on line {}, where text follows it; is a closing quote missing?",
                self.line
            ))
        }
    }

    /// Reads up to a comment or the end of the line, or to the end of PEM blocks.
    fn unquoted(&mut self) -> Result<&'a str, String> {
        let start = self.rest;
        let first = first_line(start);
        if first.starts_with(PEM_BEGIN) && !first.contains(PEM_END) {
            self.skip_pem_blocks()?;
            return Ok(start[..start.len() - self.rest.len()].trim_end_matches(is_blank));
        }
        if first.starts_with('`') && !first[1..].contains('`') {
            return Err("backticks are not quotes; use single or double quotes".to_owned());
        }
        Ok(self.take(before_comment(first).len()).trim_end_matches(is_blank))
    }

    /// Advances to the end of the last of consecutive PEM blocks.
    fn skip_pem_blocks(&mut self) -> Result<(), String> {
        self.take_line();
        let mut is_open = true;
        while let Some(next) = self.rest.strip_prefix('\n').map(first_line) {
            let is_begin_line = next.starts_with(PEM_BEGIN);
            // Without this check, a block that lacks its last line would swallow the assignments up to the next block.
            let is_misplaced = is_open && next.contains(PEM_BEGIN);
            if is_misplaced || !(is_open || is_begin_line) {
                break;
            }
            is_open = !next.trim_start().starts_with(PEM_END);
            self.take(1 + before_comment(next).len());
        }
        if is_open {
            return Err("the PEM block has no END line".to_owned());
        }
        Ok(())
    }

    /// Reads a literal value. `'\''`, the shell's way to write a single quote, continues it.
    fn single_quoted(&mut self) -> Result<Zeroizing<String>, String> {
        let mut parts = Vec::new();
        loop {
            self.take(1);
            let length = self.rest.find('\'').ok_or("the single quote is never closed")?;
            parts.push(self.take(length));
            self.take(1);
            if !self.rest.starts_with(r"\''") {
                return Ok(Zeroizing::new(parts.join("'")));
            }
            self.take(2);
        }
    }

    /// Returns the text between the quotes, with its escapes.
    fn double_quoted(&mut self) -> Result<&'a str, String> {
        self.take(1);
        let mut is_escaped = false;
        let length = self.rest.bytes().position(|byte| {
            let is_closing_quote = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_closing_quote
        });
        let raw_value = self.take(length.ok_or("the double quote is never closed")?);
        self.take(1);
        Ok(raw_value)
    }

    /// Takes the rest of the line, without the line feed.
    fn take_line(&mut self) -> &'a str {
        self.take(first_line(self.rest).len())
    }

    fn take_while(&mut self, matches: impl Fn(char) -> bool) -> &'a str {
        let length = self.rest.find(|character| !matches(character));
        self.take(length.unwrap_or(self.rest.len()))
    }

    fn take(&mut self, length_bytes: usize) -> &'a str {
        let (prefix, rest) = self.rest.split_at(length_bytes);
        self.line += prefix.matches('\n').count();
        self.rest = rest;
        prefix
    }
}

fn unescape(raw_value: &str) -> Zeroizing<String> {
    let mut value = Zeroizing::new(String::with_capacity(raw_value.len()));
    let mut characters = raw_value.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            value.push(character);
            continue;
        }
        match characters.next() {
            Some('n') => value.push('\n'),
            Some('r') => value.push('\r'),
            Some('t') => value.push('\t'),
            Some(literal @ ('"' | '\\')) => value.push(literal),
            other => {
                value.push('\\');
                value.extend(other);
            }
        }
    }
    value
}

fn expansion_warning(value: &str) -> Option<&'static str> {
    let is_expansion = |(position, _): (usize, &str)| {
        // A lower-case letter after a `$` within a word, as in `pa$s`, is more likely part of a password.
        let is_within_word = value[..position].ends_with(|last: char| last.is_ascii_alphanumeric());
        value[position + 1..].starts_with(|next: char| {
            matches!(next, '{' | '(' | '_' | 'A'..='Z') || (next.is_ascii_lowercase() && !is_within_word)
        })
    };
    let has_expansion = value.match_indices('$').any(is_expansion);
    has_expansion.then_some("`$NAME`, `${...}` and `$(...)` are not expanded")
}

fn double_quoted_warning(raw_value: &str) -> Option<&'static str> {
    if [r"\t", r"\\", "\\\""]
        .into_iter()
        .any(|escape| raw_value.contains(escape))
    {
        Some(r#"`\t`, `\\` and `\"` are escapes, although Node's dotenv keeps their backslash"#)
    } else {
        expansion_warning(raw_value)
    }
}

fn unquoted_warning(value: &str) -> Option<&'static str> {
    if value.starts_with('`') {
        Some("the backticks are part of the value, although Node's dotenv reads them as quotes")
    } else if value.contains('#') {
        Some("`#` and what follows are part of the value, although Node's dotenv reads a comment there")
    } else {
        expansion_warning(value)
    }
}

fn with_line_feeds(text: &str) -> Zeroizing<String> {
    let mut output = Zeroizing::new(String::with_capacity(text.len()));
    let mut previous = '\n';
    for character in text.chars() {
        match character {
            '\r' => output.push('\n'),
            '\n' if previous == '\r' => {}
            other => output.push(other),
        }
        previous = character;
    }
    output
}

fn before_comment(line: &str) -> &str {
    let mut hashes = line.match_indices('#').map(|(position, _)| position);
    let comment = hashes.find(|position| line[..*position].ends_with(is_blank));
    &line[..comment.unwrap_or(line.len())]
}

fn first_line(text: &str) -> &str {
    text.split_once('\n').map_or(text, |(line, _)| line)
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '.' | '-')
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t')
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PEM: &str = "-----BEGIN KEY-----\nAAAA\nBB==\n-----END KEY-----";

    #[track_caller]
    fn assignments(text: &str) -> Vec<String> {
        let entries = parse(text).unwrap_or_else(|error| panic!("{text:?}: {error}"));
        let lines = entries
            .iter()
            .map(|entry| format!("{}={}", entry.name, entry.value.as_str()));
        lines.collect()
    }

    #[test]
    fn values_are_read_without_expansion() {
        for (written, value) in [
            ("", ""),
            (" # comment", ""),
            ("  two words \t", "two words"),
            ("app/db#password # comment", "app/db#password"),
            ("#fff", "#fff"),
            ("a=b==", "a=b=="),
            (r#"it's "x"\n"#, r#"it's "x"\n"#),
            ("$HOME ${HOME} $(id) `id`", "$HOME ${HOME} $(id) `id`"),
            (r"' a\n # ' # comment", r" a\n # "),
            (r"'it'\''s'", "it's"),
            (r"'ends with \'", r"ends with \"),
            (r#""a\n\r\t\"\\n\d$B'""#, "a\n\r\t\"\\n\\d$B'"),
            ("'a\nB=b'", "a\nB=b"),
        ] {
            assert_eq!(
                assignments(&format!("A={written}\nZ=z")),
                [format!("A={value}"), "Z=z".to_owned()]
            );
        }
    }

    #[test]
    fn names_comments_and_line_endings() {
        let text = "# one\r\n\r\n export A = 1\r\n\u{feff}export=2\rb.c-d='x\r\ny'\n\texported=4";
        assert_eq!(assignments(text), ["A=1", "export=2", "b.c-d=x\ny", "exported=4"]);
        let lines: Vec<usize> = parse(text).unwrap().iter().map(|entry| entry.line).collect();
        assert_eq!(lines, [3, 4, 5, 7]);
        assert!(assignments(" \n# only a comment").is_empty());
    }

    #[test]
    fn pem_blocks_span_lines_with_or_without_quotes() {
        for value in [PEM.to_owned(), format!("{PEM}\n{PEM}")] {
            for quote in ["", "'", "\""] {
                let text = format!("A={quote}{value}{quote} # comment\nB=b\n");
                assert_eq!(assignments(&text), [format!("A={value}"), "B=b".to_owned()]);
            }
        }
    }

    #[test]
    fn errors_have_a_line_and_do_not_quote_values() {
        let unfinished = format!("A=-----BEGIN KEY-----\nhunter2\nB={PEM}");
        for (text, line, part) in [
            ("A=hunter2\n\nA=hunter2", 3, "A is already set on line 1"),
            ("A='x\ny'\nB='hunter2", 3, "never closed"),
            ("A=\"hunter2\\\"", 1, "never closed"),
            ("A=\"hunter2\nB=\"b\"", 1, "closed on line 2"),
            ("A='it's hunter2'", 1, "after the closing quote"),
            ("A=1\nhunter2", 2, "NAME=VALUE"),
            ("=hunter2", 1, "NAME=VALUE"),
            ("A: hunter2", 1, "NAME=VALUE"),
            ("A=`hunter2\nB=b`", 1, "backticks"),
            ("A=1\nB=hunter2\0", 2, "NUL"),
            (unfinished.as_str(), 1, "no END line"),
        ] {
            let error = parse(text).err().expect(text);
            assert_eq!(error.line, Some(line), "{text:?}: {error}");
            assert!(error.reason.contains(part), "{text:?}: {error}");
            assert!(!error.reason.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn values_that_other_programs_read_differently_have_a_warning() {
        let entries =
            parse("A=${B}\nB=\"$(id)\"\nC=a#b\nD=`d`\nE='${B}#'\nF=pa$s # comment\nG=\"C:\\temp\"").unwrap();
        let warned: Vec<bool> = entries.iter().map(|entry| entry.warning.is_some()).collect();
        assert_eq!(warned, [true, true, true, true, false, false, true]);
        let entries = parse("A=$HOST\nB=\"db$_N\"\nC=//$host/\nD='$HOST'\nE=5$\nF=$5").unwrap();
        let warned: Vec<bool> = entries.iter().map(|entry| entry.warning.is_some()).collect();
        assert_eq!(warned, [true, true, true, false, false, false]);
    }

    proptest! {
        #[test]
        fn any_text_is_parsed_or_rejected_with_a_line(text in "(A=|export |-----BEGIN |-----END |[B='\"`\\\\# é\r\n]){0,24}") {
            if let Err(error) = parse(&text) {
                prop_assert!(error.line.is_some());
            }
        }
    }
}
