//! The results and errors of [`super::Cluster`]'s methods.

use super::ScannedDigest;
use crate::command::Outcome;
use conclave_raft::{identity::RaftId, node::RaftStatus};
use serde::{Deserialize, Serialize};

/// A command's outcome and its position in the Raft log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CommandResponse {
    /// The entry's index. Reads of the local state see it once [`super::Cluster::wait_applied`] returned.
    pub index: u64,
    /// The command's position in the entry.
    pub position: u32,
    /// State time in milliseconds at which it was applied.
    pub time_ms: u64,
    /// The command's outcome.
    pub outcome: Outcome,
}

/// Why a proposal has no outcome. Anything else is an [`Outcome`].
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// No quorum responded in time; the command may or may not be applied.
    #[error("no majority of nodes answered in time; the outcome is unknown")]
    OutcomeUnknown,
    /// Nothing was proposed: no leader was found in time.
    #[error("no leader was found in time; nothing was done")]
    NoLeader,
    /// Nothing was proposed: the proposal queue is full.
    #[error("too many requests are waiting")]
    Overloaded,
    /// Nothing was proposed: free disk space is below the reserve on the leader, or on so many voters that no
    /// quorum is left.
    #[error("no space is left on the leader's disk, or on those of most voters")]
    NoSpace,
    /// The command is larger than an entry may be.
    #[error("the command has {size_bytes} bytes, more than {limit_bytes}")]
    TooLarge { size_bytes: usize, limit_bytes: usize },
    /// The node is shutting down or halted.
    #[error("this node is stopping")]
    Stopping,
}

/// The result of a read barrier: a confirmed log index that the local state has applied.
#[derive(Clone, Copy, Debug)]
pub struct Freshness {
    /// Every entry committed before the barrier started is at or below this index.
    pub index: u64,
    /// The leader's time in milliseconds when it confirmed.
    pub time_ms: u64,
    /// Age of the confirmation by this node's clocks, including time in suspend.
    pub age_ms: u64,
}

impl Freshness {
    /// This node's estimate of the leader's current time. Use it to evaluate expiry.
    pub fn now_ms(&self) -> u64 {
        self.time_ms.saturating_add(self.age_ms)
    }
}

/// A node's status: Raft's, plus that of the state machine, the clock and the disk.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClusterStatus {
    /// The Raft status.
    pub raft: RaftStatus,
    /// Whether the cluster was created as a development cluster.
    pub dev: bool,
    /// Whether this node was removed from the cluster and no longer takes part.
    pub removed: bool,
    /// The current state machine version.
    pub rules_version: u32,
    /// State time in milliseconds.
    pub state_time_ms: u64,
    /// The last saved state digest and its index.
    pub digest: Option<(u64, [u8; 32])>,
    /// Age in milliseconds of the last quorum confirmation by this node; `None`: never.
    pub staleness_ms: Option<u64>,
    /// This node has had no quorum confirmation for 1.5 times the staleness bound, counted from its start if
    /// it never had one, or its newest entries have waited that long for a commit. It may still name a leader: elections begin with pre-votes, so its vote for a lost
    /// leader stays.
    pub quorum_lost: bool,
    /// Skew of this node's wall clock from the voters' median, once measured.
    pub clock_skew_ms: Option<i64>,
    /// How far the cluster's date is ahead of the voters' median; `None` if that is unknown.
    pub time_ahead_ms: Option<i64>,
    /// Whether clock skew keeps this node from being the leader.
    pub clock_refuses_lead: bool,
    /// The audit log's size, and its limit.
    pub audit_bytes: u64,
    pub audit_limit_bytes: u64,
    /// Free bytes on the data directory's file system.
    pub free_bytes: u64,
}

/// A verification of all nodes' states.
#[derive(Clone, Debug)]
pub struct Verification {
    /// Each node's result.
    pub nodes: Vec<NodeVerification>,
}

/// One node's part of a verification.
#[derive(Clone, Debug)]
pub struct NodeVerification {
    /// The node's Raft ID.
    pub raft_id: RaftId,
    /// The node's name.
    pub name: String,
    /// The index of the state that was scanned, the digest by scan and the running digest; or why
    /// the node could not verify.
    pub result: Result<ScannedDigest, String>,
}

/// A member's replication status, as the leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member's Raft ID.
    pub raft_id: RaftId,
    /// The last index known to be durable on the member.
    pub matched_index: Option<u64>,
    /// Time since its last acknowledgement; `None`: none since this leader was elected.
    pub last_acknowledged_ms: Option<u64>,
    /// Whether it last reported free disk space below its reserve; `None` if it has not reported.
    pub below_reserve: Option<bool>,
}

/// Progress of a scan of one node's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScanProgress {
    /// Bytes read so far.
    pub scanned_bytes: u64,
    /// Estimated total.
    pub total_bytes: u64,
}

/// Why an operation on the cluster was rejected or failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum OperateError {
    /// No leader responded in time.
    #[error("no leader answered in time")]
    NoLeader,
    /// Rejected; the message says why and what to do.
    #[error("{0}")]
    Refused(String),
    /// Started, but not finished in time.
    #[error("{0}")]
    Unfinished(String),
}
