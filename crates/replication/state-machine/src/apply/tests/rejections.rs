//! Tests that invalid commands are rejected and change nothing.

use super::fixtures::*;
use crate::{
    apply::{NEWEST_STATE_MACHINE_VERSION, STEPS_MAX},
    command::{
        AuditLimitAction, AuditRetention, Command, Entry, NumberChoice, Operation, Outcome, Precondition,
        Put, SecretRef, Stamp, StepRejection, StepResult, VersionChange, VersionRef,
    },
    model::{Action, AuditKey, OutcomeKind, ProposalId, SecretSettings, VersionState},
};
use bytes::Bytes;
use conclave_raft::{
    codec,
    identity::{NodeRecord, RaftId},
    state_machine::CommittedPayload,
    types::encode_membership,
};
use std::collections::{BTreeMap, BTreeSet};

fn malformed(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Refused {
            step: 0,
            refusal: StepRejection::Malformed(_)
        }
    )
}

fn change(numbers: &[u32], change: VersionChange) -> Operation {
    let versions = numbers.iter().map(|&number| version(number)).collect();
    Operation::ChangeVersions {
        at: at(1),
        versions,
        change,
        spare_active: false,
        refuse_destroyed: false,
    }
}

#[test]
fn garbage_is_rejected_without_halting() {
    let mut bench = TestStateMachine::new();
    let response = bench.apply_payload(CommittedPayload::Proposal(Bytes::from_static(b"garbage")));
    assert!(response.outcomes[0].as_ref().is_some_and(malformed));
    let response = bench.apply_payload(CommittedPayload::Proposal(Bytes::new()));
    assert!(response.outcomes[0].as_ref().is_some_and(malformed));
    let mut garbage = bench.proposal(&tick());
    garbage.command = Bytes::from_static(&[1, 255, 255, 255]);
    let good = bench.proposal(&steps(vec![Operation::Put(put(1, 10))]));
    let outcomes = bench.apply(vec![garbage, good]);
    assert!(malformed(&outcomes[0]));
    assert!(matches!(outcomes[1], Outcome::Done(_)));
    bench.scanned_digest();
}

#[test]
fn limits_of_a_command() {
    let mut bench = TestStateMachine::new();
    assert!(malformed(&bench.command(&steps(vec![
        read_secret(
            at(1),
            VersionRef::Active
        );
        STEPS_MAX + 1
    ]))));
    assert!(malformed(&bench.command(&steps(vec![]))));
    assert!(malformed(&bench.command(&steps(vec![change(
        &vec![1; 5_000],
        VersionChange::Destroy
    )]))));
    let mut command = steps(vec![read_secret(at(1), VersionRef::Active)]);
    command.steps[0].preconditions = vec![Precondition::Absent { place: name_key(1) }; 65];
    assert!(malformed(&bench.command(&command)));
    bench.put(put(1, 10));
    for number in (3..9_000).step_by(2).map(version) {
        let mut gap = put(1, 10);
        gap.number = NumberChoice::Exactly(number);
        let outcome = bench.command(&steps(vec![Operation::Put(gap)]));
        if malformed(&outcome) {
            assert_eq!(number.get(), 2 * 4096 + 1);
            return;
        }
    }
    panic!("the number of gaps is not bounded");
}

#[test]
fn missing_secrets_and_versions_are_not_found() {
    let mut bench = TestStateMachine::new();
    let nowhere = [
        read_secret(at(1), VersionRef::Active),
        read_secret(SecretRef::Id(id(1)), VersionRef::Active),
        Operation::Activate {
            at: at(1),
            version: version(1),
        },
        change(&[1], VersionChange::Destroy),
        Operation::Delete {
            at: at(1),
            recoverable_ms: None,
        },
        Operation::Restore {
            secret: id(1),
            place: name_key(1),
        },
        Operation::Move {
            at: at(1),
            to: name_key(2),
            name: ciphertext(1),
        },
        Operation::Configure {
            at: at(1),
            metadata: None,
            settings: None,
        },
        Operation::Look(crate::command::MetadataRead::Secret(at(1))),
    ];
    for operation in nowhere {
        assert_eq!(bench.run_rejected(operation), StepRejection::NotFound);
    }
    let mut without_create = put(1, 10);
    without_create.create = None;
    assert_eq!(
        bench.run_rejected(Operation::Put(without_create)),
        StepRejection::NotFound
    );
    bench.put(put(1, 10));
    assert_eq!(
        bench.run_rejected(read_secret(at(1), VersionRef::Number(version(2)))),
        StepRejection::VersionNotFound
    );
    assert_eq!(
        bench.run_rejected(change(&[1, 2], VersionChange::Destroy)),
        StepRejection::VersionNotFound
    );
    let operation = Operation::Activate {
        at: at(1),
        version: version(2),
    };
    assert_eq!(bench.run_rejected(operation), StepRejection::VersionNotFound);
}

#[test]
fn check_and_set() {
    let mut bench = TestStateMachine::new();
    let mut checked = put(1, 10);
    checked.create = Some(create(SecretSettings {
        check_and_set_required: true,
        ..SecretSettings::default()
    }));
    assert_eq!(
        bench.run_rejected(Operation::Put(checked.clone())),
        StepRejection::CheckAndSetRequired
    );
    checked.check_and_set = Some(1);
    assert_eq!(
        bench.run_rejected(Operation::Put(checked.clone())),
        StepRejection::CheckAndSet { latest: 0 }
    );
    checked.check_and_set = Some(0);
    assert_eq!(bench.put(checked.clone()), 1);
    assert_eq!(
        bench.run_rejected(Operation::Put(checked.clone())),
        StepRejection::CheckAndSet { latest: 1 }
    );
    // Destroying the latest version does not make an older check-and-set valid again.
    checked.check_and_set = Some(1);
    assert_eq!(bench.put(checked.clone()), 2);
    bench.run(change(&[2], VersionChange::Destroy));
    assert_eq!(
        bench.run_rejected(Operation::Put(checked.clone())),
        StepRejection::CheckAndSet { latest: 2 }
    );
    checked.check_and_set = None;
    assert_eq!(
        bench.run_rejected(Operation::Put(checked)),
        StepRejection::CheckAndSetRequired
    );
}

#[test]
fn states_of_versions() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let not_available = |state| StepRejection::NotAvailable {
        version: version(1),
        state,
    };
    bench.run(change(&[1], VersionChange::Enable));
    assert_eq!(bench.secret(1).revision, 1, "repeating a change is a no-op");
    bench.run(change(&[1], VersionChange::Disable));
    bench.run(change(&[1], VersionChange::Disable));
    assert_eq!(bench.secret(1).revision, 2);
    let activate = Operation::Activate {
        at: at(1),
        version: version(1),
    };
    assert_eq!(
        bench.run_rejected(activate),
        not_available(VersionState::Disabled)
    );
    bench.run(change(&[1], VersionChange::Undelete));
    assert_eq!(bench.secret(1).versions[0].state, VersionState::Disabled);
    bench.run(change(
        &[1],
        VersionChange::Delete {
            recoverable_ms: Some(10),
        },
    ));
    let deleted = VersionState::Deleted {
        until_ms: Some(bench.time_ms + 10),
    };
    assert_eq!(
        bench.run_rejected(change(&[1], VersionChange::Disable)),
        not_available(deleted)
    );
    bench.time_ms += 10;
    assert_eq!(
        bench.run_rejected(change(&[1], VersionChange::Undelete)),
        not_available(deleted)
    );
    assert_eq!(
        bench.run_rejected(change(&[1], VersionChange::Enable)),
        not_available(deleted)
    );
    bench.run(change(&[1], VersionChange::Destroy));
    for version_change in [
        VersionChange::Enable,
        VersionChange::Disable,
        VersionChange::Undelete,
    ] {
        assert_eq!(
            bench.run_rejected(change(&[1], version_change)),
            not_available(VersionState::Destroyed)
        );
    }
    bench.run(change(&[1], VersionChange::Delete { recoverable_ms: None }));
}

#[test]
fn a_protected_secret_is_not_deleted() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let settings = SecretSettings {
        protected: true,
        ..SecretSettings::default()
    };
    bench.run(Operation::Configure {
        at: at(1),
        metadata: None,
        settings: Some(settings),
    });
    for recoverable_ms in [None, Some(10)] {
        assert_eq!(
            bench.run_rejected(Operation::Delete {
                at: at(1),
                recoverable_ms
            }),
            StepRejection::Protected
        );
    }
}

#[test]
fn a_protected_secret_keeps_a_version() {
    let mut bench = TestStateMachine::with_newest_version();
    let protected = |protected| SecretSettings {
        protected,
        ..SecretSettings::default()
    };
    bench.put(Put {
        create: Some(create(protected(true))),
        ..put(1, 10)
    });
    bench.put(put(1, 11));
    let deletion = VersionChange::Delete {
        recoverable_ms: Some(10),
    };
    let of = |versions: &[u32], change| Operation::ChangeVersions {
        at: at(1),
        versions: versions.iter().map(|&number| version(number)).collect(),
        change,
        spare_active: false,
        refuse_destroyed: false,
    };
    for change in [deletion, VersionChange::Destroy] {
        assert_eq!(bench.run_rejected(of(&[1, 2], change)), StepRejection::Protected);
        let known = Operation::ChangeKnownVersions {
            at: at(1),
            versions: vec![version(1), version(2), version(3)],
            change,
        };
        assert_eq!(bench.run_rejected(known), StepRejection::Protected);
    }
    bench.run(of(&[1], deletion));
    assert_eq!(
        bench.run_rejected(of(&[2], VersionChange::Destroy)),
        StepRejection::Protected
    );
    bench.run(of(&[1], VersionChange::Destroy));
    // A version that was deleted before the protection is destroyed once its recovery window has passed.
    let configure = |settings| Operation::Configure {
        at: at(1),
        metadata: None,
        settings: Some(settings),
    };
    bench.run(configure(protected(false)));
    bench.run(of(&[2], deletion));
    bench.run(configure(protected(true)));
    assert_eq!(
        bench.run_rejected(of(&[2], VersionChange::Destroy)),
        StepRejection::Protected
    );
    bench.time_ms += 10;
    bench.run(of(&[2], VersionChange::Destroy));
}

#[test]
fn preconditions_name_any_record() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let try_with = |bench: &mut TestStateMachine, preconditions: Vec<Precondition>| {
        let mut command = steps(vec![Operation::Put(put(2, 20))]);
        command.steps[0].preconditions = preconditions;
        bench.command(&command)
    };
    let satisfied_preconditions = [
        Precondition::Absent { place: name_key(9) },
        Precondition::Present {
            place: name_key(1),
            secret: None,
        },
        Precondition::Present {
            place: name_key(1),
            secret: Some(id(1)),
        },
        Precondition::AtRevision {
            secret: id(1),
            revision: 1,
        },
        Precondition::AtSealedRevision {
            secret: id(1),
            sealed_revision: 1,
        },
        Precondition::Available {
            secret: id(1),
            version: version(1),
        },
    ];
    let broken = [
        Precondition::Absent { place: name_key(1) },
        Precondition::Present {
            place: name_key(9),
            secret: None,
        },
        Precondition::Present {
            place: name_key(1),
            secret: Some(id(2)),
        },
        Precondition::AtRevision {
            secret: id(1),
            revision: 2,
        },
        Precondition::AtRevision {
            secret: id(9),
            revision: 0,
        },
        Precondition::AtSealedRevision {
            secret: id(1),
            sealed_revision: 0,
        },
        Precondition::Available {
            secret: id(1),
            version: version(2),
        },
    ];
    assert!(matches!(
        try_with(&mut bench, satisfied_preconditions.to_vec()),
        Outcome::Done(_)
    ));
    for precondition in broken {
        let outcome = try_with(&mut bench, vec![satisfied_preconditions[0], precondition]);
        assert_eq!(
            outcome,
            Outcome::Refused {
                step: 0,
                refusal: StepRejection::Precondition { number: 1 }
            }
        );
    }
}

#[test]
fn guards_persist_and_steps_are_atomic() {
    let mut bench = TestStateMachine::new();
    let mut token = put(1, 10);
    token.disclosures = Some(1);
    bench.put(token);
    let command = Command {
        guards: vec![step(read_secret(at(1), VersionRef::Active))],
        steps: vec![
            step(Operation::Put(put(2, 20))),
            step(read_secret(at(3), VersionRef::Active)),
            step(Operation::Put(put(4, 40))),
        ],
    };
    assert_eq!(
        bench.command(&command),
        Outcome::Refused {
            step: 2,
            refusal: StepRejection::NotFound
        }
    );
    // The guard's use is spent, the steps had no effect, and all of it is audited.
    assert_eq!(bench.secret(1).versions[0].disclosures_left, Some(0));
    assert!(bench.store.view().secret(&id(2)).unwrap().is_none());
    let index = bench.index - 1;
    let page = bench
        .store
        .view()
        .audit(
            &Default::default(),
            Some(AuditKey {
                index,
                position: 0,
                step: 0,
            }),
            10,
            false,
        )
        .unwrap();
    let kinds: Vec<OutcomeKind> = page.records.iter().map(|(_, record)| record.outcome).collect();
    use OutcomeKind::{Abandoned, Done, NotFound, Refused};
    assert_eq!(kinds, [Done, Abandoned, NotFound, Abandoned]);
    // A rejected guard ends the command.
    let outcome = bench.command(&command);
    assert!(matches!(
        outcome,
        Outcome::Refused {
            step: 0,
            refusal: StepRejection::NotAvailable { .. }
        }
    ));
    let page = bench
        .store
        .view()
        .audit(
            &Default::default(),
            Some(AuditKey {
                index: index + 1,
                position: 0,
                step: 0,
            }),
            10,
            false,
        )
        .unwrap();
    let kinds: Vec<OutcomeKind> = page.records.iter().map(|(_, record)| record.outcome).collect();
    assert_eq!(kinds, [Refused, Abandoned, Abandoned, Abandoned]);
    bench.scanned_digest();
}

#[test]
fn time_is_bound_to_the_term_and_never_goes_back() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    assert_eq!(bench.store.view().time_ms(), 1_000);
    let mut apply = |stamp: Stamp| {
        let entry = codec::encode(&Entry {
            stamp,
            proposals: Vec::new(),
        });
        bench
            .apply_payload(CommittedPayload::Proposal(entry.into()))
            .time_ms
    };
    assert_eq!(
        apply(Stamp {
            term: TERM - 1,
            time_ms: 9_999_999
        }),
        1_000
    );
    assert_eq!(
        apply(Stamp {
            term: TERM,
            time_ms: 10
        }),
        1_000
    );
    assert_eq!(
        apply(Stamp {
            term: TERM,
            time_ms: 1_001
        }),
        1_001
    );
}

#[test]
fn raft_ids_are_above_every_member() {
    let mut bench = TestStateMachine::new();
    let nodes: BTreeMap<u64, NodeRecord> = [1, 2, 7].map(|id| (id, NodeRecord::default())).into();
    let membership = openraft_membership(vec![BTreeSet::from([1, 2])], nodes);
    bench.apply_payload(CommittedPayload::Membership(membership));
    assert_eq!(bench.run(Operation::AllocateRaftId), StepResult::RaftId(8));
    assert_eq!(bench.run(Operation::AllocateRaftId), StepResult::RaftId(9));
    // It must be alone in an internal command.
    let beside = bench.command(&steps(vec![
        Operation::AllocateRaftId,
        Operation::Put(put(1, 10)),
    ]));
    assert!(malformed(&beside));
    let mut spoken_for = steps(vec![Operation::AllocateRaftId]);
    spoken_for.steps[0].audit = Some(stub(Action::Operate));
    assert!(malformed(&bench.command(&spoken_for)));
    assert_eq!(bench.run(Operation::AllocateRaftId), StepResult::RaftId(10));
    // An undecodable membership changes nothing.
    bench.apply_payload(CommittedPayload::Membership(Bytes::from_static(b"?")));
    assert_eq!(bench.run(Operation::AllocateRaftId), StepResult::RaftId(11));
}

/// Join times limit automatic rejoins, so they must be in the state.
#[test]
fn the_state_stores_each_members_join_time() {
    let mut bench = TestStateMachine::new();
    let named = |ids: &[u64]| {
        let nodes: BTreeMap<u64, NodeRecord> = ids.iter().map(|id| (*id, NodeRecord::default())).collect();
        CommittedPayload::Membership(openraft_membership(vec![BTreeSet::from([1])], nodes))
    };
    bench.apply_payload(named(&[1, 2]));
    bench.run(Operation::AllocateRaftId);
    bench.apply_payload(named(&[1, 2, 3]));
    bench.time_ms += 5_000;
    bench.run(Operation::Tick);
    bench.apply_payload(named(&[1, 3]));
    let joined = bench.store.view().join_times().unwrap();
    assert_eq!(joined, BTreeMap::from([(1, 0), (3, 1_000)]));
}

fn openraft_membership(voters: Vec<BTreeSet<u64>>, nodes: BTreeMap<u64, NodeRecord>) -> Bytes {
    encode_membership(&conclave_raft::types::Membership::new(voters, nodes).unwrap())
}

#[test]
fn the_state_machine_version_rises_by_one() {
    let mut bench = TestStateMachine::with_newest_version();
    for version in [0, NEWEST_STATE_MACHINE_VERSION + 2, u32::MAX] {
        let rejection = bench.run_rejected(Operation::RaiseRules { version });
        assert!(matches!(rejection, StepRejection::Malformed(_)));
    }
    let mut beside = steps(vec![Operation::RaiseRules {
        version: NEWEST_STATE_MACHINE_VERSION + 1,
    }]);
    beside.guards = vec![step(Operation::Put(put(1, 10)))];
    let refused = bench.command(&beside);
    assert!(matches!(refused, Outcome::Refused { step: 1, .. }), "{refused:?}");
    // A node that does not support the current version stops, and says what to do.
    bench.run(Operation::RaiseRules {
        version: NEWEST_STATE_MACHINE_VERSION + 1,
    });
    let entry = bench.log[0].clone();
    let error = conclave_raft::state_machine::StateMachine::apply(&bench.store, vec![entry]).unwrap_err();
    assert!(error.to_string().contains("upgrade this node"), "{error}");
}

#[test]
fn the_audit_limit_has_a_minimum() {
    let mut bench = TestStateMachine::new();
    let retention = AuditRetention {
        limit_bytes: 1,
        at_limit: AuditLimitAction::PruneOldest,
    };
    assert!(matches!(
        bench.run_rejected(Operation::SetAuditRetention(retention)),
        StepRejection::Malformed(_)
    ));
}

#[test]
fn the_leader_names_the_proposing_node() {
    let mut bench = TestStateMachine::new();
    let mut proposal = bench.proposal(&steps(vec![Operation::Put(put(1, 10))]));
    proposal.node = RaftId(5);
    proposal.id = ProposalId([3; 16]);
    bench.apply(vec![proposal]);
    let page = bench
        .store
        .view()
        .audit(&Default::default(), None, 10, false)
        .unwrap();
    assert_eq!(page.records[0].1.node, RaftId(5));
}
