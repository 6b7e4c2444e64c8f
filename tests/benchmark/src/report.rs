//! Writes tables between the markers in `docs/dev/benchmark-report.md` and `docs/performance.md`. Text outside
//! the markers is preserved, as are the report's sections that this run does not measure.

use crate::{
    BenchmarkError,
    host::{self, Provenance},
    markers,
    options::{Options, Setup},
    page::{self, PageCells},
    summary::{self, SummaryLine},
};
use std::{
    fmt::Write,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

const DEFAULT_REPORT: &str = "docs/dev/benchmark-report.md";
const DEFAULT_PAGE: &str = "docs/performance.md";
/// The marker name of the summary.
const SUMMARY: &str = "summary";

/// The files that a run updates.
pub(crate) struct Report {
    path: PathBuf,
    provenance: Provenance,
    page: Option<Page>,
}

/// The performance page, and its description of the run before the duration is known.
struct Page {
    path: PathBuf,
    run_text: String,
}

/// The results of one benchmark.
#[derive(Default)]
pub(crate) struct Section {
    pub tables: Vec<Table>,
    /// The section's lines in the summary.
    pub lines: Vec<SummaryLine>,
    /// The section's rows on the performance page.
    pub page_rows: Vec<PageCells>,
    /// The failures after which the benchmark could measure the rest.
    pub failures: Vec<String>,
}

/// A Markdown table with remarks.
pub(crate) struct Table {
    pub headings: Vec<&'static str>,
    pub rows: Vec<Vec<String>>,
    /// The list items below the table, such as targets and whether they were met.
    pub remarks: Vec<String>,
}

impl Table {
    /// Creates an empty table.
    pub(crate) fn new(headings: &[&'static str]) -> Self {
        Self {
            headings: headings.to_vec(),
            rows: Vec::new(),
            remarks: Vec::new(),
        }
    }

    /// Adds a row.
    pub(crate) fn row<const N: usize>(&mut self, cells: [String; N]) {
        assert_eq!(N, self.headings.len(), "each heading has a cell");
        self.rows.push(cells.to_vec());
    }

    /// Adds a remark below the table.
    pub(crate) fn remark(&mut self, remark: impl Into<String>) {
        self.remarks.push(remark.into());
    }

    /// Adds a target and whether it was met.
    pub(crate) fn verdict(&mut self, target: &str, measurement: impl std::fmt::Display, met: bool) {
        let verdict = if met { "met" } else { "missed" };
        self.remark(format!("Target: {target}. Found: {measurement}. **{verdict}**"));
    }

    /// Adds a verdict if the run has the size that the target is set for, and otherwise only the measurement.
    pub(crate) fn verdict_at_size(
        &mut self,
        is_full_size: bool,
        target: &str,
        measurement: String,
        met: bool,
    ) {
        if is_full_size {
            self.verdict(target, measurement, met);
        } else {
            self.remark(format!(
                "Not judged at this size: {target}. Found: {measurement}."
            ));
        }
    }

    /// Prints the table to the terminal only. It is for breakdowns that are not part of the report.
    pub(crate) fn show(&self) {
        println!("\n{}", self.text());
    }

    /// Formats the table as Markdown, followed by an empty line.
    pub(crate) fn text(&self) -> String {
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
    /// Creates a section that has only tables.
    pub(crate) fn new(tables: Vec<Table>) -> Self {
        Self {
            tables,
            ..Self::default()
        }
    }
}

impl Report {
    /// Starts a report by writing the section that describes the host.
    ///
    /// # Errors
    /// Fails if a program's version cannot be read, or as [`Self::write`] does.
    pub(crate) fn begin(setup: &Setup) -> Result<Self, BenchmarkError> {
        Self::begin_at(
            setup,
            setup.report.clone().unwrap_or_else(|| DEFAULT_REPORT.into()),
        )
    }

    /// Like [`Self::begin`]. Only a complete run writes the performance page unasked, and a quick one writes a
    /// copy of the report.
    ///
    /// # Errors
    /// Also fails if the page does not have the expected markers.
    pub(crate) fn begin_run(options: &Options) -> Result<Self, BenchmarkError> {
        let setup = &options.setup;
        let page_path = options
            .page
            .clone()
            .or_else(|| options.is_complete().then(|| DEFAULT_PAGE.into()));
        if let Some(path) = &page_path {
            markers::update_file(path, |document| {
                page::check_markers(document).map(|()| document.into())
            })?;
        }
        let mut report = if options.quick && setup.report.is_none() {
            let copy = setup.folder.join("benchmark-report.md");
            fs::create_dir_all(&setup.folder)?;
            fs::copy(DEFAULT_REPORT, &copy).map_err(|error| format!("{DEFAULT_REPORT}: {error}"))?;
            Self::begin_at(setup, copy)?
        } else {
            Self::begin(setup)?
        };
        if options.only.is_empty() {
            let empty_summary = summary::update_summary("", &[]);
            markers::update_file(&report.path, |document| {
                markers::replace(document, SUMMARY, &empty_summary)
            })?;
        }
        if let Some(path) = page_path {
            report.page = Some(Page::begin(path, options, &report.provenance)?);
        }
        Ok(report)
    }

    fn begin_at(setup: &Setup, path: PathBuf) -> Result<Self, BenchmarkError> {
        fs::create_dir_all(&setup.folder)?;
        let mut table = Table::new(&["what", "which"]);
        for (name, fact) in host::facts(setup)? {
            table.row([name.to_owned(), fact]);
        }
        let report = Self::without_page(&path)?;
        report.write("machine", &Section::new(vec![table]))?;
        Ok(report)
    }

    /// Returns a report that has written nothing yet.
    ///
    /// # Errors
    /// Fails if the time cannot be read.
    pub(crate) fn without_page(path: &Path) -> Result<Self, BenchmarkError> {
        Ok(Self {
            path: path.to_owned(),
            provenance: host::provenance()?,
            page: None,
        })
    }

    /// Prints a section, and replaces it, its summary lines and its rows on the page.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written, or lacks the markers.
    pub(crate) fn write(&self, name: &str, section: &Section) -> Result<(), BenchmarkError> {
        let mut text: String = section.tables.iter().map(Table::text).collect();
        if !section.failures.is_empty() {
            text += "**A part of this measurement failed**, and is left out.\n\n";
        }
        writeln!(text, "Measured {}.", self.provenance)?;
        println!("\n## {name}\n{text}");
        markers::update_file(&self.path, |document| {
            let document = markers::replace(document, name, &text)?;
            let summary = summary::update_summary(markers::text(&document, SUMMARY)?, &section.lines);
            markers::replace(&document, SUMMARY, &summary)
        })?;
        match &self.page {
            Some(Page { path, .. }) => {
                markers::update_file(path, |page| page::with_rows(page, &section.page_rows))
            }
            None => Ok(()),
        }
    }

    /// Replaces a section with the statement that it has no results.
    ///
    /// # Errors
    /// Fails as [`Self::write`] does.
    pub(crate) fn write_failure(&self, name: &str) -> Result<(), BenchmarkError> {
        let text = format!("The measurement did not finish: {}.\n", self.provenance);
        markers::update_file(&self.path, |document| markers::replace(document, name, &text))
    }

    /// Prints the summary, and adds the run's duration to the page. Returns the page's rows without figures.
    ///
    /// # Errors
    /// Fails as [`Self::write`] does.
    pub(crate) fn finish(&self, duration: Duration) -> Result<Vec<String>, BenchmarkError> {
        let document = fs::read_to_string(&self.path)?;
        println!("\n## {SUMMARY}\n{}", markers::text(&document, SUMMARY)?);
        let Some(Page { path, run_text }) = &self.page else {
            return Ok(Vec::new());
        };
        let text = format!(
            "{run_text} That took {} minutes.\n",
            duration.as_secs().div_ceil(60)
        );
        markers::update_file(path, |document| page::with_run(document, &text))?;
        let document = fs::read_to_string(path)?;
        Ok(page::unmeasured_rows(&document)
            .into_iter()
            .map(str::to_owned)
            .collect())
    }
}

impl Page {
    /// Removes the page's figures, unless the run repeats only some parts, and describes the run.
    fn begin(path: PathBuf, options: &Options, provenance: &Provenance) -> Result<Self, BenchmarkError> {
        // Guides name releases. The report has the commit.
        let (began, version) = (&provenance.began, env!("CARGO_PKG_VERSION"));
        let mut run_text = if options.only.is_empty() {
            markers::update_file(&path, page::cleared)?;
            let (host, programs) = (
                host::description(&options.setup),
                host::compared_programs(&options.setup)?,
            );
            format!(
                "All figures are from one run of `make bench` with version {version}, begun {began}, on one host with\n\
                 {host}, with {programs}."
            )
        } else {
            let document = fs::read_to_string(&path)?;
            let (earlier_text, parts) = (page::run_text(&document)?, options.only_names());
            format!(
                "{earlier_text}The figures of `--only {parts}` were measured again with version {version}, on {began}."
            )
        };
        if let Some(caveat) = options.caveat() {
            write!(run_text, " **It did not follow the method below: {caveat}.**")?;
        }
        let text = format!("{run_text} It has not finished.\n");
        markers::update_file(&path, |document| page::with_run(document, &text))?;
        Ok(Self { path, run_text })
    }
}
