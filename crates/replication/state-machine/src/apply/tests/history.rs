//! Tests of what history records, and of its limits.

use super::fixtures::*;
use crate::{
    apply::CLUSTER_SETTINGS,
    command::{Activation, Command, Operation, Outcome, Put, SameValue, StepRejection, VersionChange},
    model::{HistoryNote, HistoryRecord, HistoryTag, NameHmac, NameKey, SecretChangeKind, Version},
    state::{HistoryLane, HistoryPosition, HistoryRange, Table},
};
use conclave_raft::codec;
use std::ops::ControlFlow;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The records with this tag, or all, oldest first.
fn records(bench: &TestStateMachine, tag: Option<u8>) -> Vec<HistoryRecord> {
    let range = HistoryRange {
        lanes: &HistoryLane::ALL,
        tag: tag.map(|byte| HistoryTag([byte; 8])),
        start: HistoryPosition::default(),
        end: HistoryPosition::END,
    };
    let mut records = Vec::new();
    let mut visit = |_, row: Vec<HistoryRecord>| {
        records.extend(row.into_iter().rev());
        ControlFlow::Continue(())
    };
    bench.store.view().visit_history(range, &mut visit).unwrap();
    records.reverse();
    records
}

/// A put of a record in the system namespace, as part of the change `change`.
fn configuration_put(value: u8, change: u8) -> Command {
    let place = NameKey {
        namespace: NameHmac::SYSTEM_NAMESPACE,
        ..name_key(9)
    };
    let mut command = steps(vec![Operation::Put(Put {
        place,
        ..put(9, value)
    })]);
    command.steps[0].audit.as_mut().unwrap().history = Some(Box::new(HistoryNote {
        change: HistoryTag([change; 8]),
        object: Some(HistoryTag([0xee; 8])),
        content: ciphertext(value),
    }));
    command
}

fn soft_delete(numbers: &[u32]) -> Operation {
    Operation::ChangeKnownVersions {
        at: at(1),
        versions: numbers.iter().map(|&number| version(number)).collect(),
        change: VersionChange::Delete { recoverable_ms: None },
    }
}

#[test]
fn history_has_what_each_step_changed_and_no_step_that_changed_nothing() {
    let mut bench = TestStateMachine::with_newest_version();
    let activate = |number| Operation::Activate {
        at: at(1),
        version: version(number),
    };
    let same_value = Put {
        same_value: SameValue::KeepActiveOrLatest,
        activation: Activation::Always,
        ..put(1, 2)
    };
    bench.put(put(1, 1));
    bench.put(put(1, 2));
    bench.run(activate(1));
    bench.put(same_value.clone());
    bench.put(same_value);
    bench.run(soft_delete(&[1]));
    bench.run(soft_delete(&[1, 2, 3]));
    let rejected = bench.command(&steps(vec![Operation::Put(put(1, 3)), activate(7)]));
    assert!(matches!(rejected, Outcome::Refused { step: 1, .. }));
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    });

    let changes = records(&bench, None).into_iter().map(|record| {
        let change = record.secret.unwrap();
        let versions: Vec<u32> = change.versions.into_iter().map(Version::get).collect();
        let active = [change.active_before, change.active_after].map(|active| active.map_or(0, Version::get));
        (change.kind, change.is_new, versions, active)
    });
    let deletion = SecretChangeKind::Versions(VersionChange::Delete { recoverable_ms: None });
    let expected = [
        (SecretChangeKind::Put, true, vec![1], [0, 1]),
        (SecretChangeKind::Put, false, vec![2], [1, 1]),
        (SecretChangeKind::Activate, false, vec![2], [1, 2]),
        (deletion.clone(), false, vec![1], [2, 2]),
        (deletion, false, vec![2], [2, 2]),
        (SecretChangeKind::Destroy, false, vec![], [2, 0]),
    ];
    assert_eq!(changes.collect::<Vec<_>>(), expected);
}

#[test]
fn history_begins_with_its_version_and_remembers_an_earlier_past() {
    let new_cluster = TestStateMachine::with_newest_version();
    assert_eq!(new_cluster.store.view().history_meta().unwrap().since_ms, None);

    let mut bench = TestStateMachine::at_version(CLUSTER_SETTINGS - 1);
    bench.put(put(1, 1));
    let outcome = bench.command(&configuration_put(1, 1));
    assert!(matches!(
        outcome,
        Outcome::Refused {
            refusal: StepRejection::Malformed(_),
            ..
        }
    ));
    assert_eq!(pairs_of(&bench.store, &[Table::History]), []);
    bench.raise_to_newest_version();
    let view = bench.store.view();
    assert_eq!(view.history_meta().unwrap().since_ms, Some(view.time_ms()));
}

#[test]
fn a_tag_finds_the_rows_of_its_change_or_object() {
    let mut bench = TestStateMachine::with_newest_version();
    for (value, change) in [(1, 1), (2, 2), (3, 1)] {
        assert!(matches!(
            bench.command(&configuration_put(value, change)),
            Outcome::Done(_)
        ));
        bench.put(put(1, value));
    }
    let contents = |tag| {
        Vec::from_iter(
            records(&bench, Some(tag))
                .into_iter()
                .map(|record| record.note.unwrap().content),
        )
    };
    assert_eq!(contents(1), [ciphertext(1), ciphertext(3)]);
    assert_eq!(contents(0xee), [1, 2, 3].map(ciphertext));
    let lanes = records(&bench, None)
        .into_iter()
        .map(|record| record.secret.is_some());
    assert_eq!(lanes.collect::<Vec<_>>(), [false, true, false, true, false, true]);
}

#[test]
fn busy_secrets_prune_only_their_own_history() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.run(Operation::SetHistoryLimits {
        keep_ms: None,
        limit_bytes: Some(2_000),
    });
    bench.command(&configuration_put(1, 1));
    for value in 1..=40 {
        bench.put(put(1, value));
    }
    let [secrets, configuration] = bench.store.view().history_meta().unwrap().lanes;
    assert!(secrets.was_full && secrets.pruned_until_ms.is_some() && configuration.pruned_until_ms.is_none());
    let rows = pairs_of(&bench.store, &[Table::History]);
    let secret_rows = rows
        .iter()
        .filter(|(_, key, _)| key[0] == HistoryLane::Secrets as u8);
    assert_eq!(
        secret_rows.map(|(_, _, row)| row.len() as u64).sum::<u64>(),
        secrets.bytes
    );
    assert!((1_500..=2_000).contains(&secrets.bytes), "{secrets:?}");
    let records = records(&bench, None);
    assert!(records[0].secret.is_none());
    assert_eq!(
        records.last().unwrap().secret.as_ref().unwrap().versions,
        [version(40)]
    );
}

#[test]
fn old_history_leaves_no_row() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.command(&configuration_put(1, 1));
    bench.put(put(1, 1));
    bench.time_ms += 399 * DAY_MS;
    bench.command(&tick());
    assert_eq!(records(&bench, None).len(), 2);
    bench.time_ms += DAY_MS;
    bench.command(&tick());
    assert_eq!(pairs_of(&bench.store, &[Table::History]), []);
    let lanes = bench.store.view().history_meta().unwrap().lanes;
    assert!(
        lanes
            .iter()
            .all(|lane| lane.bytes == 0 && lane.pruned_until_ms.is_some() && !lane.was_full)
    );
}

#[test]
fn a_note_survives_the_encoding_of_its_step() {
    for identities in [None, Some(vec![NameHmac([3; 16])])] {
        let mut command = configuration_put(1, 1);
        command.steps[0].audit.as_mut().unwrap().identities = identities;
        assert_eq!(
            codec::decode::<Command>(&codec::encode(&command)).unwrap(),
            command
        );
    }
}
