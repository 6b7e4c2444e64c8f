//! Limits on the number of a mount's records of one kind.
//!
//! Counting scans the index. So after a count, a node may use an eighth of the remaining capacity before it counts again.

use crate::{
    CertificateStore, Result,
    store::{Work, lock},
};
use std::sync::Mutex;
use tokio::time::Instant;

/// The number of nodes that can use their allowances concurrently without exceeding the limit.
const NODES: usize = 8;
/// Before its first count, a node may use the limit divided by this.
const UNCOUNTED_DIVISOR: usize = 1024;
/// How long a full mount is not counted again, as a multiple of the time that the count took.
const PAUSE_FACTOR: u32 = 20;
/// Above this limit a count is slow, so other requests do not wait for it.
const AWAITED_LIMIT_MAX: usize = 100_000;

/// A node's allowance for one kind of record in one mount, under one limit. Different callers can have different limits.
#[derive(Default)]
pub(crate) struct Capacity {
    allowance: Mutex<Allowance>,
    count_lock: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Allowance {
    limit: usize,
    remaining: usize,
    /// Set if the last count found no capacity: until when it applies.
    full_until: Option<Instant>,
}

impl Allowance {
    /// Whether `count` records may be created. `None`: the records must be counted.
    fn take(&mut self, count: usize, limit: usize, now: Instant) -> Option<bool> {
        if self.limit != limit {
            *self = Self {
                limit,
                remaining: limit / UNCOUNTED_DIVISOR,
                full_until: None,
            };
        }
        if let Some(remaining) = self.remaining.checked_sub(count) {
            self.remaining = remaining;
            return Some(true);
        }
        self.full_until.filter(|until| now < *until).map(|_| false)
    }

    /// Like [`Self::take`], after a count that found `stored_count` records.
    fn take_after_count(&mut self, count: usize, stored_count: usize, recount_time: Instant) -> bool {
        let free_count = self.limit.checked_sub(stored_count + count);
        self.remaining = free_count.unwrap_or(0) / NODES;
        self.full_until = free_count.is_none().then_some(recount_time);
        free_count.is_some()
    }
}

impl CertificateStore {
    /// Whether `count` more records of a kind are within `limit`.
    pub(crate) async fn reserve(&self, kind: u8, count: usize, limit: usize) -> Result<bool> {
        let memory = self.memory();
        let capacity = lock(&memory.capacities).entry((kind, limit)).or_default().clone();
        let take = || lock(&capacity.allowance).take(count, limit, Instant::now());
        if let Some(is_allowed) = take() {
            return Ok(is_allowed);
        }
        if limit > AWAITED_LIMIT_MAX && capacity.count_lock.try_lock().is_err() {
            return Ok(lock(&capacity.allowance).full_until.is_none());
        }
        let _guard = capacity.count_lock.lock().await;
        if let Some(is_allowed) = take() {
            return Ok(is_allowed);
        }
        let snapshot = self.snapshot().await?;
        let work = match limit > AWAITED_LIMIT_MAX {
            true => Work::WholeMount,
            false => Work::Page,
        };
        let counting = self.read_blocking(work, &snapshot, move |snapshot| {
            let start_time = Instant::now();
            Ok((snapshot.count(kind, limit)?, start_time.elapsed()))
        });
        let (stored_count, duration) = counting.await?;
        let recount_time = Instant::now() + duration * PAUSE_FACTOR;
        Ok(lock(&capacity.allowance).take_after_count(count, stored_count, recount_time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_node_fills_a_mount_exactly_with_few_counts() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        for limit in [1, 7, 100_000] {
            let (mut allowance, mut stored_count, mut counts) = (Allowance::default(), 0, 0);
            while allowance.take(1, limit, now).unwrap_or_else(|| {
                counts += 1;
                allowance.take_after_count(1, stored_count, later)
            }) {
                stored_count += 1;
            }
            assert_eq!(stored_count, limit);
            assert!(counts < 100, "{counts}");
            assert_eq!(allowance.take(1, limit, now), Some(false));
            assert_eq!(allowance.take(1, limit, later), None);
        }
    }
}
