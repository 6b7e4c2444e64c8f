//! The options of a write. Each API chooses the [`WriteRules`] that match its semantics.

use crate::error::OperationError;
use conclave_catalog::metadata::{SecretMetadata, VersionMetadata};
use conclave_cluster::{
    command::{Activation, NumberChoice, Precondition, SameValue},
    model::{EndAction, NameKey, Version},
};
use conclave_types::plaintext::Plaintext;

/// The value to write.
pub enum NewValue<'a> {
    /// This value.
    Value(Plaintext),
    /// A function of the active version's value, which must exist and does not leave the node. It is called
    /// again if another version becomes active concurrently.
    Of(&'a (dyn Fn(Plaintext) -> Result<Plaintext, OperationError> + Send + Sync)),
}

/// A new version and its metadata.
pub struct NewVersion<'a> {
    /// Its value.
    pub value: NewValue<'a>,
    /// Its user-defined metadata.
    pub metadata: VersionMetadata,
    /// Inspects the secret's metadata, and may reject the write or change the metadata in the same command.
    /// It is called again after a conflict. The metadata does not reach the caller.
    pub about: Option<&'a MetadataHook<'a>>,
    /// Sets the secret's initial metadata, only if this write creates the secret. An owner is set here, because permission
    /// to write one field of an existing secret must not be enough to own it and read the rest.
    pub on_creation: Option<&'a MetadataHook<'a>>,
}

/// Inspects a secret's metadata and may change it.
pub type MetadataHook<'a> = dyn Fn(&mut SecretMetadata) -> Result<(), OperationError> + Send + Sync + 'a;

impl<'a> From<NewValue<'a>> for NewVersion<'a> {
    fn from(value: NewValue<'a>) -> Self {
        Self {
            value,
            metadata: VersionMetadata::default(),
            about: None,
            on_creation: None,
        }
    }
}

/// How a value is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteRules {
    /// The new version's number.
    pub number: NumberChoice,
    /// Whether it becomes the active version.
    pub activation: Activation,
    /// What happens if an existing version has the same value.
    pub same_value: SameValue,
    /// Check-and-set: the version that the caller expects to be active.
    pub follows: CasCondition,
    /// Whether the store's settings (`StoreSettings`) always apply. Otherwise they apply only if the
    /// store opted in.
    pub obeys_store: bool,
    /// If the store's settings apply: the default version limit of a secret that this write creates.
    pub keep_versions: Option<u32>,
    /// Whether to disable the previous highest version, if there is one.
    pub disable_previous: bool,
    /// The version's TTL in milliseconds. `None`: the secret's default.
    pub lifetime_ms: Option<u64>,
    /// How often it can be read. `None`: the secret's default.
    pub disclosures: Option<u32>,
    /// What happens when it expires or has no reads left. `None`: the secret's default.
    pub on_end: Option<EndAction>,
}

/// The check-and-set condition on the active version, which counts even if it is deleted or expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CasCondition {
    /// No condition. Rejected if check-and-set is required.
    Anything,
    /// The secret does not exist or has no active version.
    Nothing,
    /// This version is active.
    Version(Version),
}

impl CasCondition {
    /// This condition as a precondition of the command.
    pub fn precondition(self, name_key: NameKey) -> Option<Precondition> {
        let version = match self {
            Self::Anything => return None,
            Self::Nothing => None,
            Self::Version(version) => Some(version),
        };
        Some(Precondition::ActiveIs {
            place: name_key,
            version,
        })
    }

    /// Checks this condition against a known active version.
    pub fn check(self, active: Option<Version>, is_required: bool) -> Result<(), OperationError> {
        match self {
            Self::Anything if is_required => Err(OperationError::CheckAndSetRequired),
            Self::Anything => Ok(()),
            Self::Nothing if active.is_none() => Ok(()),
            Self::Version(version) if active == Some(version) => Ok(()),
            Self::Nothing | Self::Version(_) => Err(OperationError::CheckAndSet),
        }
    }
}

impl WriteRules {
    /// The default version limit of APIs that have one.
    pub const KEEP_VERSIONS: u32 = 10;

    /// The rules of setec's put: only the first version is activated, and a value that the active or the
    /// latest version already has is not stored again.
    pub const fn setec() -> Self {
        Self {
            number: NumberChoice::Next,
            activation: Activation::WhenNoneActive,
            same_value: SameValue::KeepActiveOrLatest,
            follows: CasCondition::Anything,
            obeys_store: false,
            keep_versions: None,
            disable_previous: false,
            lifetime_ms: None,
            disclosures: None,
            on_end: None,
        }
    }

    /// The rules of APIs that always serve the newest version: each write creates and activates one.
    /// `keep_versions` is the default version limit.
    pub const fn activating(keep_versions: Option<u32>) -> Self {
        Self {
            activation: Activation::Always,
            same_value: SameValue::Store,
            obeys_store: true,
            keep_versions,
            ..Self::setec()
        }
    }

    /// The rules for creating a version with a given number.
    pub const fn for_chosen_version(version: Version, activation: Activation) -> Self {
        Self {
            number: NumberChoice::Exactly(version),
            activation,
            same_value: SameValue::Store,
            ..Self::setec()
        }
    }

    /// These rules with a check-and-set condition.
    pub const fn following(self, cas: CasCondition) -> Self {
        Self { follows: cas, ..self }
    }
}
