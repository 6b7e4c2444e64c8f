//! Limits the rate at which a node processes large bodies of unauthenticated requests.
//!
//! Decrypting, parsing and wiping a 50 kB body occupies a worker thread several times as long as a small request does,
//! and authenticated requests queue behind that work. So large bodies share one budget of bytes per second, and a request
//! that exceeds it sleeps before its body is parsed. It keeps its slot while it sleeps, so a client gains nothing by
//! sending more requests or by disconnecting. No request is rejected, and small bodies never wait.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Bodies up to this size are not counted. Most logins are far smaller.
const SMALL_BODY_BYTES: usize = 4 << 10;
const BYTES_PER_SECOND: u64 = 16_000_000;
/// An idle node processes this much of the budget (1.6 MB) without delay.
const BURST: Duration = Duration::from_millis(100);
/// The longest that a flood can delay a valid login.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// The budget of one node.
pub(super) struct BodyPacer {
    /// When the bodies that were counted so far have been paid for.
    paid_until: Mutex<Instant>,
}

impl BodyPacer {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            paid_until: Mutex::new(now),
        }
    }

    /// Counts a body that was received, and returns how long its request must wait.
    pub(super) fn charge(&self, body_bytes: usize, now: Instant) -> Duration {
        if body_bytes <= SMALL_BODY_BYTES {
            return Duration::ZERO;
        }
        let cost_ns = (body_bytes as u64).saturating_mul(1_000_000_000) / BYTES_PER_SECOND;
        let mut paid_until = self.paid_until.lock().unwrap_or_else(PoisonError::into_inner);
        let debt = paid_until.saturating_duration_since(now) + Duration::from_nanos(cost_ns);
        let debt = debt.min(BURST + DELAY_MAX);
        *paid_until = now + debt;
        debt.saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE_BYTES: usize = 50_000;

    #[test]
    fn a_client_that_waits_for_each_response_gets_the_burst_and_then_the_rate() {
        let began = Instant::now();
        let (pacer, mut now, mut bodies) = (BodyPacer::new(began), began, 0);
        while now < began + Duration::from_secs(1) {
            now += pacer.charge(LARGE_BYTES, now);
            bodies += 1;
        }
        assert_eq!(bodies, 32 + 320);
    }

    #[test]
    fn a_flood_delays_no_small_body_and_a_large_one_only_up_to_the_limit() {
        let now = Instant::now();
        let pacer = BodyPacer::new(now);
        let delays: Vec<_> = (0..1_000).map(|_| pacer.charge(LARGE_BYTES, now)).collect();
        assert_eq!(delays.iter().filter(|delay| delay.is_zero()).count(), 32);
        assert_eq!(delays.iter().max(), Some(&DELAY_MAX));
        assert_eq!(pacer.charge(SMALL_BODY_BYTES, now), Duration::ZERO);
        // The debt ends with the flood.
        assert_eq!(pacer.charge(LARGE_BYTES, now + BURST + DELAY_MAX), Duration::ZERO);
    }
}
