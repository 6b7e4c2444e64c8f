//! Messages about bringing back deleted namespaces and mounts, and about the secrets in a backup.

use crate::messages::Base64Value;
use serde::{Deserialize, Serialize};

/// The response of `GET namespaces/removed`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct RemovedNamespaces {
    /// Newest first.
    pub namespaces: Vec<RemovedNamespace>,
}

/// A deleted namespace whose data still exists.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct RemovedNamespace {
    /// Distinguishes it from other namespaces that had the same path.
    pub id: String,
    /// Its path from the root namespace.
    pub path: String,
    pub removed_ms: u64,
    /// Until when it can be restored.
    pub until_ms: u64,
    /// The paths of its mounts, with those that were deleted before it and can still be restored.
    pub mounts: Vec<String>,
}

/// The request of `namespaces/restore`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreNamespace {
    /// Its ID, or its path from the root namespace.
    pub namespace: String,
}

/// The response of `namespaces/restore`. The paths of mounts are from the root namespace.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct NamespaceRestored {
    pub id: String,
    pub path: String,
    /// The secrets engines that are mounted again.
    pub mounts: Vec<String>,
    /// What `mounts/restore` can now bring back: its auth methods, and the mounts that were deleted before it.
    pub deleted_mounts: Vec<MountLeftDeleted>,
    /// False if it was deleted before state machine version 15, which lost its custom metadata.
    pub has_metadata: bool,
}

/// A mount that did not come back with its namespace.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct MountLeftDeleted {
    pub path: String,
    pub accessor: String,
}

/// The request of `mounts/restore`. It extends [`crate::messages::RestoreMount`], which cannot gain fields.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreMountTo {
    /// Its path from the root namespace, or its accessor.
    pub mount: String,
    /// Its new path from the root namespace. `None`: its former path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// The request of `backup/names`.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ReadBackupNames {
    /// The signed note at the end of the backup.
    pub statement: String,
    /// The IDs and encrypted names of up to [`Self::NAMES_MAX`] secrets, as `conclave backup recover` extracts them.
    pub rows: Base64Value,
}

impl ReadBackupNames {
    pub const NAMES_MAX: usize = 2_000;
}

/// The response of `backup/names`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct BackupNames {
    /// In the order of the request. `None`: it is not a secret of a KV mount.
    pub secrets: Vec<Option<BackupName>>,
    /// The mounts of those secrets.
    pub mounts: Vec<BackupMount>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct BackupName {
    /// Its mount's accessor.
    pub accessor: String,
    pub name: String,
}

/// A KV mount as the cluster knows it now. Its paths are from the root namespace.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct BackupMount {
    pub accessor: String,
    /// Its current or last path.
    pub path: String,
    /// Its paths before it was moved.
    pub former_paths: Vec<String>,
    /// Whether it or its namespace was deleted.
    pub is_deleted: bool,
}
