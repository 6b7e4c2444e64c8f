//! The limits on what ACME's callers can make a node do. They need no token, so most limits are per source address.

use crate::{Problem, metric_definitions};
use conclave_config::AcmeSection;
use conclave_identity::source_of;
use conclave_types::limiter_map::LimiterMap;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// The number of tracked buckets. The least recently used are evicted first.
const BUCKETS_MAX: usize = 16_384;
const HOUR: Duration = Duration::from_secs(60 * 60);

/// The validations of this process, by source.
static VALIDATIONS: Mutex<BTreeMap<IpAddr, usize>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum RateLimit {
    Accounts,
    Orders,
    Validations,
}

/// The rate limits of one mount on this node. A bucket is the time at which it will have drained.
pub struct RateLimiter {
    sources: Mutex<LimiterMap<(RateLimit, IpAddr), Instant>>,
    unbound_requests: Mutex<Instant>,
}

/// A limit that all accounts share. Its last tenth is reserved for accounts with a binding, so that strangers cannot lock
/// those out.
pub struct SharedLimit {
    /// The key in `[acme]`.
    pub key: &'static str,
    pub total: usize,
    /// Whether the caller's account has a binding.
    pub is_bound: bool,
}

/// The right to run one validation.
pub struct ValidationPermit(IpAddr);

impl Default for RateLimiter {
    fn default() -> Self {
        Self {
            sources: Mutex::new(LimiterMap::new(BUCKETS_MAX)),
            unbound_requests: Mutex::new(Instant::now()),
        }
    }
}

impl RateLimiter {
    /// Counts one request of a source, unless it exceeds the limit.
    pub fn take(&self, limit: RateLimit, address: IpAddr, section: &AcmeSection) -> Result<(), Problem> {
        let (key, per_hour) = match limit {
            RateLimit::Accounts => ("accounts", section.accounts_per_hour_per_source),
            RateLimit::Orders => ("orders", section.orders_per_hour_per_source),
            RateLimit::Validations => ("validations", section.validations_per_hour_per_source),
        };
        let now = Instant::now();
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        let bucket = sources.get_or_evict((limit, source_of(address)), || now);
        take(bucket, now, HOUR / per_hour.max(1), per_hour).map_err(|wait| {
            let detail =
                format!("this address has reached acme.{key}_per_hour_per_source, which is {per_hour}");
            Problem::rate_limited(detail, wait)
        })
    }

    /// Counts an audited request of a caller for whom no operator vouches.
    pub fn take_unbound(&self, section: &AcmeSection) -> Result<(), Problem> {
        let per_day = section.unbound_requests_per_day.max(1);
        let mut bucket = self
            .unbound_requests
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        take(
            &mut bucket,
            Instant::now(),
            24 * HOUR / per_day,
            per_day.div_ceil(10),
        )
        .map_err(|wait| {
            let detail = format!(
                "accounts without a binding have reached acme.unbound_requests_per_day, which is {per_day}"
            );
            Problem::rate_limited(detail, wait)
        })
    }
}

/// Adds a request to a leaky bucket, or returns how long to wait.
fn take(drained_at: &mut Instant, now: Instant, interval: Duration, burst: u32) -> Result<(), Duration> {
    let level = drained_at.saturating_duration_since(now) + interval;
    let excess = level.saturating_sub(interval * burst);
    if !excess.is_zero() {
        return Err(excess);
    }
    *drained_at = now + level;
    Ok(())
}

impl SharedLimit {
    /// The limit for this caller.
    pub fn available(&self) -> usize {
        let reserved = if self.is_bound { 0 } else { self.total / 10 };
        self.total - reserved
    }

    pub fn rejection(&self, retry_after: Duration) -> Problem {
        let (key, total) = (self.key, self.total);
        let detail = match total - self.available() {
            0 => format!("acme.{key} is reached, which is {total}"),
            reserved => format!(
                "acme.{key} is reached, which is {total}, with {reserved} reserved for accounts with a binding"
            ),
        };
        Problem::rate_limited(detail, retry_after)
    }
}

impl ValidationPermit {
    pub fn acquire(address: IpAddr, is_bound: bool, section: &AcmeSection) -> Result<Self, Problem> {
        const RETRY: Duration = Duration::from_secs(3);
        let limit = SharedLimit {
            key: "validations_in_flight",
            total: section.validations_in_flight,
            is_bound,
        };
        let source = source_of(address);
        let mut validations = VALIDATIONS.lock().unwrap_or_else(PoisonError::into_inner);
        let total: usize = validations.values().sum();
        if total >= limit.available() {
            return Err(limit.rejection(RETRY));
        }
        if validations
            .get(&source)
            .is_some_and(|count| *count >= limit.total / 4)
        {
            let detail = "this address has reached its quarter of acme.validations_in_flight";
            return Err(Problem::rate_limited(detail, RETRY));
        }
        *validations.entry(source).or_default() += 1;
        metric_definitions::set_running_validations(total + 1);
        Ok(Self(source))
    }
}

impl Drop for ValidationPermit {
    fn drop(&mut self) {
        let mut validations = VALIDATIONS.lock().unwrap_or_else(PoisonError::into_inner);
        validations.entry(self.0).and_modify(|count| *count -= 1);
        validations.retain(|_, count| *count > 0);
        metric_definitions::set_running_validations(validations.values().sum());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_allows_a_burst_and_then_the_rate() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut bucket = start;
        let results = [0, 0, 0, 1, 1].map(|seconds| take(&mut bucket, start + second * seconds, second, 2));
        assert_eq!(results, [Ok(()), Ok(()), Err(second), Ok(()), Err(second)]);
    }

    #[test]
    fn validations_are_limited_per_source_and_in_total() {
        let section = AcmeSection {
            validations_in_flight: 2,
            ..AcmeSection::default()
        };
        let acquire = |host: u8| ValidationPermit::acquire([192, 0, 2, host].into(), false, &section).ok();
        let permits = [1, 1, 2, 3].map(acquire);
        assert_eq!(
            permits.each_ref().map(Option::is_some),
            [true, false, true, false]
        );
        drop(permits);
        assert!(acquire(1).is_some());

        // In the same test, because the count is the process's.
        let section = AcmeSection {
            validations_in_flight: 10,
            ..section.clone()
        };
        let acquire =
            |host: u8, is_bound| ValidationPermit::acquire([192, 0, 2, host].into(), is_bound, &section).ok();
        let unbound_permits: Vec<_> = (0..10).filter_map(|host| acquire(host, false)).collect();
        let bound_permits: Vec<_> = (10..20).filter_map(|host| acquire(host, true)).collect();
        assert_eq!((unbound_permits.len(), bound_permits.len()), (9, 1));
    }
}
