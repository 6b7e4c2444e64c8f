//! The import report: one JSON line per object as it is copied, or a table at the end.
//!
//! For a large import, the table shows the objects that need attention and counts the rest.

use crate::{
    CliError,
    output::{Format, table},
};
use conclave_client::ClientError;
use conclave_migration::copy::one_mount::StepReport;
pub(super) use conclave_migration::secrets::outcome::{ImportResult, Outcome};
use conclave_types::plural::counted;
use serde::Serialize;
use std::collections::BTreeMap;

/// The number of objects with each outcome.
#[derive(Default, Serialize)]
struct Summary {
    dry_run: bool,
    copied: usize,
    copied_versions: usize,
    alike: usize,
    differs: usize,
    unreadable: usize,
    refused: usize,
    /// Includes the secrets that were not reached, if their number is known.
    unfinished: usize,
    /// The number of versions that were copied without a value.
    #[serde(skip_serializing_if = "is_none")]
    only_numbers: usize,
    /// The names of objects at the source that the import does not copy, by kind.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    not_copied: BTreeMap<&'static str, Vec<String>>,
    /// Notes on anything else that was not copied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

/// Collects the outcomes of an import.
pub(super) struct Report {
    format: Format,
    /// The source's name in messages.
    server: &'static str,
    summary: Summary,
    /// Whether the import stopped before it had examined everything.
    is_interrupted: bool,
    /// The number of objects of each kind that differ or were rejected.
    mismatches: BTreeMap<&'static str, usize>,
    /// Rows that need no attention.
    plain_rows: Rows,
    /// Rows that need attention.
    attention: Rows,
}

/// A bounded list of table rows.
struct Rows {
    rows: Vec<[String; 3]>,
    /// The number of leading rows that are not secrets.
    others: usize,
    rows_max: usize,
    omitted_count: usize,
}

/// The text report shows this many names of each kind that is not copied; JSON has all.
const NOT_COPIED_NAMES_MAX: usize = 50;
const PLAIN_ROWS_MAX: usize = 1_000;
const ATTENTION_ROWS_MAX: usize = 100_000;

fn row(import_result: &ImportResult) -> [String; 3] {
    let name = match import_result.kind {
        None => import_result.name.clone(),
        Some(kind) => format!("{kind} {}", import_result.name),
    };
    let versions = match import_result.versions.as_slice() {
        [] => "-".to_owned(),
        versions => join_numbers(versions),
    };
    let mut outcome = match import_result.only_numbers.as_slice() {
        [] => outcome_text(&import_result.outcome),
        numbers => format!(
            "{}; deleted or disabled there, so without its value: version {}",
            outcome_text(&import_result.outcome),
            join_numbers(numbers)
        ),
    };
    if !import_result.restored.is_empty() {
        let numbers = join_numbers(&import_result.restored);
        outcome += &format!("; restored, as at the source: version {numbers}");
    }
    [name, versions, outcome]
}

/// The noun for this many objects of a kind.
fn noun(kind: &str, count: usize) -> String {
    match (kind, count) {
        ("rules of", _) => "mount configuration".to_owned(),
        ("login", _) => noun("auth mount", count),
        (_, 1) => kind.to_owned(),
        ("policy", _) => "policies".to_owned(),
        _ => format!("{kind}s"),
    }
}

/// Joins version numbers with commas.
pub(super) fn join_numbers(numbers: &[u32]) -> String {
    let numbers: Vec<String> = numbers.iter().map(u32::to_string).collect();
    numbers.join(",")
}

fn outcome_text(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Copied => "copied".to_owned(),
        Outcome::Alike => "unchanged".to_owned(),
        Outcome::Differs(reason) => format!("differs: {reason}"),
        Outcome::Unreadable => "not readable at the source".to_owned(),
        Outcome::Refused(reason) => format!("refused: {reason}"),
        Outcome::Unfinished => "not finished".to_owned(),
    }
}

impl Report {
    /// Starts the report of an import from `server`.
    pub(super) fn new(format: Format, server: &'static str, dry_run: bool) -> Self {
        let rows = |rows_max| Rows {
            rows: Vec::new(),
            others: 0,
            rows_max,
            omitted_count: 0,
        };
        Self {
            format,
            server,
            summary: Summary {
                dry_run,
                ..Summary::default()
            },
            is_interrupted: false,
            mismatches: BTreeMap::new(),
            plain_rows: rows(PLAIN_ROWS_MAX),
            attention: rows(ATTENTION_ROWS_MAX),
        }
    }

    /// Records one object's outcome.
    pub(super) fn record(&mut self, import_result: &ImportResult) -> Result<(), CliError> {
        if self.format == Format::Json {
            self.format.print(import_result, String::new)?;
        }
        self.summary.count(import_result);
        if matches!(import_result.outcome, Outcome::Differs(_) | Outcome::Refused(_)) {
            *self
                .mismatches
                .entry(import_result.kind.unwrap_or("secret"))
                .or_default() += 1;
        }
        let is_plain = matches!(import_result.outcome, Outcome::Copied | Outcome::Alike)
            && import_result.only_numbers.is_empty()
            && import_result.restored.is_empty();
        let rows = if is_plain {
            &mut self.plain_rows
        } else {
            &mut self.attention
        };
        rows.add(import_result);
        Ok(())
    }

    /// Adds a note to the end of the report.
    pub(super) fn note(&mut self, note: impl Into<String>) {
        self.summary.notes.push(note.into());
    }

    /// Moves everything from `step` into the report.
    pub(super) fn append(&mut self, step: &mut StepReport) -> Result<(), CliError> {
        self.summary.notes.append(&mut step.notes);
        let not_copied = step.not_copied.drain(..).filter(|(_, names)| !names.is_empty());
        self.summary.not_copied.extend(not_copied);
        step.results.drain(..).try_for_each(|result| self.record(&result))
    }

    /// Marks the import as interrupted. `remaining` counts the secrets that were not reached, if that is known.
    pub(super) fn mark_interrupted(&mut self, remaining: usize) {
        self.is_interrupted = true;
        self.summary.unfinished += remaining;
    }

    /// The text of the progress line.
    pub(super) fn progress(&self) -> String {
        let Summary {
            copied,
            copied_versions,
            alike,
            ..
        } = self.summary;
        let others = self.recorded_count() - copied - alike;
        let others = match others {
            0 => String::new(),
            others => format!(", {others} need attention"),
        };
        format!(
            "{copied} copied ({}), {alike} unchanged{others}",
            counted(copied_versions, "version")
        )
    }

    /// Whether any version was copied without its value.
    pub(super) fn has_versions_without_values(&self) -> bool {
        self.summary.only_numbers > 0
    }

    /// The number of objects recorded so far.
    pub(super) fn recorded_count(&self) -> usize {
        self.summary.total()
    }

    /// Prints the summary. Fails unless everything that the source shows matches in the destination, or would
    /// after a dry run. `run_result` is the error that stopped the import early, if any.
    pub(super) fn finish(mut self, run_result: Result<(), CliError>) -> Result<(), CliError> {
        self.format.print(&self.summary, || {
            let mut text = String::new();
            let rows = [self.plain_rows.sorted(), self.attention.sorted()].concat();
            if !rows.is_empty() {
                text = table(["SECRET", "VERSIONS", "OUTCOME"], &rows) + "\n";
            }
            let omitted_count = self.plain_rows.omitted_count + self.attention.omitted_count;
            if omitted_count > 0 {
                text += &format!("and {omitted_count} more; --json lists them all\n");
            }
            for (kind, names) in &self.summary.not_copied {
                let (first_names, more) = names.split_at(names.len().min(NOT_COPIED_NAMES_MAX));
                // The source chose these names: they must not control the terminal.
                text += &format!("\nNot copied, {kind}: {}", first_names.join(", ").escape_debug());
                if !more.is_empty() {
                    text += &format!(", and {} more; --json lists them all", more.len());
                }
            }
            for note in &self.summary.notes {
                text += &format!("\n{note}");
            }
            let space = if self.summary.notes.is_empty() {
                "\n"
            } else {
                "\n\n"
            };
            text + space + &self.summary.text()
        })?;
        run_result?;
        self.overall_result()
    }

    fn overall_result(&self) -> Result<(), CliError> {
        let summary = &self.summary;
        if self.is_interrupted || summary.unfinished > 0 {
            return Err(CliError::Other(
                "the import was interrupted; run it again to continue".to_owned(),
            ));
        }
        if !self.mismatches.is_empty() {
            let counts = self
                .mismatches
                .iter()
                .map(|(kind, count)| format!("{count} {}", noun(kind, *count)));
            let reason = format!(
                "these differ from the source or were rejected: {}",
                counts.collect::<Vec<_>>().join(", ")
            );
            return Err(CliError::Invalid(reason));
        }
        if summary.unreadable > 0 {
            let (server, unreadable) = (self.server, summary.unreadable);
            let reason = format!("{server} does not let you read {unreadable} of the entries above");
            return Err(ClientError::Denied(reason).into());
        }
        Ok(())
    }
}

impl Rows {
    fn add(&mut self, import_result: &ImportResult) {
        if self.rows.len() < self.rows_max {
            self.rows.push(row(import_result));
            self.others += usize::from(import_result.kind.is_some());
        } else {
            self.omitted_count += 1;
        }
    }

    /// Sorts the secrets, which are recorded in the order in which their concurrent copies finish.
    fn sorted(&mut self) -> &[[String; 3]] {
        self.rows[self.others..].sort_unstable();
        &self.rows
    }
}

impl Summary {
    fn count(&mut self, import_result: &ImportResult) {
        self.copied_versions += import_result.versions.len();
        self.only_numbers += import_result.only_numbers.len();
        let count = match import_result.outcome {
            Outcome::Copied => &mut self.copied,
            Outcome::Alike => &mut self.alike,
            Outcome::Differs(_) => &mut self.differs,
            Outcome::Unreadable => &mut self.unreadable,
            Outcome::Refused(_) => &mut self.refused,
            Outcome::Unfinished => &mut self.unfinished,
        };
        *count += 1;
    }

    fn total(&self) -> usize {
        self.copied + self.alike + self.differs + self.unreadable + self.refused + self.unfinished
    }

    fn text(&self) -> String {
        let copied_label = if self.dry_run { "to copy" } else { "copied" };
        let mut parts = vec![
            format!(
                "{copied_label}: {} ({})",
                self.copied,
                counted(self.copied_versions, "version")
            ),
            format!("unchanged: {}", self.alike),
        ];
        let others = [
            ("differ: ", self.differs),
            ("not readable at the source: ", self.unreadable),
            ("refused here: ", self.refused),
            ("not finished: ", self.unfinished),
            ("versions without their value: ", self.only_numbers),
        ];
        let others = others.into_iter().filter(|(_, count)| *count > 0);
        parts.extend(others.map(|(label, count)| format!("{label}{count}")));
        parts.join(", ")
    }
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes the field by reference"
)]
fn is_none(count: &usize) -> bool {
    *count == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_report_keeps_rows_that_need_attention() {
        let mut report = Report::new(Format::Text, "the server", false);
        for number in 0..PLAIN_ROWS_MAX + 5 {
            let copied = ImportResult::secret(format!("app/{number}"), Outcome::Copied);
            report.record(&copied).expect("nothing is printed yet");
        }
        let differs = ImportResult::secret("app/x", Outcome::Differs("why".to_owned()));
        report.record(&differs).expect("nothing is printed yet");
        assert_eq!(
            (report.plain_rows.rows.len(), report.plain_rows.omitted_count),
            (PLAIN_ROWS_MAX, 5)
        );
        assert_eq!(
            report.attention.rows,
            [["app/x", "-", "differs: why"].map(str::to_owned)]
        );
        assert_eq!(report.recorded_count(), PLAIN_ROWS_MAX + 6);
        assert!(matches!(report.overall_result(), Err(CliError::Invalid(_))));
    }
}
