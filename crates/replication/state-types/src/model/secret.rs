//! The stored record of a secret: its encrypted name and metadata, its settings and its active version.

use super::{Ciphertext, EndAction, NameKey, NumberRanges, Version};
use conclave_raft::codec::{self, CodecError};
use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};

/// A secret's settings for its versions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SecretSettings {
    /// Retain this many of the highest numbers, plus the active version; a put destroys the others. `None`:
    /// no limit. Before state machine version 7, only versions with a value count.
    pub keep_versions: Option<u32>,
    /// Whether a put must name the version that it follows.
    pub check_and_set_required: bool,
    /// Default TTL of new versions.
    pub default_lifetime_ms: Option<u64>,
    /// Default read limit of new versions.
    pub default_disclosures: Option<u32>,
    /// Default action on expiry or after the last read.
    pub default_on_end: EndAction,
    /// A protected secret cannot be deleted. From state machine version 7, neither can its last version.
    pub protected: bool,
}

/// The soft deletion of a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Deletion {
    /// The secret's former name key.
    pub place: NameKey,
    /// Deletion time, in state time.
    pub deleted_ms: u64,
    /// The state time until which the secret can be restored.
    pub until_ms: u64,
}

/// A secret without its versions. The fields that the API layer caches come first, up to `settings`: apply
/// compares those bytes to decide whether to send a change notification.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecretRecord {
    /// The name key; `None` while the secret is soft-deleted.
    pub place: Option<NameKey>,
    /// The encrypted namespace, store and name, for the API layer's name index.
    pub name: Ciphertext,
    /// The encrypted metadata.
    pub metadata: Option<Ciphertext>,
    /// The settings for the secret's versions.
    pub settings: SecretSettings,
    /// Creation time, in state time.
    pub made_ms: u64,
    /// Time of the last change, in state time.
    pub changed_ms: u64,
    /// The active version.
    pub active: Option<Version>,
    /// Every version number that the secret ever used.
    pub used: NumberRanges,
    /// Incremented by every change.
    pub revision: u64,
    /// Incremented only by steps that write a ciphertext (rule 11 of docs/dev/rules.md). It is 1 after the
    /// `Create` or `Put` that creates the secret.
    pub sealed_revision: u64,
    /// Set while the secret is soft-deleted.
    pub deleted: Option<Deletion>,
}

impl SecretRecord {
    /// The name key in an encoded record, and the length of the fields that the API layer caches. Copies no
    /// ciphertext, because apply calls it for most puts.
    pub fn cached_prefix(row: &[u8]) -> Result<(Option<NameKey>, usize), CodecError> {
        /// The fields of a [`Ciphertext`].
        type Skipped = (u32, SkippedBytes, SkippedBytes, SkippedBytes);
        let ((name_key, ..), length) =
            codec::decode_prefix::<(Option<NameKey>, Skipped, Option<Skipped>, SecretSettings)>(row)?;
        Ok((name_key, length))
    }
}

/// Decodes a byte string without keeping it.
struct SkippedBytes;

impl<'de> Deserialize<'de> for SkippedBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(IgnoredAny).map(|_| Self)
    }
}

/// The fields of a secret that are always current in its own row, so that reading them needs no second
/// lookup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecretDescription {
    /// This and the other fields are those of [`SecretRecord`].
    pub place: Option<NameKey>,
    pub name: Ciphertext,
    pub metadata: Option<Ciphertext>,
    pub settings: SecretSettings,
    pub made_ms: u64,
    pub active: Option<Version>,
    pub deleted: Option<Deletion>,
}

impl From<SecretRecord> for SecretDescription {
    fn from(record: SecretRecord) -> Self {
        Self {
            place: record.place,
            name: record.name,
            metadata: record.metadata,
            settings: record.settings,
            made_ms: record.made_ms,
            active: record.active,
            deleted: record.deleted,
        }
    }
}
