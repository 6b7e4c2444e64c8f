//! The greeting that opens each connection, in which both nodes state their name, incarnation and disk state.
//!
//! The accepting side greets first. Each side copies what it knows of its peers' acknowledgements before the
//! other reads its own disk state, so the copy is never newer than the report. A side that rejects the other
//! sends the reason before it closes. That is how a node learns that its disk was reverted.

use super::{
    acknowledged::{AcknowledgedState, DurableState},
    host::Host,
};
use crate::{
    identity::{ClusterId, RaftId},
    members::Peer,
};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// The version of all messages after the greeting.
pub(crate) const PROTOCOL_VERSION: u16 = 3;

/// The purpose of a connection. The variant order is part of the format: only append.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Lane {
    Control,
    Service,
    Append,
    Snapshot,
}

/// A node's description of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Greeting {
    /// [`PROTOCOL_VERSION`].
    pub protocol: u16,
    /// The connection's purpose; `None` from the accepting side.
    pub lane: Option<Lane>,
    /// The configured name. The certificate proves it.
    pub name: String,
    /// Where other nodes reach it.
    pub address: String,
    /// The cluster and Raft id of its data directory.
    pub incarnation: Option<(ClusterId, RaftId)>,
    /// The Raft id that the connecting side wants to reach.
    pub wanted: Option<RaftId>,
    /// The log end and term on its disk.
    pub durable: DurableState,
}

/// Whether one side accepts the other's greeting.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Verdict {
    Accepted,
    Refused(Rejection),
}

/// Why a peer is rejected. The variant order is part of the format: only append.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("it uses protocol version {theirs}, but this node uses {mine}")]
    Protocol { theirs: u16, mine: u16 },
    #[error("it calls itself {said:?}, but its certificate says {certified:?}")]
    Name { said: String, certified: String },
    #[error("it has a disk of another cluster, {theirs}; this node belongs to {mine}")]
    OtherCluster { theirs: ClusterId, mine: ClusterId },
    #[error("Raft id {raft_id} belongs to {member:?}, not to {said:?}")]
    ForeignId {
        raft_id: RaftId,
        member: String,
        said: String,
    },
    #[error("expected Raft ID {wanted}, but the node's data directory has {}", found.map_or_else(|| "none".to_owned(), |found| found.to_string()))]
    OtherIncarnation { wanted: RaftId, found: Option<RaftId> },
    #[error("its disk has lost writes that it acknowledged ({0}); it must rejoin under a new Raft ID")]
    Reverted(AcknowledgedState),
    #[error("the greeting does not state the connection's purpose")]
    NoLane,
}

impl Greeting {
    /// Builds this node's greeting.
    pub(crate) fn of(
        host: &dyn Host,
        lane: Option<Lane>,
        expected_id: Option<RaftId>,
    ) -> std::io::Result<Self> {
        Ok(Self {
            protocol: PROTOCOL_VERSION,
            lane,
            name: host.name().to_owned(),
            address: host.address().to_owned(),
            incarnation: host.incarnation(),
            wanted: expected_id,
            durable: host.durable()?,
        })
    }

    /// Validates a peer's greeting, and returns its identity.
    pub(crate) fn check(
        &self,
        local_greeting: &Self,
        certified_name: &str,
        acknowledgements: &HashMap<RaftId, AcknowledgedState>,
        host: &dyn Host,
    ) -> Result<Peer, Rejection> {
        if self.protocol != local_greeting.protocol {
            return Err(Rejection::Protocol {
                theirs: self.protocol,
                mine: local_greeting.protocol,
            });
        }
        if self.name != certified_name {
            return Err(Rejection::Name {
                said: self.name.clone(),
                certified: certified_name.to_owned(),
            });
        }
        if let (Some((peer_cluster, _)), Some((local_cluster, _))) =
            (self.incarnation, local_greeting.incarnation)
            && peer_cluster != local_cluster
        {
            return Err(Rejection::OtherCluster {
                theirs: peer_cluster,
                mine: local_cluster,
            });
        }
        let raft_id = self.incarnation.map(|(_, raft_id)| raft_id);
        let local_id = local_greeting.incarnation.map(|(_, raft_id)| raft_id);
        for (expected_id, actual_id) in [(self.wanted, local_id), (local_greeting.wanted, raft_id)] {
            if let Some(expected_id) = expected_id
                && actual_id != Some(expected_id)
            {
                return Err(Rejection::OtherIncarnation {
                    wanted: expected_id,
                    found: actual_id,
                });
            }
        }
        if let Some(raft_id) = raft_id {
            if let Some(member) = host.member_name(raft_id)
                && member != self.name
            {
                return Err(Rejection::ForeignId {
                    raft_id,
                    member,
                    said: self.name.clone(),
                });
            }
            if let Some(acknowledged_state) = acknowledgements.get(&raft_id)
                && acknowledged_state.is_lost_by(&self.durable)
            {
                return Err(Rejection::Reverted(*acknowledged_state));
            }
        }
        Ok(Peer {
            name: self.name.clone(),
            raft_id,
            address: self.address.clone(),
        })
    }
}
