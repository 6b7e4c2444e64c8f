//! The messages of the `store/` routes, which reach the secrets of any KV mount in any namespace.
//!
//! Types that hold a value or user-defined metadata do not implement `Debug`.

use crate::messages::Base64Value;
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_types::plaintext::Plaintext;
use serde::{Deserialize, Deserializer, Serialize, de};
use std::{collections::BTreeMap, fmt};
use zeroize::Zeroizing;

/// A KV mount. The default is the default mount, which setec's API serves, wherever it is mounted now.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Location {
    /// The namespace's path from the root namespace. `None`: the root namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The mount's path in the namespace, or [`Self::YAML_STORE`]. `None`: the default mount in the root namespace, and
    /// `secret/` in any other.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mount: Option<String>,
}

impl Location {
    /// Names the store of the CRUD API's `yaml://` secrets, which has no mount.
    pub const YAML_STORE: &str = "yaml://";

    /// Slashes around the paths are optional. An empty path counts as `None`, and so does the namespace `root`.
    pub fn new(namespace: Option<&str>, mount: Option<&str>) -> Self {
        let trim = |path: &str| Some(path.trim_matches('/').to_owned()).filter(|path| !path.is_empty());
        Self {
            namespace: namespace.and_then(trim).filter(|path| path != "root"),
            mount: match mount {
                Some(Self::YAML_STORE) => Some(Self::YAML_STORE.to_owned()),
                mount => mount.and_then(trim),
            },
        }
    }

    /// Whether this is the default mount.
    pub fn is_default(&self) -> bool {
        self.namespace.is_none() && self.mount.is_none()
    }
}

/// The full path, such as `team/kv/`. A secret's name can be appended to it.
impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(namespace) = &self.namespace {
            write!(f, "{namespace}/")?;
        }
        match self.mount.as_deref().unwrap_or("secret") {
            Self::YAML_STORE => f.write_str(Self::YAML_STORE),
            mount => write!(f, "{mount}/"),
        }
    }
}

/// The request of `store/list`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ListSecrets {
    pub location: Location,
    /// Names must start with this text, which need not end in a slash.
    pub prefix: String,
    /// Names must contain this text.
    pub contains: String,
    /// The page starts after this name.
    pub after: String,
    /// The page size: at most [`Self::LIMIT_MAX`], and by default [`Self::LIMIT_DEFAULT`].
    pub limit: Option<usize>,
    /// Whether to set [`SecretSummary::is_protected`], [`SecretSummary::is_locked`] and [`SecretSummary::disabled_versions`],
    /// which takes lookups for each secret. A node of release 0.4 or older rejects it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub with_protection: bool,
}

impl ListSecrets {
    pub const LIMIT_DEFAULT: usize = 1_000;
    pub const LIMIT_MAX: usize = 10_000;
}

/// One page of secrets, in byte order of their names.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SecretPage {
    pub secrets: Vec<SecretSummary>,
    /// The `after` of the next page. `None` on the last page.
    pub next: Option<String>,
    /// Whether the token may not list the directory of the prefix. The page can still have secrets from subdirectories that
    /// its policies name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_list_denied: bool,
    /// The directories that the token sees but may not list, each with a trailing slash. They count toward the page size.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub denied_directories: Vec<String>,
}

/// A secret in a listing.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SecretSummary {
    /// Its full name in the mount.
    pub name: String,
    /// `None` if no version is active, or the active one is deleted.
    pub active: Option<u32>,
    /// The versions that are neither deleted nor destroyed, in ascending order.
    pub versions: Vec<u32>,
    /// Whether the token may list the name but not read its metadata. `active` and `versions` are then empty, and unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_metadata_hidden: bool,
    /// As in [`SecretDescription`]. Set only with [`ListSecrets::with_protection`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_protected: bool,
    /// As in [`DescribedState`]. Set only with [`ListSecrets::with_protection`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_locked: bool,
    /// Those of `versions` that cannot be read. Set only with [`ListSecrets::with_protection`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disabled_versions: Vec<u32>,
}

/// The request of `store/info` and `store/delete`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SecretRequest {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
}

/// A secret's metadata and versions.
#[derive(Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SecretDescription {
    pub name: String,
    /// The active version, even if it is deleted or expired. A check-and-set names this version.
    pub active: Option<u32>,
    pub created_ms: u64,
    /// The last change of a version or of the metadata.
    pub updated_ms: u64,
    pub description: String,
    pub tags: Vec<String>,
    /// The secret's type in the Scaleway API; otherwise empty.
    pub kind: String,
    /// Vault's `custom_metadata`.
    pub custom: BTreeMap<String, String>,
    /// The number of metadata changes. A check-and-set of the metadata names it.
    pub metadata_version: u64,
    /// How many versions are retained. `None`: all.
    pub max_versions: Option<u32>,
    /// Whether the secret itself requires check-and-set for writes. Its mount may require it too.
    pub cas_required: bool,
    /// The TTL of new versions.
    pub version_ttl_ms: Option<u64>,
    /// Whether it is protected from deletion.
    pub is_protected: bool,
    /// In ascending order, including deleted versions. Destroyed ones may be missing.
    pub versions: Vec<VersionDescription>,
}

/// One version of a secret.
#[derive(Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct VersionDescription {
    pub version: u32,
    pub state: VersionStatus,
    pub created_ms: u64,
    /// The last change of its state.
    pub updated_ms: u64,
    /// The principal or token name that wrote it. `None` if a release before 0.3 stored it.
    pub author: Option<String>,
    /// The user, role, device or key behind the author, such as `role:ci via user:ada`.
    pub author_identity: Option<String>,
    pub description: String,
    pub expires_ms: Option<u64>,
    /// `None` if reads are not limited.
    pub reads_left: Option<u32>,
    /// When a deleted version is destroyed. `None`: never, or it is not deleted.
    pub recoverable_until_ms: Option<u64>,
}

/// Whether a version can be read, and otherwise why not.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum VersionStatus {
    #[default]
    Enabled,
    Disabled,
    /// Soft-deleted; it can be undeleted.
    Deleted,
    Expired,
    /// It has no reads left.
    UsedUp,
    Destroyed,
    /// A state that only a newer release knows.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for VersionStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Enabled => "enabled",
            Self::Disabled => "disabled",
            Self::Deleted => "deleted",
            Self::Expired => "expired",
            Self::UsedUp => "used-up",
            Self::Destroyed => "destroyed",
            Self::Unknown => "unknown",
        })
    }
}

/// The request of `store/get`. It returns all the values or none.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GetSecrets {
    #[serde(default)]
    pub location: Location,
    /// From one to [`Self::SECRETS_MAX`] secrets.
    pub secrets: Vec<SecretSelector>,
}

impl GetSecrets {
    pub const SECRETS_MAX: usize = 256;
    /// The maximum total size of the values in one response.
    pub const VALUE_BYTES_MAX: usize = 16 << 20;
    /// The message of the error for values that exceed [`Self::VALUE_BYTES_MAX`].
    pub const TOO_LARGE: &str = "the values have more than 16 MiB together; request fewer secrets";
}

/// A value to read.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SecretSelector {
    pub name: String,
    /// `None`: the active version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// Omits the value while this version is active and readable. It cannot be combined with `version`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unless_version: Option<u32>,
    /// The mount that `unless_version` was read from. The client compares it with the response's, and does not send it.
    #[serde(skip)]
    pub mount_id: Option<String>,
}

impl SecretSelector {
    /// This version, or the active one.
    pub fn new(name: &str, version: Option<u32>) -> Self {
        Self {
            name: name.to_owned(),
            version,
            unless_version: None,
            mount_id: None,
        }
    }

    /// The active version, unless it is still `version`. Another mount at the same path has its own numbers, so prefer
    /// [`Self::unless_current`].
    pub fn if_changed(name: &str, version: u32) -> Self {
        Self {
            unless_version: Some(version),
            ..Self::new(name, None)
        }
    }

    /// The active version, unless it is still this one, in the same mount.
    pub fn unless_current(value: &NamedValue) -> Self {
        Self {
            mount_id: Some(value.mount_id.clone()),
            ..Self::if_changed(&value.name, value.version)
        }
    }
}

/// The response of `store/get`.
#[derive(Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SecretValues {
    /// In the order of the request, without the secrets that are unchanged.
    pub secrets: Vec<NamedValue>,
    /// The current limits of the secrets that are unchanged, by name. A node of release 0.4 or older reports none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unchanged: BTreeMap<String, VersionLimits>,
    /// An opaque ID of the mount, within which a name and a version identify a value. Empty if the location cannot come to mean
    /// another mount, and from a node of release 0.4 or older.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub mount_id: String,
}

/// A value that was read. It is wiped from memory when dropped.
#[derive(Deserialize, Serialize)]
#[non_exhaustive]
pub struct NamedValue {
    pub name: String,
    pub version: u32,
    pub value: Base64Value,
    /// `None` from a node of release 0.4 or older, which does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<VersionLimits>,
    /// The [`SecretValues::mount_id`] of its response, which the client copies here.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub mount_id: String,
}

/// How long and how often a version can be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct VersionLimits {
    /// `None` if it does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// The reads left after this one. `None` if they are not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads_left: Option<u32>,
}

impl NamedValue {
    pub fn new(name: String, version: u32, value: Plaintext) -> Self {
        Self {
            name,
            version,
            value: Base64Value(value),
            limits: None,
            mount_id: String::new(),
        }
    }

    /// The bytes that were stored.
    pub fn bytes(&self) -> &[u8] {
        self.value.0.as_bytes()
    }
}

/// The request of `store/put`.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PutSecret {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    pub value: Base64Value,
    /// Without it the version is staged, unless no version is active. KV v1 mounts always activate.
    #[serde(default)]
    pub activate: bool,
    /// Check-and-set: the version that must be active, or 0 for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cas: Option<u32>,
}

impl PutSecret {
    pub fn new(location: Location, secret: &str, value: Plaintext) -> Self {
        Self {
            location,
            secret: secret.to_owned(),
            value: Base64Value(value),
            activate: false,
            cas: None,
        }
    }
}

/// The request of `store/create-version`.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CreateNumberedVersion {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    /// A number that the secret has never used.
    pub version: u32,
    pub value: Base64Value,
    #[serde(default)]
    pub activate: bool,
}

impl CreateNumberedVersion {
    pub fn new(location: Location, secret: &str, version: u32, value: Plaintext) -> Self {
        Self {
            location,
            secret: secret.to_owned(),
            version,
            value: Base64Value(value),
            activate: false,
        }
    }
}

/// The result of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct VersionWritten {
    /// The version that has the value.
    pub version: u32,
    pub is_active: bool,
    /// False if the active or the latest version already had the value.
    pub is_new: bool,
}

/// The request of `store/activate`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ActivateVersion {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    pub version: u32,
    /// Check-and-set: the version that must be active, or 0 for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cas: Option<u32>,
}

/// The request of `store/destroy-version`, and of `store/activate` without check-and-set.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct VersionRequest {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    pub version: u32,
}

/// The request of `store/soft-delete` and `store/undelete`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct VersionsRequest {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    /// If it is empty, the node chooses.
    #[serde(default)]
    pub versions: Vec<u32>,
    /// The version that must be active, or 0 for none. An undeletion takes it only with `versions`. A node of release 0.4
    /// or older rejects it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cas: Option<u32>,
    /// An undeletion then restores only the secret with this ID in history, whose deletion is scheduled. It excludes
    /// `versions`. A node of release 0.4 or older rejects it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_id: Option<String>,
}

/// The versions that a request changed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct VersionsChanged {
    pub versions: Vec<u32>,
}

/// The response of `store/info`.
#[derive(Clone, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct DescribedState {
    #[serde(flatten)]
    pub description: SecretDescription,
    /// Opaque text that differs after every change of the secret. Empty from a node of release 0.4 or older.
    #[serde(default)]
    pub state: String,
    /// Whether a static role publishes to it, so that nothing else may change it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_locked: bool,
}

/// The end of the error for a request whose `if_state` is not the secret's [`DescribedState::state`].
pub const STATE_CHANGED: &str = "the secret has changed since it was reviewed";

/// The request of `store/soft-delete`, with check-and-set.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SoftDeleteVersions {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    /// Empty: the active version.
    #[serde(default)]
    pub versions: Vec<u32>,
    /// The [`DescribedState::state`] that the secret must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_state: Option<String>,
    /// The version that must be active, or 0 for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cas: Option<u32>,
}

/// The request of `store/delete`, with check-and-set.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DestroySecret {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    /// The [`DescribedState::state`] that the secret must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_state: Option<String>,
}

/// The request of `store/move`, which renames a secret within its mount.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MoveSecret {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    /// The new name, which no secret may have.
    pub to: String,
    /// The [`DescribedState::state`] that the secret must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_state: Option<String>,
    /// Changes nothing, but fails as the move would.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The response of `store/move`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SecretMoved {}

/// The request of `store/metadata`.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EditMetadata {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    pub edit: MetadataEdit,
}

/// Changes to a secret's metadata. What it does not mention stays as it is.
#[derive(Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct MetadataEdit {
    pub description: Option<String>,
    /// Replaces all tags.
    pub tags: Option<Vec<String>>,
    /// Sets keys of the custom metadata. `None` removes the key.
    pub custom: BTreeMap<String, Option<String>>,
    /// How many versions to retain. 0 removes the secret's own limit; the mount's then applies, or the default of 10.
    pub max_versions: Option<u32>,
    pub cas_required: Option<bool>,
    /// The TTL of new versions, after which they are soft-deleted. 0 removes it.
    pub version_ttl_ms: Option<u64>,
    /// Whether the secret is protected from deletion.
    pub is_protected: Option<bool>,
    /// Check-and-set: the expected [`SecretDescription::metadata_version`].
    pub cas: Option<u64>,
}

/// The result of a metadata change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct MetadataEdited {
    pub metadata_version: u64,
}

impl<'de> Deserialize<'de> for Base64Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Base64Visitor)
    }
}

/// Decodes directly from the input, so that no unwiped copy is made. Its error does not quote the input.
struct Base64Visitor;

impl de::Visitor<'_> for Base64Visitor {
    type Value = Base64Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string in standard base64")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Base64Value, E> {
        let mut bytes = Zeroizing::new(vec![0; text.len() / 4 * 3 + 3]);
        let length = STANDARD.decode_slice(text, &mut bytes);
        bytes.truncate(length.map_err(|_| E::custom("a value must be a string in standard base64"))?);
        Ok(Base64Value(bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn locations_are_normalized() {
        for (namespace, mount, path, is_default) in [
            (None, None, "secret/", true),
            (Some("root/"), Some(""), "secret/", true),
            (None, Some("/apps/kv/"), "apps/kv/", false),
            (Some("eu/team/"), None, "eu/team/secret/", false),
            (None, Some("yaml://"), "yaml://", false),
        ] {
            let location = Location::new(namespace, mount);
            assert_eq!(location.to_string(), path);
            assert_eq!(location.is_default(), is_default, "{path}");
        }
    }

    #[test]
    fn a_malformed_value_is_not_echoed() {
        let parsed = serde_json::from_str::<Base64Value>("\"hunter2!\"");
        let message = parsed.err().expect("it is not base64").to_string();
        assert!(message.contains("base64") && !message.contains("hunter2"));
    }

    #[test]
    fn a_newer_version_state_is_readable() {
        let state: VersionStatus = serde_json::from_str("\"frozen\"").unwrap();
        assert_eq!(state, VersionStatus::Unknown);
    }

    proptest! {
        #[test]
        fn values_survive_a_round_trip(bytes: Vec<u8>) {
            let json = serde_json::to_vec(&Base64Value(Plaintext::new(bytes.clone()))).unwrap();
            let value: Base64Value = serde_json::from_slice(&json).unwrap();
            prop_assert_eq!(value.0.as_bytes(), &bytes[..]);
        }
    }
}
