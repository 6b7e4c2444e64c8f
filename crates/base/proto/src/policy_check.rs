//! The messages about one policy: those of `POST policies/validate`, and its holders.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The request of `policies/validate`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ValidatePolicy {
    /// An ACL policy in HCL or JSON.
    pub text: String,
    /// Requests warnings for a policy of this namespace. Empty for the root namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

/// The response of `policies/validate`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct PolicyValidation {
    /// Empty if the policy is valid. The parser stops at the first error.
    pub errors: Vec<PolicyTextError>,
    /// The number of `path` blocks of a valid policy.
    pub rules: usize,
    /// The rules that have no effect on a KV v2 mount that the caller can see. `None` if that was not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<PolicyTextError>>,
    /// The rules that may be in a mount that the caller cannot see, whether or not such a mount exists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<PolicyTextError>,
}

/// An error or a warning in the text. Lines and columns start at 1, and columns count Unicode code points.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct PolicyTextError {
    pub line: usize,
    pub column: usize,
    pub message: String,
}

/// Who has a policy in its namespace: the `data` of `sys/internal/ui/policy-holders/NAME` in Vault's API.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct PolicyHolders {
    /// The first hundred of each kind.
    pub holders: Vec<PolicyHolder>,
    /// How many were found of each kind that has any.
    pub counts: BTreeMap<String, usize>,
    /// Where there may be more.
    pub unknown: Vec<UnknownHolders>,
}

/// A user, role, group, entity or token that names the policy.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct PolicyHolder {
    /// `user`, `role`, `group`, `entity` or `token`.
    pub kind: String,
    /// A token's display name.
    pub name: String,
    /// The ID of a group or entity, or the accessor of a token.
    pub id: Option<String>,
    /// The auth mount of a user or role, such as `auth/userpass/`.
    pub mount: Option<String>,
    /// An entity's names at auth mounts.
    pub aliases: Vec<String>,
}

/// Holders that were not all examined.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct UnknownHolders {
    pub kind: String,
    /// The auth mount of users or roles. `None`: the mounts that the caller may not see.
    pub mount: Option<String>,
    /// Why, as a clause.
    pub reason: String,
}
