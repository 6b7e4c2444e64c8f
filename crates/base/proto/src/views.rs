//! The messages of the read-only views: the caller, mounts, namespaces, policies and grants.

use crate::identity::AuditIdentity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The caller of a request, as the node authenticated it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct CallerDescription {
    /// As in the audit log, such as `cn:operator` or `token:userpass-ada/ACCESSOR`.
    pub principal: String,
    /// The user, role, device or key behind the credential.
    pub identity: Option<AuditIdentity>,
    /// Set if the credential is a Vault token.
    pub token: Option<TokenDescription>,
    /// The caller's rules. Empty for a token, which has policies instead.
    pub grants: Vec<GrantRule>,
    pub can_audit: bool,
    pub can_operate: bool,
    /// Whether the caller can create root tokens, and reaches every mount.
    pub is_administrator: bool,
}

/// The caller's Vault token.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct TokenDescription {
    /// Empty for the root token of a development cluster.
    pub accessor: String,
    pub display_name: String,
    /// The namespace that issued it, without slashes around it. Empty for the root namespace.
    pub namespace: String,
    /// Its own policies.
    pub policies: Vec<String>,
    /// The policies of its entity and the entity's groups.
    pub identity_policies: Vec<String>,
    /// `None`: it does not expire.
    pub expires_ms: Option<u64>,
    pub is_renewable: bool,
    /// `None` if uses are not limited.
    pub uses_left: Option<u32>,
}

/// One rule, with the keys of the grants file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct GrantRule {
    pub action: Vec<String>,
    /// Patterns of secret names.
    pub secret: Vec<String>,
    /// `None`: the root namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// A mount's path, or `*` for every mount. Without it and `store`, the rule applies to the default mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mount: Option<String>,
    /// A mount's accessor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
}

/// The grants that one node has loaded.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct GrantList {
    /// The name of the node that responded.
    pub node: String,
    /// The digest that `status` shows.
    pub digest: String,
    /// Why the last reload failed. The earlier grants then remain in effect.
    pub load_error: Option<String>,
    /// The rules by principal.
    pub grants: BTreeMap<String, Vec<GrantRule>>,
}

/// The request of `mounts/list`, `namespaces/list` and `policies/list`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct NamespaceRequest {
    /// The path from the root namespace. `None`: the root namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

/// The mounts of a namespace and its descendants, ordered by namespace and path.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct MountList {
    pub mounts: Vec<MountDescription>,
}

/// A secrets engine or an auth method.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct MountDescription {
    /// Without slashes around it. Empty for the root namespace.
    pub namespace: String,
    /// Its path in the namespace, with a trailing slash. That of an auth method starts with `auth/`.
    pub path: String,
    /// Its type, such as `kv` or `userpass`.
    pub kind: String,
    /// 1 or 2 for a KV mount.
    pub kv_version: Option<u8>,
    pub accessor: String,
    pub description: String,
    /// Whether it is the default mount.
    pub is_default: bool,
    /// For how many seconds a caller's repeated reads are only counted in the audit log. `None`: each read has an entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeated_read_window: Option<u32>,
    /// The paths in the namespace from which it was moved, oldest first. Very old ones can be missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_paths: Vec<String>,
}

impl MountDescription {
    /// Whether it is another KV mount at the default mount's initial path. Vault's clients then use other secrets than
    /// callers who name no mount.
    pub fn displaces_default(&self) -> bool {
        self.namespace.is_empty() && self.path == "secret/" && self.kv_version.is_some() && !self.is_default
    }
}

/// The accessor of the default mount.
pub const DEFAULT_ACCESSOR: &str = "kv_secret";

/// What the CLI reports while a mount [displaces the default mount](MountDescription::displaces_default).
pub const SPLIT_NOTICE: &str = "the default mount (kv_secret) and the mount at secret/ have separate secrets. Commands use the \
                                default mount unless you add --mount secret, and Vault's clients use secret/. `conclave doctor` \
                                explains how to merge them";

/// The descendants of a namespace, in path order.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct NamespaceList {
    pub namespaces: Vec<NamespaceDescription>,
}

/// A namespace.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct NamespaceDescription {
    /// The path from the root namespace, without slashes around it.
    pub path: String,
    pub id: String,
}

/// The names of a namespace's ACL policies.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct PolicyList {
    pub policies: Vec<String>,
}

/// The request of `policies/get`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GetPolicy {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
}

/// An ACL policy.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct PolicyDescription {
    pub name: String,
    /// The text as it was written. Empty for `root`.
    pub text: String,
    /// `None` for a built-in policy that was never written.
    pub modified_ms: Option<u64>,
    pub expires_ms: Option<u64>,
}
