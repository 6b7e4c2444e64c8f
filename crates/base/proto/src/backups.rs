//! Messages about scheduled backups, and about recovering one secret from a backup.

use crate::{messages::Base64Value, store::Location};
use conclave_types::plaintext::Plaintext;
use serde::{Deserialize, Serialize};

/// The archive of a restored cluster is named with this prefix and its ID. Its nodes begin such an archive automatically.
pub const RESTORED_ARCHIVE_PREFIX: &str = "restored-";

/// The state of scheduled backups and of a node's audit archive.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupStatus {
    /// This node's `[backup]` section. `None` if it takes no backups.
    pub schedule: Option<BackupSchedule>,
    /// The newest backup that any node has read back and verified. `None` if there is none, or this node is sealed.
    pub last_success: Option<VerifiedBackup>,
    /// Whether this node cannot tell if there is a backup, usually because it is sealed.
    #[serde(default)]
    pub last_success_unknown: bool,
    /// What this node last found in the cluster's directory that another history wrote.
    pub other_history: Option<OtherHistory>,
    /// Whether this node has a schedule, and no backup has succeeded for two intervals plus the time that they take.
    pub overdue: bool,
    /// The backup that this node is taking.
    pub running: Option<RunningBackup>,
    /// Why this node's last attempt failed, unless a backup has succeeded since.
    pub last_failure: Option<StorageFailure>,
    /// Why this node could not delete old backups after its last backup.
    pub retention_failure: Option<StorageFailure>,
    /// This node's `audit.archive`.
    pub archive: Option<String>,
    /// Why this node's last attempt to archive the audit log failed, unless the archive has grown since.
    pub archive_failure: Option<StorageFailure>,
}

/// The response of `GET backup/status`. Nodes of 0.4 report only its [`BackupStatus`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupHealth {
    #[serde(flatten)]
    pub status: BackupStatus,
    /// About when `conclave audit archive` last ran. `None` if that run failed or was over 26 hours ago, or this node has an archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_archive_ms: Option<u64>,
    /// Whether `prune-archived` waits for `conclave audit archive` to succeed. Disregard it if another node has an archive.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pruning_paused: bool,
}

/// A node's `[backup]` section.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupSchedule {
    /// A directory or an `s3://` address.
    pub to: String,
    pub every_ms: u64,
    /// `None` if no backup is deleted.
    pub keep: Option<u32>,
}

/// A backup that was read back and verified.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VerifiedBackup {
    /// The file's path or `s3://` address.
    pub location: String,
    /// The index and time of the last Raft entry in the backup.
    pub entry: u64,
    pub time_ms: u64,
    pub bytes: u64,
    /// How long it took to write and verify.
    pub duration_ms: u64,
    /// The node that took it.
    pub node: String,
}

/// Scheduled backups with this cluster's ID that its own history did not write. They come from a copy of its data, or from
/// the cluster itself before its disks were rolled back.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OtherHistory {
    /// When the directory was listed.
    pub checked_ms: u64,
    /// The number of such files.
    pub count: u64,
    /// The paths or `s3://` addresses of the newest 100, newest first.
    pub locations: Vec<String>,
}

/// A backup in progress.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunningBackup {
    pub started_ms: u64,
    pub written_bytes: u64,
    pub verified_bytes: u64,
}

/// A failed attempt to write to a directory or bucket.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StorageFailure {
    pub time_ms: u64,
    pub message: String,
}

/// The request of `backup/locate`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LocateSecret {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
}

/// The response of `backup/locate`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SecretLocated {
    /// The 48 bytes under which this cluster's backups have the secret, in hexadecimal.
    pub name_key: String,
}

/// The request of `backup/recover`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RecoverSecret {
    #[serde(default)]
    pub location: Location,
    pub secret: String,
    /// The signed note at the end of the backup.
    pub statement: String,
    /// The encrypted rows of one version, as `conclave backup recover` extracts them.
    pub rows: Base64Value,
    /// Also recover a version that has since been destroyed, has expired or is used up.
    #[serde(default)]
    pub force: bool,
    /// Activate the new version. KV v1 mounts require this.
    #[serde(default)]
    pub activate: bool,
    /// The rows are those of the secret with this name in another KV mount. This and the next two need an administrator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_other_mount: bool,
    /// Write nothing if the active version has the value, or the newest one if it need not be activated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_unchanged: bool,
    /// Write nothing. A version that would be written has the number 0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl RecoverSecret {
    pub fn new(location: Location, secret: &str, statement: String, rows: Vec<u8>) -> Self {
        Self {
            location,
            secret: secret.to_owned(),
            statement,
            rows: Base64Value(Plaintext::new(rows)),
            force: false,
            activate: false,
            from_other_mount: false,
            skip_unchanged: false,
            dry_run: false,
        }
    }
}

impl StorageFailure {
    pub fn new(time_ms: u64, message: String) -> Self {
        Self { time_ms, message }
    }
}
