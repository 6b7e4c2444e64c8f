//! The messages of `POST store/search`, a fuzzy search of secrets in all mounts.

use serde::{Deserialize, Serialize};

/// The request.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct SearchSecrets {
    /// Words separated by spaces. Each must match the path, a tag or the description, in any case. Empty: all secrets.
    pub query: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

impl SearchSecrets {
    pub const LIMIT_DEFAULT: usize = 50;
    pub const LIMIT_MAX: usize = 1_000;
    pub const QUERY_BYTES_MAX: usize = 256;
}

/// The best matches first.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SecretMatches {
    pub matches: Vec<SecretMatch>,
    /// Whether more secrets match.
    pub has_more: bool,
}

/// A matching secret.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SecretMatch {
    /// Without slashes around it. Empty for the root namespace.
    pub namespace: String,
    /// The mount's path in the namespace, with a trailing slash.
    pub mount: String,
    pub name: String,
    /// Namespace, mount and name together, such as `eu/team/prod/db`.
    pub path: String,
    /// The active version.
    pub active: Option<u32>,
    /// The matched parts of `path`: each a start and an exclusive end, in Unicode code points.
    pub ranges: Vec<[usize; 2]>,
    /// The tags that matched.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub matched_tags: Vec<String>,
    /// The part of the description that matched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_description: Option<String>,
    /// Whether the token may list the name but not read its metadata. `active` is then `None`, and unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_metadata_hidden: bool,
}
