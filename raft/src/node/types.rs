//! The arguments, results and errors of [`super::RaftNode`]'s methods.

use crate::{
    identity::{ClusterId, NodeRecord, RaftId},
    state_machine::LogPosition,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The result of a proposal that was applied.
#[derive(Clone, Debug)]
pub struct ProposalResult {
    /// The index of the entry that carried it.
    pub position: LogPosition,
    /// The state machine's response.
    pub response: Bytes,
}

/// Why a proposal was not applied, or why that is not known.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader in the given term. Nothing was appended.
    #[error("this node is not the leader{}", leader_hint(*leader))]
    NotLeader { leader: Option<RaftId> },
    /// This node's disk is below its reserve, or too many voters' disks are. Nothing was appended.
    #[error("no space: this node's disk, or a majority of the nodes' disks, are below the reserve")]
    NoSpace,
    /// The payload is too large for an entry. Nothing was appended.
    #[error("the proposal has {size_bytes} bytes; the limit is {limit_bytes}")]
    TooLarge { size_bytes: usize, limit_bytes: usize },
    /// Too many proposals are queued on this node. Nothing was appended.
    #[error("too many proposals are waiting")]
    Busy,
    /// The entry was appended, but leadership was lost or the node stopped before it was known to
    /// be committed. It may or may not be applied later.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

/// The end of a "not the leader" message, if the leader is known.
fn leader_hint(leader: Option<RaftId>) -> String {
    leader.map_or_else(String::new, |leader| format!("; the leader is member {leader}"))
}

/// Why a call to another node failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// The node could not be reached, or the connection broke. The request may have been handled.
    #[error("node {to} is unreachable: {reason}")]
    Unreachable { to: String, reason: String },
    /// No answer in time. The request may have been handled.
    #[error("node {to} did not answer in time")]
    TimedOut { to: String },
    /// Too many calls to that node are waiting. The request was not sent.
    #[error("too many calls to node {to} are waiting")]
    Busy { to: String },
}

/// This node's Raft role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Role {
    /// The data directory is empty: no Raft id yet, no vote.
    #[default]
    Unformed,
    /// Receives the log, does not vote.
    Learner,
    /// Votes and follows.
    Follower,
    /// Stands for election.
    Candidate,
    /// Leads.
    Leader,
}

/// A member of the effective membership.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Its name and address.
    pub record: NodeRecord,
    /// Whether it votes; otherwise it is a learner.
    pub voter: bool,
    /// On the leader: the last index known to be durable on the member.
    pub matched_index: Option<u64>,
    /// On the leader: milliseconds since it last acknowledged anything, as of this status.
    pub last_acknowledged_ms: Option<u64>,
}

/// What the leader knows of a member's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberDisk {
    /// Whether the member last reported its disk as below the reserve; `None` if it never reported.
    pub below_reserve: Option<bool>,
    /// Bytes of the leader's log that are not known to be durable on the member. Purged entries, which would
    /// be sent as a snapshot, are not counted.
    pub behind_bytes: Option<u64>,
}

/// This node's view of the cluster and the log. Published on every change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RaftStatus {
    /// The cluster, once formed or joined.
    pub cluster_id: Option<ClusterId>,
    /// This data directory's Raft id, once it has one.
    pub raft_id: Option<RaftId>,
    /// What a node with an empty directory waits for before it is part of a cluster.
    pub waits_for: Option<String>,
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The leader, as far as this node knows.
    pub leader: Option<RaftId>,
    /// Index of the last entry in the log.
    pub last_log_index: Option<u64>,
    /// Index of the last entry known to be committed.
    pub committed_index: Option<u64>,
    /// Index of the last entry applied to the state.
    pub applied_index: Option<u64>,
    /// Index of the last entry contained in the latest snapshot.
    pub snapshot_index: Option<u64>,
    /// Index of the last entry that was purged from the log.
    pub purged_index: Option<u64>,
    /// Every member of the effective membership.
    pub members: BTreeMap<RaftId, Member>,
    /// Whether that membership is committed. It takes effect before that, and can be rolled back until then.
    pub members_committed: bool,
    /// One set of voters, or two during joint consensus. A commit needs a majority of each.
    pub voter_sets: Vec<BTreeSet<RaftId>>,
    /// Whether free space is below the reserve (proposals and appends with entries are refused).
    pub out_of_space: bool,
    /// Set once when the node has halted, with the reason. Nothing works after that.
    pub halted: Option<String>,
    /// Whether it halted because its disk is older than what it acknowledged. The directory is
    /// marked: started again, the node sets its data aside and joins as a new incarnation.
    pub reverted: bool,
}

impl RaftStatus {
    /// Whether a membership change is in joint consensus, where both the old and the new voters need a
    /// majority.
    pub fn joint(&self) -> bool {
        self.voter_sets.len() > 1
    }
}

/// Why a change of membership was refused.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader changes the membership.
    #[error("this node is not the leader{}", leader_hint(*leader))]
    NotLeader { leader: Option<RaftId> },
    /// The id is not a member.
    #[error("no member has the id {0}")]
    UnknownMember(RaftId),
    /// The remaining voters that respond would not be a quorum.
    #[error("refused: {0}")]
    WouldLoseQuorum(String),
    /// A standby cannot become a voter.
    #[error(
        "member {0} is a standby and never votes; to make that node a voter, remove it and add it again with \
         an empty data directory"
    )]
    Standby(RaftId),
    /// The learner is too far behind to vote.
    #[error("the learner has not caught up: {behind_entries} entries behind")]
    NotCaughtUp { behind_entries: u64 },
    /// The leader's disk is below its second reserve, so not even a membership entry can be appended.
    #[error("no space is left on the leader's disk, even for a membership change")]
    NoSpace,
    /// Another change is under way, or the change did not finish in time.
    #[error("{0}")]
    Unfinished(String),
}

/// One membership change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MembershipChange {
    /// Adds a learner; returns when the membership entry is committed, not when it caught up.
    AddLearner { raft_id: RaftId, record: NodeRecord },
    /// Makes a learner that has caught up a voter.
    Promote { raft_id: RaftId },
    /// Removes a voter or learner entirely.
    Remove { raft_id: RaftId },
    /// Replaces `predecessor` with the learner `successor` in a single membership change.
    Replace { predecessor: RaftId, successor: RaftId },
}
