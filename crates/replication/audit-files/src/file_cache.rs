//! The cache of open descriptors and segment indexes that the audit files of one directory share.

use crate::segment::SegmentIndex;
use lru::LruCache;
use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

const DESCRIPTORS_MAX: usize = 128;
const INDEX_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Bounds the descriptors and memory that reading takes, however many files there are. No lock is held
/// during I/O.
pub struct FileCache {
    directory: PathBuf,
    next_key: AtomicU64,
    descriptors: WeightedLru<File>,
    indexes: WeightedLru<SegmentIndex>,
    on_corruption: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl FileCache {
    /// An empty cache for the files in `directory`.
    pub fn new(directory: &Path) -> Arc<Self> {
        Arc::new(Self {
            directory: directory.to_owned(),
            next_key: AtomicU64::new(0),
            descriptors: WeightedLru::new(DESCRIPTORS_MAX, |_| 1),
            indexes: WeightedLru::new(INDEX_BYTES_MAX, SegmentIndex::memory_bytes),
            on_corruption: OnceLock::new(),
        })
    }

    /// The directory of the files.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Has `callback` called whenever a read finds one of the files corrupt. Only the first callback is used.
    pub fn on_corruption(&self, callback: impl Fn() + Send + Sync + 'static) {
        let _ = self.on_corruption.set(Box::new(callback));
    }

    pub(crate) fn report_corruption(&self) {
        if let Some(callback) = self.on_corruption.get() {
            callback();
        }
    }

    /// A key that no other file has had.
    pub(crate) fn new_key(&self) -> u64 {
        self.next_key.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn descriptor(
        &self,
        key: u64,
        open: impl FnOnce() -> io::Result<File>,
    ) -> io::Result<Arc<File>> {
        self.descriptors.get_or_load(key, open)
    }

    pub(crate) fn index(
        &self,
        key: u64,
        load: impl FnOnce() -> io::Result<SegmentIndex>,
    ) -> io::Result<Arc<SegmentIndex>> {
        self.indexes.get_or_load(key, load)
    }

    pub(crate) fn remove(&self, key: u64) {
        self.descriptors.remove(key);
        self.indexes.remove(key);
    }
}

/// A shared LRU cache with a limit on the total weight of its values. When it is full, a new value is
/// the next to be evicted unless it is used again. A query probes every segment in order, and with plain LRU a
/// cycle over more values than fit would never hit.
struct WeightedLru<T> {
    weight_max: usize,
    weigh: fn(&T) -> usize,
    contents: Mutex<LruContents<T>>,
}

struct LruContents<T> {
    values: LruCache<u64, Arc<T>>,
    weight: usize,
}

impl<T> WeightedLru<T> {
    fn new(weight_max: usize, weigh: fn(&T) -> usize) -> Self {
        let contents = LruContents {
            values: LruCache::unbounded(),
            weight: 0,
        };
        Self {
            weight_max,
            weigh,
            contents: Mutex::new(contents),
        }
    }

    fn get_or_load(&self, key: u64, load: impl FnOnce() -> io::Result<T>) -> io::Result<Arc<T>> {
        let hit = self.lock().values.get(&key).cloned();
        if let Some(value) = hit {
            return Ok(value);
        }
        let value = Arc::new(load()?);
        let weight = (self.weigh)(&value);
        // Declared before the guard, so that these are dropped after the lock is released.
        let mut evicted_values = Vec::new();
        let mut contents = self.lock();
        // Another thread may have loaded the same value.
        if weight > self.weight_max || contents.values.contains(&key) {
            return Ok(value);
        }
        while contents.weight + weight > self.weight_max
            && let Some((_, oldest)) = contents.values.pop_lru()
        {
            contents.weight -= (self.weigh)(&oldest);
            evicted_values.push(oldest);
        }
        contents.weight += weight;
        contents.values.put(key, Arc::clone(&value));
        if !evicted_values.is_empty() {
            contents.values.demote(&key);
        }
        Ok(value)
    }

    /// Returns the value, so that it is dropped after the lock is released.
    fn remove(&self, key: u64) -> Option<Arc<T>> {
        let mut contents = self.lock();
        let value = contents.values.pop(&key)?;
        contents.weight -= (self.weigh)(&value);
        Some(value)
    }

    fn lock(&self) -> MutexGuard<'_, LruContents<T>> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_values_are_evicted_by_weight() {
        let cache = WeightedLru::<usize>::new(10, |weight| *weight);
        let load = |key, weight| *cache.get_or_load(key, || Ok(weight)).unwrap();
        let keys = || -> Vec<u64> { cache.lock().values.iter().map(|(key, _)| *key).collect() };
        assert_eq!([load(1, 4), load(2, 4), load(1, 99), load(3, 4)], [4; 4]);
        assert_eq!(keys(), [1, 3]);
        load(3, 4);
        assert_eq!(keys(), [3, 1]);
        cache.remove(1);
        load(4, 6);
        assert_eq!(keys(), [4, 3]);
        // A value above the limit is returned, but not kept.
        assert_eq!(load(5, 11), 11);
        assert_eq!((keys(), cache.lock().weight), (vec![4, 3], 10));
    }

    #[test]
    fn a_cycle_over_more_values_than_fit_mostly_hits() {
        let cache = WeightedLru::<u32>::new(10, |_| 1);
        // Each value is the cycle that loaded it.
        let loads = |cycle: u32| {
            let values = (0..12).map(|key| *cache.get_or_load(key, || Ok(cycle)).unwrap());
            values.filter(|loaded_in| *loaded_in == cycle).count()
        };
        assert_eq!(loads(0), 12);
        assert!((1..10).all(|cycle| loads(cycle) <= 3));
    }
}
