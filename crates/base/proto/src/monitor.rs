//! The events of `GET cluster/stream`.
//!
//! Each server-sent event has one [`MonitorEvent`] as its `data`: a `history`, then a `state` immediately and every five
//! seconds, and a `closing` unless the connection breaks.

use crate::{
    events::ClosingReason,
    messages::{HealthState, Status},
};
use serde::{Deserialize, Serialize};

/// One event.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum MonitorEvent {
    /// The responding node's samples of the last hour, or since it started. Oldest first.
    History {
        interval_ms: u64,
        samples: Vec<TrafficSample>,
    },
    State(Box<ClusterState>),
    Closing {
        reason: ClosingReason,
    },
}

/// The requests that one node served in one interval, without health checks.
#[derive(Clone, Copy, PartialEq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct TrafficSample {
    /// The end of the interval, in Unix milliseconds.
    pub time_ms: u64,
    pub requests_per_s: f64,
    /// Internal errors and outages.
    pub errors_per_s: f64,
    /// Responses with 401 or 403.
    pub denied_per_s: f64,
    /// Latencies, interpolated from histogram buckets. `None` without requests.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

/// The cluster as the responding node sees it.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[non_exhaustive]
pub struct ClusterState {
    /// The responding node's samples since the previous event.
    pub samples: Vec<TrafficSample>,
    /// The responding node, as in `GET status`.
    pub status: Status,
    /// All members, ordered by name.
    pub nodes: Vec<NodeState>,
    /// The problems of all nodes that responded, critical ones first.
    pub problems: Vec<Problem>,
}

impl ClusterState {
    pub fn new(
        samples: Vec<TrafficSample>,
        status: Status,
        nodes: Vec<NodeState>,
        problems: Vec<Problem>,
    ) -> Self {
        Self {
            samples,
            status,
            nodes,
            problems,
        }
    }
}

/// One member.
#[derive(Clone, PartialEq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct NodeState {
    /// The Raft ID.
    pub id: u64,
    pub name: String,
    /// `host:port` of its cluster listener.
    pub address: String,
    /// `leader`, `follower`, `learner` or `standby`.
    pub role: String,
    pub is_reachable: bool,
    /// The entries by which its log is behind the leader's. `None` if no leader responded.
    pub lag_entries: Option<u64>,
    /// For a standby: how far it is behind the leader in time.
    pub lag_ms: Option<u64>,
    /// The time since the leader last heard from it.
    pub last_acknowledged_ms: Option<u64>,
    /// `None` if it is unreachable, runs an older version, or has the console disabled.
    pub report: Option<NodeReport>,
}

/// What a node reports about itself.
#[derive(Clone, PartialEq, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeReport {
    /// As in `GET health`.
    pub state: Option<HealthState>,
    /// The version of its binary.
    pub version: String,
    pub sealed: bool,
    /// Free space on the file system of its data directory.
    pub free_bytes: u64,
    /// Whether that is below the reserve.
    pub out_of_space: bool,
    pub grants_digest: String,
    /// Its latest sample.
    pub traffic: Option<TrafficSample>,
}

/// A condition that an alert of `docs/monitoring/alerts.yml` describes, and that holds now.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Problem {
    /// The alert's name, such as `ConclaveSealed`.
    pub alert: String,
    /// `critical` or `warning`.
    pub severity: String,
    /// `None` if it concerns the whole cluster.
    pub node: Option<String>,
    pub summary: String,
    /// The runbook's path in the manual, such as `troubleshooting.md#conclavesealed`.
    pub runbook: String,
}
