//! `conclave audit verify`: whether a bundle holds what the cluster recorded, and all of it.

use super::NOTE_BYTES_MAX;
use crate::{Failure, output::Format};
use clap::Args;
use conclave_audit::{
    Archive, Checkpoint, Fault, Mirror, Report, no_later_one, root_by_records, verify_bundles, written,
};
use conclave_files::text;
use serde::Serialize;
use std::{
    fmt::Display,
    ops::Range,
    path::{Path, PathBuf},
};

/// Verifies an exported file or an archive, without a cluster: that each record is as it was recorded, and that none
/// is missing. Ends with code 5 if anything is wrong, naming it.
#[derive(Args, Debug)]
pub struct Verify {
    /// The file that `conclave audit export` wrote, or the folder of `conclave audit archive`.
    bundle: PathBuf,
    /// What `conclave audit key` printed. A majority of the nodes must have signed whose keys are given; several keys
    /// of one name are one node's.
    #[arg(long, value_name = "KEY", required = true, value_delimiter = '\n')]
    key: Vec<String>,
    /// A checkpoint from before, that the log must continue.
    #[arg(long, value_name = "FILE")]
    previous: Option<PathBuf>,
    /// A folder of `conclave audit mirror`, at least as new as the file, that must have the same past.
    #[arg(long, value_name = "FOLDER")]
    mirror: Option<PathBuf>,
    /// Take it for no fault that older records were pruned. The cluster signs until when.
    #[arg(long)]
    allow_pruned: bool,
}

/// What is printed with `--json`.
#[derive(Serialize)]
struct Verified {
    verified: bool,
    /// What the bundle says to be about. Look whether that is what you asked for.
    secret: Option<String>,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    /// Of an archive: the numbers of its records, the end excluded.
    leaves: Option<Range<u64>>,
    records: u64,
    /// How many records the log had at the checkpoint, and when that was.
    size: u64,
    time_ms: u64,
    /// Until when records are gone; 0: none.
    gone_until_ms: u64,
    /// What --allow-pruned took for no fault.
    allowed: Option<String>,
    faults: Vec<String>,
    /// Which log it is of.
    log: String,
}

impl Verify {
    pub fn run(self, format: Format) -> Result<(), Failure> {
        let previous = match &self.previous {
            Some(path) => {
                let named = |error: &dyn Display| Failure::Invalid(format!("{}: {error}", path.display()));
                let note =
                    text::read(path, NOTE_BYTES_MAX).map_err(|fault| Failure::Invalid(fault.to_string()))?;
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
            1 => Err(Failure::Invalid("the bundle has a fault".to_owned())),
            faults => Err(Failure::Invalid(format!("the bundle has {faults} faults"))),
        }
    }

    /// Shows what a bundle turned out to be; answers how many faults it has.
    fn show(&self, mut report: Report, format: Format) -> Result<usize, Failure> {
        if let Some(folder) = &self.mirror {
            let roots = &report.checkpoint.roots;
            if Mirror::new(folder.clone()).root(roots.size, &self.key)? != roots.tree {
                report.faults.push(Fault::OtherThanMirrored);
            }
        }
        let verified = Verified {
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
        format.print(&verified, || described(&report))?;
        Ok(verified.faults.len())
    }

    fn verify_file(&self, file: &Path, previous: Option<&Checkpoint>) -> Result<Vec<Report>, Failure> {
        let reports = verify_bundles(file, &self.key, previous, self.allow_pruned);
        reports.map_err(|error| Failure::Invalid(format!("{}: {error}", file.display())))
    }

    /// Each bundle of the folder, and that each continues the one before.
    fn verify_archive(&self, previous: Option<&Checkpoint>) -> Result<Report, Failure> {
        let bundles = Archive::new(self.bundle.clone(), false).bundles()?;
        let mut together: Option<Report> = None;
        for bundle in &bundles {
            let before = together.as_ref().map(|together| &together.checkpoint);
            let mut reports = self.verify_file(bundle, before)?;
            let part = reports
                .pop()
                .filter(|part| part.leaves.is_some() && reports.is_empty());
            let Some(report) = part else {
                let what = "it is no part of an archive; verify it alone";
                return Err(Failure::Invalid(format!("{}: {what}", bundle.display())));
            };
            together = Some(match together {
                Some(before) => before.followed_by(report),
                None => report,
            });
        }
        let mut report = together.ok_or_else(|| Failure::Invalid("the folder has no bundle".to_owned()))?;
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
            let fault = broken_continuation(&bundles, &report.checkpoint, previous)?;
            report.faults.extend(fault);
        }
        Ok(report)
    }
}

/// What is wrong, if an archive's records are not those of an earlier checkpoint, and more.
fn broken_continuation(
    bundles: &[PathBuf],
    now: &Checkpoint,
    previous: &Checkpoint,
) -> Result<Option<Fault>, Failure> {
    if let Some(fault) = no_later_one(now, previous) {
        return Ok(Some(fault));
    }
    let root = root_by_records(bundles, previous.roots.size);
    let root = root.map_err(|error| Failure::Invalid(error.to_string()))?;
    Ok(match root {
        Some(root) if root == previous.roots.tree => None,
        Some(_) => Some(Fault::NotContinued),
        None => Some(Fault::BeginningMissing),
    })
}

fn described(report: &Report) -> String {
    let roots = &report.checkpoint.roots;
    let mut lines: Vec<String> = report.faults.iter().map(ToString::to_string).collect();
    if report.faults.is_empty() {
        let secret = report.secret.as_ref().map(|secret| format!(" about {secret}"));
        let since = report
            .since_ms
            .map(|time_ms| format!(" from {}", written(time_ms)));
        let until = report
            .until_ms
            .map(|time_ms| format!(" before {}", written(time_ms)));
        let leaves = report.leaves.as_ref();
        let leaves = leaves.map(|leaves| format!(" from number {} to {}", leaves.start, leaves.end - 1));
        let about: String = [secret, since, until, leaves].into_iter().flatten().collect();
        let (records, all) = (report.records, if report.allowed.is_none() { "all " } else { "" });
        lines.push(format!("{all}records{about}: {records}, each as it was recorded"));
    }
    lines.extend(report.allowed.iter().map(|allowed| format!("({allowed})")));
    let (size, time, origin) = (roots.size, written(roots.time_ms), &report.checkpoint.origin);
    lines.push(format!("checkpoint: {size} records on {time}, {origin}"));
    lines.join("\n")
}
