//! Tests of the size limits on responses, stored outcomes and versions.

use super::fixtures::*;
use crate::{
    apply::{COMMAND_RESPONSE_BYTES_MAX, DESCRIPTION_BYTES_MAX, VERSIONS_MAX},
    command::{
        Activation, Entry, EntryResponse, MetadataRead, Operation, Outcome, Proposal, Put, Stamp,
        StepRejection, StepResult, VersionChange, VersionRef,
    },
    state::Table,
};
use conclave_raft::{
    codec,
    state_machine::{CommittedEntry, CommittedPayload, LogPosition, StateMachine},
};

const MIB: usize = 1024 * 1024;

/// A secret with a value of 1 MiB.
fn put_large_secret(bench: &mut TestStateMachine) {
    let mut large = put(1, 10);
    large.value.ciphertext = vec![10; MIB].into();
    bench.put(large);
}

/// Applies an entry and returns its encoded response.
fn apply(bench: &mut TestStateMachine, proposals: Vec<Proposal>, is_answered: bool) -> Vec<u8> {
    let stamp = Stamp {
        term: TERM,
        time_ms: bench.time_ms,
    };
    let entry = CommittedEntry {
        position: LogPosition {
            term: TERM,
            index: bench.index,
        },
        payload: CommittedPayload::Proposal(codec::encode(&Entry { stamp, proposals }).into()),
        answered: is_answered,
    };
    bench.index += 1;
    bench.store.apply(vec![entry]).unwrap().remove(0).to_vec()
}

#[test]
fn reads_beyond_the_response_limit_are_served_on_retry() {
    let (mut leader, mut follower) = (TestStateMachine::new(), TestStateMachine::new());
    put_large_secret(&mut leader);
    put_large_secret(&mut follower);
    let proposals: Vec<Proposal> = (0..40)
        .map(|_| leader.proposal(&steps(vec![read_secret(at(1), VersionRef::Active)])))
        .collect();
    let response = apply(&mut leader, proposals.clone(), true);
    assert!(
        response.len() < COMMAND_RESPONSE_BYTES_MAX + MIB,
        "{}",
        response.len()
    );
    let response: EntryResponse = codec::decode(&response).unwrap();
    assert_eq!(response.outcomes.len(), 40);
    assert_eq!(response.outcomes.iter().flatten().count(), 15);
    // A node without a waiting proposer builds no response, and has the same state.
    assert!(apply(&mut follower, proposals.clone(), false).is_empty());
    assert_eq!(leader.pairs(), follower.pairs());
    assert_eq!(leader.store.view().meta().audit.records, 41);
    let again = leader.apply(proposals[39..].to_vec()).remove(0);
    let Outcome::Done(results) = again else {
        panic!("{again:?}")
    };
    let StepResult::Disclosed(disclosed) = &results[0] else {
        panic!("{results:?}")
    };
    assert_eq!(disclosed.value.ciphertext.len(), MIB);
    assert_eq!(leader.store.view().meta().audit.records, 41);
}

#[test]
fn an_oversized_response_is_rejected_on_every_node() {
    let (mut leader, mut follower) = (TestStateMachine::new(), TestStateMachine::new());
    put_large_secret(&mut leader);
    put_large_secret(&mut follower);
    let command = steps(vec![read_secret(at(1), VersionRef::Active); 20]);
    let proposal = leader.proposal(&command);
    let response: EntryResponse = codec::decode(&apply(&mut leader, vec![proposal.clone()], true)).unwrap();
    assert!(matches!(
        response.outcomes[0],
        Some(Outcome::Refused {
            refusal: StepRejection::AnswerTooLarge,
            ..
        })
    ));
    apply(&mut follower, vec![proposal], false);
    assert_eq!(leader.pairs(), follower.pairs());
}

#[test]
fn names_and_metadata_are_bounded() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let mut long = ciphertext(1);
    long.ciphertext = vec![1; DESCRIPTION_BYTES_MAX + 1].into();
    let mut with_metadata = put(1, 11);
    with_metadata.metadata = Some(long.clone());
    for operation in [
        Operation::Put(with_metadata),
        Operation::Move {
            at: at(1),
            to: name_key(2),
            name: long.clone(),
        },
        Operation::Configure {
            at: at(1),
            metadata: Some(long),
            settings: None,
        },
    ] {
        assert!(matches!(
            bench.run_rejected(operation),
            StepRejection::Malformed(_)
        ));
    }
}

/// Destroying versions frees a full disk, so it must write little.
#[test]
fn rows_of_destroyed_versions_are_small() {
    let mut bench = TestStateMachine::new();
    for value in 0..20 {
        let mut metadata = ciphertext(1);
        metadata.ciphertext = vec![1; DESCRIPTION_BYTES_MAX].into();
        let mut with_metadata = put(1, value);
        with_metadata.metadata = Some(metadata);
        bench.put(with_metadata);
    }
    bench.run(Operation::ChangeVersions {
        at: at(1),
        versions: (1..=20).map(version).collect(),
        change: VersionChange::Destroy,
        spare_active: false,
        refuse_destroyed: false,
    });
    let rows = pairs_of(&bench.store, &[Table::Version]);
    assert_eq!(rows.len(), 20);
    assert!(rows.iter().all(|(_, key, row)| key.len() + row.len() < 100));
}

#[test]
fn a_repeated_metadata_read_reloads_its_versions() {
    let mut bench = TestStateMachine::new();
    for value in 0..200 {
        bench.put(put(1, value));
    }
    let proposal = bench.proposal(&steps(vec![Operation::Look(MetadataRead::Secret(at(1)))]));
    let first = bench.apply(vec![proposal.clone()]).remove(0);
    assert!(first.large_bytes() > 200 * 100);
    let rows = pairs_of(&bench.store, &[Table::Window]);
    let (_, _, row) = rows.last().unwrap();
    assert!(row.len() < 300, "{}", row.len());
    assert_eq!(bench.apply(vec![proposal.clone()]).remove(0), first);
    // The repeated response shows a later change.
    bench.put(put(1, 200));
    assert_ne!(bench.apply(vec![proposal]).remove(0), first);
}

#[test]
fn a_repeated_fetch_reloads_its_metadata() {
    let mut bench = TestStateMachine::with_newest_version();
    let mut metadata = ciphertext(1);
    metadata.ciphertext = vec![1; DESCRIPTION_BYTES_MAX].into();
    bench.put(Put {
        metadata: Some(metadata.clone()),
        ..put(1, 10)
    });
    bench.run(Operation::Configure {
        at: at(1),
        metadata: Some(metadata),
        settings: None,
    });
    let fetch = Operation::Fetch {
        at: at(1),
        which: VersionRef::Active,
    };
    let proposal = bench.proposal(&steps(vec![fetch]));
    let first = bench.apply(vec![proposal.clone()]);
    assert!(first[0].large_bytes() > 2 * DESCRIPTION_BYTES_MAX);
    let rows = pairs_of(&bench.store, &[Table::Window]);
    let (_, _, row) = rows.last().unwrap();
    assert!(row.len() < 400, "{}", row.len());
    assert_eq!(bench.apply(vec![proposal]), first);
}

/// Regression test (`jepsen/` seeds 8002 and 9002): a repeated metadata read showed an active version but no
/// versions.
#[test]
fn a_repeated_metadata_read_does_not_mix_old_and_new_state() {
    for recoverable_ms in [None, Some(60_000)] {
        let mut bench = TestStateMachine::new();
        bench.put(put(1, 1));
        let proposal = bench.proposal(&steps(vec![Operation::Look(MetadataRead::Secret(at(1)))]));
        bench.apply(vec![proposal.clone()]);
        bench.run(Operation::Delete {
            at: at(1),
            recoverable_ms,
        });
        let Outcome::Done(results) = bench.apply(vec![proposal]).remove(0) else {
            panic!("refused")
        };
        let StepResult::Secret(seen) = &results[0] else {
            panic!("no secret")
        };
        assert_eq!((seen.secret, seen.place, seen.active), (id(1), None, None));
        assert!(seen.versions.is_empty());
    }
}

#[test]
fn a_secret_has_a_bounded_number_of_versions() {
    // Cover both recounting and the stored count.
    for bench in [TestStateMachine::new(), TestStateMachine::with_newest_version()] {
        bound_versions(bench);
    }
}

fn bound_versions(mut bench: TestStateMachine) {
    let mut version_count = 0;
    while version_count < VERSIONS_MAX {
        let batch = (VERSIONS_MAX - version_count).min(2048);
        let proposals = (0..batch)
            .map(|_| bench.proposal(&steps(vec![Operation::Put(put(1, 10))])))
            .collect();
        bench.apply(proposals);
        version_count += batch;
    }
    assert_eq!(bench.secret(1).versions.len(), VERSIONS_MAX as usize);
    let too_many = StepRejection::TooManyVersions { limit: VERSIONS_MAX };
    assert_eq!(bench.run_rejected(Operation::Put(put(1, 11))), too_many);
    // Destroying versions frees capacity.
    bench.run(Operation::ChangeVersions {
        at: at(1),
        versions: (2..=3).map(version).collect(),
        change: VersionChange::Destroy,
        spare_active: true,
        refuse_destroyed: false,
    });
    assert_eq!(bench.put(put(1, 11)), VERSIONS_MAX + 1);
    assert_eq!(bench.put(put(1, 11)), VERSIONS_MAX + 2);
    assert_eq!(bench.run_rejected(Operation::Put(put(1, 11))), too_many);
    // So does a version limit.
    let settings = crate::model::SecretSettings {
        keep_versions: Some(1),
        ..Default::default()
    };
    bench.run(Operation::Configure {
        at: at(1),
        metadata: None,
        settings: Some(settings),
    });
    for value in 12..16 {
        bench.put(Put {
            activation: Activation::Always,
            ..put(1, value)
        });
        bench.scanned_digest();
    }
}

#[test]
fn excess_rows_of_destroyed_versions_are_deleted() {
    let rows = |mut bench: TestStateMachine| {
        let puts = (0..1030).map(|_| bench.proposal(&steps(vec![Operation::Put(put(1, 10))])));
        let puts = puts.collect();
        bench.apply(puts);
        bench.run(Operation::ChangeVersions {
            at: at(1),
            versions: (2..=1026).map(version).collect(),
            change: VersionChange::Destroy,
            spare_active: true,
            refuse_destroyed: false,
        });
        assert_eq!(bench.put(put(1, 11)), 1031);
        bench.scanned_digest();
        bench.secret(1).versions.len()
    };
    assert_eq!(
        (
            rows(TestStateMachine::new()),
            rows(TestStateMachine::with_newest_version())
        ),
        (1031, 6)
    );
}
