//! The registry record of an audit device. Its name is the device's path, without the trailing slash.

use conclave_catalog::registry::Record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// A device as its user described it. It is listed unchanged, because Terraform compares it with its own copy.
#[derive(Clone, Serialize, Deserialize)]
pub struct DeviceSettings {
    #[serde(rename = "type")]
    pub kind: String,
    pub description: String,
    /// In Vault, whether other clusters do not replicate the device. Conclave replicates to no other cluster.
    pub local: bool,
    pub options: BTreeMap<String, String>,
}

/// An enabled device.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Device {
    /// Random, so that a new device at the same path does not inherit this one's progress.
    pub(crate) id: String,
    pub(crate) settings: DeviceSettings,
    /// The size of the audit log and the time when it was enabled.
    pub(crate) start_position: u64,
    pub(crate) enabled_ms: u64,
    /// The cluster in which it was enabled or resumed. It is paused in any other, which may be a rehearsal's copy.
    pub(crate) cluster_id: String,
}

impl Record for Device {
    const KIND: &'static str = "audit-device";

    fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(serde_json::to_vec(self).expect("a device has only strings and numbers"))
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}
