//! CLI output: text and tables, or one JSON value per line, with terminal control characters escaped.
//!
//! Only labels are colored, and only where clap colors the help: on a terminal, unless `NO_COLOR` is set.

use super::{CliError, namespace_note};
use anstream::{AutoStream, ColorChoice};
use clap::builder::styling::AnsiColor;
use conclave_types::name::is_format_character;
use serde::Serialize;
use std::{
    borrow::Cow,
    fmt::Write as _,
    io::{self, Write as _},
    sync::OnceLock,
};

static STDERR_WRITER: OnceLock<fn(&str)> = OnceLock::new();

/// How results are written to standard output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Human-readable text.
    Text,
    /// One JSON value per line.
    Json,
}

/// Where a result is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stream {
    Output,
    /// Standard error, for when standard output carries a file.
    Error,
}

impl Format {
    /// Prints the JSON value, or the text.
    pub fn print(self, json: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), CliError> {
        self.print_to(Stream::Output, json, text)
    }

    /// Prints the JSON value, or the text, to either stream.
    pub fn print_to(
        self,
        stream: Stream,
        json: &impl Serialize,
        text: impl FnOnce() -> String,
    ) -> Result<(), CliError> {
        let line = match self {
            Self::Json => serde_json::to_string(json)
                .map_err(|error| CliError::Other(format!("cannot encode JSON: {error}")))?,
            Self::Text => text(),
        };
        match stream {
            _ if line.is_empty() => Ok(()),
            Stream::Output => self.write_line(&line).map(drop),
            Stream::Error => {
                self.print_stderr(&line);
                Ok(())
            }
        }
    }

    /// Writes a line to standard output. Returns false if the reader has closed the pipe.
    pub fn write_line(self, line: &str) -> Result<bool, CliError> {
        let mut out = io::stdout().lock();
        let line = escape_for_terminal(line, self, Reader::from_stream(&out));
        match writeln!(out, "{line}") {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            write_result => ignore_broken_pipe(write_result).map(|()| true),
        }
    }

    /// Writes a warning to standard error, as text or as an object.
    pub fn warn(self, message: &str) {
        self.print_stderr(&match self {
            Self::Text => format!("Warning: {}", escape_invisible(message)),
            Self::Json => serde_json::json!({ "warning": message }).to_string(),
        });
        if self == Self::Text {
            namespace_note::print_after(message);
        }
    }

    /// Writes a line to standard error.
    pub fn print_stderr(self, line: &str) {
        let line = escape_for_terminal(line, self, Reader::from_stream(&io::stderr()));
        match line.split_once(' ') {
            Some((label, rest)) if label.eq_ignore_ascii_case("warning:") => {
                let label = Tone::Warning.paint(label, AutoStream::choice(&io::stderr()));
                write_stderr_line(&format!("{label} {rest}"));
            }
            _ => write_stderr_line(&line),
        }
    }
}

/// What a colored label reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tone {
    Success,
    Warning,
    Failure,
}

impl Tone {
    fn paint(self, label: &str, choice: ColorChoice) -> String {
        let color = match self {
            _ if choice == ColorChoice::Never => return label.to_owned(),
            Self::Success => AnsiColor::Green,
            Self::Warning => AnsiColor::Yellow,
            Self::Failure => AnsiColor::Red,
        };
        let style = color.on_default().bold();
        format!("{style}{label}{style:#}")
    }
}

/// Writes a colored label, directly followed by `text`, as one line to standard output.
pub fn write_labeled(tone: Tone, label: &str, text: &str) -> Result<(), CliError> {
    let label = tone.paint(&displayed_cell(label), AutoStream::choice(&io::stdout()));
    write_bytes(format!("{label}{}\n", displayed_cell(text)).as_bytes())
}

/// Writes the error that ends a command to standard error.
pub fn print_error(error: &CliError) {
    let label = Tone::Failure.paint("conclave:", AutoStream::choice(&io::stderr()));
    let message = escape_invisible(&error.to_string());
    let message = escape_for_terminal(&message, Format::Text, Reader::from_stream(&io::stderr()));
    write_stderr_line(&format!("{label} {message}"));
    namespace_note::print_after(&message);
}

/// Sends this module's lines for standard error through `writer`, so that a node's last message follows its queued log lines
/// and cannot block. Only the first call takes effect.
pub fn set_stderr_writer(writer: fn(&str)) {
    STDERR_WRITER.get_or_init(|| writer);
}

fn write_stderr_line(line: &str) {
    match STDERR_WRITER.get() {
        Some(writer) => writer(line),
        // `eprintln!` would panic on a closed pipe, and leave the command half done.
        None => drop(writeln!(io::stderr(), "{line}")),
    }
}

/// Escapes text for a prompt.
pub fn escape_for_person(text: &str) -> Cow<'_, str> {
    escape_for_terminal(text, Format::Text, Reader::Person)
}

/// Escapes invisible characters also for a pipe, which often ends in a pager or a ticket. Joiners between other scripts'
/// characters stay, because Persian and Indic words and many emoji need them.
pub fn escape_invisible(text: &str) -> String {
    let joins = |neighbor: Option<char>| {
        neighbor.is_some_and(|neighbor| !neighbor.is_ascii() && !is_format_character(neighbor))
    };
    let mut safe_text = String::with_capacity(text.len());
    for (offset, character) in text.char_indices() {
        let end = offset + character.len_utf8();
        let is_needed = matches!(character, '\u{200c}' | '\u{200d}')
            && joins(text[..offset].chars().next_back())
            && joins(text[end..].chars().next());
        if is_format_character(character) && !is_needed {
            safe_text.push_str(&escape_for_person(&text[offset..end]));
        } else {
            safe_text.push(character);
        }
    }
    safe_text
}

/// Keeps text that a user chose from imitating another name, or other lines of the output.
pub fn one_line(text: &str) -> String {
    escape_invisible(&text.replace(['\n', '\t'], " "))
}

/// Writes a line of text to standard output.
pub fn write_line(line: &str) -> Result<(), CliError> {
    Format::Text.write_line(line).map(drop)
}

/// Writes a line of text to standard error.
pub fn print_stderr(text: &str) {
    Format::Text.print_stderr(text);
}

/// Writes exact bytes to standard output.
pub fn write_bytes(bytes: &[u8]) -> Result<(), CliError> {
    let mut out = io::stdout().lock();
    ignore_broken_pipe(out.write_all(bytes).and_then(|()| out.flush()))
}

/// The consumer of an output stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reader {
    /// A user at a terminal.
    Person,
    /// A pipe or file. Names keep their invisible characters, so that a script can pass them back.
    Program,
}

impl Reader {
    fn from_stream(stream: &impl io::IsTerminal) -> Self {
        if stream.is_terminal() {
            Self::Person
        } else {
            Self::Program
        }
    }
}

/// Escapes characters that a terminal would interpret. Otherwise untrusted text could hide earlier output or
/// imitate another name. JSON keeps its meaning.
fn escape_for_terminal(text: &str, format: Format, reader: Reader) -> Cow<'_, str> {
    let is_harmful = |character: char| {
        is_control(character) || (reader == Reader::Person && is_format_character(character))
    };
    if !text.contains(is_harmful) {
        return text.into();
    }
    let mut safe_text = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        if is_control(character) && format == Format::Text {
            safe_text.push(char::REPLACEMENT_CHARACTER);
        } else if is_harmful(character) {
            let mut units = [0; 2];
            for unit in character.encode_utf16(&mut units) {
                write!(safe_text, "\\u{unit:04x}").expect("writing to a string never fails");
            }
        } else {
            safe_text.push(character);
        }
    }
    safe_text.into()
}

/// Whether a terminal would interpret this character instead of displaying it.
pub fn is_terminal_control(character: char) -> bool {
    is_control(character) || is_format_character(character)
}

/// Whether a terminal would only display the value. CRLF line endings are allowed.
pub fn is_text(value: &[u8]) -> bool {
    std::str::from_utf8(value)
        .is_ok_and(|text| !text.split("\r\n").any(|line| line.contains(is_terminal_control)))
}

fn is_control(character: char) -> bool {
    character.is_control() && !matches!(character, '\n' | '\t')
}

/// Ignores a closed pipe, as in `conclave list | head -1`.
fn ignore_broken_pipe(result: io::Result<()>) -> Result<(), CliError> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => other.map_err(|error| CliError::Other(format!("standard output: {error}"))),
    }
}

/// Lays out rows in columns, two spaces apart, under headings.
pub fn table<const COLUMNS: usize>(headings: [&str; COLUMNS], rows: &[[String; COLUMNS]]) -> String {
    lay_out(Columns::default(), headings, rows)
}

fn lay_out<const COLUMNS: usize>(
    mut columns: Columns<COLUMNS>,
    headings: [&str; COLUMNS],
    rows: &[[String; COLUMNS]],
) -> String {
    for row in rows {
        columns.widen(&cells(row));
    }
    let mut lines = vec![columns.line(headings)];
    lines.extend(rows.iter().map(|row| columns.line(cells(row))));
    lines.join("\n")
}

/// Column widths that grow with the rows seen so far, for streamed tables.
pub struct Columns<const COLUMNS: usize> {
    widths: [usize; COLUMNS],
    reader: Reader,
}

impl<const COLUMNS: usize> Default for Columns<COLUMNS> {
    fn default() -> Self {
        Self::for_reader(Reader::from_stream(&io::stdout()))
    }
}

impl<const COLUMNS: usize> Columns<COLUMNS> {
    fn for_reader(reader: Reader) -> Self {
        let widths = [0; COLUMNS];
        Self { widths, reader }
    }

    /// Lays out the next line.
    pub fn line(&mut self, cells: [&str; COLUMNS]) -> String {
        self.widen(&cells);
        let padded_cells = cells
            .iter()
            .zip(self.widths)
            .map(|(cell, width)| format!("{:width$}", escape_for_terminal(cell, Format::Text, self.reader)));
        padded_cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    }

    fn widen(&mut self, cells: &[&str; COLUMNS]) {
        for (width, cell) in self.widths.iter_mut().zip(cells) {
            let safe_text = escape_for_terminal(cell, Format::Text, self.reader);
            *width = safe_text.chars().count().max(*width);
        }
    }
}

/// A table cell as standard output displays it, so that its width can be measured.
pub fn displayed_cell(text: &str) -> Cow<'_, str> {
    escape_for_terminal(text, Format::Text, Reader::from_stream(&io::stdout()))
}

/// Borrows a row's cells for [`Columns`].
pub fn cells<const COLUMNS: usize>(row: &[String; COLUMNS]) -> [&str; COLUMNS] {
    std::array::from_fn(|column| row[column].as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let rows = [["a".into(), "1".into()], ["longer".into(), "2".into()]];
        assert_eq!(table(["NAME", "N"], &rows), "NAME    N\na       1\nlonger  2");
        assert_eq!(table(["NAME"], &[]), "NAME");
        let mut columns = Columns::default();
        let lines = [["NAME", "N"], ["longer", "1"], ["a", "2"]].map(|cells| columns.line(cells));
        assert_eq!(lines, ["NAME  N", "longer  1", "a       2"]);
    }

    #[test]
    fn labels_are_colored_only_on_request() {
        assert_eq!(Tone::Failure.paint("no", ColorChoice::Never), "no");
        let colored = Tone::Failure.paint("no", ColorChoice::Always);
        assert!(
            colored.contains("\x1b[31m") && colored.ends_with("no\x1b[0m"),
            "{colored:?}"
        );
    }

    const READERS: [Reader; 2] = [Reader::Person, Reader::Program];

    #[test]
    fn control_characters_are_replaced() {
        for reader in READERS {
            let escape = |text| escape_for_terminal(text, Format::Text, reader).into_owned();
            assert_eq!(escape("a\tb\nü"), "a\tb\nü");
            assert_eq!(escape("a\x1b[2Jb\r\u{9b}"), "a\u{fffd}[2Jb\u{fffd}\u{fffd}");
        }
    }

    #[test]
    fn invisible_characters_are_escaped_only_on_terminals() {
        let name = "pass\u{200d}word\u{202e}";
        let escape = |reader| escape_for_terminal(name, Format::Text, reader).into_owned();
        assert_eq!(escape(Reader::Person), "pass\\u200dword\\u202e");
        assert_eq!(escape(Reader::Program), name);
    }

    #[test]
    fn a_name_keeps_only_the_joiners_that_it_needs() {
        for name in ["עדה", "علی\u{200c}رضا", "👩\u{200d}💻", "❤\u{fe0f}\u{200d}🔥"] {
            assert_eq!(one_line(name), name);
        }
        assert_eq!(one_line("a\u{200d}b\nע\u{202e}ד"), "a\\u200db ע\\u202eד");
    }

    #[test]
    fn json_keeps_its_meaning() {
        let text = "a\u{85}b\u{200b}\u{2028}\u{e0001}ü";
        let json = serde_json::to_string(text).unwrap();
        for reader in READERS {
            let safe_json = escape_for_terminal(&json, Format::Json, reader);
            assert!(!safe_json.contains(is_control));
            assert_eq!(safe_json.contains(is_format_character), reader == Reader::Program);
            assert_eq!(serde_json::from_str::<String>(&safe_json).unwrap(), text);
        }
    }

    #[test]
    fn column_width_includes_escapes() {
        let rows = [["a\u{200b}b".into(), "1".into()], ["a".into(), "2".into()]];
        let table = lay_out(Columns::for_reader(Reader::Person), ["N", "V"], &rows);
        assert_eq!(table, "N         V\na\\u200bb  1\na         2");
    }
}
