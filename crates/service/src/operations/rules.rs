//! What tells one kind of write from another. Each dialect has one such set of rules.

use super::OperationError;
use conclave_catalog::metadata::{SecretMetadata, VersionMetadata};
use conclave_cluster::{
    command::{Activation, NumberChoice, SameValue},
    model::{EndAction, Version},
};
use conclave_types::plaintext::Plaintext;

/// What is written.
pub enum New<'a> {
    /// This.
    Value(Plaintext),
    /// What the caller makes of the active version's value, of which nothing leaves the node. The secret has to have one.
    /// It is asked again where another version became active meanwhile.
    Of(&'a (dyn Fn(Plaintext) -> Result<Plaintext, OperationError> + Send + Sync)),
}

/// A version that is written, with what is said of it.
pub struct NewVersion<'a> {
    /// Its value.
    pub value: New<'a>,
    /// What is said of it.
    pub metadata: VersionMetadata,
    /// Looks at what is said of its secret, of which nothing leaves, and may refuse the write or change it: that is written
    /// in the same command. It is asked again where somebody else changed the secret meanwhile.
    pub about: Option<&'a AboutSecret<'a>>,
    /// Sets the secret's initial metadata, only if this write creates the secret. An owner is set here, because permission
    /// to write one field of an existing secret must not be enough to own it and read the rest.
    pub on_creation: Option<&'a AboutSecret<'a>>,
}

/// Looks at what is said of a secret, and may change it.
pub type AboutSecret<'a> = dyn Fn(&mut SecretMetadata) -> Result<(), OperationError> + Send + Sync + 'a;

impl<'a> From<New<'a>> for NewVersion<'a> {
    fn from(value: New<'a>) -> Self {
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
pub struct Rules {
    /// The new version's number.
    pub number: NumberChoice,
    /// Whether it becomes the active one.
    pub activation: Activation,
    /// What happens to a value that is there already.
    pub same_value: SameValue,
    /// Check-and-set: which version the caller takes for the active one.
    pub follows: Follows,
    /// Whether what the store sets for its secrets always applies ([`super::StoreSettings`]). Otherwise it applies only
    /// if the store opted in.
    pub obeys_store: bool,
    /// With that: how many versions a secret keeps that such a write makes, where nobody says it.
    pub keep_versions: Option<u32>,
    /// Whether the version with the highest number until now is disabled, if there is one.
    pub disable_previous: bool,
    /// For how many milliseconds the version lives; `None`: for as long as the secret's do.
    pub lifetime_ms: Option<u64>,
    /// How often it can be disclosed; `None`: as often as the secret's can.
    pub disclosures: Option<u32>,
    /// What the end of either does; `None`: what it does to the secret's.
    pub on_end: Option<EndAction>,
}

/// What has to be active for a write to be done, also where it is deleted or expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Follows {
    /// Anything. Refused where check-and-set is required.
    Anything,
    /// Nothing: no secret lies there, or none of its versions is active.
    Nothing,
    /// This version.
    Version(Version),
}

impl Rules {
    /// So many versions of a secret are kept by an API that keeps only some, where nobody says how many.
    pub const KEEP_VERSIONS: u32 = 10;

    /// Those of setec's put: the first version is activated, later ones are not, and a value that the active or else the
    /// latest version has already is not stored again.
    pub const fn setec() -> Self {
        Self {
            number: NumberChoice::Next,
            activation: Activation::WhenNoneActive,
            same_value: SameValue::KeepActiveOrLatest,
            follows: Follows::Anything,
            obeys_store: false,
            keep_versions: None,
            disable_previous: false,
            lifetime_ms: None,
            disclosures: None,
            on_end: None,
        }
    }

    /// Those of an API whose users know no other version than the newest: each write makes one, and activates it. So many
    /// versions of a secret are kept where nobody says how many.
    pub const fn activating(keep_versions: Option<u32>) -> Self {
        Self {
            activation: Activation::Always,
            same_value: SameValue::Store,
            obeys_store: true,
            keep_versions,
            ..Self::setec()
        }
    }

    /// Those of a version whose number is chosen.
    pub(super) const fn of_creation(version: Version, activation: Activation) -> Self {
        Self {
            number: NumberChoice::Exactly(version),
            activation,
            same_value: SameValue::Store,
            ..Self::setec()
        }
    }

    /// The same, and only if this is active.
    pub const fn following(self, follows: Follows) -> Self {
        Self { follows, ..self }
    }
}
