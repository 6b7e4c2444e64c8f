//! How many audit records one caller may bring about in a day, on this node. The audit has a limit of bytes for all:
//! without this one, a single client that is allowed anything could push everybody's records over it.

use conclave_types::{grants::Principal, limiter_map::LimiterMap};
use std::{
    num::NonZeroU32,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Counts records by caller.
pub(super) struct DailyRecords {
    /// So many come back over a day: who brings about no more, evenly, is never refused.
    per_day: f64,
    /// So many may come at once. So any 24 hours have at most these and those of a day.
    at_once: f64,
    callers: Mutex<LimiterMap<Principal, Spent>>,
}

/// What is not back yet of what a caller may bring about.
struct Spent {
    records: f64,
    as_of: Instant,
}

impl DailyRecords {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    /// Callers that are remembered. Beyond, newcomers are not counted: nobody makes so many identities by himself.
    const REMEMBERED: usize = 65_536;

    /// With so many a day, a tenth of them at once.
    pub(super) fn new(per_day: NonZeroU32) -> Self {
        let per_day = f64::from(per_day.get());
        Self {
            per_day,
            at_once: (per_day / 10.0).max(1.0),
            callers: Mutex::new(LimiterMap::new(Self::REMEMBERED)),
        }
    }

    /// Counts one more record of a caller.
    ///
    /// # Errors
    /// It has had its share; there is room for one more after this time.
    pub(super) fn take(&self, caller: &Principal, now: Instant) -> Result<(), Duration> {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(spent) = callers.get_mut(caller) {
            let records = self.left_of(spent, now);
            let excess = records + 1.0 - self.at_once;
            if excess > 0.0 {
                return Err(Self::DAY.mul_f64(excess / self.per_day));
            }
            *spent = Spent {
                records: records + 1.0,
                as_of: now,
            };
            return Ok(());
        }
        if callers.make_room(caller, |spent| self.left_of(spent, now) <= 0.0) {
            callers.get_or_grow(caller, || Spent {
                records: 1.0,
                as_of: now,
            });
        }
        Ok(())
    }

    /// A record that was counted was never made.
    pub(super) fn give_back(&self, caller: &Principal, now: Instant) {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(spent) = callers.get_mut(caller) {
            *spent = Spent {
                records: (self.left_of(spent, now) - 1.0).max(0.0),
                as_of: now,
            };
        }
    }

    fn left_of(&self, spent: &Spent, now: Instant) -> f64 {
        let days = now.saturating_duration_since(spent.as_of).as_secs_f64() / Self::DAY.as_secs_f64();
        (spent.records - days * self.per_day).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::OperationLimits;

    fn daily(records: u32) -> DailyRecords {
        DailyRecords::new(NonZeroU32::new(records).expect("a limit"))
    }

    #[test]
    fn a_busy_service_is_never_refused_by_default() {
        const PER_S: usize = 115;
        let records = daily(OperationLimits::default().records_per_day_per_principal);
        let (began, service) = (Instant::now(), "cn:service".parse().unwrap());
        // Far longer than what may come at once lasts.
        for second in 0..3 * 60 * 60 {
            let now = began + Duration::from_secs(second);
            let taken = (0..PER_S)
                .take_while(|_| records.take(&service, now).is_ok())
                .count();
            assert_eq!(taken, PER_S, "after {second} s");
        }
    }

    #[test]
    fn no_day_has_more_than_so_many_records_of_a_caller() {
        let records = daily(1_000);
        let (began, alice) = (Instant::now(), "cn:alice".parse().unwrap());
        let minute = |number: u64| began + Duration::from_secs(60 * number);
        let minutes_of_two_days = 2 * 24 * 60;
        // As many as it can, every minute.
        let taken: Vec<usize> = (0..minutes_of_two_days)
            .map(|number| {
                (0..2_000)
                    .take_while(|_| records.take(&alice, minute(number)).is_ok())
                    .count()
            })
            .collect();
        assert_eq!(taken[0], 100, "a tenth of them at once");
        for day in taken.windows(24 * 60) {
            assert!(day.iter().sum::<usize>() <= 1_100);
        }
        assert!(taken.iter().sum::<usize>() >= 2_090, "and no fewer than it may");

        let wait = loop {
            if let Err(wait) = records.take(&alice, minute(minutes_of_two_days)) {
                break wait;
            }
        };
        assert!(wait <= DailyRecords::DAY / 1_000, "{wait:?}");
        let later = minute(minutes_of_two_days) + wait + Duration::from_millis(1);
        assert!(
            records.take(&alice, later).is_ok(),
            "it is told when to come back"
        );
        assert!(
            records.take(&"cn:bob".parse().unwrap(), began).is_ok(),
            "others are unhurt"
        );
    }
}
