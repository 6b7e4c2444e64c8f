//! The limit on connections per source address, so that one client cannot take them all.

use conclave_identity::source_of;
use conclave_raft::transport::log_throttle::ThrottleState;
use std::{
    collections::{HashMap, hash_map::Entry},
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::time::Instant;

/// Counts open connections by source. It has entries only for sources with open connections.
pub(super) struct SourceLimits {
    limit: usize,
    sources: Mutex<HashMap<IpAddr, Source>>,
}

struct Source {
    open: usize,
    log_throttle: ThrottleState,
}

/// The source is at its limit. `rejection_count` is the number of rejected connections, if a log line is due.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SourceLimitError {
    pub(super) rejection_count: Option<u64>,
}

/// The permit for one connection, released on drop.
pub(super) struct SourcePermit {
    limits: Arc<SourceLimits>,
    source: IpAddr,
}

impl SourceLimits {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            sources: Mutex::new(HashMap::new()),
        })
    }

    /// The maximum number of connections per source.
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// Takes a permit for a new connection, unless its [source](source_of) is at the limit.
    pub(super) fn acquire(
        self: &Arc<Self>,
        address: IpAddr,
        now: Instant,
    ) -> Result<SourcePermit, SourceLimitError> {
        let source = source_of(address);
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        let state = sources.entry(source).or_insert(Source {
            open: 0,
            log_throttle: ThrottleState::new(),
        });
        if state.open < self.limit {
            state.open += 1;
            return Ok(SourcePermit {
                limits: self.clone(),
                source,
            });
        }
        Err(SourceLimitError {
            rejection_count: state.log_throttle.count(now),
        })
    }
}

impl Drop for SourcePermit {
    fn drop(&mut self) {
        let mut sources = self.limits.sources.lock().unwrap_or_else(PoisonError::into_inner);
        if let Entry::Occupied(mut source) = sources.entry(self.source) {
            source.get_mut().open -= 1;
            if source.get().open == 0 {
                source.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn each_source_has_its_own_limit_and_releases_its_permits() {
        let limits = SourceLimits::new(2);
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let acquire = |address: IpAddr| limits.acquire(address, Instant::now());
        let first = acquire(address("192.0.2.1")).unwrap();
        let _second = acquire(address("::ffff:192.0.2.1")).unwrap();
        assert!(acquire(address("192.0.2.1")).is_err());
        assert!(acquire(address("192.0.2.2")).is_ok());
        drop(first);
        assert!(acquire(address("192.0.2.1")).is_ok());

        let _a = acquire(address("2001:db8::1")).unwrap();
        let _b = acquire(address("2001:db8::2")).unwrap();
        assert!(acquire(address("2001:db8::3")).is_err());
        assert_eq!(limits.sources.lock().unwrap().len(), 2);
    }

    #[test]
    fn a_source_over_its_limit_is_logged_once_a_minute() {
        let limits = SourceLimits::new(1);
        let (address, begin) = ("192.0.2.1".parse().unwrap(), Instant::now());
        let _open = limits.acquire(address, begin).ok().unwrap();
        let mut reports = Vec::new();
        for second in 0..=120 {
            let now = begin + Duration::from_secs(second);
            reports.extend(limits.acquire(address, now).err().unwrap().rejection_count);
        }
        assert_eq!(reports, [1, 60, 60]);
        let other = limits.acquire("192.0.2.2".parse().unwrap(), begin);
        assert!(other.is_ok());
    }
}
