//! Limits the number of valid API keys and access tokens.
//!
//! Counting is expensive. So after a count a node may use an eighth of the remaining capacity, which keeps
//! all nodes together below the limit. Each OAuth client also has a share of the access tokens, so that a
//! client that requests one per call cannot starve the others.

use super::{ApiKey, LeaseContent, Leases, key_trace::KeyTrace};
use conclave_operations::operations::OperationError;
use conclave_types::{limiter_map::LimiterMap, name::NamespacePath};
use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

/// This node's allowance for one kind of lease.
#[derive(Default)]
pub(super) struct CapacityLimiter {
    allowance: Mutex<Option<Allowance>>,
    /// One task counts, and the others wait for its result.
    count_lock: tokio::sync::Mutex<()>,
}

struct Allowance {
    may_make: usize,
    until: Instant,
}

/// The tokens that each OAuth client got recently, by client ID.
pub(super) struct ClientShares(Mutex<LimiterMap<String, ShareUsage>>);

impl Default for ClientShares {
    fn default() -> Self {
        // Without spare capacity, each new client removes the shares that have expired.
        Self(Mutex::new(LimiterMap::new(0)))
    }
}

struct ShareUsage {
    tokens: usize,
    since: Instant,
}

impl ClientShares {
    /// A client's share is the limit divided by this.
    const SHARE_DIVISOR: usize = 10;

    /// Takes one token from a client's share of `limit`. The share resets after `period`.
    pub(super) fn take(&self, client: &str, limit: usize, period: Duration) -> Result<(), OperationError> {
        self.take_at(client, limit, period, Instant::now())
    }

    fn take_at(
        &self,
        client: &str,
        limit: usize,
        period: Duration,
        now: Instant,
    ) -> Result<(), OperationError> {
        let mut shares = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        shares.make_room(client, |usage| now >= usage.since + period);
        let new = || ShareUsage {
            tokens: 0,
            since: now,
        };
        let usage = shares.get_or_grow(client, new);
        if now >= usage.since + period {
            *usage = new();
        }
        if usage.tokens >= (limit / Self::SHARE_DIVISOR).max(1) {
            let retry_after = usage.since + period - now;
            return Err(OperationError::RateLimited { retry_after });
        }
        usage.tokens += 1;
        Ok(())
    }

    /// Returns a token that was taken but not created.
    pub(super) fn refund(&self, client: &str) {
        let mut shares = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(usage) = shares.get_mut(client) {
            usage.tokens = usage.tokens.saturating_sub(1);
        }
    }
}

impl CapacityLimiter {
    /// How long a count is used. Leases may expire, or be created at other nodes, in that time.
    const COUNT_TTL: Duration = Duration::from_secs(5 * 60);
    /// The number of nodes that can use their allowances concurrently without exceeding the limit.
    const NODES: usize = 8;

    /// Takes one lease from the allowance. False: a new count is needed.
    fn take(&self, now: Instant) -> bool {
        let mut allowance = self.allowance.lock().unwrap_or_else(PoisonError::into_inner);
        match allowance
            .as_mut()
            .filter(|allowance| now < allowance.until && allowance.may_make > 0)
        {
            Some(allowance) => {
                allowance.may_make -= 1;
                true
            }
            None => false,
        }
    }

    /// Sets the allowance from the remaining capacity, less the lease that is being created.
    fn reset_allowance(&self, missing: usize, now: Instant) {
        let mut allowance = self.allowance.lock().unwrap_or_else(PoisonError::into_inner);
        *allowance = Some(Allowance {
            may_make: (missing / Self::NODES).saturating_sub(1),
            until: now + Self::COUNT_TTL,
        });
    }
}

impl Leases {
    /// Fails if the limit on API keys, or on their traces, is reached.
    pub(super) async fn check_key_capacity(&self, deadline: Instant) -> Result<(), OperationError> {
        let keys = (self.keys_max, "valid API keys");
        self.check_capacity::<ApiKey>(&self.room_for_keys, keys, deadline)
            .await?;
        let traces_max = self.keys_max.saturating_mul(Self::TRACES_PER_KEY);
        let traces = (
            traces_max,
            "API keys, including recently expired and deleted ones",
        );
        self.check_capacity::<KeyTrace>(&self.room_for_traces, traces, deadline)
            .await
    }

    /// The limit on traces, as a multiple of the limit on keys.
    const TRACES_PER_KEY: usize = 20;

    /// Fails if `limit` leases of this kind are valid. `plural_noun` names them in the error.
    pub(super) async fn check_capacity<T: LeaseContent>(
        &self,
        limiter: &CapacityLimiter,
        (limit, plural_noun): (usize, &str),
        deadline: Instant,
    ) -> Result<(), OperationError> {
        if limiter.take(Instant::now()) {
            return Ok(());
        }
        let guard = timeout_at(deadline, limiter.count_lock.lock()).await;
        let _guard = guard.map_err(|_| OperationError::Overloaded)?;
        let now = Instant::now();
        if limiter.take(now) {
            return Ok(());
        }
        let valid_count = self.count::<T>(limit, deadline).await?;
        if valid_count >= limit {
            return Err(OperationError::PreconditionFailed(format!(
                "there are {limit} {plural_noun}, the most that limits.api_keys allows; raise the limit or reduce \
                 their number"
            )));
        }
        limiter.reset_allowance(limit - valid_count, now);
        Ok(())
    }

    /// [`Self::count_in`] for the root namespace.
    pub async fn count<T: LeaseContent>(
        &self,
        limit: usize,
        deadline: Instant,
    ) -> Result<usize, OperationError> {
        self.count_in::<T>(&NamespacePath::root(), limit, deadline).await
    }

    /// Counts the valid leases in a namespace without decrypting them. Stops after the page that reaches
    /// `limit`.
    pub async fn count_in<T: LeaseContent>(
        &self,
        namespace: &NamespacePath,
        limit: usize,
        deadline: Instant,
    ) -> Result<usize, OperationError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let store = self.sealer.keyring()?.lease_store(T::KIND, namespace);
        let (mut valid_count, mut after) = (0, None);
        while valid_count < limit {
            let page = self
                .cluster
                .view()
                .leases_of(store, after, Self::READ_PAGE_SIZE, now_ms)?;
            let Some(last) = page.last() else { break };
            after = Some(last.handle);
            valid_count += page.iter().filter(|lease| lease.is_living).count();
            tokio::task::yield_now().await;
        }
        Ok(valid_count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_exceed_its_share() {
        let (shares, now, hour) = (
            ClientShares::default(),
            Instant::now(),
            Duration::from_secs(3_600),
        );
        let take = |client: &str, now: Instant| shares.take_at(client, 20, hour, now);
        assert!(take("a", now).is_ok() && take("a", now).is_ok());
        let later = now + Duration::from_secs(600);
        match take("a", later) {
            Err(OperationError::RateLimited { retry_after }) => {
                assert_eq!(retry_after, Duration::from_secs(3_000));
            }
            other => panic!("{other:?}"),
        }
        assert!(take("b", later).is_ok(), "other callers are not affected");
        shares.refund("a");
        assert!(take("a", later).is_ok() && take("a", later).is_err());
        assert!(take("a", now + hour).is_ok());
    }

    #[test]
    fn nodes_that_count_together_stay_below_the_limit() {
        let now = Instant::now();
        for missing in [1, 2, 7, 8, 9, 100, 10_000] {
            let room = CapacityLimiter::default();
            assert!(!room.take(now), "nothing was counted yet");
            room.reset_allowance(missing, now);
            let more = std::iter::repeat_with(|| room.take(now)).take_while(|is_allowed| *is_allowed);
            assert!(
                (1 + more.count()) * CapacityLimiter::NODES <= missing.max(CapacityLimiter::NODES),
                "{missing}"
            );
            room.reset_allowance(missing, now);
            assert!(!room.take(now + CapacityLimiter::COUNT_TTL));
        }
    }
}
