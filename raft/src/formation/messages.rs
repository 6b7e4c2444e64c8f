//! The messages that nodes exchange to bootstrap or join a cluster.

use crate::identity::{ClusterId, NodeRecord, RaftId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A bootstrap or join request. The variant order is part of the format: only append.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum FormationRequest {
    /// Asks for the node's [`FormationState`].
    Inquire,
    /// Asks the node to accept a new cluster.
    Propose(Proposal),
    /// A node with an empty directory asks to join.
    Join,
}

/// The response to a [`FormationRequest`]. The variant order is part of the format: only append.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum FormationResponse {
    /// The response to an inquiry.
    Standing(FormationState),
    /// The proposal is stored durably.
    Accepted,
    /// The node may join.
    Granted(JoinGrant),
    /// Rejected, temporarily or permanently, with a human-readable reason.
    Refused(String),
    /// A redirect to the leader.
    AskLeader(NodeRecord),
}

/// Why this node does not grant a join request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinRejection {
    /// Only the leader grants joins, and the joining node must authenticate to it directly.
    AskLeader(NodeRecord),
    /// Rejected, temporarily or permanently, with a human-readable reason. The node retries every few
    /// seconds.
    Because(String),
}

impl From<String> for JoinRejection {
    fn from(reason: String) -> Self {
        Self::Because(reason)
    }
}

impl From<&str> for JoinRejection {
    fn from(reason: &str) -> Self {
        Self::Because(reason.to_owned())
    }
}

/// Whether a node belongs to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FormationState {
    /// Its directory is empty.
    Empty,
    /// It accepted this cluster's proposal, but does not know whether the bootstrap completed.
    Accepted(ClusterId),
    /// It is a member of this bootstrapped cluster.
    Formed(ClusterId),
    /// It set its data aside because its disk was reverted. It waits to rejoin this cluster, and bootstraps
    /// no other.
    SetAside(ClusterId),
}

/// The new cluster that the first configured node proposes to the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The cluster's new, random id.
    pub cluster_id: ClusterId,
    /// The configured name of the cluster.
    pub cluster_name: String,
    /// Every member.
    pub members: BTreeMap<RaftId, NodeRecord>,
    /// Whether this is a development cluster.
    pub dev: bool,
}

/// The leader's response to a successful join request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinGrant {
    pub cluster_id: ClusterId,
    /// The new Raft ID of the joining node's directory. It is never reused.
    pub raft_id: RaftId,
    /// The members, as the leader knows them.
    pub members: BTreeMap<RaftId, NodeRecord>,
    /// Whether this is a development cluster.
    pub dev: bool,
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    FormationResponse as FormationAnswer, FormationState as Standing, JoinRejection as JoinRefusal,
};
