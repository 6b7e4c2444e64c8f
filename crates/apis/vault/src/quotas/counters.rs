//! This node's request counters for rate limit quotas, per quota and client address.

use super::quota::Quota;
use conclave_identity::source_of;
use conclave_types::limiter_map::LimiterMap;
use hyper::{
    HeaderMap,
    header::{HeaderName, HeaderValue},
};
use std::{
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Counts by quota and [source](source_of).
pub(super) struct RequestCounters(Mutex<LimiterMap<(u64, IpAddr), Counter>>);

impl Default for RequestCounters {
    fn default() -> Self {
        Self(Mutex::new(LimiterMap::new(Self::COUNTERS_MAX)))
    }
}

struct Counter {
    interval_ends: Instant,
    remaining: u64,
    /// All requests are rejected until this time.
    blocked_until: Option<Instant>,
}

/// The result of counting a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct QuotaDecision {
    /// If the request is rejected, the time until the client may retry.
    pub(super) retry_after: Option<Duration>,
    /// The limit per interval and the remaining requests. `None` while the client is blocked.
    limit_and_remaining: Option<(u64, u64)>,
    interval_left: Duration,
}

impl RequestCounters {
    /// About 16 MiB. Beyond that, the source that has been silent longest is forgotten.
    const COUNTERS_MAX: usize = 111_000;

    /// Counts a request from this address.
    pub(super) fn count_request(&self, quota: &Quota, from: IpAddr) -> QuotaDecision {
        self.count_request_at(quota, from, Instant::now())
    }

    fn count_request_at(&self, quota: &Quota, from: IpAddr, now: Instant) -> QuotaDecision {
        let (interval, block) = (
            Duration::from_secs(quota.interval_s),
            Duration::from_secs(quota.block_s),
        );
        let new_counter = || Counter {
            interval_ends: now + interval,
            remaining: quota.requests_per_interval(),
            blocked_until: None,
        };
        let mut counters = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let counter = counters.get_or_evict((quota.id, source_of(from)), new_counter);
        if let Some(until) = counter.blocked_until.filter(|until| now < *until) {
            return QuotaDecision {
                retry_after: Some(until - now),
                limit_and_remaining: None,
                interval_left: until - now,
            };
        }
        if now >= counter.interval_ends || counter.blocked_until.is_some() {
            *counter = new_counter();
        }
        let interval_left = counter.interval_ends - now;
        let is_refused = counter.remaining == 0;
        if is_refused && !block.is_zero() {
            counter.blocked_until = Some(now + block);
        }
        counter.remaining = counter.remaining.saturating_sub(1);
        QuotaDecision {
            retry_after: is_refused.then_some(if block.is_zero() { interval_left } else { block }),
            limit_and_remaining: Some((quota.requests_per_interval(), counter.remaining)),
            interval_left,
        }
    }
}

impl QuotaDecision {
    /// Adds the `X-Ratelimit-` headers.
    pub(super) fn add_headers(&self, headers: &mut HeaderMap) {
        let Some((limit, remaining)) = self.limit_and_remaining else {
            return;
        };
        let reset_s = self.interval_left.as_millis().div_ceil(1000);
        for (name, value) in [
            ("x-ratelimit-limit", limit.to_string()),
            ("x-ratelimit-remaining", remaining.to_string()),
            ("x-ratelimit-reset", reset_s.to_string()),
        ] {
            let value = HeaderValue::from_str(&value).expect("digits are a valid header value");
            headers.insert(HeaderName::from_static(name), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::quota::tests::quota, *};

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const OTHER_CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    #[test]
    fn the_rate_is_limited_per_address() {
        let (counts, quota, began) = (RequestCounters::default(), quota(2.0, 10, 0), Instant::now());
        let refused_for = |from, after_s| {
            let now = began + Duration::from_secs(after_s);
            counts.count_request_at(&quota, from, now).retry_after
        };
        assert_eq!([refused_for(CLIENT, 0), refused_for(CLIENT, 1)], [None; 2]);
        assert_eq!(refused_for(CLIENT, 4), Some(Duration::from_secs(6)));
        assert_eq!(refused_for(OTHER_CLIENT, 4), None);
        assert_eq!([refused_for(CLIENT, 10), refused_for(CLIENT, 10)], [None; 2]);
        assert!(refused_for(CLIENT, 10).is_some());
    }

    #[test]
    fn block_interval_extends_the_rejection() {
        let (counts, mut quota, began) = (RequestCounters::default(), quota(1.0, 1, 60), Instant::now());
        let take = |quota: &Quota, after_s| {
            counts.count_request_at(quota, CLIENT, began + Duration::from_secs(after_s))
        };
        assert_eq!(take(&quota, 0).retry_after, None);
        assert_eq!(take(&quota, 0).retry_after, Some(Duration::from_secs(60)));
        assert_eq!(take(&quota, 50).retry_after, Some(Duration::from_secs(10)));
        assert_eq!(take(&quota, 60).retry_after, None);
        // Rewriting a quota resets its counters.
        assert!(take(&quota, 60).retry_after.is_some());
        quota.id += 1;
        assert_eq!(take(&quota, 60).retry_after, None);
    }

    #[test]
    fn headers_report_the_remaining_requests() {
        let counts = RequestCounters::default();
        let mut headers = HeaderMap::new();
        counts
            .count_request(&quota(5.0, 60, 0), CLIENT)
            .add_headers(&mut headers);
        let values = ["limit", "remaining", "reset"]
            .map(|name| headers[format!("x-ratelimit-{name}")].to_str().unwrap());
        assert_eq!(values, ["5", "4", "60"]);
    }

    #[test]
    fn many_new_sources_do_not_reset_the_counter_of_an_active_one() {
        let (counts, quota, now) = (
            RequestCounters(Mutex::new(LimiterMap::new(26))),
            quota(1.0, 60, 0),
            Instant::now(),
        );
        let is_refused = |from| counts.count_request_at(&quota, from, now).retry_after.is_some();
        assert!(!is_refused(CLIENT) && !is_refused(OTHER_CLIENT));
        for number in 0..1_000_u32 {
            assert!(!is_refused(IpAddr::from(number.to_be_bytes())));
            assert!(is_refused(CLIENT));
        }
        assert!(!is_refused(OTHER_CLIENT), "the silent source was evicted");
    }
}
