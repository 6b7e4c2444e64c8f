//! The messages with which an interactive client browses and edits secrets: `store/directory`, `store/permissions` and
//! `env/parse`.

use crate::{messages::Base64Value, store::Location};
use conclave_types::plaintext::Plaintext;
use serde::{Deserialize, Serialize};

/// The request of `store/directory`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ListDirectory {
    pub location: Location,
    /// Empty for the top of the mount; otherwise it ends in a slash.
    pub directory: String,
    /// The `next` of the previous page.
    pub after: String,
    /// The page size, with the limits of `store/list`.
    pub limit: Option<usize>,
}

/// One page of a directory's direct contents. Pages follow the byte order of the names, which are all full names.
#[derive(Clone, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct DirectoryPage {
    /// The subdirectories that the caller sees, each with a trailing slash.
    pub directories: Vec<String>,
    pub secrets: Vec<DirectorySecret>,
    /// `None` on the last page.
    pub next: Option<String>,
    /// Whether the page is empty because the token may not list this directory, and its policies name no subdirectory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_list_denied: bool,
}

/// A secret in a directory.
#[derive(Clone, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct DirectorySecret {
    pub name: String,
    /// `None` if no version is active, or the active one is deleted.
    pub active: Option<u32>,
    /// The highest version that is neither deleted nor destroyed.
    pub latest: Option<u32>,
    pub created_ms: u64,
    pub description: String,
    pub tags: Vec<String>,
    pub is_protected: bool,
    /// Whether the token may list the name but not read its metadata. The fields after `name` are then empty, and unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_metadata_hidden: bool,
}

/// The request of `store/permissions`. A node of release 0.4 or older rejects the fields after `secret`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PermissionsRequest {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    /// Further names in the same mount.
    #[serde(default)]
    pub other_secrets: Vec<String>,
    /// The actions to test. `None`: all.
    pub actions: Option<Vec<String>>,
}

impl PermissionsRequest {
    /// The most names in a request, including `secret`.
    pub const SECRETS_MAX: usize = 256;
}

/// The response of `store/permissions`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SecretPermissions {
    /// The allowed actions. Most are named after their `store/` route.
    pub actions: Vec<String>,
    /// The same for each of [`PermissionsRequest::other_secrets`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_actions: Vec<Vec<String>>,
}

/// The request of `env/parse`.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ParseEnvFile {
    /// The file's bytes.
    pub file: Base64Value,
    #[serde(default)]
    pub format: FileFormat,
}

/// The syntax of a file of secrets.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum FileFormat {
    #[default]
    Env,
    Json,
    Yaml,
}

/// The variables of a .env file, in order.
#[derive(Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct EnvVariables {
    pub variables: Vec<EnvVariable>,
}

/// One assignment in a .env file.
#[derive(Deserialize, Serialize)]
#[non_exhaustive]
pub struct EnvVariable {
    pub name: String,
    pub value: Base64Value,
    /// The 1-based line on which it starts.
    pub line: usize,
    /// How the value differs from what another program would read.
    pub warning: Option<String>,
}

impl EnvVariable {
    pub fn new(name: String, value: Plaintext, line: usize, warning: Option<String>) -> Self {
        Self {
            name,
            value: Base64Value(value),
            line,
            warning,
        }
    }
}
