//! What a search by time can miss because the cluster's time is or was wrong.

use super::misdated::misdated_gaps;
use conclave_cluster::{
    node::Cluster,
    state::StateView,
    time::{Clocks, SystemClocks},
};
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    cluster_time::TIME_ERROR_MAX_MS,
};
use conclave_types::time::{format_period_ms, format_time_ms};
use std::io;

/// The largest error of the cluster's time that is no gap. Voters' clocks may differ from their median by this much by default, so
/// an ordinary election can cause it. It is less than what `doctor` reports, because downtime reduces an error but not the dates
/// that it caused, and more than the least that `correct-time` corrects.
pub const DATE_TOLERANCE_MS: u64 = 5_000;

/// The period of a search in the audit log or in history.
pub struct SearchedPeriod<'v> {
    view: &'v StateView,
    /// The bounds as dates.
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    /// Late dates move entries only past a period's end, so one that includes the newest entry misses none.
    has_later_entries: bool,
    uncorrected: Option<UncorrectedTime>,
}

/// The cluster's time is ahead of the hosts', and no correction records that yet.
#[derive(Clone, Copy)]
struct UncorrectedTime {
    ahead_ms: u64,
    /// The state time from which entries may be misdated, and the real time of that.
    from_ms: u64,
    first_date_ms: u64,
}

impl<'v> SearchedPeriod<'v> {
    /// The bounds are state times. This blocks.
    pub fn new(
        cluster: &Cluster,
        view: &'v StateView,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
    ) -> io::Result<Self> {
        Ok(Self {
            view,
            since_ms: view.calendar().date_bound_ms(since_ms),
            until_ms: view.calendar().date_bound_ms(until_ms),
            has_later_entries: until_ms.is_some_and(|until_ms| until_ms <= view.time_ms()),
            uncorrected: UncorrectedTime::find(cluster, view)?,
        })
    }

    /// Whether a gap, given in dates, concerns the period.
    pub fn overlaps(&self, gap: &AuditGap) -> bool {
        gap.overlaps(self.since_ms, self.until_ms)
    }

    /// The earliest real time of an event, for the start of a gap. 0: the start of the log.
    pub fn earliest_date_ms(&self, state_ms: u64) -> u64 {
        let date_ms = self.view.calendar().earliest_date_ms(state_ms);
        let uncorrected = self.uncorrected.filter(|time| time.from_ms <= state_ms);
        uncorrected.map_or(date_ms, |time| time.first_date_ms.min(date_ms))
    }

    /// The gaps of the kind `misdated`. Only that of an uncorrected time has no end, and exports rely on this.
    pub fn misdated_gaps(&self) -> Vec<AuditGap> {
        let calendar = self.view.calendar();
        let (cluster_ms, wall_ms) = (
            calendar.now_ms(self.view.time_ms()),
            SystemClocks::default().wall_ms(),
        );
        // A period that starts in the future does not end now: it is a search for wrong dates.
        let is_future = self.since_ms > Some(cluster_ms.max(wall_ms));
        let until_ms = self.until_ms.or(is_future.then_some(u64::MAX));
        let mut gaps = misdated_gaps(calendar, self.since_ms, until_ms);
        let uncorrected = self.uncorrected.filter(|time| {
            let real_now_ms = cluster_ms.saturating_sub(time.ahead_ms).max(wall_ms);
            self.has_later_entries && self.since_ms <= Some(real_now_ms)
        });
        let uncorrected_gap = uncorrected.map(|time| {
            let since_ms = Some(time.first_date_ms).filter(|&date_ms| date_ms > 0);
            let first = since_ms.map_or_else(|| "the start of the log".to_owned(), format_time_ms);
            let error = format_period_ms(time.ahead_ms);
            let text = format!(
                "the cluster's time is ahead of its hosts' clocks, so entries that were logged since {first} may be dated \
                 about {error} late; leave out the period's end to see them, and run `conclave cluster correct-time`"
            );
            AuditGap::new(GapKind::Misdated, text).during(since_ms, None)
        });
        gaps.extend(uncorrected_gap.filter(|gap| self.overlaps(gap)));
        gaps
    }
}

impl UncorrectedTime {
    /// Estimates what a correction would record now.
    fn find(cluster: &Cluster, view: &StateView) -> io::Result<Option<Self>> {
        let (calendar, now_ms) = (view.calendar(), view.time_ms());
        let (ahead_ms, tolerance_ms) = match cluster.current_status().time_ahead_ms {
            Some(ahead_ms) => (ahead_ms.max(0).unsigned_abs(), DATE_TOLERANCE_MS),
            // The voters' clocks have not been read yet, or disagree, so this node's own may be the wrong one.
            None => {
                let wall_ms = SystemClocks::default().wall_ms();
                (calendar.now_ms(now_ms).saturating_sub(wall_ms), TIME_ERROR_MAX_MS)
            }
        };
        if ahead_ms <= tolerance_ms {
            return Ok(None);
        }
        let from_ms = view.misdated_from_ms(i64::try_from(ahead_ms).unwrap_or(i64::MAX), now_ms)?;
        Ok(Some(Self {
            ahead_ms,
            from_ms,
            first_date_ms: calendar.now_ms(from_ms).saturating_sub(ahead_ms),
        }))
    }
}
