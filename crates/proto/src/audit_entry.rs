//! An audit entry as listings and streams return it.

use conclave_types::name::StorePath;
use serde::{Deserialize, Serialize};
use std::ops::Deref;

/// One audit record. What is sealed is `None` where it does not apply, and where this node cannot
/// open it (then `error` says why). Where `error` stands beside it, it is not to be believed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditEntry {
    /// `index-position-step` of its command in the log; unique, and ordered as things happened.
    pub id: String,
    pub time_ms: u64,
    /// `get`, `info`, `list`, `put`, `create-version`, `activate`, `delete-version`, `delete`,
    /// `restore`, `move`, `configure`, `reseal`, `audit-read`, `operate`, `login` or `prune`.
    pub action: String,
    /// `done`, `not-found`, `denied`, `refused` or `abandoned`.
    pub outcome: String,
    /// The secret's name.
    pub secret: Option<String>,
    /// The store that it is about, where that is not setec's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    pub version: Option<u32>,
    pub principal: Option<String>,
    /// The tailnet node that the caller called from.
    pub device: Option<String>,
    /// The caller's address.
    pub remote: Option<String>,
    /// By which API.
    pub api: Option<String>,
    /// What was asked for in the words of Vault's API, where it was that one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<AskedPath>,
    pub request_id: Option<String>,
    /// The name of the node that took the call.
    pub node: Option<String>,
    /// The Raft id of the node that took the call.
    pub node_id: u64,
    /// What was done, where the action alone does not say it.
    pub detail: Option<String>,
    /// The same in the words of policies.
    #[serde(flatten)]
    pub access: ToldAccess,
    /// For how many attempts it stands.
    pub attempts: u32,
    /// Why the sealed part could not be opened; or why what it says is another record's, which somebody took who has a
    /// node's certificate and no keys.
    pub error: Option<String>,
}

/// Who wanted what, and who decided about it. Nothing of it stands where nobody was asked to decide, unless
/// [that is wanted](AuditEntry::with_access).
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ToldAccess {
    /// Who asked, as whoever identified them says it: what stands behind the kind of `principal`, unless an identity
    /// provider said it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// What it was for, as policies call that: `read`, `write`, `rotate`, `delete`, `destroy_versions`, `undelete`,
    /// `read_metadata`, `owner_update` or `operate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
    /// `permit`, `deny`, or `indeterminate` where nobody could decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<String>,
    /// What it was about, as a canonical URI.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_ref: Option<String>,
    /// By which whoever decided finds the decision again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision_id: Option<String>,
    /// Who decided, where somebody was asked: `grants`, `scope`, or a policy decision point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decided_by: Option<String>,
    /// To what the decision was bound.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub obligations: Vec<String>,
}

/// What a call of Vault's API asked for, in the words of that API. Its fields stand in the order of their names, as records have
/// them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AskedPath {
    /// In which namespace; `None`: the root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// `read`, `list`, `update` and the like.
    pub operation: String,
    /// The path there, without what names a token.
    pub path: String,
    /// The policies of the token that was presented, or the first of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<String>,
    /// The id of the lease that is the token which was presented.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// A decrypted audit entry on a node. This crate cannot name that type, so the node's crate implements this trait.
pub trait DecryptedEntry {
    /// See [`AuditEntry::with_access`].
    fn with_access(&self, mount_of: impl Fn(&StorePath) -> Option<String>) -> AuditEntry;
}

/// Lets callers pass `&&entry` or `&Arc<_>`, as they can to a parameter of a concrete reference type.
impl<T: Deref<Target: DecryptedEntry>> DecryptedEntry for T {
    fn with_access(&self, mount_of: impl Fn(&StorePath) -> Option<String>) -> AuditEntry {
        (**self).with_access(mount_of)
    }
}

impl AuditEntry {
    /// Converts an entry and fills in [`access`](Self::access), even if no policy decision was made. `mount_of` returns
    /// a store's mount path. Streams omit these fields, because consumers may validate against an earlier schema.
    pub fn with_access(entry: &impl DecryptedEntry, mount_of: impl Fn(&StorePath) -> Option<String>) -> Self {
        entry.with_access(mount_of)
    }
}
