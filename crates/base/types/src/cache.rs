//! A thread-safe cache that is bounded in bytes and evicts the least recently used entry first.

use lru::LruCache;
use std::{
    borrow::Borrow,
    hash::{Hash, RandomState},
    sync::{Mutex, MutexGuard, PoisonError},
};

/// What the table and the recency list take per entry, in addition to the key and the value.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// A map whose entries together take at most a fixed number of bytes.
///
/// Callers estimate the heap memory of each entry; the cache adds the inline sizes. Values are returned as
/// clones, so they are usually `Arc`s.
pub struct BoundedCache<K, V> {
    state: Mutex<CacheState<K, V>>,
    max_bytes: usize,
}

struct CacheState<K, V> {
    /// Each value with its size. Callers often choose the keys, so the hasher must resist collisions.
    entries: LruCache<K, (V, usize), RandomState>,
    bytes: usize,
}

impl<K: Hash + Eq, V: Clone> BoundedCache<K, V> {
    pub fn new(max_bytes: usize) -> Self {
        Self {
            state: Mutex::new(CacheState {
                entries: LruCache::unbounded_with_hasher(RandomState::new()),
                bytes: 0,
            }),
            max_bytes,
        }
    }

    /// Returns the value and marks it as the most recently used.
    pub fn get<Q>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        self.lock().entries.get(key).map(|(value, _)| value.clone())
    }

    /// Inserts or replaces an entry, evicting only as many others as it needs room for.
    ///
    /// An entry that is larger than the whole cache is not stored and evicts nothing but the key's old value.
    pub fn insert(&self, key: K, value: V, heap_bytes: usize) {
        let evicted_values = self.lock().insert(key, value, heap_bytes, self.max_bytes);
        // Freeing a large value is slow, so it happens after the lock is released.
        drop(evicted_values);
    }

    /// Returns the cached value, or stores and returns the one that `make` creates.
    ///
    /// `make` runs under the cache's lock, so concurrent callers get the same value. It must be quick.
    pub fn get_or_insert_with(&self, key: K, heap_bytes: usize, make: impl FnOnce() -> V) -> V {
        let mut state = self.lock();
        if let Some((value, _)) = state.entries.get(&key) {
            return value.clone();
        }
        let value = make();
        let evicted_values = state.insert(key, value.clone(), heap_bytes, self.max_bytes);
        drop(state);
        drop(evicted_values);
        value
    }

    /// Drops every entry, for example when the node is sealed.
    pub fn clear(&self) {
        let mut state = self.lock();
        state.entries.clear();
        state.bytes = 0;
    }

    fn lock(&self) -> MutexGuard<'_, CacheState<K, V>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Hash + Eq, V> CacheState<K, V> {
    /// Returns the values that were replaced or evicted.
    fn insert(&mut self, key: K, value: V, heap_bytes: usize, max_bytes: usize) -> Vec<V> {
        let mut evicted_values: Vec<V> = self.remove(&key).into_iter().collect();
        let bytes = heap_bytes.saturating_add(size_of::<(K, V)>() + ENTRY_OVERHEAD_BYTES);
        if bytes > max_bytes {
            return evicted_values;
        }
        while self.bytes > max_bytes - bytes
            && let Some((_, (oldest, oldest_bytes))) = self.entries.pop_lru()
        {
            self.bytes -= oldest_bytes;
            evicted_values.push(oldest);
        }
        self.entries.put(key, (value, bytes));
        self.bytes += bytes;
        evicted_values
    }

    fn remove(&mut self, key: &K) -> Option<V> {
        let (value, bytes) = self.entries.pop(key)?;
        self.bytes -= bytes;
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INLINE_BYTES: usize = size_of::<(u32, u32)>() + ENTRY_OVERHEAD_BYTES;

    /// A cache with room for three entries of 100 heap bytes, holding the keys 1, 2 and 3.
    fn full_cache() -> BoundedCache<u32, u32> {
        let cache = BoundedCache::new(3 * (INLINE_BYTES + 100));
        for key in 1..=3 {
            cache.insert(key, key * 10, 100);
        }
        cache
    }

    fn keys(cache: &BoundedCache<u32, u32>) -> Vec<u32> {
        let mut keys: Vec<u32> = cache.lock().entries.iter().map(|(key, _)| *key).collect();
        keys.sort_unstable();
        keys
    }

    #[test]
    fn a_full_cache_evicts_only_the_least_recently_used_entry() {
        let cache = full_cache();
        assert_eq!(cache.get(&1), Some(10));
        cache.insert(4, 40, 100);
        assert_eq!(keys(&cache), [1, 3, 4]);
    }

    #[test]
    fn a_large_entry_evicts_as_many_as_it_needs() {
        let cache = full_cache();
        cache.insert(4, 40, 200);
        assert_eq!(keys(&cache), [3, 4]);
    }

    #[test]
    fn an_entry_larger_than_the_cache_only_removes_its_old_value() {
        let cache = full_cache();
        cache.insert(2, 21, usize::MAX);
        assert_eq!(keys(&cache), [1, 3]);
    }

    #[test]
    fn replacing_and_clearing_free_their_bytes() {
        let cache = full_cache();
        cache.insert(2, 21, 100);
        assert_eq!((keys(&cache), cache.get(&2)), (vec![1, 2, 3], Some(21)));
        assert_eq!(cache.lock().bytes, 3 * (INLINE_BYTES + 100));
        cache.clear();
        assert!(keys(&cache).is_empty());
        assert_eq!(cache.lock().bytes, 0);
    }

    #[test]
    fn a_value_is_made_only_when_it_is_missing() {
        let cache = full_cache();
        assert_eq!(cache.get_or_insert_with(1, 100, || unreachable!()), 10);
        assert_eq!(cache.get_or_insert_with(4, 100, || 40), 40);
        assert_eq!(keys(&cache), [1, 3, 4]);
    }
}
