//! A clock for openraft that runs slower the farther apart the nodes are.
//!
//! openraft fixes its timeouts (heartbeats, leader lease, elections) at startup and measures them with the
//! runtime's clock. So they are configured for nearby nodes, and all stretched together at run time by
//! slowing that clock. Only openraft reads it; everything else uses tokio's clock.
//!
//! Invariants: the clock is monotonic across changes of pace. No guarantee depends on the pace, because reads
//! are confirmed by a quorum and never by a lease.

use super::SCOPE;
use openraft::Instant as OpenraftInstant;
use std::{
    cmp::Ordering,
    ops::{Add, AddAssign, Sub, SubAssign},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// One node's clock for openraft. Clones are the same clock.
#[derive(Clone, Debug, Default)]
pub struct ScaledClock(Arc<Mutex<State>>);

#[derive(Clone, Copy, Debug)]
struct State {
    /// Real milliseconds per second of this clock.
    permille: u32,
    /// When the pace last changed, by tokio's clock and by this one; `None` while the two are the same.
    since: Option<(Instant, Instant)>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            permille: ScaledClock::FULL_PERMILLE,
            since: None,
        }
    }
}

impl ScaledClock {
    /// The pace at which this clock runs as fast as tokio's.
    pub const FULL_PERMILLE: u32 = 1000;

    /// Makes one second of this clock last `permille` real milliseconds from now on, but at least 1,000.
    pub fn slow_down_to(&self, permille: u32) {
        let mut state = self.lock();
        let permille = permille.max(Self::FULL_PERMILLE);
        if permille != state.permille {
            let now = Instant::now();
            *state = State {
                permille,
                since: Some((now, state.reading(now))),
            };
        }
    }

    /// Converts a duration on this clock to real time.
    pub fn stretch(&self, duration: Duration) -> Duration {
        self.lock().stretch(duration)
    }

    /// Converts a real duration to this clock.
    pub fn shrink(&self, duration: Duration) -> Duration {
        self.lock().shrink(duration)
    }

    /// The current scope's clock, or tokio's outside a scope.
    pub fn here() -> Self {
        Self::current().unwrap_or_default()
    }

    /// The current scope's clock, if it has one.
    pub(super) fn current() -> Option<Self> {
        SCOPE.try_with(|scope| scope.pace.clone()).ok().flatten()
    }

    /// The real time at which this clock will reach `instant`.
    pub(super) fn real_time_of(&self, instant: ScaledInstant) -> Instant {
        let state = self.lock();
        match state.since {
            Some((since, scaled_since)) => {
                let scaled = instant.scaled_time.saturating_duration_since(scaled_since);
                let real = state.stretch(scaled);
                // Both conversions round down. openraft sets a timer again if it fires early, which would never
                // end while the clock is paused.
                since + real + Duration::from_nanos(u64::from(state.shrink(real) < scaled))
            }
            None => instant.scaled_time,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn reading(&self, now: Instant) -> Instant {
        match self.since {
            Some((since, scaled_since)) => scaled_since + self.shrink(now.saturating_duration_since(since)),
            None => now,
        }
    }

    fn stretch(&self, duration: Duration) -> Duration {
        match self.permille {
            ScaledClock::FULL_PERMILLE => duration,
            permille => duration * permille / ScaledClock::FULL_PERMILLE,
        }
    }

    fn shrink(&self, duration: Duration) -> Duration {
        match self.permille {
            ScaledClock::FULL_PERMILLE => duration,
            permille => duration * ScaledClock::FULL_PERMILLE / permille,
        }
    }
}

/// A reading of a [`ScaledClock`] clock. Comparisons use only that reading, not the real time.
#[derive(Clone, Copy, Debug)]
pub struct ScaledInstant {
    scaled_time: Instant,
    /// The same moment by tokio's clock.
    read: Instant,
}

impl ScaledInstant {
    /// The real time that has elapsed, by tokio's clock.
    pub fn really_elapsed(&self) -> Duration {
        self.read.elapsed()
    }
}

impl OpenraftInstant for ScaledInstant {
    fn now() -> Self {
        let pace = SCOPE.try_with(|scope| {
            // Read the time under the lock, so that the pace cannot change in between.
            let state = scope.pace.as_ref()?.lock();
            let read = Instant::now();
            Some(Self {
                scaled_time: state.reading(read),
                read,
            })
        });
        pace.ok().flatten().unwrap_or_else(|| {
            let read = Instant::now();
            Self {
                scaled_time: read,
                read,
            }
        })
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        Some(Self {
            scaled_time: self.scaled_time.checked_add(duration)?,
            read: self.read.checked_add(duration)?,
        })
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        Some(Self {
            scaled_time: self.scaled_time.checked_sub(duration)?,
            read: self.read.checked_sub(duration)?,
        })
    }
}

impl PartialEq for ScaledInstant {
    fn eq(&self, other: &Self) -> bool {
        self.scaled_time == other.scaled_time
    }
}

impl Eq for ScaledInstant {}

impl PartialOrd for ScaledInstant {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScaledInstant {
    fn cmp(&self, other: &Self) -> Ordering {
        self.scaled_time.cmp(&other.scaled_time)
    }
}

impl Add<Duration> for ScaledInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self {
            scaled_time: self.scaled_time + duration,
            read: self.read + duration,
        }
    }
}

impl AddAssign<Duration> for ScaledInstant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for ScaledInstant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self {
            scaled_time: self.scaled_time - duration,
            read: self.read - duration,
        }
    }
}

impl SubAssign<Duration> for ScaledInstant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for ScaledInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.scaled_time - earlier.scaled_time
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Runtime, *};
    use openraft::AsyncRuntime;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_timer_never_fires_before_its_deadline() {
        let pace = ScaledClock::default();
        pace.slow_down_to(1500);
        Runtime::paced(pace, async {
            // That is a millisecond and half a nanosecond of real time.
            let deadline = ScaledInstant::now() + Duration::from_nanos(666_667);
            Runtime::sleep_until(deadline).await;
            assert!(ScaledInstant::now() >= deadline);
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn openrafts_timers_are_scaled_while_waiting_and_the_clock_is_monotonic() {
        let pace = ScaledClock::default();
        let paced = Runtime::paced(pace.clone(), async {
            let began = (ScaledInstant::now(), Instant::now());
            Runtime::sleep(SECOND).await;
            assert_eq!(began.1.elapsed(), SECOND);
            pace.slow_down_to(6000);
            let slowed = (ScaledInstant::now(), Instant::now());
            assert!(slowed.0 >= began.0 + SECOND);
            let spawned = Runtime::spawn(async { Runtime::sleep_until(ScaledInstant::now() + SECOND).await });
            spawned.await.expect("it sleeps");
            assert_eq!(slowed.1.elapsed(), SECOND * 6);
            assert_eq!(slowed.0.elapsed(), SECOND);
            assert_eq!(slowed.0.really_elapsed(), SECOND * 6);
            let late = Runtime::timeout(SECOND, std::future::pending::<()>()).await;
            assert!(late.is_err() && slowed.1.elapsed() == SECOND * 12);
            let before = ScaledInstant::now();
            pace.slow_down_to(0);
            assert!(ScaledInstant::now() >= before);
            Runtime::sleep(SECOND).await;
            assert_eq!(slowed.1.elapsed(), SECOND * 13);
            before
        });
        let within = paced.await;
        // Outside the scope, the clock runs at full speed.
        let outside = ScaledInstant::now();
        assert!(outside > within);
        Runtime::sleep(SECOND).await;
        assert_eq!(outside.elapsed(), SECOND);
    }
}
