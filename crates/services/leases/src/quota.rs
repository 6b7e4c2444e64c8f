//! A quota on the leases of one [subgroup](super::Subgroup), in leases and in bytes.
//!
//! Counting a subgroup reads all its leases. So after a count a node may use an eighth of the remaining quota before it
//! counts again. The quota is checked before a lease is granted: requests in flight can exceed it by one lease each.

use super::{
    Leases, PathIndexed, Subgroup,
    path_index::{KeySpan, key_to_number, subgroup_in},
};
use conclave_cluster::model::NameHmac;
use conclave_operations::operations::OperationError;
use conclave_types::{cache::BoundedCache, name::NamespacePath};
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// The number of nodes that can use their allowances concurrently without exceeding the quota.
const NODES: usize = 8;
/// How long an allowance is valid.
const ALLOWANCE_TTL: Duration = Duration::from_secs(5 * 60);
/// How long an exhausted quota is not counted again, so that rejected requests are cheap.
const EXHAUSTED_TTL: Duration = Duration::from_secs(1);
const CACHE_BYTES: usize = 1 << 20;

/// A number of leases and their total size.
#[derive(Clone, Copy)]
pub struct Quota {
    /// The number of leases.
    pub leases: usize,
    /// The size of their encrypted contents.
    pub bytes: usize,
}

impl Quota {
    fn is_exhausted(self) -> bool {
        self.leases == 0 || self.bytes == 0
    }

    fn charge(&mut self, bytes: usize) {
        self.leases = self.leases.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// What this node may grant without counting, by the first key of each subgroup.
pub(super) struct Allowances(BoundedCache<u128, Arc<Mutex<Allowance>>>);

#[derive(Clone, Copy)]
struct Allowance {
    /// `None`: the whole quota was exhausted at the last count.
    remaining: Option<Quota>,
    expires: Instant,
}

impl Default for Allowances {
    fn default() -> Self {
        Self(BoundedCache::new(CACHE_BYTES))
    }
}

impl Allowances {
    /// Whether the subgroup is within its quota. `None`: it must be counted.
    fn is_within_quota(&self, subgroup: KeySpan) -> Option<bool> {
        let allowance = self.0.get(&subgroup.first)?;
        let allowance = *allowance.lock().unwrap_or_else(PoisonError::into_inner);
        match allowance.remaining {
            _ if Instant::now() >= allowance.expires => None,
            Some(remaining) => (!remaining.is_exhausted()).then_some(true),
            None => Some(false),
        }
    }

    fn set_remaining(&self, subgroup: KeySpan, remaining: Quota) {
        let share = Quota {
            leases: remaining.leases.div_ceil(NODES),
            bytes: remaining.bytes.div_ceil(NODES),
        };
        let (remaining, ttl) = if share.is_exhausted() {
            (None, EXHAUSTED_TTL)
        } else {
            (Some(share), ALLOWANCE_TTL)
        };
        let expires = Instant::now() + ttl;
        let allowance = Arc::new(Mutex::new(Allowance { remaining, expires }));
        self.0
            .insert(subgroup.first, allowance, size_of::<Mutex<Allowance>>());
    }
}

impl Leases {
    /// Whether a subgroup has less than its quota. Each lease granted there must be [charged](Self::charge_quota).
    pub async fn is_within_quota<T: PathIndexed>(
        &self,
        (namespace, subgroup): (&NamespacePath, &Subgroup),
        quota: Quota,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let keyring = self.sealer.keyring_by(deadline).await?;
        let store = keyring.lease_store(T::KIND, namespace);
        let keys = subgroup.keys(&keyring, store);
        if let Some(is_within) = self.allowances.is_within_quota(keys) {
            return Ok(is_within);
        }
        let remaining = self.remaining_quota(store, keys, quota, deadline).await?;
        self.allowances.set_remaining(keys, remaining);
        Ok(!remaining.is_exhausted())
    }

    /// Deducts a new lease of about this size from this node's allowance for its subgroup.
    pub fn charge_quota<T: PathIndexed>(&self, handle: &str, bytes: usize) {
        let allowance = subgroup_in::<T>(handle).and_then(|subgroup| self.allowances.0.get(&subgroup.first));
        let Some(allowance) = allowance else {
            return;
        };
        let mut allowance = allowance.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(remaining) = &mut allowance.remaining {
            remaining.charge(bytes);
        }
    }

    async fn remaining_quota(
        &self,
        store: NameHmac,
        keys: KeySpan,
        mut quota: Quota,
        deadline: Instant,
    ) -> Result<Quota, OperationError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        // Pages start small: most subgroups are, and a page can run into the next one.
        let (mut after, mut page_size) = (keys.before(), 1);
        while !quota.is_exhausted() {
            let page = self.cluster.view().leases_of(store, after, page_size, now_ms)?;
            let span_leases = page
                .iter()
                .filter(|lease| key_to_number(lease.handle) <= keys.last);
            for lease in span_leases.filter(|lease| lease.is_living) {
                quota.charge(lease.content.ciphertext.len());
            }
            after = page.last().map(|lease| lease.handle);
            if after.is_none_or(|after| key_to_number(after) >= keys.last) {
                break;
            }
            page_size = (2 * page_size).min(Self::READ_PAGE_SIZE);
            tokio::task::yield_now().await;
        }
        Ok(quota)
    }
}
