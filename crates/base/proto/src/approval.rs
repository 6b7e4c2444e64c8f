//! The approval state of a device.

use serde::{Deserialize, Serialize};

/// Whether a device's grants are in effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Approval {
    /// The device is approved.
    Given,
    /// The device is waiting for approval, which must come before this state time in milliseconds.
    Awaited { until_ms: u64 },
    /// The approval was withdrawn.
    Withdrawn,
}
