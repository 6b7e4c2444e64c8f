//! `conclave audit verify`: checks offline that an export or archive is authentic and complete.

use super::NOTE_BYTES_MAX;
use crate::{CliError, output::Format};
use clap::Args;
use conclave_audit::{
    Archive, Checkpoint, Fault, Mirror, Report, continuation_fault, format_time_ms, root_from_bundles,
    verify_bundles,
};
use conclave_files::text;
use serde::Serialize;
use std::{
    fmt::Display,
    ops::Range,
    path::{Path, PathBuf},
};

/// Verify an audit export or archive offline
///
/// Checks that no entry was changed and that none is missing. Lists any problems and exits with 5.
#[derive(Args, Debug)]
pub struct Verify {
    /// A file from `conclave audit export`, or a directory from `conclave audit archive`
    bundle: PathBuf,
    /// The output of `conclave audit key`. A quorum of these nodes must have signed. Keys with the same name
    /// count as one node
    #[arg(long, value_name = "KEY", required = true, value_delimiter = '\n')]
    key: Vec<String>,
    /// An earlier checkpoint that the log must extend
    #[arg(long, value_name = "FILE")]
    previous: Option<PathBuf>,
    /// A directory from `conclave audit mirror`, at least as new as the bundle, whose history must match
    #[arg(long, value_name = "FOLDER")]
    mirror: Option<PathBuf>,
    /// Accept that older entries were pruned. The checkpoint states up to when
    #[arg(long)]
    allow_pruned: bool,
}

/// The output for `--json`.
#[derive(Serialize)]
struct VerificationSummary {
    verified: bool,
    /// The scope that the bundle claims. The caller must check that it is the one they requested.
    secret: Option<String>,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    /// For an archive, the range of leaf indexes.
    leaves: Option<Range<u64>>,
    records: u64,
    /// The log's size and the time at the checkpoint.
    size: u64,
    time_ms: u64,
    /// The time up to which entries were pruned; 0 if none were.
    gone_until_ms: u64,
    /// The gap that `--allow-pruned` accepted.
    allowed: Option<String>,
    faults: Vec<String>,
    /// The checkpoint's origin, which identifies the log.
    log: String,
}

impl Verify {
    pub fn run(self, format: Format) -> Result<(), CliError> {
        let previous = match &self.previous {
            Some(path) => {
                let named = |error: &dyn Display| CliError::Invalid(format!("{}: {error}", path.display()));
                let note =
                    text::read(path, NOTE_BYTES_MAX).map_err(|fault| CliError::Invalid(fault.to_string()))?;
                Some(Checkpoint::open(&note, &self.key).map_err(|error| named(&error))?)
            }
            None => None,
        };
        let reports = if self.bundle.is_dir() {
            vec![self.verify_archive(previous.as_ref())?]
        } else {
            self.verify_file(&self.bundle, previous.as_ref())?
        };
        let mut faults = 0;
        for report in reports {
            faults += self.show(report, format)?;
        }
        match faults {
            0 => Ok(()),
            1 => Err(CliError::Invalid(
                "verification failed: the bundle has a fault".to_owned(),
            )),
            faults => Err(CliError::Invalid(format!(
                "verification failed: the bundle has {faults} faults"
            ))),
        }
    }

    /// Prints the result for one bundle, and returns the number of problems.
    fn show(&self, mut report: Report, format: Format) -> Result<usize, CliError> {
        if let Some(folder) = &self.mirror {
            let roots = &report.checkpoint.roots;
            if Mirror::new(folder.clone()).root(roots.size, &self.key)? != roots.tree {
                report.faults.push(Fault::OtherThanMirrored);
            }
        }
        let verified = VerificationSummary {
            verified: report.faults.is_empty(),
            secret: report.secret.clone(),
            since_ms: report.since_ms,
            until_ms: report.until_ms,
            leaves: report.leaves.clone(),
            records: report.records,
            size: report.checkpoint.roots.size,
            time_ms: report.checkpoint.roots.time_ms,
            gone_until_ms: report.checkpoint.roots.gone_until_ms,
            allowed: report.allowed.as_ref().map(ToString::to_string),
            faults: report.faults.iter().map(ToString::to_string).collect(),
            log: report.checkpoint.origin.clone(),
        };
        format.print(&verified, || describe(&report))?;
        Ok(verified.faults.len())
    }

    fn verify_file(&self, file: &Path, previous: Option<&Checkpoint>) -> Result<Vec<Report>, CliError> {
        let reports = verify_bundles(file, &self.key, previous, self.allow_pruned);
        reports.map_err(|error| CliError::Invalid(format!("{}: {error}", file.display())))
    }

    /// Verifies each bundle in the directory, and that each extends the previous one.
    fn verify_archive(&self, previous: Option<&Checkpoint>) -> Result<Report, CliError> {
        let bundles = Archive::new(self.bundle.clone(), false).bundles()?;
        let mut together: Option<Report> = None;
        for bundle in &bundles {
            let before = together.as_ref().map(|together| &together.checkpoint);
            let mut reports = self.verify_file(bundle, before)?;
            let part = reports
                .pop()
                .filter(|part| part.leaves.is_some() && reports.is_empty());
            let Some(report) = part else {
                let what = "this bundle is not part of an archive; verify it separately";
                return Err(CliError::Invalid(format!("{}: {what}", bundle.display())));
            };
            together = Some(match together {
                Some(before) => before.followed_by(report),
                None => report,
            });
        }
        let mut report =
            together.ok_or_else(|| CliError::Invalid("the directory contains no audit bundle".to_owned()))?;
        let Range { start, end } = report.leaves.clone().unwrap_or_default();
        let size = report.checkpoint.roots.size;
        if end < size {
            report.faults.push(Fault::NotArchived(end..=size - 1));
        }
        if let Some(last) = start.checked_sub(1) {
            let gone = Fault::BeforeArchive(0..=last);
            if self.allow_pruned {
                report.allowed = Some(gone);
            } else {
                report.faults.push(gone);
            }
        }
        if let Some(previous) = previous {
            let fault = find_continuity_problem(&bundles, &report.checkpoint, previous)?;
            report.faults.extend(fault);
        }
        Ok(report)
    }
}

/// Returns the problem if an archive does not extend an earlier checkpoint.
fn find_continuity_problem(
    bundles: &[PathBuf],
    now: &Checkpoint,
    previous: &Checkpoint,
) -> Result<Option<Fault>, CliError> {
    if let Some(fault) = continuation_fault(now, previous) {
        return Ok(Some(fault));
    }
    let root = root_from_bundles(bundles, previous.roots.size);
    let root = root.map_err(|error| CliError::Invalid(error.to_string()))?;
    Ok(match root {
        Some(root) if root == previous.roots.tree => None,
        Some(_) => Some(Fault::NotContinued),
        None => Some(Fault::BeginningMissing),
    })
}

fn describe(report: &Report) -> String {
    let roots = &report.checkpoint.roots;
    let mut lines: Vec<String> = report.faults.iter().map(ToString::to_string).collect();
    if report.faults.is_empty() {
        let secret = report.secret.as_ref().map(|secret| format!(" about {secret}"));
        let since = report
            .since_ms
            .map(|time_ms| format!(" from {}", format_time_ms(time_ms)));
        let until = report
            .until_ms
            .map(|time_ms| format!(" before {}", format_time_ms(time_ms)));
        let leaves = report.leaves.as_ref();
        let leaves = leaves.map(|leaves| format!(" from number {} to {}", leaves.start, leaves.end - 1));
        let about: String = [secret, since, until, leaves].into_iter().flatten().collect();
        let (records, all) = (report.records, if report.allowed.is_none() { "all " } else { "" });
        lines.push(format!("{all}records{about}: {records}, each as it was recorded"));
    }
    lines.extend(report.allowed.iter().map(|allowed| format!("({allowed})")));
    let (size, time, origin) = (
        roots.size,
        format_time_ms(roots.time_ms),
        &report.checkpoint.origin,
    );
    lines.push(format!("checkpoint: {size} records on {time}, {origin}"));
    lines.join("\n")
}
