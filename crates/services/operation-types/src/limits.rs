//! Per-caller limits on concurrent requests and requests per second.

use crate::error::OperationError;
use conclave_types::{grants::Principal, limiter_map::LimiterMap};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;

/// Limits of the operations, all configurable.
#[derive(Clone, Debug)]
pub struct OperationLimits {
    /// Bytes of a value. Default 1 MiB.
    pub value_bytes: usize,
    /// Requests of one principal in flight on this node. Default 128.
    pub in_flight_per_principal: usize,
    /// Requests of one principal per second on this node. Default 10,000.
    pub requests_per_second_per_principal: u32,
    /// Denials of one principal and action that get their own audit entry in ten seconds, plus one every five
    /// minutes. Further ones are aggregated into entries with a count. Default 10.
    pub refusal_records_per_ten_seconds: u32,
    /// Audit entries of one principal per day on this node, in bursts of a tenth; 0: no limit. Default
    /// 10,000,000.
    pub records_per_day_per_principal: u32,
}

impl Default for OperationLimits {
    fn default() -> Self {
        Self {
            value_bytes: 1024 * 1024,
            in_flight_per_principal: 128,
            requests_per_second_per_principal: 10_000,
            refusal_records_per_ten_seconds: 10,
            records_per_day_per_principal: 10_000_000,
        }
    }
}

/// Admits requests by principal.
pub struct Admission {
    in_flight: usize,
    per_second: f64,
    principals: Mutex<LimiterMap<Principal, Allowance>>,
}

/// One request of a principal in flight, until dropped.
pub struct Permit {
    admission: Arc<Admission>,
    principal: Principal,
}

/// A token bucket that holds one second's requests.
struct Allowance {
    in_flight: usize,
    tokens: f64,
    last_refill: Instant,
}

impl Admission {
    /// The number of tracked principals above which idle ones are removed.
    const TRACKED_MAX: usize = 4096;

    /// Creates the limiter.
    pub fn new(limits: &OperationLimits) -> Arc<Self> {
        Arc::new(Self {
            in_flight: limits.in_flight_per_principal.max(1),
            per_second: f64::from(limits.requests_per_second_per_principal.max(1)),
            principals: Mutex::new(LimiterMap::new(Self::TRACKED_MAX)),
        })
    }

    /// Admits one request, until the permit is dropped.
    pub fn admit(self: &Arc<Self>, principal: &Principal, now: Instant) -> Result<Permit, OperationError> {
        let mut principals = self.principals.lock().unwrap_or_else(|error| error.into_inner());
        // The bucket is full again after one second.
        principals.make_room(principal, |allowance| {
            allowance.in_flight == 0 && now.duration_since(allowance.last_refill) >= Duration::from_secs(1)
        });
        // A permit needs its entry until it is dropped, so nothing is evicted.
        let allowance = principals.get_or_grow(principal, || Allowance {
            in_flight: 0,
            tokens: self.per_second,
            last_refill: now,
        });
        let elapsed = now.saturating_duration_since(allowance.last_refill).as_secs_f64();
        allowance.tokens = (allowance.tokens + elapsed * self.per_second).min(self.per_second);
        allowance.last_refill = now;
        if allowance.tokens < 1.0 || allowance.in_flight >= self.in_flight {
            return Err(OperationError::RateLimited {
                retry_after: Duration::from_secs(1),
            });
        }
        allowance.tokens -= 1.0;
        allowance.in_flight += 1;
        Ok(Permit {
            admission: self.clone(),
            principal: principal.clone(),
        })
    }
}

impl Permit {
    /// The principal that made the request.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut principals = self
            .admission
            .principals
            .lock()
            .unwrap_or_else(|error| error.into_inner());
        if let Some(allowance) = principals.get_mut(&self.principal) {
            allowance.in_flight -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission(in_flight: usize, per_second: u32) -> Arc<Admission> {
        Admission::new(&OperationLimits {
            in_flight_per_principal: in_flight,
            requests_per_second_per_principal: per_second,
            ..OperationLimits::default()
        })
    }

    fn principal(name: &str) -> Principal {
        format!("cn:{name}").parse().unwrap()
    }

    #[test]
    fn requests_in_flight_are_bounded_per_principal() {
        let (admission, now) = (admission(2, 100), Instant::now());
        let a = principal("a");
        let permits = [admission.admit(&a, now), admission.admit(&a, now)];
        assert!(permits.iter().all(Result::is_ok));
        assert!(matches!(
            admission.admit(&a, now),
            Err(OperationError::RateLimited { .. })
        ));
        assert!(
            admission.admit(&principal("b"), now).is_ok(),
            "other callers are not affected"
        );
        drop(permits);
        assert!(admission.admit(&a, now).is_ok());
    }

    #[test]
    fn requests_per_second_are_bounded_per_principal() {
        let (admission, began) = (admission(10, 5), Instant::now());
        let a = principal("a");
        let admitted = |now| (0..20).filter(|_| admission.admit(&a, now).is_ok()).count();
        assert_eq!(admitted(began), 5);
        assert_eq!(admitted(began + Duration::from_millis(400)), 2);
        assert_eq!(
            admitted(began + Duration::from_secs(60)),
            5,
            "an idle caller accumulates one second of requests"
        );
    }

    #[test]
    fn many_other_principals_do_not_reset_a_limit() {
        let (admission, now) = (admission(10, 1), Instant::now());
        assert!(admission.admit(&principal("a"), now).is_ok());
        for number in 0..Admission::TRACKED_MAX + 10 {
            assert!(admission.admit(&principal(&number.to_string()), now).is_ok());
        }
        assert!(admission.admit(&principal("a"), now).is_err());
    }

    #[test]
    fn idle_principals_are_removed() {
        let (admission, began) = (admission(10, 5), Instant::now());
        for number in 0..3 * Admission::TRACKED_MAX {
            let now = began + Duration::from_millis(number as u64);
            drop(admission.admit(&principal(&number.to_string()), now));
        }
        assert!(admission.principals.lock().unwrap().len() <= Admission::TRACKED_MAX);
    }
}
