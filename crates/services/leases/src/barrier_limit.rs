//! Limits the callers that wait for a read barrier because this node does not know their credential. They are
//! unauthenticated, so each source address has its own limit and cannot starve the others.

use conclave_identity::source_of;
use std::{
    collections::{HashMap, hash_map::Entry},
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The counts of waiting callers.
#[derive(Default)]
pub struct BarrierLimiter(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    total: usize,
    per_source: HashMap<IpAddr, usize>,
}

/// One waiting caller's slot, released on drop.
pub struct WaitSlot<'a> {
    limiter: &'a BarrierLimiter,
    source: IpAddr,
}

impl BarrierLimiter {
    /// The maximum number of waiting callers. Further ones are rejected.
    const TOTAL_MAX: usize = 1024;
    /// The maximum per source address, which may be a proxy for many clients.
    const PER_SOURCE_MAX: usize = 64;

    /// Takes a slot for a caller at this address. `None`: a limit is reached.
    pub fn acquire(&self, address: IpAddr) -> Option<WaitSlot<'_>> {
        let source = source_of(address);
        let mut counts = self.counts();
        let source_count = counts.per_source.get(&source).copied().unwrap_or(0);
        if counts.total >= Self::TOTAL_MAX || source_count >= Self::PER_SOURCE_MAX {
            return None;
        }
        counts.total += 1;
        counts.per_source.insert(source, source_count + 1);
        let limiter = self;
        Some(WaitSlot { limiter, source })
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WaitSlot<'_> {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts();
        counts.total -= 1;
        if let Entry::Occupied(mut source_count) = counts.per_source.entry(self.source) {
            *source_count.get_mut() -= 1;
            if *source_count.get() == 0 {
                source_count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_limited_per_source_and_released() {
        let waiting = BarrierLimiter::default();
        let enter = |address: &str| waiting.acquire(address.parse().unwrap());
        let mut places: Vec<_> = (0..BarrierLimiter::PER_SOURCE_MAX)
            .map(|_| enter("192.0.2.1").expect("a place"))
            .collect();
        assert!(enter("192.0.2.1").is_none());
        assert!(enter("192.0.2.2").is_some(), "other callers are not affected");
        places.pop();
        assert!(enter("192.0.2.1").is_some());
        drop(places);
        assert!(waiting.counts().per_source.is_empty() && waiting.counts().total == 0);
    }

    #[test]
    fn the_total_number_of_slots_is_limited() {
        let waiting = BarrierLimiter::default();
        let enter =
            |number: usize| waiting.acquire([10, 0, (number / 250) as u8, (number % 250) as u8].into());
        let places: Vec<_> = (0..2 * BarrierLimiter::TOTAL_MAX).map_while(enter).collect();
        assert_eq!(places.len(), BarrierLimiter::TOTAL_MAX);
    }
}
