//! Machines that joined, for those who operate the cluster.

use crate::Approval;
use conclave_types::name::Tags;
use serde::{Deserialize, Serialize};

/// Some of the machines.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ListDevices {
    /// Those after the one of this name, as the last answer ended. `None`: from the beginning.
    pub after: Option<String>,
    /// At most so many. `None`, and at most: 1,000.
    pub limit: Option<usize>,
}

/// Machines that joined.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeviceList {
    /// In an order that says nothing.
    pub devices: Vec<DeviceEntry>,
    /// Whether there are more after the last of them.
    pub has_more: bool,
}

/// A machine that joined.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeviceEntry {
    /// Random, for good.
    pub id: String,
    /// What it calls itself. No other has the same.
    pub name: String,
    /// What it says that it is: `linux`.
    pub kind: String,
    /// By which grants name it with others.
    pub tags: Tags,
    /// Whether somebody lets it do anything.
    pub approval: Approval,
    /// Whether it is removed once it has been away for 30 minutes.
    pub ephemeral: bool,
    /// The id of the key that let it in.
    pub key: String,
    /// Whose key that was, if anybody's.
    pub owner: Option<String>,
    /// When it joined.
    pub joined_ms: u64,
    /// When its newest certificate expires. `None`: it has had none yet.
    pub expires_ms: Option<u64>,
}

/// Lets a machine do what is granted to it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApproveDevice {
    /// Its id or its name.
    pub device: String,
    /// False: it may do nothing any more.
    #[serde(default = "yes")]
    pub approved: bool,
}

/// Deletes a machine.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteDevice {
    /// Its id or its name.
    pub device: String,
}

fn yes() -> bool {
    true
}
