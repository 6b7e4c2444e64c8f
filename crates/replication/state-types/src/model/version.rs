//! The stored record and the states of a secret's version.

use super::{Ciphertext, ValueDigest};
use serde::{Deserialize, Serialize};

/// The state of a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum VersionState {
    /// The value can be read.
    Enabled,
    /// The value cannot be read until the version is enabled again.
    Disabled,
    /// Soft-deleted, and recoverable until the given state time (`None`: indefinitely).
    Deleted { until_ms: Option<u64> },
    /// The value and its digest are gone.
    Destroyed,
    /// Like [`Self::Deleted`], for a version that was disabled before. Since state machine version 7.
    DeletedDisabled { until_ms: Option<u64> },
}

/// What happens to a version when it expires or its last read is used up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum EndAction {
    /// It becomes disabled.
    #[default]
    Disable,
    /// It becomes soft-deleted, recoverable indefinitely.
    Delete,
    /// It is destroyed after its last read. Expiry only hides it (rule 3 of docs/dev/rules.md).
    Destroy,
    /// It becomes soft-deleted, recoverable for this long. Since state machine version 7.
    DeleteFor { recoverable_ms: u64 },
}

/// A version without its value, which has its own row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionRecord {
    /// The stored state. [`Self::state_at`] adds the effect of an expiry.
    pub state: VersionState,
    /// Creation time, in state time.
    pub made_ms: u64,
    /// Time of the last change, in state time.
    pub changed_ms: u64,
    /// Expiry, in state time.
    pub expires_ms: Option<u64>,
    /// Reads left; `None`: unlimited.
    pub disclosures_left: Option<u32>,
    /// What happens on expiry or after the last read.
    pub on_end: EndAction,
    /// The encrypted metadata.
    pub metadata: Option<Ciphertext>,
    /// The secret's `sealed_revision` when the value was last encrypted. It is part of the associated data of
    /// authorization records.
    pub sealed_revision: u64,
    /// The value's digest; `None` once destroyed.
    pub digest: Option<ValueDigest>,
}

impl VersionRecord {
    /// Whether the value can be read at the given state time.
    pub fn is_available(&self, now_ms: u64) -> bool {
        self.state == VersionState::Enabled && !self.has_ended(now_ms)
    }

    /// Whether the value can be read any number of times, until a command changes the version.
    pub fn is_available_without_limits(&self) -> bool {
        self.state == VersionState::Enabled && self.expires_ms.is_none() && self.disclosures_left.is_none()
    }

    /// Whether it still has a value.
    pub fn has_value(&self) -> bool {
        self.state != VersionState::Destroyed
    }

    /// The state at the given state time, including the effect of an expiry or the last read. Expiry never
    /// destroys, so [`EndAction::Destroy`] shows as deleted.
    pub fn state_at(&self, now_ms: u64) -> VersionState {
        if self.state != VersionState::Enabled || self.is_available(now_ms) {
            return self.state;
        }
        match self.on_end {
            EndAction::Disable => VersionState::Disabled,
            EndAction::Delete | EndAction::Destroy => VersionState::Deleted { until_ms: None },
            EndAction::DeleteFor { recoverable_ms } => VersionState::Deleted {
                until_ms: Some(self.ended_ms().saturating_add(recoverable_ms)),
            },
        }
    }

    /// Whether the version is expired or has no reads left.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.disclosures_left == Some(0) || self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }

    /// When an enabled version expired or was used up. Never earlier than the change that set the limit.
    fn ended_ms(&self) -> u64 {
        match self.expires_ms {
            Some(expires_ms) if self.disclosures_left != Some(0) => expires_ms.max(self.changed_ms),
            _ => self.changed_ms,
        }
    }
}
