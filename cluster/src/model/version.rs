//! One version of a secret.

use super::{Sealed, ValueDigest};
use serde::{Deserialize, Serialize};

/// What a version is able to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum VersionState {
    /// Its value can be disclosed.
    Enabled,
    /// Its value cannot be disclosed until it is enabled again.
    Disabled,
    /// Deleted, recoverable until the given state time in milliseconds (`None`: without limit).
    Deleted { until_ms: Option<u64> },
    /// Its value and its digest are gone.
    Destroyed,
    /// As [`Self::Deleted`], and it was disabled before. Unknown before rules 7.
    DeletedDisabled { until_ms: Option<u64> },
}

/// What happens to a version when its lifetime ends or its last disclosure is used up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum EndAction {
    /// It becomes disabled.
    #[default]
    Disable,
    /// It becomes deleted, recoverable without limit.
    Delete,
    /// It is destroyed. Only the last disclosure destroys; expiry hides and never destroys
    /// irrecoverably by itself (rule 3 of docs/architecture.md).
    Destroy,
    /// It becomes deleted, recoverable for so many milliseconds from then on. Unknown before rules 7.
    DeleteFor { recoverable_ms: u64 },
}

/// Everything about a version but its value, which lies in a row of its own.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionRecord {
    /// What it is able to do.
    pub state: VersionState,
    /// State time in milliseconds when it was made.
    pub made_ms: u64,
    /// State time in milliseconds of its last change.
    pub changed_ms: u64,
    /// State time in milliseconds from which it is hidden.
    pub expires_ms: Option<u64>,
    /// Disclosures left, when limited.
    pub disclosures_left: Option<u32>,
    /// What either's end does.
    pub on_end: EndAction,
    /// Sealed metadata.
    pub metadata: Option<Sealed>,
    /// Sealed bytes' revision of the secret when its value was last sealed (part of the associated
    /// data in stores that decide rights).
    pub sealed_revision: u64,
    /// The value's digest; `None` once destroyed.
    pub digest: Option<ValueDigest>,
}

impl VersionRecord {
    /// Whether its value may be disclosed at the given state time.
    pub fn is_available(&self, now_ms: u64) -> bool {
        self.state == VersionState::Enabled && !self.has_ended(now_ms)
    }

    /// Whether it still has a value.
    pub fn has_value(&self) -> bool {
        self.state != VersionState::Destroyed
    }

    /// What it is able to do at the given state time: where its lifetime or its disclosures have
    /// ended, what that end did. An end by time hides and never destroys, so that one that would
    /// destroy shows as deleted.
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

    /// Whether its lifetime or its disclosures have ended.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.disclosures_left == Some(0) || self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }

    /// When it ended, of an enabled version that did: not before somebody gave it that end.
    fn ended_ms(&self) -> u64 {
        match self.expires_ms {
            Some(expires_ms) if self.disclosures_left != Some(0) => expires_ms.max(self.changed_ms),
            _ => self.changed_ms,
        }
    }
}
