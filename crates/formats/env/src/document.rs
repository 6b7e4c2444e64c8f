//! The readers of JSON and YAML files: one mapping, with a secret for each key.
//!
//! A scalar keeps the text that was typed, so `no`, `0123` and `1e3` are neither booleans nor numbers. A nested mapping
//! or list is one value, in JSON.

use crate::dotenv::{self, Entry};
use conclave_files::FileContentError;
use conclave_types::{
    object::{Object, ObjectError, decode_json_string},
    plaintext,
};
use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
};
use zeroize::Zeroizing;

/// The maximum nesting depth of a YAML value.
const DEPTH_MAX: usize = 64;

const NESTED: &str = "is a mapping or list, which is stored as one JSON value";
const NO_VALUE: &str = "has no value and is stored empty; quote a value that starts with #";
const NULL: &str = "is null, which is stored as the text that was typed";

/// Reads a JSON object in UTF-8 or UTF-16.
///
/// # Errors
/// The error names the line and the cause.
pub fn read_json(reader: impl Read) -> Result<Vec<Entry>, FileContentError> {
    let text = dotenv::read_text(reader)?;
    let object = Object::parse(text.as_bytes()).map_err(|error| {
        let line_at = |at| text.bytes().take(at).filter(|&byte| byte == b'\n').count() + 1;
        match error {
            ObjectError::Malformed { at } => FileContentError::at(line_at(at), "this is not valid JSON"),
            ObjectError::DuplicateKey { at } => {
                FileContentError::at(line_at(at), "this key is already set; remove one of them")
            }
            error => {
                FileContentError::of_all(format!("must be a JSON object of names and values, but {error}"))
            }
        }
    })?;
    let entries = object
        .fields()
        .zip(json_key_lines(&text))
        .map(|((name, json), line)| {
            let warning = match json {
                "null" => Some(NULL),
                _ => json.starts_with(['{', '[']).then_some(NESTED),
            };
            let value = decode_json_string(json).unwrap_or_else(|| Zeroizing::new(json.to_owned()));
            entry(name.as_str(), value, line, warning)
        });
    entries.collect()
}

/// The line of each key of a valid JSON object.
fn json_key_lines(text: &str) -> Vec<usize> {
    let (mut lines, mut line, mut depth, mut is_in_string) = (Vec::new(), 1, 0, false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => drop(bytes.next()),
            (b'\n', _) => line += 1,
            (b'{' | b'[', false) => depth += 1,
            (b'}' | b']', false) => depth -= 1,
            (b':', false) if depth == 1 => lines.push(line),
            _ => {}
        }
    }
    lines
}

fn entry(
    name: &str,
    value: Zeroizing<String>,
    line: usize,
    warning: Option<&'static str>,
) -> Result<Entry, FileContentError> {
    if name.is_empty() || name.contains(char::is_control) {
        return Err(FileContentError::at(
            line,
            "a name may neither be empty nor have control characters",
        ));
    }
    Ok(Entry {
        name: name.to_owned(),
        value,
        line,
        warning,
        // Neither format expands variables.
        is_single_quoted: true,
    })
}

/// Reads a YAML mapping in UTF-8 or UTF-16. A file without a document has no entries.
///
/// # Errors
/// The error names the line and the cause.
pub fn read_yaml(reader: impl Read) -> Result<Vec<Entry>, FileContentError> {
    let text = dotenv::read_text(reader)?;
    // The parser would take it for the end of the file.
    if let Some((before, _)) = text.split_once('\0') {
        let line = before.matches('\n').count() + 1;
        return Err(FileContentError::at(line, "YAML cannot hold a NUL character"));
    }
    let mut reader = YamlReader {
        parser: Parser::new_from_str(&text),
        line: 1,
    };
    let mut entries = None;
    loop {
        match reader.next()? {
            Event::StreamEnd => return Ok(entries.unwrap_or_default()),
            Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
            Event::Scalar(text, ScalarStyle::Plain, ..) if text.is_empty() => {}
            _ if entries.is_some() => {
                return Err(reader.error("a second document starts; use one file for each"));
            }
            Event::MappingStart(..) => entries = Some(reader.entries()?),
            _ => return Err(reader.error("expected lines of the form `NAME: value`")),
        }
    }
}

struct YamlReader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The line of the last event.
    line: usize,
}

impl<'a> YamlReader<'a> {
    fn next(&mut self) -> Result<Event<'a>, FileContentError> {
        let (event, span) = match self.parser.next_event() {
            None => return Ok(Event::StreamEnd),
            Some(Ok(spanned_event)) => spanned_event,
            Some(Err(error)) => {
                // One message goes on to quote a character, which may be part of a value.
                let cause = error.info().split(": `").next().unwrap_or_default();
                let reason = format!("this is not valid YAML ({cause})");
                return Err(FileContentError::at(error.marker().line(), reason));
            }
        };
        self.line = span.start.line();
        // YAML takes the start of an unquoted password such as `!x y` or `&x` for a tag or anchor, and drops it.
        let is_decorated = match &event {
            Event::Alias(_) => true,
            Event::Scalar(_, _, anchor, tag)
            | Event::MappingStart(anchor, tag)
            | Event::SequenceStart(anchor, tag) => {
                *anchor != 0
                    || tag
                        .as_ref()
                        .is_some_and(|tag| !tag.is_yaml_core_schema() || tag.suffix != "str")
            }
            _ => false,
        };
        if is_decorated {
            let reason =
                "tags, anchors and aliases are not supported; quote a value that starts with !, & or *";
            return Err(self.error(reason));
        }
        Ok(event)
    }

    fn error(&self, reason: &str) -> FileContentError {
        FileContentError::at(self.line, reason)
    }

    /// The next key of a mapping, or `None` at its end.
    fn key(&mut self) -> Result<Option<String>, FileContentError> {
        match self.next()? {
            Event::MappingEnd => Ok(None),
            Event::Scalar(key, ..) => Ok(Some(key.into_owned())),
            _ => Err(self.error("a key must be text; quote a value that starts with { or [")),
        }
    }

    fn entries(&mut self) -> Result<Vec<Entry>, FileContentError> {
        let (mut entries, mut lines) = (Vec::new(), BTreeMap::new());
        while let Some(name) = self.key()? {
            let line = self.line;
            if let Some(first) = lines.insert(name.clone(), line) {
                return Err(self.error(&format!(
                    "{name:?} is already set on line {first}; remove one of them"
                )));
            }
            let (value, warning) = match self.next()? {
                Event::Scalar(text, style, ..) => {
                    let warning = match (style, text.as_ref()) {
                        (ScalarStyle::Plain, "") => Some(NO_VALUE),
                        (ScalarStyle::Plain, "null" | "~") => Some(NULL),
                        _ => None,
                    };
                    (text.into_owned(), warning)
                }
                event => {
                    let mut parts = Vec::new();
                    self.push_json(event, 1, &mut parts)?;
                    let parts: Vec<&str> = parts.iter().map(|part| part.as_str()).collect();
                    (parts.concat(), Some(NESTED))
                }
            };
            entries.push(entry(&name, Zeroizing::new(value), line, warning)?);
        }
        Ok(entries)
    }

    /// Appends the node that starts with `event`. Every scalar becomes a string.
    fn push_json(
        &mut self,
        event: Event<'a>,
        depth: usize,
        parts: &mut Vec<Zeroizing<String>>,
    ) -> Result<(), FileContentError> {
        let literal = |text: &str| Zeroizing::new(text.to_owned());
        let quoted = |text: &str| literal(&String::from_utf8_lossy(plaintext::json(&text).as_ref()));
        if depth > DEPTH_MAX {
            return Err(self.error(&format!("a value is nested more than {DEPTH_MAX} levels deep")));
        }
        let mut separator = "";
        match event {
            Event::Scalar(text, ..) => parts.push(quoted(&Zeroizing::new(text.into_owned()))),
            Event::SequenceStart(..) => {
                parts.push(literal("["));
                loop {
                    let item = self.next()?;
                    if item == Event::SequenceEnd {
                        break;
                    }
                    parts.push(literal(separator));
                    self.push_json(item, depth + 1, parts)?;
                    separator = ",";
                }
                parts.push(literal("]"));
            }
            Event::MappingStart(..) => {
                parts.push(literal("{"));
                let mut keys = BTreeSet::new();
                while let Some(key) = self.key()? {
                    parts.extend([literal(separator), quoted(&key), literal(":")]);
                    if !keys.insert(key) {
                        return Err(self.error("this key is already set; remove one of them"));
                    }
                    let value = self.next()?;
                    self.push_json(value, depth + 1, parts)?;
                    separator = ",";
                }
                parts.push(literal("}"));
            }
            _ => return Err(self.error("expected a value")),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(entries: Result<Vec<Entry>, FileContentError>) -> Vec<String> {
        let line = |entry: &Entry| format!("{} {}={}", entry.line, entry.name, entry.value.as_str());
        entries.unwrap().iter().map(line).collect()
    }

    #[test]
    fn scalars_stay_as_typed() {
        let yaml = "A: no\nB: 0123\nC: 1e3\nD: |\n  x\n  y\ndb:\n  port: 05432\n  hosts: [a, b]\n";
        let nested = r#"7 db={"port":"05432","hosts":["a","b"]}"#;
        assert_eq!(
            lines(read_yaml(yaml.as_bytes())),
            ["1 A=no", "2 B=0123", "3 C=1e3", "4 D=x\ny\n", nested]
        );
        let json = "{\"A\": \"\\\":\",\n\"db\": {\"n\": 1.10},\n\"C\": 1e3}";
        assert_eq!(
            lines(read_json(json.as_bytes())),
            ["1 A=\":", "2 db={\"n\":1.10}", "3 C=1e3"]
        );
    }

    #[test]
    fn what_would_lose_a_value_is_rejected_without_quoting_it() {
        for second_line in [
            "B: !hunter2 x",
            "B: &hunter2 x",
            "B: *hunter2",
            "A: hunter2",
            "B: \"hunter2",
            "B: hunter2\0",
        ] {
            let error = read_yaml(format!("A: 1\n{second_line}").as_bytes())
                .err()
                .expect(second_line);
            assert_eq!(error.line, Some(2), "{second_line}");
            assert!(!error.reason.contains("hunter2"), "{}", error.reason);
        }
        assert!(read_yaml("A: 1\n---\nB: 2\n".as_bytes()).is_err());
        assert!(read_json(r#"{"A":1,"A":2}"#.as_bytes()).is_err());
    }
}
