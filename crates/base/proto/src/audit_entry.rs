//! An audit entry as listings and streams return it.

use conclave_types::name::StorePath;
use serde::{Deserialize, Serialize};
use std::ops::Deref;

/// One audit entry. A field from the encrypted part is `None` if it does not apply, or if this node cannot
/// decrypt it; `error` then says why. If `error` is set and such fields are present, they are forged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditEntry {
    /// The `index-position-step` of its command in the Raft log. IDs are unique and in chronological order.
    pub id: String,
    pub time_ms: u64,
    /// `get`, `info`, `list`, `put`, `create-version`, `activate`, `delete-version`, `delete`,
    /// `restore`, `move`, `configure`, `reseal`, `audit-read`, `operate`, `login`, `prune`, `grant`,
    /// `redeem`, `renew`, `refill`, `revoke` or `use`.
    pub action: String,
    /// `done`, `not-found`, `denied`, `refused` or `abandoned`.
    pub outcome: String,
    /// The secret's name.
    pub secret: Option<String>,
    /// The mount, unless it is the default mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    pub version: Option<u32>,
    pub principal: Option<String>,
    /// The caller's tailnet node.
    pub device: Option<String>,
    /// The caller's address.
    pub remote: Option<String>,
    /// The API that was called.
    pub api: Option<String>,
    /// The request in Vault's terms, if it came through the Vault API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<AuditedVaultRequest>,
    pub request_id: Option<String>,
    /// The name of the node that received the request.
    pub node: Option<String>,
    /// The Raft ID of the node that received the request.
    pub node_id: u64,
    /// Details that the action alone does not convey.
    pub detail: Option<String>,
    /// The access in the terms of a policy decision.
    #[serde(flatten)]
    pub access: AccessDecision,
    /// The number of requests that this entry aggregates.
    pub attempts: u32,
    /// Why the encrypted part could not be decrypted, or why it is forged: an attacker with a node's
    /// certificate but no keys can copy it from another entry.
    pub error: Option<String>,
}

/// [`AccessDecision::decided_by`] for a decision by the caller's grants.
pub const DECIDED_BY_GRANTS: &str = "grants";
/// [`AccessDecision::decided_by`] for a decision by the token's scope.
pub const DECIDED_BY_SCOPE: &str = "scope";

/// The authorization decision behind an entry. The fields are empty if no decision was requested, unless the
/// entry came from [`AuditEntry::with_access`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AccessDecision {
    /// The subject from the identity provider, or otherwise `principal` without its prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The purpose as policies name it: `read`, `write`, `rotate`, `delete`, `destroy_versions`, `undelete`,
    /// `read_metadata`, `owner_update` or `operate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
    /// `permit`, `deny`, or `indeterminate` if no decision was available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<String>,
    /// The resource, as a canonical URI.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_ref: Option<String>,
    /// The ID that the decision point gave the decision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision_id: Option<String>,
    /// What made the decision: `grants`, `scope`, or a policy decision point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decided_by: Option<String>,
    /// The obligations attached to the decision.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub obligations: Vec<String>,
}

/// A Vault API request, as an audit entry records it. The fields are in alphabetical order, as in stored
/// entries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditedVaultRequest {
    /// The namespace. `None` is the root namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Vault's operation, such as `read`, `list` or `update`.
    pub operation: String,
    /// The path in the namespace, without any token in it.
    pub path: String,
    /// The policies of the caller's token, or the first of them if there are many.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<String>,
    /// The lease ID of the caller's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// A decrypted audit entry on a node. This crate cannot name that type, so the node's crate implements this trait.
pub trait DecryptedEntry {
    /// See [`AuditEntry::with_access`].
    fn with_access(&self, resolve_mount: impl Fn(&StorePath) -> Option<String>) -> AuditEntry;
}

/// Lets callers pass `&&entry` or `&Arc<_>`, as they can to a parameter of a concrete reference type.
impl<T: Deref<Target: DecryptedEntry>> DecryptedEntry for T {
    fn with_access(&self, resolve_mount: impl Fn(&StorePath) -> Option<String>) -> AuditEntry {
        (**self).with_access(resolve_mount)
    }
}

impl AuditEntry {
    /// Converts an entry and fills in [`access`](Self::access), even if no policy decision was made. `resolve_mount` returns
    /// a store's mount path. Streams omit these fields, because consumers may validate against an earlier schema.
    pub fn with_access(
        entry: &impl DecryptedEntry,
        resolve_mount: impl Fn(&StorePath) -> Option<String>,
    ) -> Self {
        entry.with_access(resolve_mount)
    }
}
