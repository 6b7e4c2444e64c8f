//! The messages that list, approve and delete devices.

use crate::Approval;
use conclave_types::name::Tags;
use serde::{Deserialize, Serialize};

/// Requests one page of devices.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ListDevices {
    /// The name of the previous page's last device. `None` starts at the beginning.
    pub after: Option<String>,
    /// The page size. The default and maximum is 1,000.
    pub limit: Option<usize>,
}

/// One page of devices.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeviceList {
    /// The order is unspecified.
    pub devices: Vec<DeviceEntry>,
    /// Whether another page follows.
    pub has_more: bool,
}

/// An enrolled device.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeviceEntry {
    /// A random, permanent ID.
    pub id: String,
    /// The unique name that the device chose.
    pub name: String,
    /// The operating system that it reported, such as `linux`.
    pub kind: String,
    /// Its tags, which grants can name.
    pub tags: Tags,
    /// Its approval state.
    pub approval: Approval,
    /// Whether it is removed after 30 minutes offline.
    pub ephemeral: bool,
    /// The ID of the auth key that it joined with.
    pub key: String,
    /// The owner of that key, if any.
    pub owner: Option<String>,
    /// When it joined.
    pub joined_ms: u64,
    /// When its newest certificate expires. `None` if it has not received one.
    pub expires_ms: Option<u64>,
}

/// Approves a device, or withdraws its approval.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApproveDevice {
    /// The device's ID or name.
    pub device: String,
    /// False withdraws the approval.
    #[serde(default = "yes")]
    pub approved: bool,
}

/// Deletes a device.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteDevice {
    /// The device's ID or name.
    pub device: String,
}

fn yes() -> bool {
    true
}
