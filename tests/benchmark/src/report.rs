//! The tables between the markers of `docs/dev/benchmark-report.md`. What stands outside of markers is written by
//! hand, and stays; so do the tables of parts that were not measured this time.

use crate::{
    Failure,
    machine::{self, Provenance},
    options::Setup,
    summary::{self, Line},
};
use std::{fmt::Write, fs, ops::Range, path::Path};

/// The document, and the run that writes into it.
pub struct Report<'s> {
    path: &'s Path,
    provenance: Provenance,
}

/// The markers of the summary.
pub const SUMMARY: &str = "summary";

/// What one part came to.
pub struct Section {
    /// As the marker names it.
    pub name: &'static str,
    pub tables: Vec<Table>,
    /// For the summary at the top.
    pub lines: Vec<Line>,
}

/// Rows under headings, and what follows from them.
pub struct Table {
    pub headings: Vec<&'static str>,
    pub rows: Vec<Vec<String>>,
    /// Below the table, one a line: targets, and whether they were met.
    pub remarks: Vec<String>,
}

impl Table {
    /// A table without rows.
    pub fn new(headings: &[&'static str]) -> Self {
        Self {
            headings: headings.to_vec(),
            rows: Vec::new(),
            remarks: Vec::new(),
        }
    }

    /// Adds a row.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        assert_eq!(N, self.headings.len(), "each heading has a cell");
        self.rows.push(cells.to_vec());
    }

    /// Adds a line below.
    pub fn remark(&mut self, remark: impl Into<String>) {
        self.remarks.push(remark.into());
    }

    /// Adds a target and whether it was met.
    pub fn verdict(&mut self, target: &str, found: impl std::fmt::Display, met: bool) {
        let verdict = if met { "met" } else { "missed" };
        self.remark(format!("Target: {target}. Found: {found}. **{verdict}**"));
    }

    /// Shows it to whoever runs this, and to nobody else: what accounts for a figure of the document.
    pub fn show(&self) {
        println!("\n{}", self.text());
    }

    /// As the document has it, with an empty line below.
    pub fn text(&self) -> String {
        let line = |cells: &[&str]| format!("| {} |\n", cells.join(" | "));
        let mut text = line(&self.headings) + &line(&vec!["---"; self.headings.len()]);
        for row in &self.rows {
            text += &line(&row.iter().map(String::as_str).collect::<Vec<_>>());
        }
        text.push('\n');
        for remark in &self.remarks {
            let _ = writeln!(text, "- {remark}");
        }
        if !self.remarks.is_empty() {
            text.push('\n');
        }
        text
    }
}

impl Section {
    /// One of which the summary says nothing.
    pub fn new(name: &'static str, tables: Vec<Table>) -> Self {
        Self {
            name,
            tables,
            lines: Vec::new(),
        }
    }

    fn text(&self, provenance: &Provenance) -> String {
        let tables: String = self.tables.iter().map(Table::text).collect();
        tables + &format!("Measured {provenance}.\n")
    }
}

impl<'s> Report<'s> {
    /// Of a run that begins now. What it is measured on is the first section.
    ///
    /// # Errors
    /// When a program cannot be asked for its version, or as [`Self::write`].
    pub fn begin(setup: &'s Setup) -> Result<Self, Failure> {
        fs::create_dir_all(&setup.folder)?;
        let mut table = Table::new(&["what", "which"]);
        for (name, fact) in machine::facts(setup)? {
            table.row([name.to_owned(), fact]);
        }
        let report = Self {
            path: &setup.report,
            provenance: machine::provenance()?,
        };
        report.write(&Section::new("machine", vec![table]))?;
        Ok(report)
    }

    /// Replaces a section in the document, as a whole, with its lines of the summary, and shows it.
    ///
    /// # Errors
    /// When the file cannot be read or written, or has no markers of this name.
    pub fn write(&self, section: &Section) -> Result<(), Failure> {
        let text = section.text(&self.provenance);
        println!("\n## {}\n{text}", section.name);
        let path = self.path;
        let before = fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
        let after = with_section(&before, section, &text, &self.provenance.began)
            .map_err(|name| format!("{}: no markers of {name:?}", path.display()))?;
        let new = path.with_extension("md.new");
        fs::write(&new, after)
            .and_then(|()| fs::rename(&new, path))
            .map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(())
    }
}

/// The document with this section, or the name of the markers that it lacks.
fn with_section(document: &str, section: &Section, text: &str, began: &str) -> Result<String, &'static str> {
    let document = replaced(document, section.name, text).ok_or(section.name)?;
    if section.lines.is_empty() {
        return Ok(document);
    }
    let summary = &document[between(&document, SUMMARY).ok_or(SUMMARY)?];
    let summary = summary::renewed(summary, &section.lines, began);
    replaced(&document, SUMMARY, &summary).ok_or(SUMMARY)
}

fn replaced(document: &str, name: &str, text: &str) -> Option<String> {
    let Range { start, end } = between(document, name)?;
    Some(format!("{}{text}{}", &document[..start], &document[end..]))
}

/// What lies between the markers of this name.
fn between(document: &str, name: &str) -> Option<Range<usize>> {
    let (begin, end) = (format!("<!-- begin {name} -->\n"), format!("<!-- end {name} -->"));
    let from = document.find(&begin)? + begin.len();
    Some(from..from + document[from..].find(&end)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_lies_between_the_markers_is_replaced() {
        let document = "by hand\n<!-- begin put -->\nold\n<!-- end put -->\nby hand\n<!-- begin get -->\nold\n<!-- end get -->\n";
        let expected = document.replacen("old", "new", 1);
        assert_eq!(replaced(document, "put", "new\n"), Some(expected));
        assert_eq!(replaced(document, "poll", "new\n"), None);
    }

    #[test]
    fn the_document_has_markers_for_every_part() {
        let document = include_str!("../../../docs/dev/benchmark-report.md");
        for name in crate::parts::SECTIONS {
            assert!(replaced(document, name, "").is_some(), "{name}");
        }
    }
}
