//! Golden tests for every kind of message between nodes. A change here breaks communication between versions,
//! and needs a new [`PROTOCOL_VERSION`].
//!
//! `golden.txt` has one line per kind. Set `CONCLAVE_WRITE_GOLDEN` to regenerate it.

use super::{
    acknowledged::{AcknowledgedState, DurableState},
    greeting::{Greeting, Lane, PROTOCOL_VERSION, Rejection, Verdict},
    messages::{
        Append, AppendFrame, AppendFrameResponse, AppendOutcome, Ballot, BallotReply, EntryHead, EntryKind,
        LinkRequest, LinkResponse, RequestMessage, RequestRejection, ResponseMessage, SnapshotFrame,
        SnapshotFrameResponse, Transfer, TransferRejection, VoteRecord,
    },
};
use crate::{
    codec,
    formation::messages::{FormationRequest, FormationResponse, FormationState, JoinGrant, Proposal},
    identity::{ClusterId, NodeRecord, RaftId},
    state_machine::LogPosition,
};
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, fmt::Debug, fs};

const CLUSTER: ClusterId = ClusterId([9; 16]);

#[test]
fn the_wire_format_is_stable() {
    let mut golden = Golden::default();
    record_greetings(&mut golden);
    record_requests(&mut golden);
    record_appends(&mut golden);
    record_snapshots(&mut golden);
    record_formation(&mut golden);
    golden.compare();
}

fn record_greetings(golden: &mut Golden) {
    golden.record("greeting", &greeting());
    golden.kinds(
        "lane",
        &[Lane::Control, Lane::Service, Lane::Append, Lane::Snapshot],
    );
    golden.kinds(
        "verdict",
        &[Verdict::Accepted, Verdict::Refused(Rejection::NoLane)],
    );
    golden.kinds("rejection", &rejections());
}

fn record_requests(golden: &mut Golden) {
    golden.record(
        "request",
        &LinkRequest {
            id: 300,
            question: RequestMessage::Service,
        },
    );
    golden.record(
        "answer",
        &LinkResponse {
            id: 300,
            reply: ResponseMessage::Service,
        },
    );
    golden.kinds(
        "question",
        &[
            RequestMessage::Vote(ballot()),
            RequestMessage::PreVote(ballot()),
            RequestMessage::Heartbeat(append()),
            RequestMessage::TransferLeader(Transfer {
                from: vote(),
                to: 2,
                last_log: position(7),
            }),
            RequestMessage::Service,
            RequestMessage::Formation(FormationRequest::Inquire),
        ],
    );
    golden.kinds(
        "reply",
        &[
            ResponseMessage::Vote(BallotReply {
                vote: vote(),
                granted: true,
                last_log: position(6),
            }),
            ResponseMessage::Heartbeat {
                outcome: AppendOutcome::Matched(None),
                out_of_space: true,
            },
            ResponseMessage::TransferLeader(Ok(())),
            ResponseMessage::Service,
            ResponseMessage::Formation(FormationResponse::Accepted),
            ResponseMessage::Refused(RequestRejection::Unformed),
        ],
    );
    golden.kinds("refusal", &request_rejections());
    golden.kinds(
        "transfer_rejection",
        &[
            TransferRejection::VoteChanged {
                expected: vote(),
                actual: vote(),
            },
            TransferRejection::LogNotFlushed {
                expected: position(7),
                actual: None,
            },
        ],
    );
}

fn record_appends(golden: &mut Golden) {
    golden.record(
        "append_frame",
        &AppendFrame {
            session: 3,
            append: append(),
        },
    );
    golden.record(
        "append_answer",
        &AppendFrameResponse {
            session: 3,
            outcome: Err(RequestRejection::NoSpace),
        },
    );
    golden.kinds(
        "append_outcome",
        &[
            AppendOutcome::Matched(position(7)),
            AppendOutcome::Conflict(LogPosition { term: 1, index: 4 }),
            AppendOutcome::HigherVote(vote()),
        ],
    );
    golden.kinds(
        "entry_kind",
        &[
            EntryKind::Blank,
            EntryKind::Proposal { bytes: 300 },
            EntryKind::Membership { bytes: 9 },
        ],
    );
}

fn record_snapshots(golden: &mut Golden) {
    golden.kinds(
        "snapshot_frame",
        &[
            SnapshotFrame::Begin {
                vote: vote(),
                last_log: position(7),
                membership: Some((LogPosition { term: 1, index: 2 }, vec![1, 2, 3])),
                files: BTreeMap::from([("a.sst".to_owned(), 70_000), ("b".to_owned(), 0)]),
            },
            SnapshotFrame::Chunk {
                checksum: 0x0102_0304,
            },
            SnapshotFrame::End { digest: [8; 32] },
        ],
    );
    golden.kinds(
        "snapshot_answer",
        &[
            SnapshotFrameResponse::Continue,
            SnapshotFrameResponse::Working,
            SnapshotFrameResponse::Done(vote()),
            SnapshotFrameResponse::Refused(RequestRejection::Snapshot("why".to_owned())),
        ],
    );
}

fn record_formation(golden: &mut Golden) {
    golden.kinds(
        "formation_request",
        &[
            FormationRequest::Inquire,
            FormationRequest::Propose(Proposal {
                cluster_id: CLUSTER,
                cluster_name: "blue".to_owned(),
                members: members(),
                dev: true,
            }),
            FormationRequest::Join,
        ],
    );
    golden.kinds(
        "formation_answer",
        &[
            FormationResponse::Standing(FormationState::Empty),
            FormationResponse::Accepted,
            FormationResponse::Granted(JoinGrant {
                cluster_id: CLUSTER,
                raft_id: RaftId(4),
                members: members(),
                dev: false,
            }),
            FormationResponse::Refused("why".to_owned()),
            FormationResponse::AskLeader(NodeRecord {
                name: "n1".to_owned(),
                address: "a:1".to_owned(),
            }),
        ],
    );
    golden.kinds(
        "standing",
        &[
            FormationState::Empty,
            FormationState::Accepted(CLUSTER),
            FormationState::Formed(CLUSTER),
            FormationState::SetAside(CLUSTER),
        ],
    );
}

fn greeting() -> Greeting {
    Greeting {
        protocol: PROTOCOL_VERSION,
        lane: Some(Lane::Append),
        name: "n1".to_owned(),
        address: "n1.example:8201".to_owned(),
        incarnation: Some((CLUSTER, RaftId(1))),
        wanted: Some(RaftId(2)),
        durable: DurableState {
            log: position(7),
            term: 2,
        },
    }
}

fn rejections() -> Vec<Rejection> {
    vec![
        Rejection::Protocol { theirs: 2, mine: 1 },
        Rejection::Name {
            said: "n1".to_owned(),
            certified: "n2".to_owned(),
        },
        Rejection::OtherCluster {
            theirs: CLUSTER,
            mine: ClusterId([7; 16]),
        },
        Rejection::ForeignId {
            raft_id: RaftId(1),
            member: "n1".to_owned(),
            said: "n2".to_owned(),
        },
        Rejection::OtherIncarnation {
            wanted: RaftId(1),
            found: None,
        },
        Rejection::Reverted(AcknowledgedState {
            committed: position(5),
            log: position(7).map(|position| (position, 2)),
            term: 2,
        }),
        Rejection::NoLane,
    ]
}

fn request_rejections() -> Vec<RequestRejection> {
    vec![
        RequestRejection::Unformed,
        RequestRejection::NotMember,
        RequestRejection::NoSpace,
        RequestRejection::Stopping,
        RequestRejection::MayNotLead,
        RequestRejection::Malformed,
        RequestRejection::Snapshot("why".to_owned()),
        RequestRejection::Removed,
        RequestRejection::SnapshotDisproved("why".to_owned()),
    ]
}

fn vote() -> VoteRecord {
    VoteRecord {
        term: 2,
        node: 1,
        committed: true,
    }
}

fn position(index: u64) -> Option<LogPosition> {
    Some(LogPosition { term: 2, index })
}

fn ballot() -> Ballot {
    Ballot {
        vote: vote(),
        last_log: position(7),
        leadership_transfer: false,
    }
}

fn append() -> Append {
    Append {
        vote: vote(),
        previous: position(4),
        committed: position(3),
        entries: vec![EntryHead {
            position: LogPosition { term: 2, index: 5 },
            kind: EntryKind::Blank,
        }],
        draining: true,
    }
}

fn members() -> BTreeMap<RaftId, NodeRecord> {
    let record = NodeRecord {
        name: "n1".to_owned(),
        address: "n1.example:8201".to_owned(),
    };
    BTreeMap::from([(RaftId(1), record)])
}

/// Encoded messages, one per line: a name and the bytes in hexadecimal.
#[derive(Default)]
struct Golden(String);

impl Golden {
    fn record<T: Serialize + DeserializeOwned>(&mut self, name: &str, record: &T) {
        let bytes = codec::encode(record);
        let decoded: T = codec::decode(&bytes).unwrap();
        assert_eq!(codec::encode(&decoded), bytes, "{name}");
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        self.0.push_str(&format!("{name} {hex}\n"));
    }

    /// Records every variant of an enum, in order. Fails if one is missing.
    fn kinds<T: Serialize + DeserializeOwned + Debug>(&mut self, name: &str, kinds: &[T]) {
        for (number, kind) in kinds.iter().enumerate() {
            assert_eq!(usize::from(codec::encode(kind)[1]), number, "{kind:?}");
            self.record(&format!("{name}.{number}"), kind);
        }
        let unknown_variant = [codec::encode(&())[0], kinds.len() as u8];
        let error = codec::decode::<T>(&unknown_variant).unwrap_err().to_string();
        let expected = format!("variant index 0 <= i < {}", kinds.len());
        assert!(
            error.contains(&expected),
            "not every kind of {name} is here: {error}"
        );
    }

    fn compare(&self) {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/transport/golden.txt");
        if std::env::var_os("CONCLAVE_WRITE_GOLDEN").is_some() {
            fs::write(path, &self.0).unwrap();
        }
        let golden = fs::read_to_string(path).unwrap();
        for (actual_line, golden_line) in self.0.lines().zip(golden.lines()) {
            assert_eq!(actual_line, golden_line);
        }
        assert_eq!(self.0, golden);
    }
}
