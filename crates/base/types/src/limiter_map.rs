//! The per-key state of a rate limiter, in bounded memory.
//!
//! Removing an entry resets its limit, and an attacker may be able to create many keys. So a limiter first calls
//! [`LimiterMap::make_room`], which removes only entries that no longer limit anything. If the map is still full, the
//! limiter chooses what to give up:
//!
//! | choice                         | cost                                                  |
//! |--------------------------------|-------------------------------------------------------|
//! | [`LimiterMap::get_or_grow`]    | memory, so something else must bound the active keys  |
//! | [`LimiterMap::get_or_evict`]   | the limit of the least recently used key is reset     |
//! | not inserting the key          | the new key is not limited                            |

use lru::LruCache;
use std::{
    borrow::Borrow,
    hash::{Hash, RandomState},
};

/// A map that holds a target number of entries and knows which was used least recently.
pub struct LimiterMap<K, V> {
    /// Clients often choose the keys, so the hasher must resist collisions.
    entries: LruCache<K, V, RandomState>,
    capacity: usize,
}

impl<K: Hash + Eq, V> LimiterMap<K, V> {
    /// Memory is allocated as entries are added.
    pub fn new(capacity: usize) -> Self {
        Self {
            entries: LruCache::unbounded_with_hasher(RandomState::new()),
            capacity,
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Reads an entry without marking it as used.
    pub fn peek<Q>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        self.entries.peek(key)
    }

    /// Returns an entry and marks it as used.
    pub fn get_mut<Q>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        self.entries.get_mut(key)
    }

    /// Removes all idle entries if `key` is new and the map is full, which scans the whole map. Returns whether `key`
    /// now fits.
    ///
    /// An entry is idle if a new entry would allow the same requests.
    pub fn make_room<Q>(&mut self, key: &Q, is_idle: impl Fn(&V) -> bool) -> bool
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        if self.fits(key) {
            return true;
        }
        self.entries.retain(|_, value| !is_idle(value));
        self.len() < self.capacity
    }

    /// Returns an entry, inserting it if needed, even beyond the capacity.
    pub fn get_or_grow<Q>(&mut self, key: &Q, new: impl FnOnce() -> V) -> &mut V
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        self.entries.get_or_insert_mut_ref(key, new)
    }

    /// Returns an entry, inserting it if needed. In a full map a new entry replaces the least recently used one, in
    /// constant time.
    pub fn get_or_evict(&mut self, key: K, new: impl FnOnce() -> V) -> &mut V {
        if !self.fits(&key) {
            self.entries.pop_lru();
        }
        self.entries.get_or_insert_mut(key, new)
    }

    fn fits<Q>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        self.len() < self.capacity || self.entries.contains(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full map with the keys 1, 2 and 3, oldest first. Each value is a count of requests.
    fn full_map(counts: [u32; 3]) -> LimiterMap<u32, u32> {
        let mut map = LimiterMap::new(3);
        for (key, count) in (1..).zip(counts) {
            assert!(map.make_room(&key, |_| unreachable!("the map is not full")));
            map.get_or_grow(&key, || count);
        }
        map
    }

    fn keys(map: &LimiterMap<u32, u32>) -> Vec<u32> {
        let mut keys: Vec<u32> = map.entries.iter().map(|(key, _)| *key).collect();
        keys.sort_unstable();
        keys
    }

    fn is_idle(count: &u32) -> bool {
        *count == 0
    }

    #[test]
    fn making_room_removes_only_idle_entries() {
        let mut map = full_map([5, 0, 0]);
        assert!(map.make_room(&4, is_idle));
        assert_eq!(keys(&map), [1]);

        let mut map = full_map([5, 1, 1]);
        assert!(!map.make_room(&4, is_idle));
        assert_eq!(keys(&map), [1, 2, 3]);
    }

    #[test]
    fn a_known_key_causes_no_scan_and_no_eviction() {
        let mut map = full_map([5, 6, 0]);
        assert!(map.make_room(&2, |_| unreachable!("the key is known")));
        assert_eq!(*map.get_or_evict(2, || 0), 6);
        assert_eq!(*map.get_or_grow(&2, || 0), 6);
        assert_eq!(keys(&map), [1, 2, 3]);
    }

    #[test]
    fn a_flood_of_idle_keys_does_not_evict_the_oldest_active_one() {
        let mut map = full_map([5, 0, 0]);
        for key in 4..1_000 {
            map.make_room(&key, is_idle);
            map.get_or_evict(key, || 0);
            assert!(map.len() <= 3);
        }
        assert_eq!(map.peek(&1), Some(&5));
    }

    #[test]
    fn growing_keeps_every_active_entry_and_shrinks_later() {
        let mut map = full_map([5, 1, 1]);
        for key in 4..=100 {
            assert!(!map.make_room(&key, is_idle));
            map.get_or_grow(&key, || 1);
        }
        assert_eq!((map.len(), map.peek(&1)), (100, Some(&5)));
        assert!(map.make_room(&101, |_| true));
        assert!(map.is_empty());
    }

    #[test]
    fn eviction_takes_the_least_recently_used_entry() {
        let mut map = full_map([1, 1, 1]);
        assert!(map.get_mut(&1).is_some() && map.peek(&2).is_some());
        map.get_or_evict(4, || 1);
        assert_eq!(keys(&map), [1, 3, 4]);
    }
}
