//! A secret: an id that never changes, what is said of it, and which of its versions is active.

use super::{EndAction, NumberRanges, Place, Sealed, Version};
use serde::{Deserialize, Serialize};

/// Rules that a secret sets for its versions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SecretSettings {
    /// So many of the highest numbers are kept, and the active version; others are destroyed by a put. `None`: no limit.
    /// Before rules 7 only versions with a value counted.
    pub keep_versions: Option<u32>,
    /// Whether a put must name the version that it follows.
    pub check_and_set_required: bool,
    /// Lifetime in milliseconds of versions that set none.
    pub default_lifetime_ms: Option<u64>,
    /// Number of disclosures of versions that set none.
    pub default_disclosures: Option<u32>,
    /// What the end of either does.
    pub default_on_end: EndAction,
    /// A protected secret cannot be deleted, nor can the last of its versions. Before rules 7 those could.
    pub protected: bool,
}

/// A deletion of the whole secret that can be undone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Deletion {
    /// The place that it left.
    pub place: Place,
    /// State time in milliseconds of the deletion.
    pub deleted_ms: u64,
    /// State time in milliseconds until which it can be restored.
    pub until_ms: u64,
}

/// Everything about a secret but its versions. What edges keep of it stands first, up to its settings: by these bytes
/// apply sees whether they have to hear of a change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecretRecord {
    /// Where it lies; `None` while it is deleted recoverably.
    pub place: Option<Place>,
    /// Its name (namespace, store and name), sealed, for the edges' indexes.
    pub name: Sealed,
    /// Sealed metadata.
    pub metadata: Option<Sealed>,
    /// Rules for its versions.
    pub settings: SecretSettings,
    /// State time in milliseconds when it was made.
    pub made_ms: u64,
    /// State time in milliseconds of its last change.
    pub changed_ms: u64,
    /// The active version.
    pub active: Option<Version>,
    /// Every number that it ever used.
    pub used: NumberRanges,
    /// Counts every change.
    pub revision: u64,
    /// Counts only the steps that write sealed bytes (rule 11 of docs/architecture.md): 1 after the step that
    /// makes the secret, whether `Create` or `Put`, and one more after each later such step.
    pub sealed_revision: u64,
    /// Set while it is deleted recoverably.
    pub deleted: Option<Deletion>,
}

/// What the own row of a secret says, though puts changed the secret since.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecretDescription {
    /// See [`SecretRecord`], as for the others.
    pub place: Option<Place>,
    pub name: Sealed,
    pub metadata: Option<Sealed>,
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
