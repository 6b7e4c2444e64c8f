//! Scans the audit log for a report, and keeps its client informed.

use crate::{ReportError, ReportOutput};
use conclave_audit::PlainRecord;
use conclave_audit_search::{FoundEntry, LogSnapshot, ScanOptions, ScanProgress, Selector};
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    audit_search::AuditCoverage,
};
use std::{
    cell::RefCell,
    ops::{ControlFlow, Range},
};

/// The total of the progress lines. Each scan of a report covers a part of it.
pub(crate) const PROGRESS_TOTAL: u64 = 1000;

/// Receives an entry and its decrypted details.
pub(crate) type Visitor<'a, Flow = ()> =
    dyn FnMut(&FoundEntry, &PlainRecord, &mut ReportOutput) -> Result<Flow, ReportError> + 'a;

/// Visits the selected entries, oldest first. Entries whose caller is unknown or forged are left out, and the
/// coverage says so.
pub(crate) fn scan_log(
    snapshot: &LogSnapshot,
    selector: &Selector,
    output: &mut ReportOutput,
    progress: Range<u64>,
    visit: &mut Visitor<'_>,
) -> Result<AuditCoverage, ReportError> {
    let options = ScanOptions::default();
    scan_log_until(
        snapshot,
        selector,
        options,
        output,
        progress,
        &mut |hit, details, output| visit(hit, details, output).map(ControlFlow::Continue),
    )
}

/// Like [`scan_log`], in either direction, and until the visitor stops it.
pub(crate) fn scan_log_until(
    snapshot: &LogSnapshot,
    selector: &Selector,
    options: ScanOptions,
    output: &mut ReportOutput,
    progress: Range<u64>,
    visit: &mut Visitor<'_, ControlFlow<()>>,
) -> Result<AuditCoverage, ReportError> {
    let (output, failure) = (RefCell::new(output), RefCell::new(None));
    let stop_on_error = |result: Result<ControlFlow<()>, ReportError>| match result {
        Ok(flow) => flow,
        Err(error) => {
            failure.replace(Some(error));
            ControlFlow::Break(())
        }
    };
    let mut unattributed_count = 0_u64;
    let mut on_entry = |hit: FoundEntry| match hit.details() {
        Some(details) if hit.entry.doubt.is_none() => {
            stop_on_error(visit(&hit, details, &mut output.borrow_mut()))
        }
        _ => {
            unattributed_count += 1;
            ControlFlow::Continue(())
        }
    };
    let mut on_progress = |scan_progress: ScanProgress| {
        let share = scan_progress.fraction.clamp(0.0, 1.0) * (progress.end - progress.start) as f64;
        let position = progress.start + share as u64;
        stop_on_error(
            output
                .borrow_mut()
                .progress(position, PROGRESS_TOTAL)
                .map(ControlFlow::Continue),
        )
    };
    let scan_result = snapshot.scan(selector, options, &mut on_entry, &mut on_progress)?;
    if let Some(error) = failure.take() {
        return Err(error);
    }
    let mut coverage = scan_result.coverage;
    if unattributed_count > 0 {
        let text = format!(
            "{unattributed_count} matching entries are forged or have no readable caller, and are left out; \
             `conclave audit list` shows them"
        );
        coverage.add_gap(AuditGap::new(GapKind::Unattributed, text));
    }
    Ok(coverage)
}
