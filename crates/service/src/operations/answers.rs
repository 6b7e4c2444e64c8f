//! What operations answer. Values are [`Plaintext`], everything else is metadata.

use conclave_catalog::metadata::{Removal, SecretMetadata, VersionMetadata};
use conclave_cluster::{
    command::{SecretView, VersionView},
    model::{EndAction, SecretId, SecretSettings, Version, VersionState},
};
use conclave_types::{name::FullName, plaintext::Plaintext};

/// What is said of a secret. Not to be logged.
#[derive(Clone)]
pub struct SecretFacts {
    /// Its id, which never changes.
    pub secret: SecretId,
    /// The name that it has, or had when it was deleted.
    pub name: FullName,
    /// The active version, also while that is deleted, expired or destroyed.
    pub active: Option<Version>,
    /// The highest number that it ever used.
    pub highest: Option<Version>,
    /// State time in milliseconds when it was made.
    pub made_ms: u64,
    /// State time in milliseconds of its last change.
    pub changed_ms: u64,
    /// Counts its changes.
    pub revision: u64,
    /// Set while it is deleted recoverably.
    pub deletion: Option<Removal>,
    /// Rules for its versions.
    pub settings: SecretSettings,
    /// What callers say of it; nothing where this one may not see that.
    pub metadata: SecretMetadata,
}

/// What is said of a version. Not to be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct VersionFacts {
    /// Its number.
    pub version: Version,
    /// What it is able to do now.
    pub state: VersionState,
    /// State time in milliseconds when it was made.
    pub made_ms: u64,
    /// State time in milliseconds of its last change.
    pub changed_ms: u64,
    /// State time in milliseconds from which its value is hidden, be it past or to come. `None`: nothing hides it.
    pub hidden_ms: Option<u64>,
    /// State time in milliseconds at which its lifetime ends, or ended.
    pub expires_ms: Option<u64>,
    /// Disclosures left, where they are counted.
    pub disclosures_left: Option<u32>,
    /// What the end of either does.
    pub on_end: EndAction,
    /// Why its value cannot be had, where that is so.
    pub unavailable: Option<Unavailable>,
    /// What callers say of it; nothing where this one may not see that.
    pub metadata: VersionMetadata,
}

/// Why a version's value cannot be had.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unavailable {
    /// It is disabled.
    Disabled,
    /// It is deleted, and can be restored until this state time in milliseconds (`None`: without limit).
    Deleted {
        /// Until when.
        until_ms: Option<u64>,
    },
    /// Its lifetime ended at this state time in milliseconds.
    Expired {
        /// When.
        since_ms: u64,
    },
    /// It was disclosed as often as it may be.
    UsedUp,
    /// It is destroyed.
    Destroyed,
}

/// The state of a version that somebody deleted. An end by time leaves another: so its time is known however much later its
/// lifetime would have ended.
pub(super) const BY_HAND: VersionState = VersionState::Deleted {
    until_ms: Some(u64::MAX),
};

/// A version, with its value where that may be had.
pub struct Fetched {
    /// Its secret.
    pub secret: SecretFacts,
    /// The version.
    pub version: VersionFacts,
    /// Its value; `None` while it is disabled, deleted or expired, and once it is destroyed or used up.
    pub value: Option<Plaintext>,
}

/// A secret with all its versions.
pub struct Seen {
    /// The secret.
    pub secret: SecretFacts,
    /// Its versions, in order. Destroyed ones may be missing.
    pub versions: Vec<VersionFacts>,
    /// The version that was changed just before, where it was one.
    pub changed: Option<Version>,
}

impl Seen {
    /// How many versions still have a value, whatever state they are in.
    pub fn version_count(&self) -> usize {
        let has_value = |version: &&VersionFacts| version.state != VersionState::Destroyed;
        self.versions.iter().filter(has_value).count()
    }
}

/// What a write did.
pub struct Written {
    /// The version that has the value now.
    pub version: VersionFacts,
    /// Its secret, just after.
    pub secret: SecretFacts,
    /// Whether it was stored; false where the value was there already.
    pub stored: bool,
}

/// A disclosed value.
pub struct SecretValue {
    /// Its number.
    pub version: Version,
    /// Whether it is the active one.
    pub active: bool,
    /// State time in milliseconds when it was made.
    pub made_ms: u64,
    /// State time in milliseconds from which it is hidden.
    pub expires_ms: Option<u64>,
    /// The value.
    pub value: Plaintext,
}

/// The answer to a poll.
pub enum Polled {
    /// The caller has the active version already. Nothing was disclosed or recorded.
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
    /// State time in milliseconds when it was made.
    pub made_ms: u64,
    /// State time in milliseconds of its last change.
    pub changed_ms: u64,
    /// Its versions that have a row, in order. Destroyed ones may be missing.
    pub versions: Vec<VersionView>,
}

/// What a put did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PutVersion {
    /// The version that has the value now.
    pub version: Version,
    /// Whether it was stored; false when the value was already there.
    pub stored: bool,
    /// Whether it is the active one.
    pub active: bool,
}

impl SecretFacts {
    /// From what the cluster shows of a secret, and what callers say of it.
    pub(super) fn new(name: &FullName, view: &SecretView, metadata: SecretMetadata) -> Self {
        Self {
            secret: view.secret,
            name: name.clone(),
            active: view.active,
            highest: view.used.highest(),
            made_ms: view.made_ms,
            changed_ms: view.changed_ms,
            revision: view.revision,
            // Nothing changes one that is deleted.
            deletion: view.restorable_until_ms.map(|until_ms| Removal {
                since_ms: view.changed_ms,
                until_ms,
            }),
            settings: view.settings.clone(),
            metadata,
        }
    }

    /// Of one that was destroyed at once after a change at a state time in milliseconds.
    pub(super) fn gone(name: &FullName, secret: SecretId, highest: Option<Version>, time_ms: u64) -> Self {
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

    /// State time in milliseconds when a caller last changed what is said of the secret, or its name, or deleted it. New
    /// versions leave it.
    pub fn updated_ms(&self) -> u64 {
        match self.deletion {
            Some(deletion) => deletion.since_ms,
            None => self.made_ms.max(self.metadata.changed_ms),
        }
    }
}

impl VersionFacts {
    /// State time in milliseconds when a caller last changed what is said of it, or its limits. Its state changes without
    /// that.
    pub fn updated_ms(&self) -> u64 {
        self.made_ms.max(self.metadata.changed_ms)
    }

    /// Of one that was destroyed at once after it was written at a state time in milliseconds.
    pub(super) fn gone(version: Version, time_ms: u64) -> Self {
        Self {
            version,
            state: VersionState::Destroyed,
            made_ms: time_ms,
            changed_ms: time_ms,
            hidden_ms: Some(time_ms),
            expires_ms: None,
            disclosures_left: None,
            on_end: EndAction::default(),
            unavailable: Some(Unavailable::Destroyed),
            metadata: VersionMetadata::default(),
        }
    }

    /// From what the cluster shows of a version at a state time in milliseconds, and what callers say of it.
    pub(super) fn new(view: &VersionView, metadata: VersionMetadata, now_ms: u64) -> Self {
        let ended_ms = view.expires_ms.filter(|&expires_ms| expires_ms <= now_ms);
        Self {
            version: view.version,
            state: view.state,
            made_ms: view.made_ms,
            changed_ms: view.changed_ms,
            hidden_ms: match view.state {
                VersionState::Enabled => view.expires_ms,
                state if state == BY_HAND => Some(view.changed_ms),
                // By its lifetime's end, or else by somebody.
                _ => Some(ended_ms.unwrap_or(view.changed_ms)),
            },
            expires_ms: view.expires_ms,
            disclosures_left: view.disclosures_left,
            on_end: view.on_end,
            unavailable: Unavailable::of(view, now_ms),
            metadata,
        }
    }
}

impl Unavailable {
    fn of(view: &VersionView, now_ms: u64) -> Option<Self> {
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
    /// From what the cluster shows of a secret.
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
            .filter(|&active| info.held_versions().any(|held| held == active));
        Self { active, ..info }
    }

    /// The numbers that still have a value: neither deleted nor destroyed, in order. This is what
    /// setec calls the available versions.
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
        <Polled as Marker<_>>::has_none();
    }
}
