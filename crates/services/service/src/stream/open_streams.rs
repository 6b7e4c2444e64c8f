//! Limits the number of concurrent streams, each of which costs memory and CPU time.
//!
//! One principal may have a quarter of the configured limit, or one stream if that is more.

use conclave_types::grants::Principal;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

/// The open streams of one node.
pub(super) struct OpenStreams {
    limit: usize,
    open: Mutex<OpenCounts>,
}

#[derive(Default)]
struct OpenCounts {
    /// The position of each stream.
    positions: Vec<Arc<AtomicU64>>,
    /// The counts of the principals that have a stream.
    per_principal: BTreeMap<Principal, usize>,
}

/// One stream's slot, released on drop.
pub struct OpenStream {
    streams: Arc<OpenStreams>,
    principal: Principal,
    position: Arc<AtomicU64>,
}

/// A stream limit is reached.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many streams are open (limits.streams)")]
pub struct StreamLimitError;

impl OpenStreams {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            open: Mutex::default(),
        })
    }

    pub(super) fn open(self: &Arc<Self>, principal: &Principal) -> Result<OpenStream, StreamLimitError> {
        let mut open = self.state();
        let principal_count = open.per_principal.get(principal).copied().unwrap_or(0);
        if open.positions.len() >= self.limit || principal_count >= (self.limit / 4).max(1) {
            return Err(StreamLimitError);
        }
        // A stream that has not started has no lag.
        let position = Arc::new(AtomicU64::new(u64::MAX));
        open.positions.push(position.clone());
        open.per_principal.insert(principal.clone(), principal_count + 1);
        Ok(OpenStream {
            streams: self.clone(),
            principal: principal.clone(),
            position,
        })
    }

    /// The number of open streams.
    pub(super) fn count(&self) -> usize {
        self.state().positions.len()
    }

    /// The number of entries by which the slowest stream lags behind position `newest`.
    pub(super) fn lag_records(&self, newest: u64) -> u64 {
        let open = self.state();
        let positions = open.positions.iter();
        let lags = positions.map(|position| newest.saturating_sub(position.load(Ordering::Relaxed)));
        lags.max().unwrap_or(0)
    }

    fn state(&self) -> MutexGuard<'_, OpenCounts> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenStream {
    /// Records the stream's position.
    pub(super) fn set_position(&self, position: u64) {
        self.position.store(position, Ordering::Relaxed);
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let mut open = self.streams.state();
        open.positions
            .retain(|position| !Arc::ptr_eq(position, &self.position));
        if let Some(principal_count) = open.per_principal.get_mut(&self.principal) {
            *principal_count -= 1;
            if *principal_count == 0 {
                open.per_principal.remove(&self.principal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_limited_per_principal_and_in_total() {
        let streams = OpenStreams::new(8);
        let open = |name: &str| streams.open(&format!("cn:{name}").parse().unwrap());
        let first = open("a").unwrap();
        let _second = open("a").unwrap();
        assert_eq!(open("a").err(), Some(StreamLimitError));
        let mut others = Vec::new();
        for name in ["b", "c", "d"] {
            others.extend([open(name).unwrap(), open(name).unwrap()]);
        }
        assert_eq!(open("e").err(), Some(StreamLimitError));
        drop(first);
        let _fifth = open("e").unwrap();
        drop(others);
        assert_eq!(
            streams.state().per_principal.len(),
            2,
            "principals without a stream are removed"
        );
        assert!(OpenStreams::new(1).open(&"cn:a".parse().unwrap()).is_ok());
    }

    #[test]
    fn the_lag_is_that_of_the_slowest() {
        let streams = OpenStreams::new(8);
        assert_eq!((streams.count(), streams.lag_records(9)), (0, 0));
        let open = || streams.open(&"cn:a".parse().unwrap()).unwrap();
        let (slow, fast) = (open(), open());
        assert_eq!((streams.count(), streams.lag_records(9)), (2, 0));
        slow.set_position(3);
        fast.set_position(9);
        assert_eq!(streams.lag_records(9), 6);
        drop(slow);
        assert_eq!((streams.count(), streams.lag_records(9)), (1, 0));
    }
}
