//! The stored form of history (rule 22). Since state machine version 15.

use super::{Ciphertext, NameKey, SecretId, Version};
use crate::command::VersionChange;
use serde::{Deserialize, Serialize};

/// A keyed digest by which history finds the records of one change or one object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct HistoryTag(pub [u8; 8]);

/// What the API layer adds to a step's history.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HistoryNote {
    /// The change that the step belongs to.
    pub change: HistoryTag,
    /// The object, if it is configuration.
    pub object: Option<HistoryTag>,
    /// The change's title, and the object before and after the step.
    pub content: Ciphertext,
}

/// One step that changed a secret or a configuration record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HistoryRecord {
    /// A copy of its audit entry's commitment.
    #[serde(with = "serde_bytes")]
    pub commitment: [u8; 32],
    /// A copy of its audit entry's details, which name the author. History outlasts the audit log.
    pub details: Ciphertext,
    pub note: Option<HistoryNote>,
    /// `None` for configuration.
    pub secret: Option<SecretChange>,
}

/// What apply did to a secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecretChange {
    pub id: SecretId,
    /// Its name key before the step.
    pub name_key: NameKey,
    pub kind: SecretChangeKind,
    /// Whether the step created it.
    pub is_new: bool,
    /// The versions that were added or changed.
    pub versions: Vec<Version>,
    pub active_before: Option<Version>,
    pub active_after: Option<Version>,
}

/// The variants' order is part of the format: only append.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SecretChangeKind {
    Create,
    Put,
    Activate,
    Versions(VersionChange),
    ScheduleDeletion,
    Restore,
    Destroy,
    /// With the new name key and the encrypted new name.
    Move {
        to: NameKey,
        name: Ciphertext,
    },
    Configure,
}

/// How much history is retained.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HistoryLimits {
    pub keep_ms: u64,
    /// Secrets and configuration each have this much, so that busy secrets do not displace an old policy.
    pub limit_bytes: u64,
}

impl Default for HistoryLimits {
    /// Apply uses these until an operator sets others, so only a new state machine version can change them.
    fn default() -> Self {
        Self {
            keep_ms: 400 * 24 * 60 * 60 * 1000,
            limit_bytes: 512 * 1024 * 1024,
        }
    }
}
