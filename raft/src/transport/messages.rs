//! The messages between nodes, which are the heads of frames. They are Conclave's own types, so that an
//! openraft upgrade cannot change the wire format.

use crate::{
    formation::messages::{FormationRequest, FormationResponse},
    state_machine::LogPosition,
    types::{self, Entry, LogId, LogTypes, Payload, Proposal, Vote},
};
use bytes::Bytes;
use openraft::{
    EntryPayload,
    errors::RPCError,
    raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult, VoteRequest, VoteResponse},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, io};

/// A request on a multiplexed connection.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LinkRequest {
    /// Chosen by the requester, and repeated in the response.
    pub id: u64,
    pub question: RequestMessage,
}

/// An answer on a multiplexed connection.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LinkResponse {
    /// The request's id.
    pub id: u64,
    pub reply: ResponseMessage,
}

/// The content of a request. The variant order is part of the format: only append.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum RequestMessage {
    /// RequestVote (Raft paper, section 5.2).
    Vote(Ballot),
    /// Pre-vote (Raft dissertation, section 9.6).
    PreVote(Ballot),
    /// An append without entries, for liveness and read indexes.
    Heartbeat(Append),
    /// Take over leadership (Raft dissertation, section 3.10).
    TransferLeader(Transfer),
    /// A request to the [`crate::members::PeerService`], in the body.
    Service,
    /// Bootstrapping or joining a cluster.
    Formation(FormationRequest),
}

/// The response to a [`RequestMessage`]. The variant order is part of the format: only append.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ResponseMessage {
    /// To a vote or pre-vote.
    Vote(BallotReply),
    /// To a heartbeat.
    Heartbeat {
        /// As for an append.
        outcome: AppendOutcome,
        /// Whether the answering node's disk is below its reserve.
        out_of_space: bool,
    },
    /// To a leadership transfer.
    TransferLeader(Result<(), TransferRejection>),
    /// The service's answer is in the body.
    Service,
    /// To a bootstrap or join request.
    Formation(FormationResponse),
    /// The request was rejected.
    Refused(RequestRejection),
}

/// Why a node rejects a request. The variant order is part of the format: only append.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum RequestRejection {
    /// Its data directory has no Raft id yet.
    #[error("the node is not part of a cluster yet")]
    Unformed,
    /// The asking node's data directory has no Raft id.
    #[error("a node without a Raft ID can only request to join")]
    NotMember,
    /// Its disk is below its reserve.
    #[error("the disk of the node is below its reserve")]
    NoSpace,
    /// It is stopping, or has halted.
    #[error("the node is stopping")]
    Stopping,
    /// It may not become the leader, for example because its clock is wrong.
    #[error("the node is not allowed to become the leader")]
    MayNotLead,
    /// The message is malformed, or not allowed on this connection.
    #[error("the message is malformed")]
    Malformed,
    /// A received snapshot could not be stored or is corrupt.
    #[error("the snapshot was not received: {0}")]
    Snapshot(String),
    /// The requesting node was removed from the membership.
    #[error("the requesting node was removed from the cluster")]
    Removed,
    /// A snapshot was received intact, but failed verification.
    #[error("the snapshot failed verification: {0}")]
    SnapshotDisproved(String),
}

/// The wire form of a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRecord {
    /// The term.
    pub term: u64,
    /// The Raft id that it is for.
    pub node: u64,
    /// Whether a quorum granted it: it names an established leader.
    pub committed: bool,
}

/// A candidate's request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Ballot {
    /// The candidate's vote.
    pub vote: VoteRecord,
    /// The last entry of its log.
    pub last_log: Option<LogPosition>,
    /// Whether the current leader requested this election.
    pub leadership_transfer: bool,
}

/// The answer to a [`Ballot`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BallotReply {
    /// The responding node's vote after handling the request.
    pub vote: VoteRecord,
    /// Whether it was granted.
    pub granted: bool,
    /// The last entry of the answering node's log.
    pub last_log: Option<LogPosition>,
}

/// A request to take over leadership.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Transfer {
    /// The vote of the current leader.
    pub from: VoteRecord,
    /// The Raft ID of the next leader.
    pub to: u64,
    /// What the new leader must have flushed.
    pub last_log: Option<LogPosition>,
}

/// Why a transfer was rejected.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum TransferRejection {
    /// The vote has changed meanwhile.
    VoteChanged {
        expected: VoteRecord,
        actual: VoteRecord,
    },
    /// The log is not flushed as far as it has to be.
    LogNotFlushed {
        expected: Option<LogPosition>,
        actual: Option<LogPosition>,
    },
}

/// An AppendEntries request. Its entries' payloads are concatenated in the frame's body.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Append {
    /// The leader's vote.
    pub vote: VoteRecord,
    /// The entry before the first of these.
    pub previous: Option<LogPosition>,
    /// What the leader knows to be committed.
    pub committed: Option<LogPosition>,
    /// The entries.
    pub entries: Vec<EntryHead>,
    /// Whether the leader proposes only entries that free space; see [`crate::storage::space`].
    pub draining: bool,
}

/// One entry of an [`Append`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct EntryHead {
    pub position: LogPosition,
    pub kind: EntryKind,
}

/// What an entry carries, with the length of its part of the body.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum EntryKind {
    /// Nothing.
    Blank,
    /// A proposal, as it was proposed.
    Proposal { bytes: u32 },
    /// A membership, as [`types::encode_membership`] encodes it.
    Membership { bytes: u32 },
}

/// The result of an append.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// The log matches up to here, and is durable.
    Matched(Option<LogPosition>),
    /// The follower's log does not have the entry that precedes the append.
    Conflict(LogPosition),
    /// The node has seen a later leader or candidate.
    HigherVote(VoteRecord),
}

/// A frame on an append connection. A session is one replication stream of openraft. A new session supersedes
/// the earlier ones.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendFrame {
    /// The session number, which increases within a connection.
    pub session: u64,
    pub append: Append,
}

/// The answer to one [`AppendFrame`], in order within its session.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendFrameResponse {
    /// The session.
    pub session: u64,
    /// The result. Anything but a match ends the session.
    pub outcome: Result<AppendOutcome, RequestRejection>,
}

/// A frame on a snapshot connection, from the sender.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotFrame {
    /// Announces a snapshot.
    Begin {
        /// The leader's vote.
        vote: VoteRecord,
        /// The last entry that it contains.
        last_log: Option<LogPosition>,
        /// The last membership that it contains.
        membership: Option<(LogPosition, Vec<u8>)>,
        /// Its files by name, with their sizes in bytes, in the order in which they are sent.
        files: BTreeMap<String, u64>,
    },
    /// The next bytes of the current file, in the body.
    Chunk {
        /// CRC-32C of the body.
        checksum: u32,
    },
    /// Everything was sent.
    End {
        /// BLAKE3 over every file's name, size and bytes.
        digest: [u8; 32],
    },
}

/// The answer to each [`SnapshotFrame`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotFrameResponse {
    /// Send the next frame.
    Continue,
    /// Verification or installation is still running. This resets the sender's timeout.
    Working,
    /// The snapshot was passed to Raft. Contains the node's vote afterwards.
    Done(VoteRecord),
    /// The transfer is aborted.
    Refused(RequestRejection),
}

impl From<Vote> for VoteRecord {
    fn from(vote: Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            node: vote.leader_id.voted_for,
            committed: vote.committed,
        }
    }
}

impl From<VoteRecord> for Vote {
    fn from(record: VoteRecord) -> Self {
        if record.committed {
            Self::new_committed(record.term, record.node)
        } else {
            Self::new(record.term, record.node)
        }
    }
}

impl From<VoteRequest<LogTypes>> for Ballot {
    fn from(request: VoteRequest<LogTypes>) -> Self {
        Self {
            vote: request.vote.into(),
            last_log: request.last_log_id.map(Into::into),
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

/// An ordinary election, which a leader's lease can block.
impl From<Ballot> for VoteRequest<LogTypes> {
    fn from(ballot: Ballot) -> Self {
        Self::new(ballot.vote.into(), ballot.last_log.map(LogId::from))
    }
}

impl Ballot {
    /// The request for a voter whose vote is `own_vote`. A transfer overrides only the lease of the leader that
    /// asked for it. The ballot does not name that leader, but it is the one of the previous term.
    pub(crate) fn into_request(self, own_vote: Vote) -> VoteRequest<LogTypes> {
        let is_next_term = self.vote.term.checked_sub(1) == Some(own_vote.leader_id.term);
        VoteRequest {
            leadership_transfer_from: (self.leadership_transfer && is_next_term).then_some(own_vote),
            ..self.into()
        }
    }
}

impl From<VoteResponse<LogTypes>> for BallotReply {
    fn from(response: VoteResponse<LogTypes>) -> Self {
        Self {
            vote: response.vote.into(),
            granted: response.vote_granted,
            last_log: response.last_log_id.map(Into::into),
        }
    }
}

impl From<BallotReply> for VoteResponse<LogTypes> {
    fn from(reply: BallotReply) -> Self {
        Self::new(
            Vote::from(reply.vote),
            reply.last_log.map(LogId::from),
            reply.granted,
        )
    }
}

impl From<StreamAppendResult<LogTypes>> for AppendOutcome {
    fn from(result: StreamAppendResult<LogTypes>) -> Self {
        match result {
            Ok(log_id) => Self::Matched(log_id.map(Into::into)),
            Err(StreamAppendError::Conflict(log_id)) => Self::Conflict(log_id.into()),
            Err(StreamAppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<AppendOutcome> for StreamAppendResult<LogTypes> {
    fn from(outcome: AppendOutcome) -> Self {
        match outcome {
            AppendOutcome::Matched(position) => Ok(position.map(LogId::from)),
            AppendOutcome::Conflict(position) => Err(StreamAppendError::Conflict(position.into())),
            AppendOutcome::HigherVote(vote) => Err(StreamAppendError::HigherVote(vote.into())),
        }
    }
}

impl Append {
    /// Converts a request to its wire form and body. Proposal payloads are shared, not copied.
    pub(crate) fn of(request: AppendEntriesRequest<LogTypes>) -> (Self, Vec<Bytes>) {
        let mut body = Vec::new();
        let entries = request.entries.into_iter().map(|entry| {
            let kind = match entry.payload {
                EntryPayload::Blank => EntryKind::Blank,
                EntryPayload::Normal(Proposal(bytes)) => {
                    let length = bytes.len() as u32;
                    body.push(bytes);
                    EntryKind::Proposal { bytes: length }
                }
                EntryPayload::Membership(membership) => {
                    let bytes = types::encode_membership(&membership);
                    let length = bytes.len() as u32;
                    body.push(bytes);
                    EntryKind::Membership { bytes: length }
                }
            };
            EntryHead {
                position: entry.log_id.into(),
                kind,
            }
        });
        let append = Self {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(Into::into),
            committed: request.leader_commit.map(Into::into),
            entries: entries.collect(),
            draining: false,
        };
        (append, body)
    }

    /// Converts the wire form back to a request. Payloads are slices of the body.
    ///
    /// # Errors
    /// `InvalidData` if the body does not match the entries, or the entries are not consecutive.
    pub(crate) fn into_request(self, mut body: Bytes) -> io::Result<AppendEntriesRequest<LogTypes>> {
        let malformed_error = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, reason.to_owned());
        // `None` after index `u64::MAX`, which nothing can follow.
        let mut next = self
            .previous
            .map_or(Some(0), |previous| previous.index.checked_add(1));
        let mut entries = Vec::with_capacity(self.entries.len());
        for head in self.entries {
            if next != Some(head.position.index) {
                return Err(malformed_error("the entries of an append are not consecutive"));
            }
            next = head.position.index.checked_add(1);
            let mut take = |bytes: u32| {
                let bytes = bytes as usize;
                if bytes <= body.len() {
                    Ok(body.split_to(bytes))
                } else {
                    Err(malformed_error("an append's body is shorter than its entries"))
                }
            };
            let payload: Payload = match head.kind {
                EntryKind::Blank => EntryPayload::Blank,
                EntryKind::Proposal { bytes } => EntryPayload::Normal(Proposal(take(bytes)?)),
                EntryKind::Membership { bytes } => {
                    let membership = types::decode_membership(&take(bytes)?)
                        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                    EntryPayload::Membership(membership)
                }
            };
            entries.push(Entry {
                log_id: head.position.into(),
                payload,
            });
        }
        if !body.is_empty() {
            return Err(malformed_error("an append's body is longer than its entries"));
        }
        Ok(AppendEntriesRequest {
            vote: self.vote.into(),
            prev_log_id: self.previous.map(LogId::from),
            entries,
            leader_commit: self.committed.map(LogId::from),
        })
    }
}

/// Builds openraft's `Unreachable` error, after which it backs off before retrying.
pub(crate) fn unreachable(reason: impl ToString) -> RPCError<LogTypes> {
    RPCError::Unreachable(openraft::errors::Unreachable::from_string(reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    fn request() -> AppendEntriesRequest<LogTypes> {
        let entry = |index, payload| Entry {
            log_id: LogId::new_term_index(2, index),
            payload,
        };
        AppendEntriesRequest {
            vote: Vote::new_committed(2, 1),
            prev_log_id: Some(LogId::new_term_index(1, 4)),
            entries: vec![
                entry(5, EntryPayload::Blank),
                entry(6, EntryPayload::Normal(Proposal(Bytes::from_static(b"abc")))),
                entry(7, EntryPayload::Normal(Proposal(Bytes::new()))),
            ],
            leader_commit: Some(LogId::new_term_index(1, 3)),
        }
    }

    fn joined(body: &[Bytes]) -> Bytes {
        body.concat().into()
    }

    #[test]
    fn appends_arrive_as_they_were_sent() {
        let (append, body) = Append::of(request());
        let append: Append = codec::decode(&codec::encode(&append)).unwrap();
        let received = append.into_request(joined(&body)).unwrap();
        assert_eq!(received.entries, request().entries);
        assert_eq!(received.vote, request().vote);
        assert_eq!(received.prev_log_id, request().prev_log_id);
        assert_eq!(received.leader_commit, request().leader_commit);
    }

    #[test]
    fn a_transfer_overrides_only_the_previous_terms_lease() {
        let leader_vote = Vote::new_committed(2, 1);
        let authority = |term, from| {
            let mut request = VoteRequest::<LogTypes>::new(Vote::new(term, 2), None);
            request.leadership_transfer_from = from;
            Ballot::from(request)
                .into_request(leader_vote)
                .leadership_transfer_from
        };
        assert_eq!(authority(3, Some(leader_vote)), Some(leader_vote));
        assert_eq!(authority(3, None), None);
        assert_eq!(authority(2, Some(Vote::new_committed(1, 3))), None);
    }

    #[test]
    fn payloads_are_shared() {
        let (_, body) = Append::of(request());
        let EntryPayload::Normal(Proposal(sent)) = &request().entries[1].payload else {
            unreachable!("the second entry is a proposal");
        };
        assert_eq!(body[0].as_ptr(), sent.as_ptr());
    }

    #[test]
    fn mismatched_bodies_are_rejected() {
        let (append, body) = Append::of(request());
        assert!(append.clone().into_request(joined(&body).slice(1..)).is_err());
        let longer = [joined(&body), Bytes::from_static(b"x")].concat();
        assert!(append.clone().into_request(longer.into()).is_err());
        let mut gap = append;
        gap.entries.remove(1);
        assert!(gap.into_request(Bytes::new()).is_err());
    }

    #[test]
    fn no_entry_can_follow_the_maximum_index() {
        let (mut append, _) = Append::of(request());
        append.entries.truncate(1);
        for (previous, refused) in [(u64::MAX - 1, false), (u64::MAX, true)] {
            append.previous = Some(LogPosition {
                term: 1,
                index: previous,
            });
            append.entries[0].position.index = previous.wrapping_add(1);
            assert_eq!(append.clone().into_request(Bytes::new()).is_err(), refused);
        }
    }
}
