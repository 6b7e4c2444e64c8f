//! A cache of decrypted leases. A holder presents the same lease with every request, and its content rarely
//! changes.
//!
//! An API can attach a value that it derives from the content. The value is dropped with the entry: when the
//! content changes, when another lease takes the slot, and when the node is sealed.

use super::{Lease, LeaseContent, content::UnencryptedFields};
use conclave_cluster::{
    command::LeaseView,
    model::{Ciphertext, LeaseId, NameHmac},
};
use std::{
    any::Any,
    ptr,
    sync::{Arc, Mutex, PoisonError},
};

/// A direct-mapped cache by lease ID: a new entry evicts the one in its slot.
pub(super) struct LeaseCache(Box<[Mutex<Option<CacheEntry>>]>);

struct CacheEntry {
    lease: LeaseId,
    store: NameHmac,
    handle_token: NameHmac,
    ciphertext: Ciphertext,
    clear: UnencryptedFields,
    handle: Arc<str>,
    content: Arc<dyn Any + Send + Sync>,
    derived_value: Option<Arc<dyn Any + Send + Sync>>,
}

/// A lease's handle and content.
pub(super) type CachedLease<T> = (Arc<str>, Arc<T>);

impl LeaseCache {
    /// The cached handle and content, if the stored lease has not changed.
    pub(super) fn find<T: LeaseContent>(&self, view: &LeaseView) -> Option<CachedLease<T>> {
        if !T::IS_REMEMBERED {
            return None;
        }
        let slot = self
            .slot(view.lease)
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let lately = slot.as_ref().filter(|lately| lately.matches(view))?;
        let content = Arc::clone(&lately.content).downcast().ok()?;
        Some((lately.handle.clone(), content))
    }

    /// Caches content that was decrypted and verified.
    pub(super) fn insert<T: LeaseContent>(
        &self,
        view: &LeaseView,
        clear: UnencryptedFields,
        (handle, content): &CachedLease<T>,
    ) {
        if !T::IS_REMEMBERED || view.content.ciphertext.len() > CONTENT_BYTES_MAX {
            return;
        }
        let lately = CacheEntry {
            lease: view.lease,
            store: view.store,
            handle_token: view.handle,
            ciphertext: view.content.clone(),
            clear,
            handle: handle.clone(),
            content: content.clone(),
            derived_value: None,
        };
        let mut slot = self
            .slot(view.lease)
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *slot = Some(lately);
    }

    /// The value that is attached to this lease's content. If there is none, attaches the result of `derive`,
    /// provided that the content is still cached.
    pub(super) fn derived<T, D: Any + Send + Sync>(
        &self,
        lease: &Lease<T>,
        derive: impl FnOnce() -> D,
    ) -> Arc<D> {
        let mut slot = self.slot(lease.id).lock().unwrap_or_else(PoisonError::into_inner);
        // Each decryption allocates the content, so its address identifies it.
        let has_same_content =
            |entry: &&mut CacheEntry| ptr::addr_eq(Arc::as_ptr(&entry.content), Arc::as_ptr(&lease.content));
        let Some(entry) = slot.as_mut().filter(has_same_content) else {
            return Arc::new(derive());
        };
        if let Some(derived_value) = entry
            .derived_value
            .clone()
            .and_then(|erased_value| erased_value.downcast::<D>().ok())
        {
            return derived_value;
        }
        let derived_value = Arc::new(derive());
        entry.derived_value = Some(derived_value.clone());
        derived_value
    }

    /// Clears the cache.
    pub(super) fn clear(&self) {
        for slot in &self.0 {
            *slot.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
    }

    /// The slot of a lease. IDs are digests, so any two bytes are uniformly distributed.
    fn slot(&self, LeaseId(id): LeaseId) -> &Mutex<Option<CacheEntry>> {
        let number = usize::from(u16::from_le_bytes([id[0], id[1]]));
        &self.0[number % self.0.len()]
    }
}

/// The number of slots: enough for the concurrent clients of one node, at about 2 KB per token.
const SLOTS: usize = 4_096;
/// Larger content is not cached, to bound memory use.
const CONTENT_BYTES_MAX: usize = 8 * 1024;

impl Default for LeaseCache {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| Mutex::default()).collect())
    }
}

impl CacheEntry {
    fn matches(&self, view: &LeaseView) -> bool {
        self.lease == view.lease
            && self.store == view.store
            && self.handle_token == view.handle
            && self.clear.matches(view)
            && self.ciphertext == view.content
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::model::ValueId;
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    struct Note(u32);

    impl LeaseContent for Note {
        const KIND: &'static str = "note";
        const IS_REMEMBERED: bool = true;
    }

    #[derive(Serialize, Deserialize)]
    struct Value(u32);

    impl LeaseContent for Value {
        const KIND: &'static str = "value";
    }

    fn view(lease: u8, nonce: u8) -> LeaseView {
        LeaseView {
            lease: LeaseId([lease; 16]),
            store: NameHmac([8; 16]),
            handle: NameHmac([9; 16]),
            parent: None,
            depth: 0,
            made_ms: 1_000,
            sealed_at_index: 9,
            ends_ms: Some(2_000),
            last_ms: None,
            uses_left: Some(3),
            revision: 1,
            content: Ciphertext {
                nonce: [nonce; 24],
                value_id: ValueId([nonce; 16]),
                ..Ciphertext::nothing()
            },
            is_living: true,
        }
    }

    const UNENCRYPTED: UnencryptedFields = UnencryptedFields {
        parent: None,
        last_ms: None,
        uses: Some(3),
        sealed_at_index: 9,
    };

    #[test]
    fn a_cached_lease_is_found_until_it_changes() {
        let opened = LeaseCache::default();
        let used = LeaseView {
            uses_left: Some(1),
            ..view(1, 1)
        };
        let others = [
            view(1, 2),
            view(2, 1),
            LeaseView {
                parent: Some(LeaseId([3; 16])),
                ..view(1, 1)
            },
            LeaseView {
                uses_left: None,
                ..view(1, 1)
            },
            LeaseView {
                store: NameHmac([7; 16]),
                ..view(1, 1)
            },
            LeaseView {
                handle: NameHmac([7; 16]),
                ..view(1, 1)
            },
        ];
        assert!(opened.find::<Note>(&view(1, 1)).is_none());
        opened.insert(&view(1, 1), UNENCRYPTED, &("h".into(), Arc::new(Note(5))));
        for same in [view(1, 1), used] {
            let (handle, content) = opened.find::<Note>(&same).expect("it is the same");
            assert_eq!((&*handle, content.0), ("h", 5));
        }
        for other in others {
            assert!(opened.find::<Note>(&other).is_none());
        }
        assert!(opened.find::<Value>(&view(1, 1)).is_none());
    }

    /// Caches a newly decrypted lease, and returns it.
    fn decrypted(cache: &LeaseCache, view: &LeaseView) -> Lease<Note> {
        let (handle, content) = (Arc::<str>::from("h"), Arc::new(Note(5)));
        cache.insert(view, UNENCRYPTED, &(handle.clone(), content.clone()));
        Lease {
            id: view.lease,
            handle,
            parent: None,
            depth: 0,
            made_ms: view.made_ms,
            ends_ms: view.ends_ms,
            last_ms: None,
            uses_left: view.uses_left,
            seen_ms: view.made_ms,
            content,
        }
    }

    #[test]
    fn a_derived_value_is_dropped_with_the_content_that_it_came_from() {
        let cache = LeaseCache::default();
        let derived = |lease: &Lease<Note>, new: u8| *cache.derived(lease, || new);
        let old = decrypted(&cache, &view(1, 1));
        assert_eq!((derived(&old, 1), derived(&old, 2)), (1, 1));

        // A request that still has the old content neither sets nor gets the value of the new one.
        let new = decrypted(&cache, &view(1, 2));
        assert_eq!((derived(&old, 3), derived(&new, 4)), (3, 4));
        assert_eq!((derived(&old, 5), derived(&new, 6)), (5, 4));

        cache.clear();
        assert_eq!((derived(&new, 7), derived(&new, 8)), (7, 8));
    }

    #[test]
    fn leases_with_secret_values_are_not_cached() {
        let opened = LeaseCache::default();
        opened.insert(&view(1, 1), UNENCRYPTED, &("h".into(), Arc::new(Value(5))));
        assert!(opened.0.iter().all(|slot| slot.lock().unwrap().is_none()));
    }
}
