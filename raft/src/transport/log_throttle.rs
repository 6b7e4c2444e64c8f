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
pub struct LogThrottle(Mutex<ThrottleState>);

/// A log throttle with a separate limit for each kind of event.
#[derive(Default)]
pub struct LogThrottleByKind(Mutex<BTreeMap<&'static str, ThrottleState>>);

/// The state of one throttle: the number of events since the last log line, and its time.
#[derive(Default)]
pub struct ThrottleState {
    events: u64,
    reported_at: Option<Instant>,
}

impl LogThrottle {
    /// Creates a throttle that logs its first event.
    pub const fn new() -> Self {
        Self(Mutex::new(ThrottleState::new()))
    }

    /// As [`ThrottleState::count`].
    pub fn count(&self, now: Instant) -> Option<u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).count(now)
    }
}

impl LogThrottleByKind {
    /// Creates a throttle that logs the first event of each kind.
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// As [`ThrottleState::count`], for events of this kind.
    pub fn count(&self, kind: &'static str, now: Instant) -> Option<u64> {
        let mut kinds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kinds.entry(kind).or_default().count(now)
    }
}

impl ThrottleState {
    /// The minimum interval between log lines.
    const INTERVAL: Duration = Duration::from_secs(60);

    /// Creates a state with no events.
    pub const fn new() -> Self {
        Self {
            events: 0,
            reported_at: None,
        }
    }

    /// Counts an event. If a log line is due, returns the number of events since the last one, including this
    /// one.
    pub fn count(&mut self, now: Instant) -> Option<u64> {
        self.events += 1;
        let is_due = self
            .reported_at
            .is_none_or(|reported_at| now.duration_since(reported_at) >= Self::INTERVAL);
        is_due.then(|| {
            self.reported_at = Some(now);
            std::mem::take(&mut self.events)
        })
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{LogThrottle as Reports, LogThrottleByKind as ReportsByKind, ThrottleState as Unreported};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_event_is_logged_immediately_then_once_a_minute_with_a_count() {
        let (reports, begin) = (LogThrottle::new(), Instant::now());
        let counts: Vec<u64> = (0..=600)
            .filter_map(|tenths| reports.count(begin + Duration::from_millis(200 * tenths)))
            .collect();
        assert_eq!(counts, [1, 300, 300]);
    }

    #[test]
    fn kinds_are_throttled_independently() {
        let (reports, now) = (LogThrottleByKind::new(), Instant::now());
        let counts = ["a", "a", "b", "a"].map(|kind| reports.count(kind, now));
        assert_eq!(counts, [Some(1), None, Some(1), None]);
    }
}
