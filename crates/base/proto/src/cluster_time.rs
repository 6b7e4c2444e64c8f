//! The messages of `cluster/time` and `cluster/correct-time`.

use serde::{Deserialize, Serialize};

pub use conclave_audit_retention::TIME_ERROR_MAX_MS;

/// How the cluster's time compares with the median of the voters' clocks.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
pub struct ClusterTime {
    /// Negative if the cluster is behind. `None` if it is unknown.
    pub ahead_ms: Option<i64>,
}

/// A request to set the cluster's time to its hosts'.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct CorrectTime {
    pub dry_run: bool,
    /// The difference that a dry run showed. The request fails if that has changed.
    pub ahead_ms: Option<i64>,
}

/// What a correction does or did. The times are from before it.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
pub struct TimeCorrectionPlan {
    pub cluster_ms: u64,
    pub hosts_ms: u64,
    pub ahead_ms: i64,
    pub change: TimeChange,
    pub applied: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TimeChange {
    None,
    /// Dates go back, and remaining lifetimes stay.
    Back,
    /// Time passes, so things expire.
    Forward,
    /// The last correction is taken back, and nothing expires.
    Undo,
}
