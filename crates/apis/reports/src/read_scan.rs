//! Scans the audit log by the times at which requests were served, which for counted reads are not those of their entries.
//!
//! Invariant: a caller who read a version in the period is visited, even if the count is not logged yet or was lost. The
//! entry that opened the window is at most one window before the period.

use crate::{
    ReportError, ReportOutput,
    log_scan::{Visitor, scan_log},
};
use conclave_audit::{AuditEntry, PlainRecord, READ_COUNTS_NOTICE};
use conclave_audit_search::{FoundEntry, LogSnapshot, Selector};
use conclave_cluster::model::{SecretId, Version};
use conclave_proto::audit_search::AuditCoverage;
use std::{collections::BTreeMap, ops::Range};

/// The maximum number of windows that wait for their counts. Further ones are visited as if they had none.
const WAITING_WINDOWS_MAX: usize = 100_000;

const LOWER_BOUNDS_NOTICE: &str = "Repeated reads are counted, so numbers of reads and times of last reads are lower bounds: \
    they lack the reads of windows that are still open, or whose node crashed or is sealed. No caller is missing for that reason.";
const UNCOUNTED_NOTICE: &str = "A row with 0 reads is a caller whose window was still open when the period began, and has no \
    count. It read that version just before the period, and may have read it again within it.";
const CROSSING_NOTICE: &str = "A count that crosses the start or end of the period is included whole, so some of its reads are outside the period.";

/// What a count has in common with the entry that opened its window. The reads of a batch share a request ID.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct WindowKey {
    principal: String,
    request_id: String,
    secret: Option<SecretId>,
    version: Option<Version>,
}

/// The windows that one scan has met.
struct Windows<'a> {
    selector: &'a Selector,
    /// The entries before the period whose windows reach into it, until their counts are found.
    uncounted: BTreeMap<WindowKey, FoundEntry>,
    has_windows: bool,
    has_uncounted: bool,
    has_crossing_count: bool,
}

/// The times of the first and the last request that an entry stands for, in Unix milliseconds.
pub(crate) fn request_times_ms(entry: &AuditEntry) -> (u64, u64) {
    let counted = entry.repeated_reads().and_then(|reads| reads.counted);
    counted.map_or((entry.time_ms, entry.time_ms), |counted| {
        (counted.first_ms, counted.last_ms)
    })
}

/// Whether an entry only counts earlier reads.
pub(crate) fn is_count(entry: &AuditEntry) -> bool {
    entry
        .repeated_reads()
        .is_some_and(|reads| reads.counted.is_some())
}

/// Like [`scan_log`], but visits the counts of reads in the period wherever they are logged, and no others. A window that
/// reaches into the period and has no count is visited as its opening entry with 0 attempts. The order is not chronological.
pub(crate) fn scan_requests(
    snapshot: &LogSnapshot,
    selector: &Selector,
    output: &mut ReportOutput,
    progress: Range<u64>,
    visit: &mut Visitor<'_>,
) -> Result<AuditCoverage, ReportError> {
    let mut windows = Windows {
        selector,
        uncounted: BTreeMap::new(),
        has_windows: false,
        has_uncounted: false,
        has_crossing_count: false,
    };
    let (start, end) = (progress.start, progress.end);
    let mut scan = |selector: &Selector, progress: Range<u64>| {
        scan_log(
            snapshot,
            selector,
            output,
            progress,
            &mut |hit, details, output| windows.offer(hit, details, output, visit),
        )
    };
    let earlier_reads = selector.reads_before_period();
    let earlier_coverage = earlier_reads
        .map(|reads| scan(&reads, start..start))
        .transpose()?;
    let mut coverage = scan(&selector.without_window_gaps(), progress)?;
    if let Some(later_reads) = selector.reads_after_period() {
        scan(&later_reads, end..end)?;
    }
    // Entries that are missing just before the period may have opened windows.
    for gap in earlier_coverage.into_iter().flat_map(|coverage| coverage.gaps) {
        if coverage.gaps.iter().all(|known_gap| known_gap.kind != gap.kind) {
            coverage.add_gap(gap);
        }
    }
    for opening in windows.uncounted.values() {
        if let Some(details) = opening.details() {
            windows.has_uncounted = true;
            visit(opening, details, output)?;
        }
    }
    coverage.notices.retain(|notice| notice != READ_COUNTS_NOTICE);
    for (applies, notice) in [
        (windows.has_windows || windows.has_uncounted, LOWER_BOUNDS_NOTICE),
        (windows.has_uncounted, UNCOUNTED_NOTICE),
        (windows.has_crossing_count, CROSSING_NOTICE),
    ] {
        if applies {
            coverage.add_notice(notice.to_owned());
        }
    }
    Ok(coverage)
}

impl Windows<'_> {
    /// Visits an entry if its requests can be in the period.
    fn offer(
        &mut self,
        hit: &FoundEntry,
        details: &PlainRecord,
        output: &mut ReportOutput,
        visit: &mut Visitor<'_>,
    ) -> Result<(), ReportError> {
        let (selector, (first_ms, last_ms)) = (self.selector, request_times_ms(&hit.entry));
        if is_count(&hit.entry) {
            self.uncounted.remove(&WindowKey::of(hit, details));
        }
        if selector.overlaps(first_ms, last_ms) {
            self.has_windows |= hit.entry.repeated_reads().is_some();
            self.has_crossing_count |=
                !selector.overlaps(first_ms, first_ms) || !selector.overlaps(last_ms, last_ms);
            return visit(hit, details, output);
        }
        if hit
            .window_end_ms()
            .is_some_and(|end_ms| selector.overlaps(first_ms, end_ms))
        {
            let opening = without_attempts(hit, details);
            if self.uncounted.len() >= WAITING_WINDOWS_MAX {
                self.has_uncounted = true;
                return visit(&opening, details, output);
            }
            self.uncounted.insert(WindowKey::of(hit, details), opening);
        }
        Ok(())
    }
}

impl WindowKey {
    fn of(hit: &FoundEntry, details: &PlainRecord) -> Self {
        Self {
            principal: details.principal.clone(),
            request_id: details.request_id.clone(),
            secret: hit.secret,
            version: hit.entry.version,
        }
    }
}

/// A copy of an entry that stands for no request.
fn without_attempts(hit: &FoundEntry, details: &PlainRecord) -> FoundEntry {
    let entry = AuditEntry {
        attempts: 0,
        plain: Ok(Some(details.clone())),
        doubt: None,
        ..hit.entry
    };
    FoundEntry { entry, ..*hit }
}
