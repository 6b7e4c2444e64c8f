//! Cache of the digest terms of recently created versions. Deleting a row subtracts its term from the state
//! digest, so without this cache a put at a version limit reads two rows that nothing else has used since
//! they were written.
//!
//! Invariant: an item exists only for a version that has a value, and holds the terms of its stored rows. **A
//! wrong item makes this replica diverge**, so items are derived only from the writes that a run commits.

use super::digest::DigestTerm;
use lru::LruCache;

/// Capacity: ten versions each of 25,000 secrets, in about 30 MiB.
const VERSIONS_MAX: usize = if cfg!(test) { 8 } else { 250_000 };

/// The key of a version's row, and of its value's.
type VersionKey = [u8; 20];

/// The digest terms of one version's rows.
#[derive(Clone, Copy)]
pub(crate) struct RowTerms {
    pub version: DigestTerm,
    pub value: DigestTerm,
}

/// The cache. It is empty after a start, and evicts the oldest version when it is full.
pub(crate) struct VersionTerms(LruCache<VersionKey, RowTerms>);

impl Default for VersionTerms {
    fn default() -> Self {
        // A bounded cache would allocate its whole table at once.
        Self(LruCache::unbounded())
    }
}

impl VersionTerms {
    /// The terms of the version with this key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<RowTerms> {
        self.0.peek(<&VersionKey>::try_from(key).ok()?).copied()
    }

    /// Adds a version whose rows are being written.
    pub(crate) fn insert(&mut self, key: &[u8], terms: RowTerms) {
        let Ok(key) = key.try_into() else { return };
        if self.0.len() >= VERSIONS_MAX {
            self.0.pop_lru();
        }
        self.0.put(key, terms);
    }

    /// Removes a version, because one of its rows is being written or deleted.
    pub(crate) fn remove(&mut self, key: &[u8]) {
        if let Ok(key) = <&VersionKey>::try_from(key) {
            self.0.pop(key);
        }
    }
}
