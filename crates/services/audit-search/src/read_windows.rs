//! What a period lacks because repeated reads are counted (rule 20). A read in the period can be covered by an entry before
//! it, which opened its window, and counted by an entry after it.

use crate::{
    mounts::KnownMount,
    scan::{FoundEntry, LogSnapshot, ScanOptions},
    selector::Selector,
};
use conclave_audit::READ_COUNT_DELAY_MS;
use conclave_cluster::model::{Action, OutcomeKind};
use conclave_proto::audit_gap::{AuditGap, GapKind};
use std::{io, ops::ControlFlow, time::Duration};

/// How long a search looks for an open window. After that it reports the gap.
const LOOKUP_TIME_LIMIT: Duration = Duration::from_millis(500);

impl Selector {
    /// Selects the reads before the period whose windows can reach into it. `None` if there can be none.
    pub fn reads_before_period(&self) -> Option<Self> {
        let (since_ms, (reads, window_ms)) = (self.since_ms?, self.windowed_reads()?);
        Some(reads.with_period(Some(since_ms.saturating_sub(window_ms)), Some(since_ms)))
    }

    /// Selects the reads after the period among which the counts of its last windows are. `None` if there can be none.
    pub fn reads_after_period(&self) -> Option<Self> {
        let (until_ms, (reads, window_ms)) = (self.until_ms?, self.windowed_reads()?);
        Some(reads.with_period(
            Some(until_ms),
            Some(until_ms.saturating_add(window_ms + READ_COUNT_DELAY_MS)),
        ))
    }

    /// Says that a period has no entry for reads in a window that opened before it, if their count was lost.
    pub fn read_window_notice(&self) -> Option<String> {
        let window_s = self.reported_start()?.1 / 1000;
        Some(format!(
            "a selected mount counts repeated reads, or once did, so the entry that names a reader can be up to \
             {window_s} s before the period"
        ))
    }

    /// The same selection without gaps and notices about earlier windows, for a caller that looks at those itself.
    pub fn without_window_gaps(&self) -> Self {
        let mut selector = self.clone();
        selector.reports_earlier_windows = false;
        selector
    }

    /// Narrows the selection to the successful reads in mounts that ever had a window. Also returns their longest window in
    /// milliseconds.
    fn windowed_reads(&self) -> Option<(Self, u64)> {
        let is_selected = |mount: &&KnownMount| self.location.has_store(&mount.store);
        let mounts: Vec<_> = self.mounts.windowed_mounts().filter(is_selected).collect();
        let window_s = mounts.iter().map(|mount| mount.longest_read_window_s).max()?;
        if !self.selects_kind(Action::Get, OutcomeKind::Done) {
            return None;
        }
        let mut reads = self.without_window_gaps();
        (reads.actions, reads.outcome) = (vec![Action::Get], Some(OutcomeKind::Done));
        reads.location.stores = Some(mounts.iter().map(|mount| mount.store.clone()).collect());
        Some((reads, u64::from(window_s) * 1000))
    }

    /// The start of the period and the longest window that can cross it, in milliseconds, if a result must mention that.
    fn reported_start(&self) -> Option<(u64, u64)> {
        let since_ms = self.since_ms.filter(|_| self.reports_earlier_windows)?;
        Some((since_ms, self.windowed_reads()?.1))
    }
}

impl FoundEntry {
    /// If the entry opens a window for reads: the latest time at which one can be served, in Unix milliseconds.
    pub fn window_end_ms(&self) -> Option<u64> {
        let window_s = self.entry.repeated_reads()?.window_s?;
        Some(self.entry.time_ms.saturating_add(u64::from(window_s) * 1000))
    }
}

/// The gap of a period that is so short that it can have neither the entry that opened a window nor the one that counts its
/// reads.
pub(crate) fn gap(log: &LogSnapshot, selector: &Selector) -> io::Result<Option<AuditGap>> {
    let (Some((since_ms, window_ms)), Some(earlier_reads)) =
        (selector.reported_start(), selector.reads_before_period())
    else {
        return Ok(None);
    };
    let until_ms = selector.until_ms.unwrap_or(u64::MAX).min(log.view.time_ms());
    if until_ms >= since_ms.saturating_add(window_ms + READ_COUNT_DELAY_MS) {
        return Ok(None);
    }
    let options = ScanOptions {
        newest_first: true,
        cursor: None,
        time_limit: Some(LOOKUP_TIME_LIMIT),
    };
    let mut stop_at_window = |hit: FoundEntry| match hit.window_end_ms() >= Some(since_ms) {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    };
    let result = log.scan(&earlier_reads, options, &mut stop_at_window, &mut |_| {
        ControlFlow::Continue(())
    });
    if result.map_err(io::Error::other)?.next.is_none() {
        return Ok(None);
    }
    let text = format!(
        "a secret may have been read in a window that opened before the period; start the period {} s earlier to see its \
         entry",
        window_ms / 1000
    );
    let gap = AuditGap::new(GapKind::Window, text);
    Ok(Some(gap.during(
        Some(since_ms),
        Some(since_ms.saturating_add(window_ms)),
    )))
}
