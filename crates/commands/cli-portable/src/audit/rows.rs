//! Writes the rows of a listing or report as a table, as CSV or as JSON lines.

use crate::{
    CliError,
    output::{Format, displayed_cell},
};
use clap::{Args, ValueEnum};
use conclave_types::name::is_format_character;
use serde::Serialize;

/// The `--format` option.
#[derive(Args, Debug)]
pub struct RowFormatArgs {
    /// Print a table (the default), or CSV that is safe to open in a spreadsheet
    #[arg(long, value_enum)]
    format: Option<TextFormat>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum TextFormat {
    Table,
    Csv,
}

/// How rows are written to standard output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowFormat {
    Table,
    Csv,
    Json,
}

impl RowFormatArgs {
    /// Combines `--format` with the global `--json`.
    pub fn resolve(&self, global: Format) -> Result<RowFormat, CliError> {
        match (global, self.format) {
            (Format::Json, None) => Ok(RowFormat::Json),
            (Format::Json, Some(_)) => Err(CliError::Usage(
                "--format cannot be combined with --json".to_owned(),
            )),
            (Format::Text, Some(TextFormat::Csv)) => Ok(RowFormat::Csv),
            (Format::Text, Some(TextFormat::Table) | None) => Ok(RowFormat::Table),
        }
    }
}

/// The number of rows that a table aligns together. A longer table repeats its headings.
const TABLE_ROWS_MAX: usize = 1_000;

/// Writes rows in bounded memory. An empty cell is shown as `-` in a table.
pub struct RowWriter {
    format: RowFormat,
    headings: &'static [&'static str],
    pending: Vec<Vec<String>>,
    has_headings: bool,
}

impl RowWriter {
    /// Writes nothing yet, so that a failed request leaves standard output empty.
    pub fn new(format: RowFormat, headings: &'static [&'static str]) -> Self {
        Self {
            format,
            headings,
            pending: Vec::new(),
            has_headings: false,
        }
    }

    /// Writes `json` or `cells`, depending on the format. Returns false if standard output is closed.
    pub fn write(
        &mut self,
        json: &impl Serialize,
        cells: impl FnOnce() -> Vec<String>,
    ) -> Result<bool, CliError> {
        if self.format == RowFormat::Json {
            let line = serde_json::to_string(json)
                .map_err(|error| CliError::Other(format!("cannot encode JSON: {error}")))?;
            return Format::Json.write_line(&line);
        }
        self.pending.push(cells());
        if self.format == RowFormat::Table && self.pending.len() < TABLE_ROWS_MAX {
            return Ok(true);
        }
        self.flush()
    }

    /// Writes the remaining rows, or only the headings if there were no rows.
    pub fn finish(mut self) -> Result<(), CliError> {
        if self.format != RowFormat::Json && !(self.has_headings && self.pending.is_empty()) {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<bool, CliError> {
        let rows = self.pending.drain(..);
        let text = if self.format == RowFormat::Table {
            lay_out(self.headings, rows)
        } else {
            let headings = (!self.has_headings).then(|| csv_line(self.headings));
            let lines = headings.into_iter().chain(rows.map(|row| csv_line(&row)));
            lines.collect::<Vec<_>>().join("\n")
        };
        self.has_headings = true;
        Format::Text.write_line(&text)
    }
}

/// Prepares a cell for a table: marks an empty one, and replaces line breaks, which could imitate a row.
pub(crate) fn table_cell(text: &str) -> String {
    match text {
        "" => "-".to_owned(),
        text => displayed_cell(text).replace('\n', "\u{fffd}"),
    }
}

/// Lays out rows in columns, two spaces apart, under headings.
fn lay_out(headings: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut lines: Vec<Vec<String>> = vec![headings.iter().map(|heading| table_cell(heading)).collect()];
    lines.extend(rows.map(|row| row.iter().map(|cell| table_cell(cell)).collect()));
    let mut widths = vec![0; headings.len()];
    for line in &lines {
        for (width, cell) in widths.iter_mut().zip(line) {
            *width = cell.chars().count().max(*width);
        }
    }
    let lines = lines.iter().map(|line| {
        let cells = line.iter().zip(&widths);
        let padded_cells = cells.map(|(cell, &width)| format!("{cell:width$}"));
        padded_cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Formats one row of a CSV file.
pub(crate) fn csv_line(cells: &[impl AsRef<str>]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| csv_cell(cell.as_ref())).collect();
    cells.join(",")
}

/// Quotes a cell as in RFC 4180, and puts an apostrophe before anything that a spreadsheet would evaluate.
///
/// Callers choose names and details, so any cell can be hostile. Spreadsheets in many locales split at
/// semicolons, so a formula can also start after one. Control characters are replaced, which keeps each row on
/// one line.
fn csv_cell(text: &str) -> String {
    let mut cell = String::with_capacity(text.len());
    let mut may_start_formula = true;
    for character in text.chars() {
        if may_start_formula && matches!(character, '=' | '+' | '-' | '@' | '＝' | '＋' | '－' | '＠') {
            cell.push('\'');
        }
        let is_skipped = character.is_whitespace() || character == '"' || is_format_character(character);
        may_start_formula = character == ';' || (may_start_formula && is_skipped);
        cell.push(if character.is_control() {
            char::REPLACEMENT_CHARACTER
        } else {
            character
        });
    }
    if cell.contains([',', ';', '"']) {
        format!("\"{}\"", cell.replace('"', "\"\""))
    } else {
        cell
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_cells_are_quoted_and_never_formulas() {
        for (text, expected) in [
            ("", ""),
            ("prod/db-1", "prod/db-1"),
            ("a,b", "\"a,b\""),
            ("say \"x\"", "\"say \"\"x\"\"\""),
            ("=1+1", "'=1+1"),
            ("+1", "'+1"),
            ("-1", "'-1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("＝1", "'＝1"),
            ("  =1", "  '=1"),
            ("\t=1", "\u{fffd}'=1"),
            ("a\r\n=1", "a\u{fffd}\u{fffd}=1"),
            ("a;=1", "\"a;'=1\""),
            ("a; \"=1", "\"a; \"\"'=1\""),
        ] {
            assert_eq!(csv_cell(text), expected, "{text:?}");
        }
        assert_eq!(csv_line(&["a", "", "=b,c"]), "a,,\"'=b,c\"");
    }

    #[test]
    fn a_table_cell_is_never_empty_and_has_one_line() {
        let rows = [vec![String::new(), "a\nb".to_owned()]];
        let table = lay_out(&["NAME", "N"], rows.into_iter());
        assert_eq!(table, "NAME  N\n-     a\u{fffd}b");
    }
}
