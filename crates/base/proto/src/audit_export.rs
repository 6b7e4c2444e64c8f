//! The messages that export the audit entries of many secrets, in any mount, under one checkpoint.

use crate::{
    audit_gap::AuditGap,
    audit_search::AuditSelection,
    bundle::Hash,
    messages::{AuditCheckpoint, AuditExportRequest},
};
use serde::{Deserialize, Serialize};

/// The body of `POST audit/export/plan`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ExportPlanRequest {
    /// The secrets. The selections differ only in `secret`, and have no other filters than namespace, mount and time.
    pub selections: Vec<AuditSelection>,
    /// Also prove that the log extends its earlier state of this size.
    pub previous_size: Option<u64>,
    /// How long the node may take. Default: its request timeout.
    pub timeout_ms: Option<u64>,
}

/// One checkpoint, and the secrets to export with it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExportPlan {
    /// The checkpoint.
    pub checkpoint: AuditCheckpoint,
    /// The secrets that match any selection, in order of their stored names.
    pub secrets: Vec<PlannedSecret>,
    /// The number of secrets that each selection matches.
    pub matches: Vec<u64>,
    /// Sentences to show to the user, for example that a mount was moved.
    pub notices: Vec<String>,
    /// What the export cannot know, other than pruning. `notices` has their texts too. `None` from a node that does not
    /// look for gaps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gaps: Option<Vec<AuditGap>>,
}

/// A secret in an [`ExportPlan`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlannedSecret {
    /// Its name in its mount.
    pub secret: String,
    /// Its mount, as in the `store` field of entries. `None` is the default mount.
    pub store: Option<String>,
    /// Its sibling hashes in the checkpoint's map of name keys, from the root down.
    pub place_proof: Vec<Hash>,
    /// The IDs of the entries that hold its [receipts](crate::bundle::ExportReceipt).
    pub receipts: Vec<String>,
}

/// The body of `POST audit/export/secret`, which is `POST audit/export` for a secret in any mount.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct SecretExportRequest {
    /// The [`PlannedSecret::store`].
    pub store: String,
    /// The secret's name, the time range and the cursor.
    pub page: AuditExportRequest,
}

/// The body of `POST audit/export/entries`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct EntriesExportRequest {
    /// The tree size that the proofs refer to: [`AuditCheckpoint::size`].
    pub size: u64,
    /// The IDs of the entries, at most [`Self::IDS_MAX`].
    pub ids: Vec<String>,
}

impl ExportPlanRequest {
    /// The maximum number of selections, and of the secrets that they match.
    pub const SECRETS_MAX: usize = 10_000;
}

impl ExportPlan {
    /// A plan without secrets.
    pub fn new(checkpoint: AuditCheckpoint) -> Self {
        Self {
            checkpoint,
            secrets: Vec::new(),
            matches: Vec::new(),
            notices: Vec::new(),
            gaps: None,
        }
    }
}

impl EntriesExportRequest {
    /// The maximum number of IDs.
    pub const IDS_MAX: usize = 1_000;
}
