//! Exponential backoff: the pauses between retries or polls.
//!
//! It uses no clock and no randomness. A caller that needs jitter adds it from its own source, which keeps the
//! simulation deterministic.
//!
//! May depend on no other crate, because `conclave-raft` and the client both use it.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

use std::{iter, time::Duration};

/// An endless sequence of pauses that grow up to a limit.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    growth_percent: u32,
    next: Duration,
}

impl Backoff {
    /// Pauses that start at `first` and double up to `longest`.
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            growth_percent: 100,
            next: first,
        }
    }

    /// Makes each pause longer than the previous one by this percentage, instead of doubling it.
    #[must_use]
    pub fn growing_by_percent(self, growth_percent: u32) -> Self {
        Self {
            growth_percent,
            ..self
        }
    }

    /// Returns the next pause.
    pub fn pause(&mut self) -> Duration {
        let pause = self.next;
        let growth = pause.saturating_mul(self.growth_percent) / 100;
        self.next = pause.saturating_add(growth).min(self.longest);
        pause
    }

    /// Returns all further pauses.
    pub fn pauses(mut self) -> impl Iterator<Item = Duration> {
        iter::repeat_with(move || self.pause())
    }

    /// Starts again at the first pause, for example after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backoff(first_ms: u64, longest_ms: u64) -> Backoff {
        Backoff::new(Duration::from_millis(first_ms), Duration::from_millis(longest_ms))
    }

    fn five_pauses_ms(backoff: Backoff) -> Vec<u128> {
        backoff.pauses().take(5).map(|pause| pause.as_millis()).collect()
    }

    #[test]
    fn pauses_double_up_to_the_limit() {
        assert_eq!(five_pauses_ms(backoff(20, 100)), [20, 40, 80, 100, 100]);
    }

    #[test]
    fn pauses_can_grow_more_slowly() {
        let slow = backoff(400, 2_000).growing_by_percent(50);
        assert_eq!(five_pauses_ms(slow), [400, 600, 900, 1_350, 2_000]);
    }

    #[test]
    fn a_reset_starts_again_at_the_first_pause() {
        let mut used = backoff(20, 100);
        assert!(used.pause() < used.pause());
        used.reset();
        assert_eq!(five_pauses_ms(used), [20, 40, 80, 100, 100]);
    }

    #[test]
    fn long_pauses_do_not_overflow() {
        let mut pauses = Backoff::new(Duration::from_secs(1), Duration::MAX).pauses();
        assert_eq!(pauses.nth(1_000), Some(Duration::MAX));
    }
}
