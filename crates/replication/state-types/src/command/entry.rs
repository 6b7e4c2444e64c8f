//! The payload of a Raft entry (a timestamp and a batch of independent proposals) and its response.

use super::Outcome;
use crate::model::ProposalId;
use bytes::Bytes;
use conclave_raft::identity::RaftId;
use serde::{Deserialize, Serialize};

/// A log entry's payload. Each proposal has its own outcome at (index, position).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The leader's time.
    pub stamp: Stamp,
    /// Independent proposals, in order.
    pub proposals: Vec<Proposal>,
}

/// The leader's timestamp, valid only in an entry of the same Raft term. Apply takes the later of the stamp
/// and the state time (rule 3).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stamp {
    /// The term of the leader that stamped it.
    pub term: u64,
    /// Unix time in milliseconds, from a monotonic clock that the leader set when it was elected.
    pub time_ms: u64,
}

/// A command with the metadata that deduplicates its retries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Proposal {
    /// The proposal's ID, which stays the same across retries.
    pub id: ProposalId,
    /// The proposing node's applied index when it created the proposal. Stays the same across retries.
    pub made_at_index: u64,
    /// The proposing node. The leader writes it, from that peer's certificate.
    pub node: RaftId,
    /// The encoded [`super::Command`]. It is decoded separately, so that a malformed command does not fail
    /// the whole batch.
    pub command: Bytes,
}

/// The state machine's response to an entry, encoded by [`conclave_raft::codec`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EntryResponse {
    /// State time in milliseconds after the entry.
    pub time_ms: u64,
    /// One outcome per proposal, in order, or a single rejection if the entry could not be decoded. `None`
    /// means that the proposal was applied but the response was full; a retry with the same ID gets the
    /// outcome.
    pub outcomes: Vec<Option<Outcome>>,
}
