//! Messages about audit devices, which write the audit log to files and sockets in Vault's format.

use serde::{Deserialize, Serialize};

/// The response of `GET audit/devices`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditDeviceList {
    /// Sorted by path. The built-in device is not included.
    pub devices: Vec<AuditDeviceStatus>,
}

/// One device, as the cluster has recorded it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditDeviceStatus {
    /// With a trailing slash, as in `sys/audit`.
    pub path: String,
    /// `file`, `socket` or `syslog`.
    #[serde(rename = "type")]
    pub kind: String,
    pub description: String,
    /// A file's path, `stdout`, `discard`, `syslog`, or an address such as `tcp://HOST:PORT`.
    pub destination: String,
    pub state: AuditDeviceState,
    /// The node that writes, or that wrote last. `None` until one has started.
    pub writer: Option<String>,
    /// The number of entries, from the start of the audit log, that need not be written any more.
    pub position: u64,
    /// The number of entries after `position`. It includes the entry of this request, so it is rarely 0.
    pub lag_entries: u64,
    /// The age of the oldest of them.
    pub lag_ms: u64,
    /// The last failure. It is current only if `state` is `failing`.
    pub last_error: Option<AuditDeviceFailure>,
    /// The number of entries in all gaps.
    pub skipped_entries: u64,
    /// The newest 8 gaps, oldest first.
    pub gaps: Vec<AuditDeviceGap>,
}

/// Whether a device writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditDeviceState {
    /// No node has reported a failure since the last write. The lag shows whether any node writes.
    #[default]
    Active,
    /// The output failed, and nothing was written since.
    Failing,
    /// The cluster was restored or recovered, and the device waits for `POST audit/devices/resume`.
    Paused,
    /// A state of a later version.
    #[serde(other)]
    Unknown,
}

/// Why a node could not write.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditDeviceFailure {
    pub node: String,
    /// When it first failed in this way.
    pub time_ms: u64,
    pub message: String,
}

/// Entries that were pruned or lost before the device wrote them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditDeviceGap {
    /// When the writer noticed it.
    pub time_ms: u64,
    /// The first and the last missing entry, by their IDs in the audit stream.
    pub first: u64,
    pub last: u64,
    pub entries: u64,
}

/// The body of `POST audit/devices/resume`, whose response is an [`AuditDeviceList`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ResumeAuditDevice {
    /// With or without the trailing slash.
    pub path: String,
}
