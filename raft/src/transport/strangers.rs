//! Throttles log lines that an unauthenticated party can trigger to one per minute, with a count. Such events
//! cost an attacker nothing, and must not fill the disk.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// A thread-safe log throttle for one kind of event.
#[derive(Default)]
pub struct Reports(Mutex<Unreported>);

/// A log throttle with a separate limit for each kind of event.
#[derive(Default)]
pub struct ReportsByKind(Mutex<BTreeMap<&'static str, Unreported>>);

/// The state of one throttle: the number of events since the last log line, and its time.
#[derive(Default)]
pub struct Unreported {
    events: u64,
    reported: Option<Instant>,
}

impl Reports {
    /// Creates a throttle that logs its first event.
    pub const fn new() -> Self {
        Self(Mutex::new(Unreported::new()))
    }

    /// As [`Unreported::count`].
    pub fn count(&self, now: Instant) -> Option<u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).count(now)
    }
}

impl ReportsByKind {
    /// Creates a throttle that logs the first event of each kind.
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// As [`Unreported::count`], for events of this kind.
    pub fn count(&self, kind: &'static str, now: Instant) -> Option<u64> {
        let mut kinds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kinds.entry(kind).or_default().count(now)
    }
}

impl Unreported {
    /// The minimum interval between log lines.
    const EVERY: Duration = Duration::from_secs(60);

    /// Creates a state with no events.
    pub const fn new() -> Self {
        Self {
            events: 0,
            reported: None,
        }
    }

    /// Counts an event. If a log line is due, returns the number of events since the last one, including this
    /// one.
    pub fn count(&mut self, now: Instant) -> Option<u64> {
        self.events += 1;
        let is_due = self
            .reported
            .is_none_or(|reported| now.duration_since(reported) >= Self::EVERY);
        is_due.then(|| {
            self.reported = Some(now);
            std::mem::take(&mut self.events)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_is_reported_at_once_and_then_one_a_minute_with_the_count() {
        let (reports, begin) = (Reports::new(), Instant::now());
        let counts: Vec<u64> = (0..=600)
            .filter_map(|tenths| reports.count(begin + Duration::from_millis(200 * tenths)))
            .collect();
        assert_eq!(counts, [1, 300, 300]);
    }

    #[test]
    fn one_kind_hides_no_other() {
        let (reports, now) = (ReportsByKind::new(), Instant::now());
        let counts = ["a", "a", "b", "a"].map(|kind| reports.count(kind, now));
        assert_eq!(counts, [Some(1), None, Some(1), None]);
    }
}
