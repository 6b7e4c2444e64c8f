//! The daily limit on the audit entries that one caller can cause at this node.
//!
//! The audit log has one size limit for all callers. Without this limit, a single authorized client could
//! push out the entries of all others.

use conclave_types::{grants::Principal, limiter_map::LimiterMap};
use std::{
    num::NonZeroU32,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// A token bucket of audit entries for each caller.
pub struct DailyEntryLimiter {
    /// The refill rate. A caller that stays evenly below it is never rejected.
    per_day: f64,
    /// The burst size. Any 24 hours have at most this many entries plus one day's refill.
    burst: f64,
    callers: Mutex<LimiterMap<Principal, Usage>>,
}

/// The part of a caller's bucket that has not been refilled yet.
struct Usage {
    records: f64,
    last_update: Instant,
}

impl DailyEntryLimiter {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    /// The maximum number of tracked callers. Further ones are not limited: one user cannot create this many
    /// identities.
    const TRACKED_MAX: usize = 65_536;

    /// Allows `per_day` entries a day, in bursts of a tenth of that.
    pub fn new(per_day: NonZeroU32) -> Self {
        let per_day = f64::from(per_day.get());
        Self {
            per_day,
            burst: (per_day / 10.0).max(1.0),
            callers: Mutex::new(LimiterMap::new(Self::TRACKED_MAX)),
        }
    }

    /// Counts one audit entry for a caller.
    ///
    /// # Errors
    /// The caller is over its limit. The error is the time until the next entry is allowed.
    pub fn take(&self, caller: &Principal, now: Instant) -> Result<(), Duration> {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(usage) = callers.get_mut(caller) {
            let records = self.unrefilled(usage, now);
            let excess = records + 1.0 - self.burst;
            if excess > 0.0 {
                return Err(Self::DAY.mul_f64(excess / self.per_day));
            }
            *usage = Usage {
                records: records + 1.0,
                last_update: now,
            };
            return Ok(());
        }
        if callers.make_room(caller, |usage| self.unrefilled(usage, now) <= 0.0) {
            callers.get_or_grow(caller, || Usage {
                records: 1.0,
                last_update: now,
            });
        }
        Ok(())
    }

    /// Refunds an entry that was counted but not written.
    pub fn refund(&self, caller: &Principal, now: Instant) {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(usage) = callers.get_mut(caller) {
            *usage = Usage {
                records: (self.unrefilled(usage, now) - 1.0).max(0.0),
                last_update: now,
            };
        }
    }

    fn unrefilled(&self, usage: &Usage, now: Instant) -> f64 {
        let days = now.saturating_duration_since(usage.last_update).as_secs_f64() / Self::DAY.as_secs_f64();
        (usage.records - days * self.per_day).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::OperationLimits;

    fn limiter(records: u32) -> DailyEntryLimiter {
        DailyEntryLimiter::new(NonZeroU32::new(records).expect("a limit"))
    }

    #[test]
    fn a_busy_service_is_within_the_default_limit() {
        const PER_S: usize = 115;
        let records = limiter(OperationLimits::default().records_per_day_per_principal);
        let (began, service) = (Instant::now(), "cn:service".parse().unwrap());
        // Run far longer than the burst lasts.
        for second in 0..3 * 60 * 60 {
            let now = began + Duration::from_secs(second);
            let allowed_count = (0..PER_S)
                .take_while(|_| records.take(&service, now).is_ok())
                .count();
            assert_eq!(allowed_count, PER_S, "after {second} s");
        }
    }

    #[test]
    fn a_callers_entries_are_bounded_in_any_day() {
        let records = limiter(1_000);
        let (began, alice) = (Instant::now(), "cn:alice".parse().unwrap());
        let minute = |number: u64| began + Duration::from_secs(60 * number);
        let minutes_of_two_days = 2 * 24 * 60;
        // Every minute, take as many as possible.
        let allowed_counts: Vec<usize> = (0..minutes_of_two_days)
            .map(|number| {
                (0..2_000)
                    .take_while(|_| records.take(&alice, minute(number)).is_ok())
                    .count()
            })
            .collect();
        assert_eq!(allowed_counts[0], 100, "the burst is a tenth of the limit");
        for day in allowed_counts.windows(24 * 60) {
            assert!(day.iter().sum::<usize>() <= 1_100);
        }
        assert!(
            allowed_counts.iter().sum::<usize>() >= 2_090,
            "the full allowance is available"
        );

        let wait = loop {
            if let Err(wait) = records.take(&alice, minute(minutes_of_two_days)) {
                break wait;
            }
        };
        assert!(wait <= DailyEntryLimiter::DAY / 1_000, "{wait:?}");
        let later = minute(minutes_of_two_days) + wait + Duration::from_millis(1);
        assert!(
            records.take(&alice, later).is_ok(),
            "the error has the retry delay"
        );
        assert!(
            records.take(&"cn:bob".parse().unwrap(), began).is_ok(),
            "other callers are not affected"
        );
    }
}
