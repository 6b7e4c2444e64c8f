//! One secret's entry in the name index, as it is added and as queries return it. The index stores it in a
//! [packed form](super::table).

use super::VersionRanges;
use crate::metadata::SoftDelete;
use conclave_cluster::model::{SecretId, SecretSettings};
use conclave_types::name::{SecretName, StorePath};
use std::sync::Arc;

/// An indexed secret.
pub struct Entry {
    /// The secret's ID.
    pub secret: SecretId,
    /// The store that holds the secret, or held it before its soft delete.
    pub store: Arc<StorePath>,
    /// The name within the store.
    pub name: SecretName,
    /// The creation time in state time, in milliseconds.
    pub made_ms: u64,
    /// `None` if the metadata is empty.
    pub metadata: Option<Arc<ListingMetadata>>,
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

impl Entry {
    /// Creates an entry.
    pub fn new(
        secret: SecretId,
        store: Arc<StorePath>,
        name: SecretName,
        created_ms: u64,
        metadata: ListingMetadata,
    ) -> Self {
        Self {
            secret,
            store,
            name,
            made_ms: created_ms,
            metadata: (metadata != ListingMetadata::default()).then(|| Arc::new(metadata)),
        }
    }

    /// Returns the metadata, or `None` if it is empty.
    pub fn metadata(&self) -> Option<&ListingMetadata> {
        self.metadata.as_deref()
    }

    /// Returns the soft delete, if the secret is soft-deleted.
    pub fn deletion(&self) -> Option<SoftDelete> {
        self.metadata()?.deletion
    }

    /// When a caller last changed anything but the versions, in state time milliseconds.
    pub fn updated_ms(&self) -> u64 {
        updated_ms(self.made_ms, self.metadata())
    }
}

/// The time of a secret's soft delete, otherwise of the last change of its metadata or name, otherwise of its
/// creation.
pub(super) fn updated_ms(created_ms: u64, metadata: Option<&ListingMetadata>) -> u64 {
    let deleted_ms = metadata.and_then(|metadata| Some(metadata.deletion?.since_ms));
    deleted_ms.unwrap_or_else(|| metadata.map_or(0, |metadata| metadata.changed_ms).max(created_ms))
}

impl ListingMetadata {
    /// Whether new versions expire by default, by time or by number of reads.
    pub fn is_ephemeral(&self) -> bool {
        self.settings.default_lifetime_ms.is_some() || self.settings.default_disclosures.is_some()
    }
}
