//! Tests that each proposal applies once, and that a retry gets the same response.

use super::fixtures::*;
use crate::{
    apply::{AUDIT_SEGMENTS, FETCH, WINDOW_MS},
    command::{
        Activation, CiphertextPart, Operation, Outcome, Precondition, Put, SecretRef, StepRejection,
        StepResult, VersionChange, VersionRef,
    },
    model::{EndAction, ProposalId},
    state::{Table, WindowRow},
};
use conclave_raft::codec;

const SUPERSEDED: Outcome = Outcome::Refused {
    step: 0,
    refusal: StepRejection::ReadSuperseded,
};

const TOO_LATE: Outcome = Outcome::Refused {
    step: 0,
    refusal: StepRejection::TooLate,
};

#[test]
fn a_duplicate_gets_the_same_outcome_and_changes_nothing() {
    let mut bench = TestStateMachine::new();
    let proposal = bench.proposal(&steps(vec![Operation::Put(put(1, 10))]));
    // Twice in one entry, and again in later ones.
    let outcomes = bench.apply(vec![proposal.clone(), proposal.clone()]);
    assert_eq!(outcomes[0], outcomes[1]);
    assert_eq!(bench.apply(vec![proposal.clone()]), outcomes[..1]);
    bench.time_ms += WINDOW_MS - 1;
    assert_eq!(bench.apply(vec![proposal]), outcomes[..1]);
    assert_eq!(bench.secret(1).versions.len(), 1);
    assert_eq!(bench.store.view().meta().audit.records, 1);
}

#[test]
fn a_duplicate_gets_the_same_rejection() {
    let mut bench = TestStateMachine::new();
    let proposal = bench.proposal(&steps(vec![read_secret(at(1), VersionRef::Active)]));
    let first = bench.apply(vec![proposal.clone()]);
    bench.put(put(1, 10));
    assert_eq!(bench.apply(vec![proposal]), first);
}

#[test]
fn a_duplicate_after_the_retry_window_is_rejected() {
    let mut bench = TestStateMachine::new();
    let proposal = bench.proposal(&steps(vec![Operation::Put(put(1, 10))]));
    bench.apply(vec![proposal.clone()]);
    bench.time_ms += WINDOW_MS;
    bench.command(&tick());
    assert_eq!(bench.store.view().meta().window.outcomes, 0);
    assert_eq!(bench.apply(vec![proposal.clone()]), [TOO_LATE]);
    // So is a proposal that was never applied but predates the window, because apply cannot tell.
    let mut unknown = proposal;
    unknown.id = ProposalId([0xee; 16]);
    assert_eq!(bench.apply(vec![unknown.clone()]), [TOO_LATE]);
    unknown.made_at_index = bench.store.view().meta().window.floor_index;
    assert_ne!(bench.apply(vec![unknown]), [TOO_LATE]);
    bench.scanned_digest();
}

#[test]
fn a_proposal_from_the_future_is_malformed() {
    let mut bench = TestStateMachine::new();
    let mut proposal = bench.proposal(&steps(vec![Operation::Put(put(1, 10))]));
    proposal.made_at_index = bench.index;
    let outcome = bench.apply(vec![proposal]).remove(0);
    assert!(matches!(
        outcome,
        Outcome::Refused {
            refusal: StepRejection::Malformed(_),
            ..
        }
    ));
}

#[test]
fn a_used_up_value_can_be_retried_within_the_window() {
    let mut bench = TestStateMachine::new();
    let mut once = put(1, 10);
    once.disclosures = Some(1);
    once.on_end = Some(EndAction::Destroy);
    bench.put(once);
    let proposal = bench.proposal(&steps(vec![read_secret(at(1), VersionRef::Active)]));
    let first = bench.apply(vec![proposal.clone()]);
    assert!(
        matches!(&first[0], Outcome::Done(answers) if matches!(&answers[0], StepResult::Disclosed(disclosed) if disclosed.value == ciphertext(10)))
    );
    bench.time_ms += WINDOW_MS - 1;
    assert_eq!(bench.apply(vec![proposal.clone()]), first);
    assert!(
        bench
            .store
            .view()
            .encrypted_value(&id(1), version(1))
            .unwrap()
            .is_none()
    );
    assert_eq!(stored_values(&bench), 1);
    bench.time_ms += 1;
    bench.command(&tick());
    assert_eq!(stored_values(&bench), 0);
    assert_eq!(bench.apply(vec![proposal]), [TOO_LATE]);
    bench.scanned_digest();
}

#[test]
fn a_read_can_be_retried_after_destruction_or_reencryption() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    bench.put(put(2, 20));
    let both = steps(vec![
        read_secret(at(1), VersionRef::Active),
        read_secret(at(2), VersionRef::Active),
    ]);
    let proposal = bench.proposal(&both);
    let first = bench.apply(vec![proposal.clone()]);
    bench.run(Operation::Reseal {
        secret: id(1),
        part: CiphertextPart::Value(version(1)),
        replacement: ciphertext(55),
    });
    bench.run(Operation::Delete {
        at: at(2),
        recoverable_ms: None,
    });
    let again = bench.apply(vec![proposal]);
    let (Outcome::Done(first), Outcome::Done(again)) = (&first[0], &again[0]) else {
        panic!("refused")
    };
    assert_eq!(first[1], again[1]);
    let StepResult::Disclosed(resealed) = &again[0] else {
        panic!("{:?}", again[0])
    };
    assert_eq!((&resealed.value, resealed.sealed_revision), (&ciphertext(55), 2));
}

#[test]
fn an_unlimited_read_is_stored_in_21_bytes_and_answered_again() {
    for read in both_reads(at(1)) {
        let mut bench = TestStateMachine::with_newest_version();
        bench.put(put(1, 10));
        let proposal = bench.proposal(&steps(vec![read]));
        let first = bench.apply(vec![proposal.clone(), proposal.clone()]);
        assert!(matches!(first[0], Outcome::Done(_)));
        assert_eq!(first[0], first[1]);
        assert_eq!(last_outcome_bytes(&bench), 21);
        let audited = bench.store.view().meta().audit.records;
        assert_eq!(bench.apply(vec![proposal]), first[..1]);
        assert_eq!(bench.store.view().meta().audit.records, audited);
    }
}

#[test]
fn the_duplicate_of_an_unlimited_read_never_gets_another_version() {
    let change_first = |change| Operation::ChangeKnownVersions {
        at: at(1),
        versions: vec![version(1)],
        change,
    };
    let limit_first = |lifetime_ms, disclosures_left| Operation::ConfigureVersion {
        at: at(1),
        version: version(1),
        metadata: None,
        lifetime_ms: Some(lifetime_ms),
        disclosures_left: Some(disclosures_left),
        on_end: None,
    };
    let delete = |recoverable_ms| Operation::Delete {
        at: at(1),
        recoverable_ms,
    };
    let replace = |secret| {
        Operation::Put(Put {
            place: name_key(1),
            activation: Activation::Always,
            ..put(secret, 11)
        })
    };
    let changes = [
        vec![replace(1)],
        vec![change_first(VersionChange::Disable)],
        vec![change_first(VersionChange::Destroy)],
        vec![limit_first(Some(70_000), None)],
        vec![limit_first(None, Some(1))],
        vec![delete(Some(70_000))],
        vec![delete(None), replace(2)],
        vec![move_first_secret()],
    ];
    for change in changes {
        let mut bench = TestStateMachine::with_newest_version();
        bench.put(put(1, 10));
        let reads = both_reads(at(1)).map(|read| bench.proposal(&steps(vec![read])));
        bench.apply(reads.to_vec());
        let changed = bench.command(&steps(change.clone()));
        assert!(matches!(changed, Outcome::Done(_)), "{change:?}");
        let audited = bench.store.view().meta().audit.records;
        assert_eq!(
            bench.apply(reads.to_vec()),
            [SUPERSEDED, SUPERSEDED],
            "{change:?}"
        );
        assert_eq!(bench.store.view().meta().audit.records, audited);
    }
}

#[test]
fn the_duplicate_of_a_read_by_id_checks_its_preconditions_again() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    let mut command = steps(vec![read_secret(SecretRef::Id(id(1)), VersionRef::Active)]);
    command.steps[0].preconditions = vec![Precondition::StillThere {
        place: name_key(1),
        secret: Some(id(1)),
    }];
    let proposal = bench.proposal(&command);
    let first = bench.apply(vec![proposal.clone()]);
    assert_eq!(bench.apply(vec![proposal.clone()]), first);
    bench.run(move_first_secret());
    assert_eq!(bench.apply(vec![proposal]), [SUPERSEDED]);
}

#[test]
fn a_reused_proposal_id_reads_nothing_else() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    bench.put(put(2, 20));
    let read = |byte| steps(vec![read_secret(at(byte), VersionRef::Active)]);
    let mut proposal = bench.proposal(&read(1));
    bench.apply(vec![proposal.clone()]);
    for command in [codec::encode(&read(2)), codec::encode(&tick()), Vec::new()] {
        proposal.command = command.into();
        assert_eq!(bench.apply(vec![proposal.clone()]), [SUPERSEDED]);
    }
}

#[test]
fn limited_reads_and_older_versions_keep_their_whole_outcome() {
    for (rules, lifetime_ms, disclosures) in [
        (AUDIT_SEGMENTS - 1, None, None),
        (AUDIT_SEGMENTS, Some(70_000), None),
        (AUDIT_SEGMENTS, None, Some(5)),
    ] {
        let mut bench = TestStateMachine::new();
        bench.raise_version_to(rules);
        bench.put(Put {
            lifetime_ms,
            disclosures,
            ..put(1, 10)
        });
        let reads = both_reads(at(1)).map(|read| bench.proposal(&steps(vec![read])));
        let first = bench.apply(reads.to_vec());
        bench.raise_to_newest_version();
        bench.run(Operation::Delete {
            at: at(1),
            recoverable_ms: None,
        });
        assert_eq!(bench.apply(reads.to_vec()), first);
    }
}

#[test]
fn the_window_keeps_no_values() {
    let mut bench = TestStateMachine::new();
    let ciphertext = b"the marked ciphertext";
    let mut marked = put(1, 10);
    marked.value.ciphertext = ciphertext.as_slice().into();
    bench.put(marked);
    bench.read_secret(at(1), VersionRef::Active);
    for (table, _, row) in bench.pairs() {
        let holds = row.windows(ciphertext.len()).any(|window| window == ciphertext);
        assert_eq!(holds, table == Table::Value, "{table:?}");
    }
}

#[test]
fn an_idle_cluster_knows_when_to_tick_and_when_to_stop() {
    tick_until_deletions_complete(TestStateMachine::new());
    let mut bench = TestStateMachine::with_newest_version();
    bench.time_ms += WINDOW_MS;
    bench.command(&tick());
    tick_until_deletions_complete(bench);
}

fn tick_until_deletions_complete(mut bench: TestStateMachine) {
    assert_eq!(bench.store.view().upkeep_due_ms().unwrap(), None);
    bench.put(put(1, 10));
    let change = VersionChange::Destroy;
    bench.run(Operation::ChangeVersions {
        at: at(1),
        versions: vec![version(1)],
        change,
        spare_active: false,
        refuse_destroyed: false,
    });
    assert_eq!(
        bench.store.view().upkeep_due_ms().unwrap(),
        Some(bench.time_ms + WINDOW_MS)
    );
    bench.time_ms += WINDOW_MS;
    bench.command(&tick());
    assert_eq!(bench.store.view().upkeep_due_ms().unwrap(), None);
    assert_eq!(stored_values(&bench), 0);
}

#[test]
fn deferred_deletions_complete_across_an_upgrade() {
    let mut bench = TestStateMachine::new();
    for byte in 1..=3 {
        bench.put(put(byte, byte));
    }
    let delete = |byte| Operation::Delete {
        at: at(byte),
        recoverable_ms: None,
    };
    bench.run(delete(1));
    // One entry in which the state machine version changes between two deletions.
    bench.raise_version_to(FETCH - 1);
    let raise = Operation::RaiseRules { version: FETCH };
    let operations = [delete(2), raise, delete(3)];
    let proposals = operations.map(|operation| bench.proposal(&steps(vec![operation])));
    bench.apply(proposals.into());
    assert_eq!(stored_values(&bench), 3);
    bench.scanned_digest();

    bench.time_ms += WINDOW_MS;
    bench.command(&tick());
    assert_eq!(stored_values(&bench), 0);
    assert_eq!(bench.store.view().meta().window.lingering, 0);
    assert!(pairs_of(&bench.store, &[Table::Lingering, Table::LingeringValues]).is_empty());
    bench.scanned_digest();
}

#[test]
fn outcomes_expire_in_bounded_batches() {
    let mut bench = TestStateMachine::new();
    for _ in 0..3 {
        let proposals = (0..3_000)
            .map(|_| bench.proposal(&steps(vec![read_secret(at(1), VersionRef::Active)])))
            .collect();
        bench.apply(proposals);
    }
    bench.time_ms += WINDOW_MS;
    let mut ticks = 0;
    while bench
        .store
        .view()
        .upkeep_due_ms()
        .unwrap()
        .is_some_and(|due_ms| due_ms <= bench.time_ms)
    {
        bench.command(&tick());
        ticks += 1;
        assert!(ticks < 10);
    }
    assert_eq!(ticks, 2);
    assert_eq!(bench.store.view().meta().window.bytes, 0);
    bench.scanned_digest();
}

fn stored_values(bench: &TestStateMachine) -> usize {
    pairs_of(&bench.store, &[Table::Value]).len()
}

fn both_reads(at: SecretRef) -> [Operation; 2] {
    let which = VersionRef::Active;
    [read_secret(at, which), Operation::Fetch { at, which }]
}

fn move_first_secret() -> Operation {
    Operation::Move {
        at: at(1),
        to: name_key(2),
        name: ciphertext(5),
    }
}

fn last_outcome_bytes(bench: &TestStateMachine) -> usize {
    let (_, _, row) = pairs_of(&bench.store, &[Table::Window]).pop().unwrap();
    let row: WindowRow = codec::decode(&row).unwrap();
    row.outcomes.last().unwrap().outcome.len()
}
