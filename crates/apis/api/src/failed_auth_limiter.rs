//! Rate-limits failed authentication attempts per source address. Looking up an unknown key takes a read
//! barrier, so an attacker who guesses keys could keep the other nodes busy. Only failures count, so any
//! number of devices can enroll with a valid key.

use super::AppState;
use conclave_cluster::model::LeaseId;
use conclave_identity::source_of;
use conclave_service::operations::OperationError;
use conclave_types::limiter_map::LimiterMap;
use std::{
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// How long a node waits to apply a credential that another node may just have issued.
const REPLICATION_WAIT: Duration = Duration::from_millis(100);

/// Decides whether a token or key may be looked up. The caller [counts](FailedAuthLimiter::count) it if it is unknown.
///
/// An address over its limit causes no read barrier. Its valid credentials still work, because they are found in this node's
/// own state: many clients can share the address of one that is misconfigured.
pub async fn allow_lookup(
    app: &AppState,
    credential: &[u8],
    from: IpAddr,
    deadline: Instant,
) -> Result<(), OperationError> {
    let Err(limit_error) = app.guesses.allow(from) else {
        return Ok(());
    };
    let lease = LeaseId(app.sealer.keyring_by(deadline).await?.lease_id(credential));
    if is_valid_locally(app, lease)? {
        return Ok(());
    }
    sleep(REPLICATION_WAIT).await;
    if is_valid_locally(app, lease)? {
        Ok(())
    } else {
        Err(limit_error)
    }
}

fn is_valid_locally(app: &AppState, lease: LeaseId) -> Result<bool, OperationError> {
    let view = app.cluster.view();
    let lease_state = view.lease(lease, view.time_ms())?;
    Ok(lease_state.is_some_and(|lease_state| lease_state.is_living))
}

/// A leaky bucket of failed attempts for each [source](source_of).
pub struct FailedAuthLimiter {
    per_s: f64,
    sources: Mutex<LimiterMap<IpAddr, FailureBucket>>,
}

/// One source's bucket: the failures that had not drained yet at `updated_at`.
struct FailureBucket {
    keys: f64,
    updated_at: Instant,
}

impl FailedAuthLimiter {
    /// The burst size, in seconds' worth of failures.
    const BURST_S: f64 = 10.0;
    /// The maximum number of tracked sources. The least recently used are evicted first.
    const SOURCES_MAX: usize = 16_384;

    /// Allows each source `per_s` failures per second.
    pub fn new(per_s: u32) -> Self {
        Self {
            per_s: f64::from(per_s.max(1)),
            sources: Mutex::new(LimiterMap::new(Self::SOURCES_MAX)),
        }
    }

    /// Checks that this address may cause one more lookup.
    ///
    /// # Errors
    /// `RateLimited` if it has had too many failures.
    pub fn allow(&self, from: IpAddr) -> Result<(), OperationError> {
        self.allow_at(from, Instant::now())
    }

    /// Counts one failed attempt.
    pub fn count(&self, from: IpAddr) {
        self.count_at(from, Instant::now());
    }

    fn allow_at(&self, from: IpAddr, now: Instant) -> Result<(), OperationError> {
        let sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        let bucket = sources.peek(&source_of(from));
        let excess = bucket.map_or(0.0, |bucket| self.level(bucket, now)) + 1.0 - self.per_s * Self::BURST_S;
        if excess > 0.0 {
            let retry_after = Duration::from_secs_f64((excess / self.per_s).ceil());
            return Err(OperationError::RateLimited { retry_after });
        }
        Ok(())
    }

    fn count_at(&self, from: IpAddr, now: Instant) {
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        let source = source_of(from);
        sources.make_room(&source, |bucket| self.level(bucket, now) <= 0.0);
        let bucket = sources.get_or_evict(source, || FailureBucket {
            keys: 0.0,
            updated_at: now,
        });
        *bucket = FailureBucket {
            keys: self.level(bucket, now) + 1.0,
            updated_at: now,
        };
    }

    fn level(&self, bucket: &FailureBucket, now: Instant) -> f64 {
        let since_s = now.saturating_duration_since(bucket.updated_at).as_secs_f64();
        (bucket.keys - since_s * self.per_s).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_with_failed_attempts_gets_retry_after_and_others_are_unaffected() {
        let (guesses, began) = (FailedAuthLimiter::new(2), Instant::now());
        let (guesser, other) = ("192.0.2.1".parse().unwrap(), "192.0.2.2".parse().unwrap());
        let mut missed = 0;
        let wait = loop {
            match guesses.allow_at(guesser, began) {
                Ok(()) => guesses.count_at(guesser, began),
                Err(OperationError::RateLimited { retry_after }) => break retry_after,
                Err(error) => panic!("{error}"),
            }
            missed += 1;
        };
        assert_eq!(missed, 20);
        assert!(guesses.allow_at(other, began).is_ok());
        assert!(guesses.allow_at(guesser, began + wait).is_ok());
        assert!(wait <= Duration::from_secs(1), "{wait:?}");
    }

    #[test]
    fn the_number_of_tracked_sources_is_bounded() {
        let (guesses, began) = (FailedAuthLimiter::new(1), Instant::now());
        for number in 0..u32::try_from(FailedAuthLimiter::SOURCES_MAX).unwrap() + 10 {
            let now = began + Duration::from_micros(number.into());
            guesses.count_at(IpAddr::from(number.to_be_bytes()), now);
        }
        assert_eq!(
            guesses.sources.lock().unwrap().len(),
            FailedAuthLimiter::SOURCES_MAX
        );
    }
}
