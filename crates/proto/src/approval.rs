//! The approval state of a device.

use serde::{Deserialize, Serialize};

/// Whether a device may do what is granted to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Approval {
    /// It may.
    Given,
    /// Nobody has said so yet. By this state time in milliseconds it is too late.
    Awaited { until_ms: u64 },
    /// Not any more.
    Withdrawn,
}
