//! Tests that a fetch returns metadata in any state, and that its audit entry shows whether a value was
//! returned.

use super::fixtures::*;
use crate::{
    apply::{KEY_USES, WINDOW_MS},
    command::{
        AuditLimitAction, AuditRetention, FetchResult, MetadataRead, Operation, Outcome, Put, StepRejection,
        StepResult, VersionChange, VersionRef,
    },
    model::{Action, EndAction, OutcomeKind, SecretSettings, VersionState},
};

fn fetch(which: VersionRef) -> Operation {
    Operation::Fetch { at: at(1), which }
}

#[track_caller]
fn fetch_result(bench: &mut TestStateMachine, which: VersionRef) -> FetchResult {
    match bench.run(fetch(which)) {
        StepResult::Fetched(fetched) => *fetched,
        other => panic!("{other:?}"),
    }
}

fn last_outcome(bench: &TestStateMachine) -> OutcomeKind {
    let page = bench.store.view().audit(&Default::default(), None, 1, true);
    page.unwrap().records[0].1.outcome
}

#[test]
fn a_fetch_works_in_any_state_and_audits_whether_it_read_a_value() {
    let mut bench = TestStateMachine::with_newest_version();
    let settings = SecretSettings {
        keep_versions: Some(9),
        ..SecretSettings::default()
    };
    bench.put(Put {
        create: Some(create(settings.clone())),
        metadata: Some(ciphertext(5)),
        ..put(1, 10)
    });
    bench.put(put(1, 11));
    let first = fetch_result(&mut bench, VersionRef::Active);
    assert_eq!(
        (first.secret, first.name, first.settings),
        (id(1), ciphertext(200), settings)
    );
    assert_eq!(
        (first.active, first.highest),
        (Some(version(1)), Some(version(2)))
    );
    assert_eq!(first.version.metadata, Some(ciphertext(5)));
    let value = first.value.unwrap();
    assert_eq!((value.sealed, value.digest), (ciphertext(10), digest(10)));
    assert_eq!(last_outcome(&bench), OutcomeKind::Done);

    let until_ms = Some(bench.time_ms + 500);
    for (change, state, outcome) in [
        (
            VersionChange::Disable,
            VersionState::Disabled,
            OutcomeKind::Refused,
        ),
        (
            VersionChange::Delete {
                recoverable_ms: Some(500),
            },
            VersionState::DeletedDisabled { until_ms },
            OutcomeKind::Refused,
        ),
        (
            VersionChange::Destroy,
            VersionState::Destroyed,
            OutcomeKind::NotFound,
        ),
    ] {
        bench.run(Operation::ChangeKnownVersions {
            at: at(1),
            versions: vec![version(2)],
            change,
        });
        let there = fetch_result(&mut bench, VersionRef::Highest);
        assert_eq!((there.version.version, there.version.state), (version(2), state));
        assert_eq!(there.value, None);
        assert_eq!(last_outcome(&bench), outcome);
    }
    // `VersionRef::Highest` does not fall back to the latest remaining version.
    assert!(fetch_result(&mut bench, VersionRef::Latest).value.is_some());
    let refused = bench.run_rejected(read_secret(at(1), VersionRef::Highest));
    assert!(
        matches!(refused, StepRejection::NotAvailable { .. }),
        "{refused:?}"
    );
    assert_eq!(
        bench.run_rejected(fetch(VersionRef::Number(version(3)))),
        StepRejection::VersionNotFound
    );
    bench.scanned_digest();
}

#[test]
fn a_fetch_counts_as_a_read_and_is_idempotent() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(Put {
        disclosures: Some(1),
        on_end: Some(EndAction::DeleteFor { recoverable_ms: 70 }),
        ..put(1, 10)
    });
    let proposal = bench.proposal(&steps(vec![fetch(VersionRef::Active)]));
    let first = bench.apply(vec![proposal.clone()]);
    let Outcome::Done(results) = &first[0] else {
        panic!("{first:?}")
    };
    let StepResult::Fetched(result) = &results[0] else {
        panic!("{results:?}")
    };
    assert_eq!(result.version.disclosures_left, Some(0));
    assert_eq!(result.value.as_ref().unwrap().sealed, ciphertext(10));
    let deleted = VersionState::Deleted {
        until_ms: Some(bench.time_ms + 70),
    };
    let after = fetch_result(&mut bench, VersionRef::Active);
    assert_eq!((after.value, after.version.state), (None, deleted));
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    });
    bench.time_ms += WINDOW_MS - 1;
    assert_eq!(bench.apply(vec![proposal]), first);
}

#[test]
fn a_full_audit_log_blocks_values_but_not_metadata() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    bench.put(put(1, 11));
    bench.run(Operation::ChangeKnownVersions {
        at: at(1),
        versions: vec![version(2)],
        change: VersionChange::Disable,
    });
    bench.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes: 16 * 1024,
        at_limit: AuditLimitAction::RefuseDisclosures,
    }));
    let value = steps(vec![fetch(VersionRef::Active)]);
    while matches!(bench.command(&value), Outcome::Done(_)) {}
    assert_eq!(
        bench.run_rejected(fetch(VersionRef::Active)),
        StepRejection::AuditFull
    );
    assert_eq!(fetch_result(&mut bench, VersionRef::Highest).value, None);
}

/// Asserts that a view returns what a command would, if that is a value without a read limit, and otherwise nothing. Returns
/// the number of the ways to name a version that gave a value.
#[track_caller]
fn compare_view_with_commands(bench: &mut TestStateMachine) -> usize {
    let version_refs = [
        VersionRef::Active,
        VersionRef::Highest,
        VersionRef::Latest,
        VersionRef::LatestEnabled,
        VersionRef::Number(version(1)),
        VersionRef::Number(version(2)),
    ];
    let mut value_count = 0;
    for version_ref in version_refs {
        // The view is from before the command, so its own time can be earlier than the read's.
        let view = bench.store.view();
        let local_result = view
            .fetch_unlimited(&name_key(1), version_ref, bench.time_ms)
            .unwrap();
        let command_result = match bench.command(&steps(vec![fetch(version_ref)])) {
            Outcome::Done(mut results) => match results.remove(0) {
                StepResult::Fetched(result) => Some(*result).filter(|result| result.value.is_some()),
                other => panic!("{other:?}"),
            },
            Outcome::Refused { .. } => None,
        };
        let view = bench.store.view();
        let returned = command_result
            .as_ref()
            .map(|result| (result.secret, result.version.version));
        assert_eq!(
            view.requested_version(&name_key(1), version_ref).unwrap(),
            returned
        );
        let is_limited = |result: &FetchResult| result.version.disclosures_left.is_some();
        if let Some(result) = &command_result {
            assert_eq!(
                view.has_read_limit(&name_key(1), version_ref).unwrap(),
                is_limited(result)
            );
        }
        assert_eq!(
            local_result,
            command_result.filter(|result| !is_limited(result)),
            "{version_ref:?}"
        );
        value_count += usize::from(local_result.is_some());
    }
    value_count
}

#[test]
fn a_view_returns_what_a_fetch_would_unless_that_counts_the_read() {
    let change = |number, change| Operation::ChangeKnownVersions {
        at: at(1),
        versions: vec![version(number)],
        change,
    };
    let configure = |lifetime_ms, disclosures_left| Operation::ConfigureVersion {
        at: at(1),
        version: version(2),
        metadata: Some(ciphertext(6)),
        lifetime_ms: Some(lifetime_ms),
        disclosures_left: Some(disclosures_left),
        on_end: None,
    };
    let activate = Operation::Activate {
        at: at(1),
        version: version(2),
    };
    let delete = Operation::Delete {
        at: at(1),
        recoverable_ms: Some(60_000),
    };
    let restore = Operation::Restore {
        secret: id(1),
        place: name_key(1),
    };
    let mut bench = TestStateMachine::with_newest_version();
    assert_eq!(compare_view_with_commands(&mut bench), 0);
    for (operation, value_count) in [
        (Operation::Put(put(1, 10)), 5),
        (Operation::Put(put(1, 11)), 6),
        (activate, 6),
        (configure(None, Some(100)), 1),
        (configure(None, None), 6),
        (change(2, VersionChange::Disable), 2),
        (change(2, VersionChange::Enable), 6),
        (delete, 0),
        (restore, 6),
        (configure(Some(1_000), None), 6),
    ] {
        bench.run(operation.clone());
        assert_eq!(
            compare_view_with_commands(&mut bench),
            value_count,
            "{operation:?}"
        );
    }
    bench.time_ms += 1_000;
    assert_eq!(compare_view_with_commands(&mut bench), 2);
    bench.run(change(2, VersionChange::Destroy));
    assert_eq!(compare_view_with_commands(&mut bench), 3);
}

#[test]
fn a_count_of_reads_names_the_secret_that_was_read() {
    let mut count = steps(vec![Operation::Look(MetadataRead::RepeatedReads {
        place: name_key(1),
        secret: id(7),
        version: version(3),
    })]);
    count.steps[0].audit = Some(stub(Action::Get));
    let mut bench = TestStateMachine::at_version(KEY_USES - 1);
    assert!(matches!(bench.command(&count), Outcome::Refused { .. }));
    bench.raise_version_to(KEY_USES);
    // Another secret has the name by now.
    bench.put(put(1, 10));
    assert!(matches!(bench.command(&count), Outcome::Done(_)));
    let page = bench
        .store
        .view()
        .audit(&Default::default(), None, 1, true)
        .unwrap();
    let entry = &page.records[0].1;
    assert_eq!(
        (
            entry.action,
            entry.outcome,
            entry.place,
            entry.secret,
            entry.version
        ),
        (
            Action::Get,
            OutcomeKind::Done,
            Some(name_key(1)),
            Some(id(7)),
            Some(version(3))
        )
    );
}
