//! Limits the memory that an import uses for values. The larger the values are, the fewer secrets are copied
//! concurrently.

use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::{Semaphore, SemaphorePermit};

/// A semaphore over the memory for values.
pub(crate) struct MemoryBudget {
    kib: Semaphore,
    /// The estimated size of the next secret, because sources do not report sizes in advance.
    expected_kib: AtomicU32,
}

/// The budget for the values themselves. Request and response buffers take three times as much.
const BUDGET_KIB: u32 = 32 << 10;

impl Default for MemoryBudget {
    fn default() -> Self {
        Self {
            kib: Semaphore::new(BUDGET_KIB as usize),
            expected_kib: AtomicU32::new(BUDGET_KIB / 64),
        }
    }
}

impl MemoryBudget {
    /// Waits until the budget allows the values of one more secret.
    pub(crate) async fn acquire(&self) -> SemaphorePermit<'_> {
        self.acquire_kib(self.expected_kib.load(Ordering::Relaxed)).await
    }

    /// Like [`Self::acquire`], for values of a known size.
    pub(crate) async fn acquire_bytes(&self, bytes: usize) -> SemaphorePermit<'_> {
        self.acquire_kib(u32::try_from(bytes >> 10).unwrap_or(BUDGET_KIB))
            .await
    }

    async fn acquire_kib(&self, kib: u32) -> SemaphorePermit<'_> {
        let permit = self.kib.acquire_many(kib.clamp(1, BUDGET_KIB)).await;
        permit.expect("the semaphore is never closed")
    }

    /// Updates the estimate with a secret's actual size.
    pub(crate) fn record_size(&self, bytes: usize) {
        let kib = u32::try_from(bytes >> 10).map_or(BUDGET_KIB, |kib| kib.min(BUDGET_KIB));
        // Large secrets come in groups, so the estimate decays slowly.
        let next = |expected: u32| Some(kib.max(expected - expected.div_ceil(16)));
        let _ = self
            .expected_kib
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn count_admitted(room: &MemoryBudget) -> usize {
        let entered: Vec<_> = std::iter::from_fn(|| room.acquire().now_or_never())
            .take(1_000)
            .collect();
        entered.len()
    }

    #[test]
    fn large_values_reduce_concurrency() {
        let room = MemoryBudget::default();
        assert_eq!(count_admitted(&room), 64);
        room.record_size(16 << 20);
        assert_eq!(count_admitted(&room), 2);
        room.record_size(usize::MAX);
        assert_eq!(count_admitted(&room), 1);
        for _ in 0..300 {
            room.record_size(200);
        }
        assert_eq!(count_admitted(&room), 1_000);
    }
}
