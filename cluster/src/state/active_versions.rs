//! Cache of the active version of each name key, for polls. Nearly all polls repeat an earlier one. An
//! uncached poll reads three rows, and one cold row costs as much as the rest of the poll.
//!
//! Invariant: a hit at a given moment equals what the rows say at that moment. A cached version is valid from
//! when it was read until its secret is written. Versions with an expiry are not cached.

use super::{moment::Moment, table::Table};
use crate::model::{NameKey, SecretId, Version};
use std::{
    collections::HashMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

/// Number of shards, each with its own lock.
const SHARDS: usize = 16;
/// Capacity of a shard, at 33 bytes per name key: 1.8 million and 69 MB in total. It is the most that a hash
/// table of 2^17 slots holds without growing.
const NAME_KEYS_PER_SHARD: usize = (1 << 17) / 8 * 7;
/// Number of last-write marks, which secrets share by hash. With a million secrets, a write invalidates about
/// three others.
const MARKS: usize = 1 << 18;

/// The cache of active versions.
pub struct ActiveVersions {
    parts: [Mutex<HashMap<NameKeyHash, CachedVersion>>; SHARDS],
    /// For each mark, the moment of the last write to any secret that hashes to it.
    written: Box<[AtomicU64]>,
}

/// A name key's hash, a third of its size.
type NameKeyHash = [u8; 16];

#[derive(Clone, Copy)]
struct CachedVersion {
    version: Version,
    mark: u32,
    since: Moment,
}

impl Default for ActiveVersions {
    fn default() -> Self {
        Self {
            parts: Default::default(),
            written: (0..MARKS).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl ActiveVersions {
    /// The cached active version of a name key, if it is valid at the moment `at`.
    pub fn get(&self, place: &NameKey, at: Moment) -> Option<Version> {
        let hash = hash(place);
        let active = self.shard(&hash).get(&hash).copied()?;
        // A writer sets its mark before its write becomes visible to readers.
        let written = self.written[active.mark as usize].load(Ordering::Acquire);
        (active.since <= at && written <= active.since.entries()).then_some(active.version)
    }

    /// Caches a version that was active and available at the moment `since`. It must have no expiry.
    pub fn insert(&self, place: &NameKey, secret: &SecretId, version: Version, since: Moment) {
        let hash = hash(place);
        let mark = mark(&secret.0);
        let mut part = self.shard(&hash);
        if part.len() >= NAME_KEYS_PER_SHARD {
            // Evict everything: LRU order would take more memory than the entries.
            part.clear();
        }
        part.insert(hash, CachedVersion { version, mark, since });
    }

    /// Invalidates the secret of a row that is written as of the moment `from`. Call it before that moment is
    /// visible to readers.
    pub fn invalidate(&self, table: Table, key: &[u8], from: Moment) {
        // When a name key changes its secret, the former secret's row is written too, so name key rows need
        // no mark.
        if let (Table::Secret | Table::Version, Some(secret)) = (table, key.first_chunk()) {
            self.written[mark(secret) as usize].store(from.entries(), Ordering::Release);
        }
    }

    /// Whether neither a secret nor its versions were written since a moment. May return false for an
    /// unchanged secret.
    pub fn is_unwritten_since(&self, secret: &SecretId, since: u64) -> bool {
        self.written[mark(&secret.0) as usize].load(Ordering::Acquire) <= since
    }

    /// Clears the cache.
    pub fn clear(&self) {
        for part in &self.parts {
            part.lock().unwrap_or_else(PoisonError::into_inner).clear();
        }
    }

    fn shard(&self, hash: &NameKeyHash) -> MutexGuard<'_, HashMap<NameKeyHash, CachedVersion>> {
        let part = &self.parts[usize::from(hash[0]) % SHARDS];
        part.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn hash(place: &NameKey) -> NameKeyHash {
    let hash = blake3::hash(&place.to_key());
    *hash.as_bytes().first_chunk().expect("it has 32 bytes")
}

/// IDs are random, so any of their bits make a good hash.
fn mark(secret: &[u8; 16]) -> u32 {
    let [a, b, c, d, ..] = *secret;
    u32::from_le_bytes([a, b, c, d]) % MARKS as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::NameHmac;
    use conclave_raft::state_machine::LogPosition;

    const SECRET: SecretId = SecretId([7; 16]);

    fn name_key(number: u32) -> NameKey {
        let mut name = [0; 16];
        name[..4].copy_from_slice(&number.to_le_bytes());
        NameKey {
            namespace: NameHmac([1; 16]),
            store: NameHmac([2; 16]),
            name: NameHmac(name),
        }
    }

    fn version(number: u32) -> Version {
        Version::new(number).unwrap()
    }

    fn moment(index: u64) -> Moment {
        Moment::after(Some(LogPosition { term: 1, index }))
    }

    #[test]
    fn a_write_to_a_secret_or_version_invalidates_the_cache() {
        let version_key = [&SECRET.0[..], &1_u32.to_be_bytes()].concat();
        for (table, key) in [(Table::Secret, &SECRET.0[..]), (Table::Version, &version_key)] {
            let active = ActiveVersions::default();
            active.insert(&name_key(1), &SECRET, version(3), moment(5));
            assert_eq!(
                active.get(&name_key(1), moment(4)),
                None,
                "nothing was cached for that moment"
            );
            active.invalidate(Table::Place, &name_key(1).to_key(), moment(6));
            active.invalidate(Table::Secret, &[8; 16], moment(6));
            assert_eq!(active.get(&name_key(1), moment(9)), Some(version(3)));
            assert_eq!(active.get(&name_key(2), moment(9)), None);
            active.invalidate(table, key, moment(7));
            assert_eq!(active.get(&name_key(1), moment(9)), None, "{table:?}");
            active.insert(&name_key(1), &SECRET, version(4), moment(7));
            assert_eq!(active.get(&name_key(1), moment(9)), Some(version(4)));
        }
    }

    #[test]
    fn a_stale_read_does_not_hide_a_later_write() {
        let active = ActiveVersions::default();
        active.invalidate(Table::Secret, &SECRET.0, moment(6));
        active.insert(&name_key(1), &SECRET, version(3), moment(5));
        assert_eq!(active.get(&name_key(1), moment(6)), None);
    }

    #[test]
    fn the_cache_size_is_bounded() {
        let active = ActiveVersions::default();
        for number in 0..2 * u32::try_from(SHARDS * NAME_KEYS_PER_SHARD).unwrap() {
            active.insert(&name_key(number), &SECRET, version(1), moment(1));
        }
        let capacity = |part: &Mutex<HashMap<_, _>>| part.lock().unwrap().capacity();
        assert!(
            active
                .parts
                .iter()
                .all(|part| capacity(part) == NAME_KEYS_PER_SHARD)
        );
        active.clear();
        assert_eq!(active.get(&name_key(0), moment(1)), None);
    }
}
