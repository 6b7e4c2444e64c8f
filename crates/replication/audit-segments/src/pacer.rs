//! Spreads a job's CPU time over the time that it has, so that requests do not queue behind it. All nodes
//! start the same jobs at the same Raft entry, so a burst would slow the whole quorum.
//!
//! A job starts with a small share of a core, which grows until it runs without pauses. A lower thread
//! priority would give no such guarantee on a busy host, and apply waits for a job that is late.

use std::{
    cell::Cell,
    thread,
    time::{Duration, Instant},
};

/// How long a job works between two pauses.
const SLICE: Duration = Duration::from_millis(1);
/// The first pause. Later ones shrink linearly, so a job works for 18% of its paced time.
const PAUSE_MAX: Duration = Duration::from_millis(15);

/// Paces the thread of one job.
pub(super) struct Pacer {
    start: Instant,
    pace_duration: Duration,
    slice_started: Cell<Instant>,
}

impl Pacer {
    /// A pacer that stops pausing after `pace_duration`.
    pub(super) fn new(pace_duration: Duration) -> Self {
        let start = Instant::now();
        Self {
            start,
            pace_duration,
            slice_started: Cell::new(start),
        }
    }

    /// Pauses if the job has used its slice. Unparking the thread ends the pause.
    pub(super) fn pause_if_due(&self) {
        let now = Instant::now();
        let pause = pause_after(now - self.start, self.pace_duration);
        if !pause.is_zero() && now - self.slice_started.get() >= SLICE {
            thread::park_timeout(pause);
            self.slice_started.set(Instant::now());
        }
    }
}

fn pause_after(elapsed: Duration, pace_duration: Duration) -> Duration {
    match pace_duration.saturating_sub(elapsed) {
        Duration::ZERO => Duration::ZERO,
        remaining => PAUSE_MAX.mul_f64(remaining.div_duration_f64(pace_duration)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_shrink_to_nothing() {
        let pauses =
            [0, 2, 4, 5].map(|elapsed_s| pause_after(Duration::from_secs(elapsed_s), Duration::from_secs(4)));
        assert_eq!(pauses, [PAUSE_MAX, PAUSE_MAX / 2, Duration::ZERO, Duration::ZERO]);
        assert_eq!(pause_after(Duration::ZERO, Duration::ZERO), Duration::ZERO);
    }
}
