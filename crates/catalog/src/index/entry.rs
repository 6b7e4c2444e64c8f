//! One secret's entry in the name index. It is compact, because there can be millions.

use super::VersionRanges;
use crate::metadata::SoftDelete;
use conclave_cluster::model::{SecretId, SecretSettings};
use conclave_types::name::{SecretName, StorePath};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// An indexed secret. It is immutable except for the cache of its versions.
pub struct Entry {
    /// The secret's ID.
    pub secret: SecretId,
    /// The store that holds the secret, or held it before its soft delete.
    pub store: Arc<StorePath>,
    /// The name within the store.
    pub name: SecretName,
    /// The creation time in state time, in milliseconds.
    pub made_ms: u64,
    /// Boxed, because most secrets have no metadata.
    said: Option<Box<ListingMetadata>>,
    /// Boxed, because most secrets are never listed.
    seen: Mutex<Option<Box<CachedVersions>>>,
}

/// The metadata that listings show or filter by.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct ListingMetadata {
    /// A free-form description.
    pub description: Box<str>,
    /// The tags that listings can filter by.
    pub tags: Box<[Box<str>]>,
    /// The secret's type in an API that has types.
    pub kind: Box<str>,
    /// The products that own it in Scaleway's API.
    pub used_by: Box<[Box<str>]>,
    /// When a caller last changed the metadata or the name, in state time milliseconds; 0 if never.
    pub changed_ms: u64,
    /// Only the protection flag and the default expiry of versions are set.
    pub settings: SecretSettings,
    /// Set while the secret is soft-deleted.
    pub deletion: Option<SoftDelete>,
}

/// A cached summary of a secret's versions.
#[derive(Clone, Default)]
pub struct CachedVersions {
    /// The existing versions.
    pub versions: VersionRanges,
    /// The number of versions that are not destroyed.
    pub count: u32,
    /// When this summary becomes stale even without a write, in state time milliseconds.
    pub until_ms: u64,
    /// The number of Raft entries applied to the state that it was read from.
    pub entries: u64,
}

#[cfg(test)]
thread_local! {
    /// Counts accesses to entries, so that tests can measure the cost of a listing.
    pub static ACCESSES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

impl Entry {
    /// Creates an entry with no cached versions.
    pub fn new(
        secret: SecretId,
        store: Arc<StorePath>,
        name: SecretName,
        made_ms: u64,
        said: ListingMetadata,
    ) -> Self {
        Self {
            secret,
            store,
            name,
            made_ms,
            said: (said != ListingMetadata::default()).then(|| said.into()),
            seen: Mutex::default(),
        }
    }

    /// Whether two entries are equal, apart from their cached versions.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.secret == other.secret
            && self.name == other.name
            && self.store == other.store
            && self.made_ms == other.made_ms
            && self.said == other.said
    }

    /// Returns the metadata, or `None` if it is empty.
    pub fn metadata(&self) -> Option<&ListingMetadata> {
        #[cfg(test)]
        ACCESSES.set(ACCESSES.get() + 1);
        self.said.as_deref()
    }

    /// Returns the soft delete, if the secret is soft-deleted.
    pub fn deletion(&self) -> Option<SoftDelete> {
        self.metadata()?.deletion
    }

    /// When a caller last changed anything but the versions, in state time milliseconds.
    pub fn updated_ms(&self) -> u64 {
        let said = self.metadata();
        let deleted_ms = said.and_then(|said| Some(said.deletion?.since_ms));
        deleted_ms.unwrap_or_else(|| said.map_or(0, |said| said.changed_ms).max(self.made_ms))
    }

    /// Splits the name into its folder, which is empty or ends in `/`, and its last segment.
    pub fn path(&self) -> (&str, &str) {
        #[cfg(test)]
        ACCESSES.set(ACCESSES.get() + 1);
        let name = self.name.as_str();
        let slash = name.bytes().rposition(|byte| byte == b'/');
        name.split_at(slash.map_or(0, |slash| slash + 1))
    }

    /// Returns the cached summary of the versions, if any.
    pub fn cached_versions(&self) -> Option<CachedVersions> {
        self.lock().as_deref().cloned()
    }

    /// Caches a summary of the versions, unless a newer one is cached.
    pub fn cache_versions(&self, seen: &CachedVersions) {
        let mut noted = self.lock();
        if noted.as_ref().is_none_or(|noted| noted.entries <= seen.entries) {
            *noted = Some(seen.clone().into());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Box<CachedVersions>>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `metadata`")]
    pub fn said(&self) -> Option<&ListingMetadata> {
        self.metadata()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `cached_versions`")]
    pub fn seen(&self) -> Option<CachedVersions> {
        self.cached_versions()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `cache_versions`")]
    pub fn note(&self, seen: &CachedVersions) {
        self.cache_versions(seen)
    }
}

impl ListingMetadata {
    /// Whether new versions expire by default, by time or by number of reads.
    pub fn is_ephemeral(&self) -> bool {
        self.settings.default_lifetime_ms.is_some() || self.settings.default_disclosures.is_some()
    }
}
