//! Cache of the secret and the active version under each name key, at 32 bytes per name key. With it, neither
//! a poll nor a get on a node that sends no response reads a row. It holds only versions that are enabled and
//! have no expiry and no read limit.
//!
//! Invariant: an item equals what the rows say in apply's latest state, including writes that are not yet
//! visible to readers. **A wrong item makes this replica diverge.** So:
//! - apply calls [`ActiveVersions::invalidate`] for each change, and inserts only outside attempts;
//! - a reader, whose state may be older, uses or inserts an item only if the secret was not written since.

use super::{moment::Moment, table::Table};
use crate::model::{NameKey, SecretId, Version, VersionRecord};
use conclave_raft::state_machine::LogPosition;
use std::{
    array,
    hash::{BuildHasher, RandomState},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

/// Number of buckets, each a short list with its own lock. Unlike a hash table, the lists grow in small
/// steps, so little memory is unused and apply never waits for a rehash.
const BUCKETS: usize = 1 << 15;
/// Capacity of a bucket: 2 million name keys and 64 MiB in total.
const BUCKET_ITEMS_MAX: usize = 64;
/// A bucket grows by this many items.
const BUCKET_GROWTH_ITEMS: usize = 4;
/// Number of last-write marks, which secrets share by hash.
const MARKS: usize = 1 << 18;

/// The cache of active versions.
pub struct ActiveVersions {
    /// Random, so that a peer cannot choose name keys whose hashes collide.
    hash_key: [u8; blake3::KEY_LEN],
    buckets: Box<[Mutex<Vec<Item>>]>,
    /// For each mark, the moment of the last write to any secret that hashes to it.
    write_moments: Box<[AtomicU64]>,
    preload: Mutex<PreloadCursor>,
}

/// How far apply has come in loading the cache from the rows of name keys.
#[derive(Default)]
pub struct PreloadCursor {
    /// The key of the next row.
    pub next_key: Vec<u8>,
    /// Whether all rows were loaded.
    pub is_done: bool,
    /// The log index of the last Raft entry that loaded some.
    pub last_index: Option<u64>,
}

/// With the bucket's number, 111 bits of a name key's hash.
type Tag = [u8; 12];

#[derive(Clone, Copy)]
struct Item {
    tag: Tag,
    version: Version,
    secret: SecretId,
}

impl Default for ActiveVersions {
    fn default() -> Self {
        let random = RandomState::new();
        Self {
            hash_key: array::from_fn(|position| random.hash_one(position) as u8),
            buckets: (0..BUCKETS).map(|_| Mutex::default()).collect(),
            write_moments: (0..MARKS).map(|_| AtomicU64::new(0)).collect(),
            preload: Mutex::default(),
        }
    }
}

impl ActiveVersions {
    /// For readers: the secret and the active version under a name key at `moment`, if they are
    /// cached.
    pub fn get(&self, name_key: &NameKey, moment: Moment) -> Option<(SecretId, Version)> {
        let (secret, version) = self.latest(name_key)?;
        // Apply marks a secret before it inserts an item that reflects the write.
        self.is_unwritten_since(&secret, moment.entries())
            .then_some((secret, version))
    }

    /// For readers: caches the version that was active at `moment`, unless it has limits or its secret
    /// was written since.
    pub fn insert_read(
        &self,
        name_key: &NameKey,
        secret: SecretId,
        active: (Version, &VersionRecord),
        moment: Moment,
    ) {
        let (version, record) = active;
        if !record.is_available_without_limits() {
            return;
        }
        let (mut bucket, tag) = self.bucket(name_key);
        // Apply marks a secret before it takes this lock. If the mark is not visible here, apply comes later
        // and removes the item.
        if self.is_unwritten_since(&secret, moment.entries()) {
            insert(&mut bucket, Item { tag, version, secret });
        }
    }

    /// For apply: the secret and the active version under a name key, if they are cached.
    pub fn latest(&self, name_key: &NameKey) -> Option<(SecretId, Version)> {
        let (bucket, tag) = self.bucket(name_key);
        let item = bucket.iter().find(|item| item.tag == tag)?;
        Some((item.secret, item.version))
    }

    /// For apply: caches the active version, unless it has limits. No attempt may be open, because a rollback
    /// would not remove the item.
    pub fn insert_latest(
        &self,
        name_key: &NameKey,
        secret: SecretId,
        (version, record): (Version, &VersionRecord),
    ) {
        if record.is_available_without_limits() {
            let (mut bucket, tag) = self.bucket(name_key);
            insert(&mut bucket, Item { tag, version, secret });
        }
    }

    /// For apply: notes that the Raft entry at `position` changes a secret or one of its versions, or gives
    /// the secret's name key to another.
    pub fn invalidate(&self, secret: SecretId, name_key: Option<NameKey>, position: LogPosition) {
        self.mark_secret(&secret.0, Moment::after(Some(position)));
        if let Some(name_key) = name_key {
            let (mut bucket, tag) = self.bucket(&name_key);
            if let Some(position) = bucket.iter().position(|item| item.tag == tag) {
                bucket.swap_remove(position);
            }
        }
    }

    /// Marks the secret of a row that is written as of the moment `from`. Call it before that moment is
    /// visible to readers.
    pub(crate) fn mark_row(&self, table: Table, key: &[u8], from: Moment) {
        if let (Table::Secret | Table::Version, Some(secret)) = (table, key.first_chunk()) {
            self.mark_secret(secret, from);
        }
    }

    /// Whether neither a secret nor its versions were written since a moment. May return false for an
    /// unchanged secret.
    pub fn is_unwritten_since(&self, secret: &SecretId, since: u64) -> bool {
        self.write_moments[mark(&secret.0)].load(Ordering::Acquire) <= since
    }

    /// For apply: its progress in loading the cache.
    pub fn preload_cursor(&self) -> MutexGuard<'_, PreloadCursor> {
        lock(&self.preload)
    }

    /// Clears the cache.
    pub fn clear(&self) {
        for bucket in &self.buckets {
            lock(bucket).clear();
        }
        *self.preload_cursor() = PreloadCursor::default();
    }

    fn mark_secret(&self, secret: &[u8; 16], from: Moment) {
        self.write_moments[mark(secret)].store(from.entries(), Ordering::Release);
    }

    fn bucket(&self, name_key: &NameKey) -> (MutexGuard<'_, Vec<Item>>, Tag) {
        let hash = blake3::keyed_hash(&self.hash_key, &name_key.to_key());
        let [low, high, rest @ ..] = hash.as_bytes();
        let number = usize::from(u16::from_le_bytes([*low, *high])) % BUCKETS;
        let tag = *rest.first_chunk().expect("the hash is longer than a tag");
        (lock(&self.buckets[number]), tag)
    }
}

fn insert(bucket: &mut Vec<Item>, item: Item) {
    if let Some(before) = bucket.iter_mut().find(|before| before.tag == item.tag) {
        *before = item;
    } else if bucket.len() >= BUCKET_ITEMS_MAX {
        // Evict at random: LRU order would take a quarter more memory.
        bucket[usize::from(item.tag[0]) % BUCKET_ITEMS_MAX] = item;
    } else {
        if bucket.len() == bucket.capacity() {
            bucket.reserve_exact(BUCKET_GROWTH_ITEMS);
        }
        bucket.push(item);
    }
}

/// IDs are random, so any of their bits make a good hash.
fn mark(secret: &[u8; 16]) -> usize {
    let [a, b, c, d, ..] = *secret;
    u32::from_le_bytes([a, b, c, d]) as usize % MARKS
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{EndAction, NameHmac, VersionState};
    use std::thread;

    fn id(byte: u8) -> SecretId {
        SecretId([byte; 16])
    }

    fn name_key(byte: u8) -> NameKey {
        NameKey {
            namespace: NameHmac([1; 16]),
            store: NameHmac([2; 16]),
            name: NameHmac([byte; 16]),
        }
    }

    fn version(number: u32) -> Version {
        Version::new(number).expect("not 0")
    }

    const UNLIMITED: VersionRecord = VersionRecord {
        state: VersionState::Enabled,
        made_ms: 0,
        changed_ms: 0,
        expires_ms: None,
        disclosures_left: None,
        on_end: EndAction::Disable,
        metadata: None,
        sealed_revision: 0,
        digest: None,
    };

    fn position(index: u64) -> LogPosition {
        LogPosition { term: 1, index }
    }

    fn moment(index: u64) -> Moment {
        Moment::after(Some(position(index)))
    }

    /// Activates a version of the first secret, as the Raft entry at `index` does.
    fn activate(cache: &ActiveVersions, number: u32, index: u64) {
        cache.invalidate(id(1), Some(name_key(1)), position(index));
        cache.insert_latest(&name_key(1), id(1), (version(number), &UNLIMITED));
    }

    fn read(cache: &ActiveVersions, number: u32, index: u64) {
        cache.insert_read(&name_key(1), id(1), (version(number), &UNLIMITED), moment(index));
    }

    #[test]
    fn a_write_removes_only_its_own_item() {
        let cache = ActiveVersions::default();
        read(&cache, 3, 5);
        cache.invalidate(id(2), Some(name_key(2)), position(6));
        assert_eq!(cache.get(&name_key(1), moment(9)), Some((id(1), version(3))));
        assert_eq!(cache.latest(&name_key(1)), Some((id(1), version(3))));
        assert_eq!(cache.latest(&name_key(2)), None);
        cache.invalidate(id(1), Some(name_key(1)), position(10));
        assert_eq!(cache.latest(&name_key(1)), None);
    }

    #[test]
    fn a_reader_does_not_see_a_later_write() {
        let cache = ActiveVersions::default();
        activate(&cache, 4, 6);
        assert_eq!(cache.get(&name_key(1), moment(5)), None);
        assert_eq!(cache.get(&name_key(1), moment(6)), Some((id(1), version(4))));
    }

    #[test]
    fn a_stale_read_does_not_hide_a_later_write() {
        let cache = ActiveVersions::default();
        cache.invalidate(id(1), Some(name_key(1)), position(6));
        read(&cache, 3, 5);
        assert_eq!(cache.latest(&name_key(1)), None);
    }

    #[test]
    fn only_available_versions_without_limits_are_cached() {
        let cache = ActiveVersions::default();
        for (state, expires_ms, disclosures_left) in [
            (VersionState::Disabled, None, None),
            (VersionState::Enabled, Some(u64::MAX), None),
            (VersionState::Enabled, None, Some(u32::MAX)),
        ] {
            let record = VersionRecord {
                state,
                expires_ms,
                disclosures_left,
                ..UNLIMITED
            };
            cache.insert_read(&name_key(1), id(1), (version(1), &record), moment(1));
            cache.insert_latest(&name_key(1), id(1), (version(1), &record));
            assert_eq!(cache.latest(&name_key(1)), None);
        }
    }

    #[test]
    fn concurrent_readers_never_give_apply_a_stale_item() {
        // The Raft entry at each index activates the version with that number.
        const LAST: u32 = 20_000;
        let (cache, published) = (ActiveVersions::default(), AtomicU64::new(1));
        let stale = thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    let mut at = 0;
                    while at < u64::from(LAST) {
                        at = published.load(Ordering::Acquire);
                        let number = u32::try_from(at).unwrap();
                        let cached = cache.get(&name_key(1), moment(at)).map(|(_, version)| version);
                        assert!(cached.is_none_or(|cached| cached == version(number)));
                        read(&cache, number, at);
                    }
                });
            }
            let mut stale = 0;
            for number in 2..=LAST {
                cache.invalidate(id(1), Some(name_key(1)), position(number.into()));
                stale += usize::from(cache.latest(&name_key(1)).is_some());
                if number.is_multiple_of(2) {
                    activate(&cache, number, number.into());
                }
                published.store(number.into(), Ordering::Release);
            }
            stale
        });
        assert_eq!(stale, 0);
    }

    #[test]
    fn a_bucket_is_bounded_and_wastes_little() {
        assert_eq!(size_of::<Item>(), 32);
        let mut bucket = Vec::new();
        for byte in 0..=u8::MAX {
            let item = Item {
                tag: [byte; 12],
                version: version(1),
                secret: id(byte),
            };
            insert(&mut bucket, item);
            insert(&mut bucket, item);
            assert_eq!(bucket.iter().filter(|cached| cached.tag == item.tag).count(), 1);
            assert!(bucket.capacity() < bucket.len() + BUCKET_GROWTH_ITEMS);
        }
        assert_eq!(bucket.len(), BUCKET_ITEMS_MAX);
    }
}
