//! Finds certificates without a successor: an unrevoked certificate of the same kind and names that expires later.
//!
//! It scans the index and decrypts nothing, so it compares fingerprints. Among a million certificates, one in 70,000 that has no
//! successor seems to have one.

use crate::{
    Certificate, CertificateStore, DAY_MS, Result, Snapshot,
    index_key::{IndexKey, WARNING_DAYS_MAX},
    layout::{halves, kind},
    snapshot::stop_if,
    store::Work,
};
use conclave_cluster::model::{LeaseId, NameHmac};
use std::{
    collections::{HashMap, HashSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// The maximum number of items in each list of a status.
pub(crate) const LISTED_MAX: usize = 100;
/// The census of a smaller mount is never reused.
const CACHED_RECORDS_MIN: u64 = 10_000;
/// How long a census is reused, as a multiple of the time that it took.
const REUSE_FACTOR: u32 = 200;
const REUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// What a scan found out about the successors of some certificates.
pub(crate) struct Successors {
    /// How the IDs of revoked certificates end.
    revoked: HashSet<[u8; 8]>,
    /// For each of their sets of names, the latest expiry of an unrevoked certificate.
    latest_expiries: HashMap<u64, u32>,
    scanned_count: u64,
}

/// A mount's totals, and the certificates that should have been renewed.
#[derive(Default)]
pub(crate) struct Census {
    pub certificates: u64,
    pub revocations: u64,
    pub overdue_count: u64,
    /// The first to expire.
    pub overdue: Vec<Certificate>,
}

/// The last census, and until when it is reused.
#[derive(Default)]
pub(crate) struct CensusCache(tokio::sync::Mutex<Option<(Arc<Census>, Instant)>>);

impl Successors {
    /// Whether one of the selected certificates is unrevoked and has no successor.
    pub(crate) fn is_last(&self, key: IndexKey, lease: LeaseId) -> bool {
        self.latest_expiries.get(&key.name_set()) == Some(&key.expiry_s())
            && !self.revoked.contains(&halves(lease.0).1)
    }
}

impl Snapshot {
    /// Scans all certificates from `start` on, for the successors of those that `is_selected` accepts.
    pub(crate) fn successors(
        &self,
        start: IndexKey,
        is_selected: &dyn Fn(IndexKey) -> bool,
    ) -> Result<Successors> {
        let mut revoked = HashSet::new();
        self.scan(kind::REVOCATION, &[], NameHmac::NONE, &mut |_, lease| {
            revoked.insert(halves(lease.0).1);
            Ok(ControlFlow::Continue(()))
        })?;
        let (mut latest_expiries, mut scanned_count) = (HashMap::new(), 0);
        self.scan(kind::CERTIFICATE, &[], start.handle(), &mut |handle, lease| {
            let key = IndexKey::from(handle);
            scanned_count += 1;
            if (is_selected(key) || latest_expiries.contains_key(&key.name_set()))
                && !revoked.contains(&halves(lease.0).1)
            {
                latest_expiries.insert(key.name_set(), key.expiry_s());
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Successors {
            revoked,
            latest_expiries,
            scanned_count,
        })
    }

    fn census(&self) -> Result<Census> {
        let now_ms = self.now_ms();
        let successors = self.successors(IndexKey(0), &|key| key.is_due_for_renewal(now_ms))?;
        let mut census = Census {
            certificates: successors.scanned_count,
            revocations: successors.revoked.len() as u64,
            ..Census::default()
        };
        let (first, last) = (
            IndexKey::first_at(now_ms),
            IndexKey::last_at(now_ms + WARNING_DAYS_MAX * DAY_MS),
        );
        self.scan(kind::CERTIFICATE, &[], first.handle(), &mut |handle, lease| {
            let key = IndexKey::from(handle);
            if key.is_due_for_renewal(now_ms) && successors.is_last(key, lease) {
                census.overdue_count += 1;
                if census.overdue.len() < LISTED_MAX {
                    let stored = self.certificate_by_id(lease)?;
                    census.overdue.extend(stored.map(|stored| stored.certificate));
                }
            }
            Ok(stop_if(key > last))
        })?;
        Ok(census)
    }
}

impl CertificateStore {
    /// The census of this snapshot or, for a large mount, a recent one.
    pub(crate) async fn census(&self, snapshot: &Snapshot) -> Result<Arc<Census>> {
        let memory = self.memory();
        let mut cached = memory.census.0.lock().await;
        let start_time = Instant::now();
        if let Some((census, _)) = cached.as_ref().filter(|(_, until)| start_time < *until) {
            return Ok(census.clone());
        }
        let census = Arc::new(
            self.read_blocking(Work::WholeMount, snapshot, Snapshot::census)
                .await?,
        );
        let until = Instant::now() + (start_time.elapsed() * REUSE_FACTOR).min(REUSE_MAX);
        let is_large = census.certificates + census.revocations >= CACHED_RECORDS_MIN;
        *cached = is_large.then(|| (census.clone(), until));
        Ok(census)
    }
}
