//! Fuzz tests of log entries and stored rows. Apply must return an outcome for any committed bytes: a
//! poisoned entry would otherwise stop every node.

use super::{fixtures::*, model::commands};
use crate::{
    apply::NEWEST_STATE_MACHINE_VERSION,
    command::{
        AuditLimitAction, AuditRetention, AuditedDenial, CiphertextPart, Command, Entry, EntryResponse,
        Grant, MetadataRead, Operation, Outcome, Proposal, SecretRef, Stamp, VersionChange, VersionRef,
    },
    model::{
        AuditKey, AuditRecord, LeaseRecord, NameKeyRecord, ProposalId, SecretRecord, Version, VersionRecord,
    },
    state::{InlineSecret, JoinTimes, LeaseMeta, Meta, NameKeyRow, StoredValue, WindowRow, keys},
};
use conclave_fuzz::{explore, golden, in_bounded_memory};
use conclave_raft::{codec, identity::RaftId, state_machine::CommittedPayload};
use proptest::{strategy::Strategy, strategy::ValueTree, test_runner::TestRunner};
use std::panic::AssertUnwindSafe;

/// Rows of the state, and composite keys.
#[test]
fn rows() {
    explore!("rows", golden(include_str!("golden.txt")), |input: &[u8]| {
        read::<Meta>(input);
        read::<JoinTimes>(input);
        read::<NameKeyRecord>(input);
        read::<InlineSecret>(input);
        if let Ok(place) = NameKeyRow::decode(input) {
            let mut again = Vec::new();
            place.encode_into(&mut again);
            assert!(NameKeyRow::decode(&again).unwrap() == place);
        }
        read::<SecretRecord>(input);
        read::<VersionRecord>(input);
        read::<StoredValue>(input);
        read::<WindowRow>(input);
        read::<Outcome>(input);
        read::<AuditRecord>(input);
        read::<LeaseRecord>(input);
        read::<LeaseMeta>(input);
        if let Some(key) = AuditKey::from_key(input) {
            assert_eq!(key.to_key()[..], *input);
        }
        if let Some((due, lease)) = keys::due_lease_of_key(input) {
            assert_eq!(keys::due_lease_key(due, lease)[..], *input);
        }
        assert!(keys::version_of_key(input).is_none_or(|_| input.len() == 20));
        assert_eq!(keys::index_at_start(input).is_some(), input.len() >= 8);
    });
}

/// Any command, applied to a state with every kind of record.
#[test]
fn any_command() {
    let bench = AssertUnwindSafe(populated_state());
    explore!("any_command", command_seeds(), move |input: &[u8]| {
        read::<Command>(input);
        let bench = &*bench;
        let entry = Entry {
            stamp: Stamp {
                term: TERM,
                time_ms: bench.time_ms,
            },
            proposals: vec![Proposal {
                id: ProposalId([200; 16]),
                made_at_index: bench.index - 1,
                node: RaftId(1),
                command: input.to_vec().into(),
            }],
        };
        let response = dry_run_twice(bench, codec::encode(&entry), input.len());
        assert_eq!(response.outcomes.len(), 1);
    });
}

/// Any entry, including its stamp and proposal IDs.
#[test]
fn any_entry() {
    let bench = AssertUnwindSafe(populated_state());
    let seeds = command_seeds().into_iter().map(|command| {
        let proposal = Proposal {
            id: ProposalId([200; 16]),
            made_at_index: 1,
            node: RaftId(1),
            command: command.into(),
        };
        let stamp = Stamp {
            term: TERM,
            time_ms: 70_000,
        };
        codec::encode(&Entry {
            stamp,
            proposals: vec![proposal],
        })
    });
    explore!("any_entry", seeds, move |input: &[u8]| {
        let proposals = read::<Entry>(input).map(|entry| entry.proposals.len());
        let response = dry_run_twice(&bench, input.to_vec(), input.len());
        // An undecodable entry has a single rejection.
        assert_eq!(response.outcomes.len(), proposals.unwrap_or(1));
    });
}

/// Applies an entry twice as a dry run, and checks that both results are equal.
fn dry_run_twice(bench: &TestStateMachine, payload: Vec<u8>, input_bytes: usize) -> EntryResponse {
    let entry = bench.committed(CommittedPayload::Proposal(payload.into()));
    let state = || {
        let state = bench.store.apply_without_writing();
        state.expect("the state can be read")
    };
    let (first, second) = (state(), state());
    let done = in_bounded_memory(input_bytes, || first(&entry)).expect("only corruption is an error");
    assert!(
        second(&entry).is_ok_and(|again| again == done),
        "apply is not deterministic"
    );
    let (response, _) = done;
    codec::decode(&response).expect("an entry's response can be decoded")
}

/// A state with live, soft-deleted and destroyed secrets, versions in every state, and stored outcomes.
fn populated_state() -> TestStateMachine {
    let mut bench = TestStateMachine::with_newest_version();
    for (secret, value) in [(1, 1), (1, 2), (1, 3), (1, 4), (2, 1), (3, 1), (4, 1)] {
        bench.put(put(secret, value));
    }
    for (number, change) in [
        (2, VersionChange::Disable),
        (3, VersionChange::Delete { recoverable_ms: None }),
        (4, VersionChange::Destroy),
    ] {
        bench.run(change_version(number, change));
    }
    bench.run(delete_secret(3, Some(3_600_000)));
    bench.run(delete_secret(4, None));
    // Leases that are valid, children, nearly used up, revoked or released.
    for (byte, parent, uses) in [
        (1, None, None),
        (2, Some(1), Some(1)),
        (3, Some(1), None),
        (4, Some(3), None),
    ] {
        bench.run(Operation::Grant(Grant {
            parent: parent.map(lease),
            lifetime_ms: parent.map(|_| 3_600_000),
            uses,
            ..grant(byte)
        }));
    }
    for (byte, release) in [(3, true), (4, false)] {
        let lease = lease(byte);
        bench.run(Operation::Revoke { lease, release });
    }
    bench.command(&tick());
    bench
}

fn change_version(number: u32, change: VersionChange) -> Operation {
    Operation::ChangeVersions {
        at: at(1),
        versions: vec![version(number)],
        change,
        spare_active: false,
        refuse_destroyed: false,
    }
}

fn delete_secret(secret: u8, recoverable_ms: Option<u64>) -> Operation {
    Operation::Delete {
        at: at(secret),
        recoverable_ms,
    }
}

/// One command of each kind, and a few dozen multi-step ones from the model test's generator.
fn command_seeds() -> Vec<Vec<u8>> {
    let kinds = [
        Operation::Create {
            place: name_key(9),
            secret: id(9),
            create: create(Default::default()),
        },
        Operation::Put(put(1, 9)),
        Operation::Put(put(9, 9)),
        Operation::Activate {
            at: at(1),
            version: version(1),
        },
        change_version(1, VersionChange::Undelete),
        delete_secret(1, Some(1)),
        Operation::Restore {
            secret: id(3),
            place: name_key(3),
        },
        Operation::Move {
            at: SecretRef::Id(id(2)),
            to: name_key(8),
            name: ciphertext(1),
        },
        Operation::Configure {
            at: at(1),
            metadata: Some(ciphertext(2)),
            settings: Some(Default::default()),
        },
        Operation::ConfigureVersion {
            at: at(1),
            version: Version::FIRST,
            metadata: None,
            lifetime_ms: Some(Some(u64::MAX)),
            disclosures_left: Some(Some(1)),
            on_end: None,
        },
        read_secret(at(1), VersionRef::Latest),
        Operation::Look(MetadataRead::Secret(at(1))),
        Operation::Look(MetadataRead::Several { looks: 3 }),
        Operation::Refuse(AuditedDenial {
            place: Some(name_key(1)),
            version: None,
            attempts: 2,
        }),
        Operation::Reseal {
            secret: id(1),
            part: CiphertextPart::Value(Version::FIRST),
            replacement: ciphertext(3),
        },
        Operation::ResealValue {
            secret: id(1),
            version: Version::FIRST,
            replacement: ciphertext(3),
            digest: digest(3),
        },
        Operation::Fetch {
            at: at(1),
            which: VersionRef::Highest,
        },
        Operation::SetExpiry {
            at: at(1),
            which: VersionRef::Active,
            expires_ms: u64::MAX,
        },
        Operation::ChangeKnownVersions {
            at: at(1),
            versions: vec![version(3), version(9)],
            change: VersionChange::UndeleteFor {
                lifetime_ms: Some(u64::MAX),
            },
        },
        Operation::Grant(Grant {
            parent: Some(lease(1)),
            lifetime_ms: Some(u64::MAX),
            last_ms: Some(u64::MAX),
            uses: Some(1),
            ..grant(9)
        }),
        Operation::Redeem {
            lease: lease(2),
            disclose: true,
        },
        Operation::Renew {
            lease: lease(2),
            lifetime_ms: u64::MAX,
        },
        Operation::Refill {
            lease: lease(1),
            content: ciphertext(3),
            at_revision: 1,
        },
        Operation::Revoke {
            lease: lease(1),
            release: false,
        },
        Operation::MapPlaces,
        Operation::AllocateRaftId,
        Operation::RaiseRules {
            version: NEWEST_STATE_MACHINE_VERSION + 1,
        },
        Operation::SetAuditRetention(AuditRetention {
            limit_bytes: 64 * 1024,
            at_limit: AuditLimitAction::RefuseDisclosures,
        }),
    ];
    let alone = kinds.into_iter().map(|operation| steps(vec![operation]));
    let mut runner = TestRunner::deterministic();
    let drawn = (0..16).map(move |_| {
        let tree = commands().new_tree(&mut runner);
        tree.expect("commands can be drawn").current()
    });
    let all = alone.chain([tick()]).chain(drawn);
    all.map(|command| codec::encode(&command)).collect()
}
