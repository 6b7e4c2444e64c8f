//! Records when operations succeed, to compute the longest pause or the rate in any interval.

use conclave_load::Driver;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// The times of successful operations. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Timeline(Arc<Mutex<Vec<Instant>>>);

/// Wraps a driver to record its successes. An operation that exceeds the timeout counts as failed.
pub(crate) struct RecordingDriver<D> {
    pub driver: D,
    pub moments: Timeline,
    pub patience: Duration,
}

impl<D: Driver> Driver for RecordingDriver<D> {
    async fn perform(&mut self, number: u64) -> Result<(), String> {
        let performed = tokio::time::timeout(self.patience, self.driver.perform(number)).await;
        performed.unwrap_or_else(|_| Err("timed out".to_owned()))?;
        self.moments.record_success();
        Ok(())
    }
}

impl Timeline {
    /// Records a success at the current time.
    pub(crate) fn record_success(&self) {
        self.lock().push(Instant::now());
    }

    /// Returns the number of successes in an interval.
    pub(crate) fn count(&self, from: Instant, until: Instant) -> usize {
        let within = |moment: &&Instant| (from..until).contains(*moment);
        self.lock().iter().filter(within).count()
    }

    /// Returns the successes per second in an interval.
    pub(crate) fn per_second(&self, from: Instant, until: Instant) -> f64 {
        self.count(from, until) as f64 / (until - from).as_secs_f64()
    }

    /// Returns the longest gap without a success in an interval, including the gaps at its ends.
    pub(crate) fn longest_pause(&self, from: Instant, until: Instant) -> Duration {
        let mut moments = self.lock().clone();
        moments.retain(|moment| (from..until).contains(moment));
        moments.extend([from, until]);
        moments.sort();
        let pauses = moments.windows(2).map(|pair| pair[1] - pair[0]);
        pauses.max().unwrap_or_default()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_can_be_at_either_end() {
        let moments = Timeline::default();
        let from = Instant::now();
        for pause_ms in [30, 10, 20] {
            tokio::time::advance(Duration::from_millis(pause_ms)).await;
            moments.record_success();
        }
        let end = from + Duration::from_millis(65);
        assert_eq!(moments.longest_pause(from, end), Duration::from_millis(30));
        let end = from + Duration::from_millis(160);
        assert_eq!(moments.longest_pause(from, end), Duration::from_millis(100));
        assert_eq!(moments.count(from, end), 3);
        assert!((moments.per_second(from, from + Duration::from_millis(50)) - 40.0).abs() < 0.01);
    }
}
