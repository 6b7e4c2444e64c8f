//! The results and errors of [`super::Cluster`]'s methods.

use crate::{command::Outcome, model::SecretId};
use conclave_raft::{identity::RaftId, node::RaftStatus};
use serde::{Deserialize, Serialize};

/// A command's outcome and where it lies in the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// The entry's index. Reads of the local state see it once [`super::Cluster::wait_applied`] returned.
    pub index: u64,
    /// The command's position in the entry.
    pub position: u32,
    /// State time in milliseconds at which it was applied.
    pub time_ms: u64,
    /// What became of it.
    pub outcome: Outcome,
}

/// Why a proposal has no outcome. Anything else is an [`Outcome`].
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// No majority answered in time; the command may or may not be applied.
    #[error("no majority of nodes answered in time; the outcome is unknown")]
    OutcomeUnknown,
    /// Nothing was proposed: no leader was found in time.
    #[error("no leader was found in time; nothing was done")]
    NoLeader,
    /// A limit refused before proposing: too much is waiting here.
    #[error("too many requests are waiting")]
    Overloaded,
    /// A limit refused before proposing: the leader's disk, or those of so many voters that no
    /// majority is left, are below their reserve.
    #[error("no space is left on the leader's disk, or on those of most voters")]
    NoSpace,
    /// The command is larger than an entry may be.
    #[error("the command has {size_bytes} bytes, more than {limit_bytes}")]
    TooLarge { size_bytes: usize, limit_bytes: usize },
    /// The node is shutting down or halted.
    #[error("this node is stopping")]
    Stopping,
}

/// A confirmed point in the log: the local state has applied it.
#[derive(Clone, Copy, Debug)]
pub struct Freshness {
    /// Every entry that was committed when the barrier was asked for has an index up to this.
    pub index: u64,
    /// The leader's time in milliseconds when it confirmed.
    pub time_ms: u64,
    /// By this node's clock (which counts suspension), the age in milliseconds of the confirmation.
    pub age_ms: u64,
}

impl Freshness {
    /// The leader's time by now, as far as this node can tell: what expires by itself is judged by it.
    pub fn now_ms(&self) -> u64 {
        self.time_ms.saturating_add(self.age_ms)
    }
}

/// Something changed that an edge may have cached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// A secret was made, moved or deleted, or its name, metadata or settings were written, by the entry at this index;
    /// of the system namespace, where the keyring lies, also any other change.
    Secret { secret: SecretId, index: u64 },
    /// The whole state was replaced by a snapshot: rebuild what was cached.
    Replaced,
}

/// How this node stands, beyond Raft.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClusterStatus {
    /// Raft's part.
    pub raft: RaftStatus,
    /// Whether the cluster was marked dev when it was made.
    pub dev: bool,
    /// Whether this directory was a member and is none any more; it takes part in nothing.
    pub removed: bool,
    /// The version of apply's rules that is in force.
    pub rules_version: u32,
    /// State time in milliseconds.
    pub state_time_ms: u64,
    /// The last index at which the state's digest was kept, with the digest.
    pub digest: Option<(u64, [u8; 32])>,
    /// Age in milliseconds of the last quorum confirmation by this node; `None`: never.
    pub staleness_ms: Option<u64>,
    /// No quorum has confirmed anything to this node for longer than one and a half staleness
    /// bounds, or since it started. A leader may still be known then: a vote for one that is gone
    /// stays, because elections begin with pre-votes.
    pub quorum_lost: bool,
    /// Distance in milliseconds of this node's wall clock from the voters' median, once compared.
    pub clock_skew_ms: Option<i64>,
    /// Whether the clock keeps this node from leading.
    pub clock_refuses_lead: bool,
    /// Bytes of audit records kept, and the limit.
    pub audit_bytes: u64,
    pub audit_limit_bytes: u64,
    /// Free bytes on the data directory's file system.
    pub free_bytes: u64,
}

/// A verification of all nodes' states.
#[derive(Clone, Debug)]
pub struct Verification {
    /// The index at which each node rescanned its stored state.
    pub nodes: Vec<NodeVerification>,
}

/// One node's part of a verification.
#[derive(Clone, Debug)]
pub struct NodeVerification {
    /// The node.
    pub raft_id: RaftId,
    /// Its name.
    pub name: String,
    /// The index of the state that was scanned, the digest by scan and the running digest; or why
    /// the node could not verify.
    pub result: Result<ScannedDigest, String>,
}

/// A digest computed by a scan beside the one that was kept while applying.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ScannedDigest {
    /// The index of the state that was scanned.
    pub index: u64,
    /// By scanning every stored pair.
    pub scanned: [u8; 32],
    /// Updated with each write.
    pub running: [u8; 32],
}

/// How a member stands, as the leader knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberStanding {
    /// The member.
    pub raft_id: RaftId,
    /// The last index known to be durable there.
    pub matched_index: Option<u64>,
    /// Milliseconds since it last acknowledged anything; `None`: not since the leader took office.
    pub last_acknowledged_ms: Option<u64>,
    /// Whether its disk was last heard to be below its reserve, if it was heard at all.
    pub below_reserve: Option<bool>,
}

/// How far a scan of one node's state is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScanProgress {
    /// Bytes read so far.
    pub scanned_bytes: u64,
    /// About how many there are.
    pub total_bytes: u64,
}

/// Why an operation on the cluster was refused or failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum OperateError {
    /// No leader answered in time.
    #[error("no leader answered in time")]
    NoLeader,
    /// Refused; the message says why and what to do.
    #[error("{0}")]
    Refused(String),
    /// Started, but not finished in time.
    #[error("{0}")]
    Unfinished(String),
}
