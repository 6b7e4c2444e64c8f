//! Values that are computed from records: indexes over one namespace, and a node-wide cache of compiled policies.
//!
//! Both survive changes to records that they do not depend on. A large value is built once, and the building
//! thread first hands its other requests to another worker.

use super::{CorruptRecordError, Record, record::DecryptedRecord};
use conclave_types::cache::BoundedCache;
use std::{
    any::Any,
    hash::{BuildHasher, RandomState},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};
use tokio::runtime::{Handle, RuntimeFlavor};

type AnyValue = Arc<dyn Any + Send + Sync>;

/// With more input than this, building takes longer than handing the worker's queue to another thread.
const INLINE_INPUT_BYTES_MAX: usize = 64 * 1024;
/// After more changes than this, an index is built again instead of updated.
const CHANGES_MAX: usize = 1_024;

/// A record that was added or removed. Replacing one is a removal and then an addition.
#[derive(Clone)]
pub struct ChangedRecord {
    pub(super) record: Arc<DecryptedRecord>,
    pub is_added: bool,
}

impl ChangedRecord {
    pub fn name(&self) -> &str {
        &self.record.name
    }

    /// The record, or `None` if it is of another kind.
    pub fn of_kind<R: Record>(&self) -> Option<Result<Arc<R>, CorruptRecordError>> {
        (self.record.kind == R::KIND).then(|| self.record.as_record())
    }
}

/// A lazily built value that depends only on the records of some kinds.
pub(super) struct Index {
    kinds: &'static [&'static str],
    /// Whether its value is passed on after a change, to be updated.
    is_updatable: bool,
    value: OnceLock<AnyValue>,
    /// Dropped once `value` is set.
    outdated: Mutex<Option<OutdatedValue>>,
    build_lock: Mutex<()>,
}

/// An earlier value of an index, and the changes of its records since, oldest first.
#[derive(Clone)]
struct OutdatedValue {
    value: AnyValue,
    changes: Vec<ChangedRecord>,
}

impl Index {
    pub(super) fn new(kinds: &'static [&'static str]) -> Self {
        Self {
            kinds,
            is_updatable: false,
            value: OnceLock::new(),
            outdated: Mutex::default(),
            build_lock: Mutex::default(),
        }
    }

    pub(super) fn updatable(kinds: &'static [&'static str]) -> Self {
        Self {
            is_updatable: true,
            ..Self::new(kinds)
        }
    }

    /// The index for the snapshot that these changes lead to. `None` if nothing of this one can be reused.
    pub(super) fn after(self: Arc<Self>, changes: &[ChangedRecord]) -> Option<Arc<Self>> {
        let is_input = |change: &&ChangedRecord| self.kinds.contains(&change.record.kind.as_str());
        let changes: Vec<ChangedRecord> = changes.iter().filter(is_input).cloned().collect();
        if changes.is_empty() {
            return Some(self);
        }
        if !self.is_updatable {
            return None;
        }
        let mut outdated = match self.value.get() {
            Some(value) => OutdatedValue {
                value: value.clone(),
                changes: Vec::new(),
            },
            None => self.lock_outdated().clone()?,
        };
        outdated.changes.extend(changes);
        if outdated.changes.len() > CHANGES_MAX {
            return None;
        }
        Some(Arc::new(Self {
            outdated: Mutex::new(Some(outdated)),
            ..Self::updatable(self.kinds)
        }))
    }

    fn lock_outdated(&self) -> MutexGuard<'_, Option<OutdatedValue>> {
        self.outdated.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get_or_build<T: Any + Send + Sync, E>(
        &self,
        input_bytes: usize,
        build: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        self.get_or_update(input_bytes, |_, _| None, build)
    }

    pub(super) fn get_or_update<T: Any + Send + Sync, E>(
        &self,
        input_bytes: usize,
        update: impl FnOnce(Arc<T>, &[ChangedRecord]) -> Option<Arc<T>>,
        build: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let lookup = || self.value.get().cloned()?.downcast::<T>().ok();
        if let Some(value) = lookup() {
            return Ok(value);
        }
        off_runtime_if_large(input_bytes, || {
            let _guard = self.build_lock.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(value) = lookup() {
                return Ok(value);
            }
            let outdated = self.lock_outdated().clone();
            let updated_value =
                outdated.and_then(|outdated| update(outdated.value.downcast::<T>().ok()?, &outdated.changes));
            let value = match updated_value {
                Some(value) => value,
                None => Arc::new(build()?),
            };
            self.value.get_or_init(|| value.clone() as AnyValue);
            *self.lock_outdated() = None;
            Ok(value)
        })
    }
}

/// Computed values of all namespaces, within one memory limit. A key must identify the value's inputs.
pub struct ComputedCache {
    values: BoundedCache<String, AnyValue>,
    /// Locks for building large values, shared by keys with the same hash.
    build_locks: [Mutex<()>; 16],
    hasher: RandomState,
}

impl ComputedCache {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            values: BoundedCache::new(max_bytes),
            build_locks: Default::default(),
            hasher: RandomState::new(),
        }
    }

    /// Returns the cached value if `is_current` accepts it, and builds a new one otherwise.
    ///
    /// `build` also returns the value's size in bytes. It must not use this cache, which could deadlock.
    pub fn get_or_build<T: Any + Send + Sync, E>(
        &self,
        key: &str,
        input_bytes: usize,
        is_current: impl Fn(&T) -> bool,
        build: impl FnOnce() -> Result<(T, usize), E>,
    ) -> Result<Arc<T>, E> {
        let lookup = || {
            let value = self.values.get(key)?.downcast::<T>().ok()?;
            is_current(&value).then_some(value)
        };
        if let Some(value) = lookup() {
            return Ok(value);
        }
        off_runtime_if_large(input_bytes, || {
            // A small value is built without the lock, so that it never waits for a large one.
            let _guard = (input_bytes > INLINE_INPUT_BYTES_MAX).then(|| {
                let lock = &self.build_locks[self.hasher.hash_one(key) as usize % self.build_locks.len()];
                lock.lock().unwrap_or_else(PoisonError::into_inner)
            });
            if let Some(value) = lookup() {
                return Ok(value);
            }
            let (value, bytes) = build()?;
            let value = Arc::new(value);
            self.values
                .insert(key.to_owned(), value.clone(), key.len() + bytes);
            Ok(value)
        })
    }

    pub(super) fn clear(&self) {
        self.values.clear();
    }
}

fn off_runtime_if_large<T>(input_bytes: usize, work: impl FnOnce() -> T) -> T {
    let has_other_workers =
        || Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if input_bytes > INLINE_INPUT_BYTES_MAX && has_other_workers() {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        convert::Infallible,
        sync::{
            Barrier,
            atomic::{AtomicUsize, Ordering},
            mpsc,
        },
        thread,
        time::Duration,
    };

    const LARGE_BYTES: usize = INLINE_INPUT_BYTES_MAX + 1;

    #[test]
    fn concurrent_callers_build_a_large_value_once() {
        let (index, cache) = (Index::new(&[]), ComputedCache::new(1024));
        let (builds, start) = (AtomicUsize::new(0), Barrier::new(8));
        let build = || {
            thread::yield_now();
            Ok::<_, Infallible>(builds.fetch_add(1, Ordering::SeqCst))
        };
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    start.wait();
                    index.get_or_build(LARGE_BYTES, build).unwrap();
                    let sized = || build().map(|value| (value, 0));
                    cache
                        .get_or_build("key", LARGE_BYTES, |_: &usize| true, sized)
                        .unwrap();
                });
            }
        });
        assert_eq!(builds.into_inner(), 2);
    }

    #[test]
    fn errors_and_outdated_values_are_not_reused() {
        let cache = ComputedCache::new(1024);
        let get = |expected: u8, built: Result<u8, ()>| {
            let build = || built.map(|value| (value, 0));
            let value = cache.get_or_build("key", 0, |value: &u8| *value == expected, build);
            value.map(|value| *value)
        };
        assert_eq!(get(1, Err(())), Err(()));
        assert_eq!(get(1, Ok(1)), Ok(1));
        assert_eq!(get(1, Err(())), Ok(1));
        assert_eq!(get(2, Ok(2)), Ok(2));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_large_value_is_built() {
        let building = tokio::spawn(async {
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            Index::new(&[]).get_or_build(LARGE_BYTES, || receiver.recv_timeout(Duration::from_secs(30)))
        });
        assert!(building.await.unwrap().is_ok());
    }
}
