//! The result types of operations. Secret values are [`Plaintext`]; everything else is metadata.

use conclave_catalog::metadata::{SecretMetadata, SoftDelete, VersionMetadata};
use conclave_cluster::{
    command::{SecretView, VersionView},
    model::{EndAction, SecretId, SecretSettings, Version, VersionState},
};
use conclave_types::{name::FullName, plaintext::Plaintext};

/// A secret's state and metadata. Do not log it.
#[derive(Clone)]
pub struct SecretFacts {
    /// Its ID, which never changes.
    pub secret: SecretId,
    /// The name that it has, or had when it was deleted.
    pub name: FullName,
    /// The active version, even if that is deleted, expired or destroyed.
    pub active: Option<Version>,
    /// The highest version number that it ever used.
    pub highest: Option<Version>,
    /// State time in milliseconds when it was created.
    pub made_ms: u64,
    /// State time in milliseconds of its last change.
    pub changed_ms: u64,
    /// Incremented by every change.
    pub revision: u64,
    /// Set while it is soft-deleted.
    pub deletion: Option<SoftDelete>,
    /// Settings for its versions.
    pub settings: SecretSettings,
    /// Its user-defined metadata. Empty if the caller may not see it.
    pub metadata: SecretMetadata,
}

/// A version's state and metadata. Do not log it.
#[derive(Clone, PartialEq, Eq)]
pub struct VersionFacts {
    /// Its number.
    pub version: Version,
    /// Its current state.
    pub state: VersionState,
    /// State time in milliseconds when it was created.
    pub made_ms: u64,
    /// State time in milliseconds of its last change.
    pub changed_ms: u64,
    /// State time in milliseconds, past or future, from which its value is unavailable. `None`: never.
    pub hidden_ms: Option<u64>,
    /// State time in milliseconds when it expires or expired.
    pub expires_ms: Option<u64>,
    /// Reads left, if they are limited.
    pub disclosures_left: Option<u32>,
    /// What happens when it expires or has no reads left.
    pub on_end: EndAction,
    /// Why its value is unavailable, if it is.
    pub unavailable: Option<UnavailableReason>,
    /// Its user-defined metadata. Empty if the caller may not see it.
    pub metadata: VersionMetadata,
}

/// Why a version's value is unavailable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnavailableReason {
    /// It is disabled.
    Disabled,
    /// It is soft-deleted.
    Deleted {
        /// State time in milliseconds until which it can be restored. `None`: without limit.
        until_ms: Option<u64>,
    },
    /// It has expired.
    Expired {
        /// State time of the expiry in milliseconds.
        since_ms: u64,
    },
    /// It has no reads left.
    UsedUp,
    /// It is destroyed.
    Destroyed,
}

/// The state of a version that a user deleted. Expiry leaves a different state, so the time of the deletion
/// is still known after the version's TTL has passed.
pub const DELETED_BY_USER: VersionState = VersionState::Deleted {
    until_ms: Some(u64::MAX),
};

/// A version, with its value if that is available.
pub struct FetchedVersion {
    /// Its secret.
    pub secret: SecretFacts,
    /// The version.
    pub version: VersionFacts,
    /// Its value; `None` while it is disabled, deleted or expired, and once it is destroyed or used up.
    pub value: Option<Plaintext>,
}

/// A secret with all its versions.
pub struct SecretDetails {
    /// The secret's state and metadata.
    pub secret: SecretFacts,
    /// Its versions, in order. Destroyed ones may be missing.
    pub versions: Vec<VersionFacts>,
    /// The version that the request changed, if it changed exactly one.
    pub changed: Option<Version>,
}

impl SecretDetails {
    /// How many versions still have a value, whatever state they are in.
    pub fn version_count(&self) -> usize {
        let has_value = |version: &&VersionFacts| version.state != VersionState::Destroyed;
        self.versions.iter().filter(has_value).count()
    }
}

/// The result of a write.
pub struct WriteResult {
    /// The version that has the value.
    pub version: VersionFacts,
    /// The secret just after the write.
    pub secret: SecretFacts,
    /// False if an existing version already had the value.
    pub stored: bool,
}

/// A secret value that was read.
pub struct SecretValue {
    /// Its version number.
    pub version: Version,
    /// Whether that is the active version.
    pub active: bool,
    /// State time in milliseconds when it was created.
    pub made_ms: u64,
    /// State time in milliseconds when it expires.
    pub expires_ms: Option<u64>,
    /// The reads left after this one, if they are limited.
    pub reads_left: Option<u32>,
    /// The value.
    pub value: Plaintext,
}

/// The result of a poll.
pub enum PollResult {
    /// The caller already has the active version. No value was read and nothing was audited.
    NotModified,
    /// Another version is active, or the caller's is no longer available.
    Changed(SecretValue),
}

/// A secret's metadata.
pub struct SecretInfo {
    /// Its name.
    pub name: FullName,
    /// The active version, unless that is deleted.
    pub active: Option<Version>,
    /// State time in milliseconds when it was created.
    pub made_ms: u64,
    /// State time in milliseconds of its last change.
    pub changed_ms: u64,
    /// Its versions that have a row, in order. Destroyed ones may be missing.
    pub versions: Vec<VersionView>,
}

/// The result of a put.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PutVersion {
    /// The version that has the value.
    pub version: Version,
    /// False if an existing version already had the value.
    pub stored: bool,
    /// Whether that is the active version.
    pub active: bool,
}

impl SecretFacts {
    /// Combines the state machine's view of a secret with its decrypted metadata.
    pub fn new(name: &FullName, view: &SecretView, metadata: SecretMetadata) -> Self {
        Self {
            secret: view.secret,
            name: name.clone(),
            active: view.active,
            highest: view.used.highest(),
            made_ms: view.made_ms,
            changed_ms: view.changed_ms,
            revision: view.revision,
            // A deleted secret cannot change, so its last change is the deletion.
            deletion: view.restorable_until_ms.map(|until_ms| SoftDelete {
                since_ms: view.changed_ms,
                until_ms,
            }),
            settings: view.settings.clone(),
            metadata,
        }
    }

    /// A placeholder for a secret that was destroyed right after a change at `time_ms`.
    pub fn destroyed(name: &FullName, secret: SecretId, highest: Option<Version>, time_ms: u64) -> Self {
        Self {
            secret,
            name: name.clone(),
            active: None,
            highest,
            made_ms: time_ms,
            changed_ms: time_ms,
            revision: 0,
            deletion: None,
            settings: SecretSettings::default(),
            metadata: SecretMetadata::default(),
        }
    }

    /// State time in milliseconds when a caller last changed the secret's metadata or name, or deleted it.
    /// New versions do not affect it.
    pub fn updated_ms(&self) -> u64 {
        match self.deletion {
            Some(deletion) => deletion.since_ms,
            None => self.made_ms.max(self.metadata.changed_ms),
        }
    }
}

impl VersionFacts {
    /// State time in milliseconds when a caller last changed the version's metadata or limits. State changes
    /// do not affect it.
    pub fn updated_ms(&self) -> u64 {
        self.made_ms.max(self.metadata.changed_ms)
    }

    /// A placeholder for a version that was destroyed right after it was written at `time_ms`.
    pub fn destroyed(version: Version, time_ms: u64) -> Self {
        Self {
            version,
            state: VersionState::Destroyed,
            made_ms: time_ms,
            changed_ms: time_ms,
            hidden_ms: Some(time_ms),
            expires_ms: None,
            disclosures_left: None,
            on_end: EndAction::default(),
            unavailable: Some(UnavailableReason::Destroyed),
            metadata: VersionMetadata::default(),
        }
    }

    /// Combines the state machine's view of a version at `now_ms` with its decrypted metadata.
    pub fn new(view: &VersionView, metadata: VersionMetadata, now_ms: u64) -> Self {
        let ended_ms = view.expires_ms.filter(|&expires_ms| expires_ms <= now_ms);
        Self {
            version: view.version,
            state: view.state,
            made_ms: view.made_ms,
            changed_ms: view.changed_ms,
            hidden_ms: match view.state {
                VersionState::Enabled => view.expires_ms,
                state if state == DELETED_BY_USER => Some(view.changed_ms),
                // It expired, or else a user changed its state.
                _ => Some(ended_ms.unwrap_or(view.changed_ms)),
            },
            expires_ms: view.expires_ms,
            disclosures_left: view.disclosures_left,
            on_end: view.on_end,
            unavailable: UnavailableReason::from_view(view, now_ms),
            metadata,
        }
    }
}

impl UnavailableReason {
    fn from_view(view: &VersionView, now_ms: u64) -> Option<Self> {
        let ended_ms = view.expires_ms.filter(|&expires_ms| expires_ms <= now_ms);
        Some(match (view.state, ended_ms) {
            (VersionState::Enabled, _) => return None,
            (VersionState::Destroyed, _) => Self::Destroyed,
            _ if view.disclosures_left == Some(0) => Self::UsedUp,
            (_, Some(since_ms)) => Self::Expired { since_ms },
            (VersionState::Disabled, None) => Self::Disabled,
            (VersionState::Deleted { until_ms } | VersionState::DeletedDisabled { until_ms }, None) => {
                Self::Deleted { until_ms }
            }
        })
    }
}

impl SecretInfo {
    /// Converts the state machine's view of a secret.
    pub fn new(name: FullName, view: SecretView) -> Self {
        let info = Self {
            name,
            active: view.active,
            made_ms: view.made_ms,
            changed_ms: view.changed_ms,
            versions: view.versions,
        };
        let active = info
            .active
            .filter(|&active| info.held_versions().any(|version| version == active));
        Self { active, ..info }
    }

    /// The versions that are neither deleted nor destroyed, in order. Setec calls these the available
    /// versions.
    pub fn held_versions(&self) -> impl Iterator<Item = Version> + '_ {
        self.versions
            .iter()
            .filter(|version| matches!(version.state, VersionState::Enabled | VersionState::Disabled))
            .map(|version| version.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If one of the types implements one of the traits, `Marker` is ambiguous and this does not compile.
    #[test]
    fn values_cannot_be_printed_serialized_or_cloned() {
        trait Marker<Which> {
            fn has_none() {}
        }
        impl<T: ?Sized> Marker<()> for T {}
        impl<T: ?Sized + std::fmt::Debug> Marker<u8> for T {}
        impl<T: ?Sized + serde::Serialize> Marker<u16> for T {}
        impl<T: Clone> Marker<u32> for T {}
        <SecretValue as Marker<_>>::has_none();
        <PollResult as Marker<_>>::has_none();
    }
}
