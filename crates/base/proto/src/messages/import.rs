//! The messages that import a secret from another server. `V` is the type of a value: raw JSON on the server,
//! and [`Base64Value`] in the client.

use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use conclave_audit_retention::ExpiryAction;
use conclave_types::plaintext::Plaintext;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;

/// A secret as the source server has it. It holds values, so it cannot be printed.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportSecret<V> {
    /// The destination KV mount, by its Vault API path from the root namespace.
    #[serde(default = "setecs_store")]
    pub mount: String,
    /// The secret's name in that mount.
    pub secret: String,
    /// Identifies the source mount. A secret that was imported from one source is never overwritten from
    /// another.
    #[serde(default)]
    pub source: String,
    /// The active version at the source, if any.
    #[serde(default)]
    pub active: Option<u32>,
    /// Its metadata.
    #[serde(default)]
    pub about: ImportMetadata,
    /// All its versions.
    pub versions: Vec<ImportVersion<V>>,
    /// Compare without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// One version of an imported secret. A secret may have thousands, so default fields are omitted.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportVersion<V> {
    /// From 1 to 4,294,967,295. `None` for an unversioned source: this is then the only version, and its
    /// value must be included.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version: Option<u32>,
    /// The source's write time, in any format. If it matches an earlier import's, the value need not be sent
    /// again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub written: String,
    /// Its state at the source.
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: SourceVersionState,
    /// A string in standard base64. It may be omitted until a response asks for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<V>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub description: String,
    /// When it expires.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires_ms: Option<u64>,
    /// What happens when it expires.
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_end: ExpiryAction,
}

/// The `description` of a recoverable version without a value, which announces that the importer undeletes it at the
/// source next. The cluster marks that version until the next request, and rejects one in which it is readable.
pub const UNDELETING: &str = "undeleting";

/// A secret's metadata and version settings.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ImportMetadata {
    pub description: String,
    pub tags: Vec<String>,
    /// The secret's type in the Scaleway API.
    pub kind: String,
    /// Vault's `custom_metadata`.
    pub custom: BTreeMap<String, String>,
    /// The metadata's version number at the source.
    pub changes: u64,
    /// Whether metadata updates require check-and-set.
    pub metadata_check_and_set_required: bool,
    /// The secret's own limit on the number of versions, if set.
    pub keep_versions: Option<u32>,
    /// The effective limit, which the mount may also determine. `None` if unlimited or unknown.
    pub keep_versions_in_force: Option<u32>,
    /// Whether writes require check-and-set.
    pub check_and_set_required: bool,
    /// The TTL of its versions.
    pub lifetime_ms: Option<u64>,
    /// How many times each version can be read.
    pub disclosures: Option<u32>,
    /// What happens when a version expires or its reads are used up.
    pub on_end: ExpiryAction,
    /// Whether it is protected from deletion.
    pub protected: bool,
}

/// A version's state at the source.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SourceVersionState {
    /// Readable.
    #[default]
    Enabled,
    /// Unreadable until it is enabled. For this state, `Deleted` and `Destroyed`, only the version number is
    /// copied.
    Disabled,
    /// Unreadable until it is undeleted.
    Deleted,
    /// Deleted, but the importer supplies its value. It is created with that value and then deleted.
    Recoverable,
    /// Its value no longer exists.
    Destroyed,
}

/// The result of an import request. The secret is complete once `missing` and `unsure` are empty.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
pub struct SecretImported {
    /// The versions that this request created.
    pub made: Vec<u32>,
    /// Whether anything else was changed.
    pub changed: bool,
    /// The versions that the cluster lacks, in the order in which it needs their values.
    pub missing: Vec<u32>,
    /// Existing versions that could not be fully compared. Send the values of those that are readable at the
    /// source. A version that is also in `missing` has the mark of [`UNDELETING`].
    pub unsure: Vec<u32>,
    /// The versions that were copied without a value, because they are unreadable at the source.
    pub only_numbers: Vec<u32>,
    /// How the cluster's secret conflicts with the source's. If there are any differences, nothing was
    /// changed.
    pub differences: Vec<String>,
}

/// [`SecretImported`] with the response's newer fields, which that released type cannot gain. Internal.
#[doc(hidden)]
#[derive(Debug, Deserialize, Serialize)]
pub struct ImportResponse {
    #[serde(flatten)]
    pub imported: SecretImported,
    /// The versions that became readable again, because they are at the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restored: Vec<u32>,
}

/// A value that is serialized as base64.
pub struct Base64Value(pub Plaintext);

impl Serialize for Base64Value {
    /// Encodes directly into the output, so that no unwiped copy is made.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self.0.as_bytes(), &STANDARD))
    }
}

fn setecs_store() -> String {
    "secret".to_owned()
}

fn is_default<T: Default + PartialEq>(field: &T) -> bool {
    *field == T::default()
}
