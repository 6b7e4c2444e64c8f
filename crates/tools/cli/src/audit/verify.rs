//! `conclave audit verify`: checks offline that an export or archive is authentic and complete.

use super::{NOTE_BYTES_MAX, coverage::gap_sentence, fault_text::explain};
use crate::{
    CliError,
    backup::{StorageOptions, is_directory, storage_error},
    output::{Format, write_line},
    progress::Progress,
};
use clap::Args;
use conclave_audit::{
    Archive, Checkpoint, CheckpointError, ExportedSelection, Fault, KEY_COUNTS_NOTICE, KeyUseTotals, Mirror,
    READ_COUNTS_NOTICE, Report, VerifyError, continuation_fault, format_time_ms, root_from_stored_bundles,
    verify_bundles_in,
};
use conclave_cluster::audit::LostRange;
use conclave_files::text;
use conclave_object_storage::Storage;
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    bundle::SelectionMatch,
};
use serde::Serialize;
use std::{fmt::Display, ops::Range, path::PathBuf};

/// Verify an audit export or archive offline
///
/// Checks that no entry was changed and that none is missing, and prints exactly what is proven complete.
/// Lists any problems and exits with 5.
#[derive(Args, Debug)]
pub(super) struct Verify {
    /// A file from `conclave audit export`, or an archive: a directory or s3://BUCKET/PREFIX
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
    /// Accept an export by identity, principal or another filter whose result cannot be proven complete
    #[arg(long)]
    allow_partial: bool,
    /// Accept that an operator recorded entries as lost. The checkpoint states which
    #[arg(long)]
    allow_lost: bool,
    #[command(flatten)]
    storage: StorageOptions,
}

/// The output for `--json`.
#[derive(Serialize)]
struct VerificationSummary {
    verified: bool,
    /// Whether every entry in the scope is proven to be present.
    complete: bool,
    /// The scope that the bundle claims, from here to `leaves`. The caller must check that it is the one they
    /// requested. A secret outside the default mount is `NAME (in STORE)`, so that a script that reads only this
    /// field cannot mistake it.
    secret: Option<String>,
    /// The secret's full path, if it is proven.
    path: Option<String>,
    store: Option<String>,
    actions: Vec<String>,
    outcome: Option<String>,
    /// The unproven description of the filter of a partial export.
    partial: Option<String>,
    /// The selections that the secret matched, as the cluster logged them.
    selections: Vec<SelectionMatch>,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    /// For an archive, the range of leaf indexes.
    leaves: Option<Range<u64>>,
    records: u64,
    /// The uses of keys among them, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_uses: Option<KeyUseTotals>,
    /// The number of reads that the entries of windows for repeated reads stand for, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    repeated_reads: Option<u64>,
    /// The log's size and the time at the checkpoint.
    size: u64,
    time_ms: u64,
    /// The time up to which entries were pruned; 0 if none were.
    gone_until_ms: u64,
    /// The gap that `--allow-pruned` accepted.
    allowed: Option<String>,
    /// What the bundle cannot show, even if it is verified.
    gaps: Vec<AuditGap>,
    faults: Vec<String>,
    /// The checkpoint's origin, which identifies the log.
    log: String,
}

impl Verify {
    pub(super) fn run(self, format: Format) -> Result<(), CliError> {
        let previous = match &self.previous {
            Some(path) => {
                let with_path =
                    |error: &dyn Display| CliError::Invalid(format!("{}: {error}", path.display()));
                let note =
                    text::read(path, NOTE_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
                Some(Checkpoint::open(&note, &self.key).map_err(|error| with_path(&error))?)
            }
            None => None,
        };
        let progress = Progress::start(format, "verifying".to_owned());
        let storage = self.storage.open(&self.bundle)?;
        let is_archive = is_directory(&storage, &["bundle"])?;
        let mut reports = if is_archive {
            vec![self.verify_archive(&storage, previous.as_ref(), &progress)?]
        } else {
            self.verify_file(&storage, &self.key, previous.as_ref())
                .map_err(|error| file_error(&storage, error))?
        };
        self.apply_options(&mut reports)?;
        drop(progress);
        match format {
            Format::Json => {
                for report in &reports {
                    format.print(&summarize(report), String::new)?;
                }
            }
            Format::Text => write_line(&describe_all(&reports))?,
        }
        let faults = match reports.iter().map(|report| report.faults.len()).sum::<usize>() {
            0 => return Ok(()),
            1 => "a fault".to_owned(),
            fault_count => format!("{fault_count} faults"),
        };
        Err(CliError::Invalid(match is_archive {
            true => format!(
                "verification failed: the archive has {faults}. `conclave audit check` rewrites missing entries that the \
                 cluster still has"
            ),
            false => format!("verification failed: the bundle has {faults}"),
        }))
    }

    /// Applies `--mirror`, `--allow-partial` and `--allow-lost`.
    fn apply_options(&self, reports: &mut [Report]) -> Result<(), CliError> {
        // The bundles of one export share a checkpoint.
        let mut cached_root = None;
        for report in reports {
            if self.allow_partial {
                report.faults.retain(|fault| *fault != Fault::Partial);
            }
            if self.allow_lost {
                report
                    .faults
                    .retain(|fault| !matches!(fault, Fault::Lost(_) | Fault::LostAbout(_)));
            }
            let Some(directory) = &self.mirror else { continue };
            let roots = &report.checkpoint.roots;
            let root = match cached_root {
                Some((size, root)) if size == roots.size => root,
                _ => Mirror::new(directory.clone()).root(roots.size, &self.key)?,
            };
            cached_root = Some((roots.size, root));
            if root != roots.tree {
                report.faults.push(Fault::OtherThanMirrored);
            }
        }
        Ok(())
    }

    fn verify_file(
        &self,
        file: &Storage,
        keys: &[String],
        previous: Option<&Checkpoint>,
    ) -> Result<Vec<Report>, VerifyError> {
        verify_bundles_in(&mut file.open()?, keys, previous, self.allow_pruned)
    }

    /// Verifies each bundle in the directory, and that each extends the previous one.
    ///
    /// A bundle from before nodes joined lacks a quorum of the given keys. It is accepted if a later one has a quorum, because
    /// that one's root covers the same entries.
    fn verify_archive(
        &self,
        storage: &Storage,
        previous: Option<&Checkpoint>,
        progress: &Progress,
    ) -> Result<Report, CliError> {
        let bundles = Archive::in_storage(storage.clone(), false).bundle_files();
        let bundles = bundles.map_err(|error| storage_error(storage, &error))?;
        let log_keys: Vec<String> = self.key.iter().filter(|key| is_log_key(key)).cloned().collect();
        let mut together: Option<Report> = None;
        let mut unconfirmed: Vec<(Checkpoint, String)> = Vec::new();
        for (index, bundle) in bundles.iter().enumerate() {
            progress.set_position(index as u64, bundles.len() as u64);
            progress.set_message(format!("verifying {}", bundle.address()));
            let before = together.as_ref().map(|together| &together.checkpoint);
            let (mut reports, missing_quorum) = match self.verify_file(bundle, &self.key, before) {
                Ok(reports) => (reports, None),
                Err(error @ VerifyError::Checkpoint(CheckpointError::Unsigned { .. })) => {
                    let reason = format!("{}: {error}", bundle.address());
                    match self.verify_file(bundle, &log_keys, before) {
                        Ok(reports) => (reports, Some(reason)),
                        Err(VerifyError::Checkpoint(_)) => return Err(CliError::Invalid(reason)),
                        Err(error) => return Err(file_error(bundle, error)),
                    }
                }
                Err(error) => return Err(file_error(bundle, error)),
            };
            let part = reports
                .pop()
                .filter(|part| part.leaves.is_some() && reports.is_empty());
            let Some(report) = part else {
                let reason = "this bundle is not part of an archive; verify it separately";
                return Err(CliError::Invalid(format!("{}: {reason}", bundle.address())));
            };
            match missing_quorum {
                Some(reason) => unconfirmed.push((report.checkpoint.clone(), reason)),
                None => unconfirmed.retain(|(earlier, _)| !confirms(&report.checkpoint, earlier)),
            }
            together = Some(match together {
                Some(before) => before.followed_by(report),
                None => report,
            });
        }
        if let Some((_, reason)) = unconfirmed.first() {
            return Err(CliError::Invalid(format!(
                "{reason}, and no later bundle confirms it. If nodes have just joined, verify again after the next checkpoint \
                 is archived. If nodes were replaced, add the new output of `conclave audit key`"
            )));
        }
        let mut report =
            together.ok_or_else(|| CliError::Invalid("the directory contains no audit bundle".to_owned()))?;
        let Range { start, end } = report.leaves.clone().unwrap_or_default();
        let size = report.checkpoint.roots.size;
        if end < size {
            report.faults.push(Fault::NotArchived(end..=size - 1));
        }
        let lost_ranges = report.checkpoint.lost.clone();
        report.add_lost(&lost_ranges, &(0..start));
        if let Some(last) = start
            .checked_sub(1)
            .filter(|last| LostRange::skip(&lost_ranges, 0) <= *last)
        {
            let gap_fault = Fault::BeforeArchive(0..=last);
            if self.allow_pruned {
                report
                    .gaps
                    .push(AuditGap::new(GapKind::Pruned, gap_fault.to_string()).with_leaves(0..start));
                report.allowed = Some(gap_fault);
            } else {
                report.faults.push(gap_fault);
            }
        }
        if let Some(previous) = previous {
            let fault = find_continuity_problem(&bundles, &report.checkpoint, previous)?;
            report.faults.extend(fault);
        }
        Ok(report)
    }
}

fn file_error(file: &Storage, error: VerifyError) -> CliError {
    match error {
        // A failed request says nothing about the bundle.
        VerifyError::File(error) if file.is_bucket() => storage_error(file, &error),
        error => CliError::Invalid(format!("{}: {error}", file.address())),
    }
}

/// Whether a verifier key is named `conclave/LOG`, unlike a node's `conclave/LOG/NODE`.
fn is_log_key(key: &str) -> bool {
    key.split_once('+')
        .is_some_and(|(name, _)| name.matches('/').count() == 1)
}

/// Whether `later` agrees with what `earlier` states besides its root, which the consistency proofs cover. Otherwise one node
/// could excuse missing entries, or shift their dates.
fn confirms(later: &Checkpoint, earlier: &Checkpoint) -> bool {
    earlier.roots.first <= later.roots.first
        && earlier.roots.gone_until_ms <= later.roots.gone_until_ms
        && earlier.lost.iter().all(|range| later.lost.contains(range))
        && later
            .calendar
            .corrections()
            .starts_with(earlier.calendar.corrections())
}

/// Returns the problem if an archive does not extend an earlier checkpoint.
fn find_continuity_problem(
    bundles: &[Storage],
    now: &Checkpoint,
    previous: &Checkpoint,
) -> Result<Option<Fault>, CliError> {
    if let Some(fault) = continuation_fault(now, previous) {
        return Ok(Some(fault));
    }
    let root = root_from_stored_bundles(bundles, previous.roots.size);
    let root = root.map_err(|error| CliError::Invalid(error.to_string()))?;
    Ok(match root {
        Some(root) if root == previous.roots.tree => None,
        Some(_) => Some(Fault::NotContinued),
        None => Some(Fault::BeginningMissing),
    })
}

fn summarize(report: &Report) -> VerificationSummary {
    let (roots, receipts) = (&report.checkpoint.roots, report.receipts.iter());
    VerificationSummary {
        verified: report.faults.is_empty(),
        complete: report.is_complete(),
        secret: report.secret.as_ref().map(|name| match &report.store {
            Some(store) => format!("{name} (in {store})"),
            None => name.clone(),
        }),
        path: report.path(),
        store: report.store.clone(),
        actions: report.actions.clone(),
        outcome: report.outcome.clone(),
        partial: report.partial.clone(),
        selections: receipts.map(|receipt| receipt.selection.clone()).collect(),
        since_ms: report.since_ms,
        until_ms: report.until_ms,
        leaves: report.leaves.clone(),
        records: report.records,
        key_uses: (report.key_uses.records > 0).then_some(report.key_uses),
        repeated_reads: (report.repeated_reads > 0).then_some(report.repeated_reads),
        size: roots.size,
        time_ms: report.checkpoint.date_ms(),
        gone_until_ms: report.checkpoint.gone_until_date_ms(),
        allowed: report.allowed.as_ref().map(ToString::to_string),
        gaps: report.gaps.clone(),
        faults: report.faults.iter().map(ToString::to_string).collect(),
        log: report.checkpoint.origin.clone(),
    }
}

/// Describes each bundle, each checkpoint after its last bundle, and then what is proven about the selections.
fn describe_all(reports: &[Report]) -> String {
    let mut lines = Vec::new();
    for (position, report) in reports.iter().enumerate() {
        lines.extend(describe(report, reports.len() > 1));
        let checkpoint = describe_checkpoint(report);
        let next = reports.get(position + 1).map(describe_checkpoint);
        if next.as_ref() != Some(&checkpoint) {
            lines.push(checkpoint);
        }
    }
    let is_verified = |position: &usize| reports[*position].faults.is_empty();
    for export in ExportedSelection::all_in(reports) {
        if export.bundles.iter().all(is_verified) {
            lines.push(describe_selection(&export));
        }
    }
    if reports.len() > 1 && reports.iter().any(|report| report.receipts.is_empty()) {
        lines.push(
            "only what is named above is proven: check that nothing you asked for is absent".to_owned(),
        );
    }
    if reports.iter().any(|report| report.key_uses.has_windows) {
        lines.push(KEY_COUNTS_NOTICE.to_owned());
    }
    if reports.iter().any(|report| report.repeated_reads > 0) {
        lines.push(READ_COUNTS_NOTICE.to_owned());
    }
    lines.extend(describe_gaps(reports));
    lines.join("\n")
}

/// Describes each gap once. Pruning is described with its bundle.
fn describe_gaps(reports: &[Report]) -> Vec<String> {
    let mut gaps = Vec::new();
    for gap in reports.iter().flat_map(|report| &report.gaps) {
        if gap.kind != GapKind::Pruned {
            gap.clone().add_to(&mut gaps);
        }
    }
    let describe = |gap: &AuditGap| {
        let since = gap
            .since_ms
            .map(|time_ms| format!(" from {}", format_time_ms(time_ms)));
        let until = gap
            .until_ms
            .map(|time_ms| format!(" up to {}", format_time_ms(time_ms)));
        let period: String = since.into_iter().chain(until).collect();
        format!("GAP{period}: {}", gap_sentence(gap))
    };
    gaps.iter().map(describe).collect()
}

/// Describes one bundle. `names_faults` adds the secret to its faults.
fn describe(report: &Report, names_faults: bool) -> Vec<String> {
    let label = report.secret_label().filter(|_| names_faults);
    let prefix = label.map(|label| format!("{label}: ")).unwrap_or_default();
    let faults = report.faults.iter();
    let mut lines: Vec<String> = faults
        .map(|fault| format!("{prefix}{}", explain(fault)))
        .collect();
    if report.faults.is_empty() {
        let (records, scope) = (report.records, describe_scope(report));
        let quantifier = if report.is_complete() { "all " } else { "" };
        lines.push(format!(
            "{quantifier}records{scope}: {records}, each as it was recorded"
        ));
        if report.key_uses.records > 0 {
            let KeyUseTotals { records, calls, .. } = report.key_uses;
            lines.push(format!(
                "of these, uses of keys: {records}; calls that they count: {calls}"
            ));
        }
        if report.repeated_reads > 0 {
            let (records, reads) = (report.repeated_read_records, report.repeated_reads);
            lines.push(format!(
                "of these, records of repeated reads: {records}; reads that they count: {reads}"
            ));
        }
        lines.extend(report.partial.iter().map(|filter| {
            let filter = filter.replace(char::is_control, "\u{fffd}");
            format!("NOT PROVEN COMPLETE: matching records may be missing. Unverified filter: {filter}")
        }));
    }
    lines.extend(
        report
            .allowed
            .iter()
            .map(|allowed_fault| format!("({})", explain(allowed_fault))),
    );
    lines
}

fn describe_scope(report: &Report) -> String {
    let actions = Some(&report.actions).filter(|actions| !actions.is_empty());
    let (outcome, leaves) = (report.outcome.as_ref(), report.leaves.as_ref());
    let parts = [
        actions.map(|actions| format!(" with action {}", actions.join(" or "))),
        outcome.map(|outcome| format!(" with outcome {outcome}")),
        report.secret_label().map(|secret| format!(" about {secret}")),
        report
            .since_ms
            .map(|time_ms| format!(" from {}", format_time_ms(time_ms))),
        report
            .until_ms
            .map(|time_ms| format!(" before {}", format_time_ms(time_ms))),
        leaves.map(|leaves| format!(" from number {} to {}", leaves.start, leaves.end - 1)),
    ];
    parts.into_iter().flatten().collect()
}

fn describe_selection(export: &ExportedSelection) -> String {
    let (selection_match, secret_count) = (&export.matched, export.found);
    let (selection, time) = (
        &selection_match.description,
        format_time_ms(selection_match.time_ms),
    );
    match export.pruned_until_ms.map(format_time_ms) {
        None => format!("all secrets that the cluster found for {selection} on {time}: {secret_count}"),
        Some(pruned_until) => format!(
            "secrets that the cluster found for {selection} on {time}: {secret_count} (any that have no record after \
             {pruned_until} are missing)"
        ),
    }
}

fn describe_checkpoint(report: &Report) -> String {
    let Checkpoint { roots, origin, .. } = &report.checkpoint;
    let (size, time) = (roots.size, format_time_ms(report.checkpoint.date_ms()));
    format!("checkpoint: {size} records on {time}, {origin}")
}
