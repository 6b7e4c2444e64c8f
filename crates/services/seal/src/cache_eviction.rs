//! Clears caches of decrypted data when the node is sealed.
//!
//! Every component that caches decrypted names, permissions or tokens registers here. Clearing the caches
//! also drops their references to the keys.

use super::sealer::Sealer;
use conclave_jobs::resume_panic;
use std::{
    sync::{PoisonError, Weak},
    time::Duration,
};
use tokio::{task::spawn_blocking, time::timeout};

/// A cache of decrypted data.
pub trait PlaintextCache: Send + Sync {
    /// Clears the cache. May block.
    fn forget_opened(&self);
}

/// The interval at which caches are cleared while the node is sealed, because requests in flight may refill
/// them.
const CLEAR_INTERVAL: Duration = Duration::from_secs(5);

impl Sealer {
    /// Registers a cache to be cleared whenever this node is sealed.
    pub fn register_cache(&self, cache: Weak<dyn PlaintextCache>) {
        let mut caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        caches.push(cache);
    }

    fn registered_caches(&self) -> Vec<Weak<dyn PlaintextCache>> {
        let caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        caches.clone()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `register_cache`")]
    pub fn forget_with(&self, cache: Weak<dyn PlaintextCache>) {
        self.register_cache(cache)
    }
}

/// Clears the registered caches while the node is sealed. Runs until the sealer is dropped.
pub(crate) async fn run(sealer: Weak<Sealer>) {
    let Some(mut status) = sealer.upgrade().map(|sealer| sealer.status()) else {
        return;
    };
    while status.wait_for(|status| status.sealed.is_some()).await.is_ok() {
        let Some(caches) = sealer.upgrade().map(|sealer| sealer.registered_caches()) else {
            return;
        };
        let eviction = spawn_blocking(move || {
            let caches = caches.iter().filter_map(Weak::upgrade);
            caches.for_each(|cache| cache.forget_opened());
        });
        if let Err(error) = eviction.await {
            return resume_panic(error);
        }
        // A status change and a timeout both continue the loop.
        let _ = timeout(CLEAR_INTERVAL, status.changed()).await.is_ok();
    }
}
