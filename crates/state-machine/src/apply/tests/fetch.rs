//! Tests that a fetch returns metadata in any state, and that its audit entry shows whether a value was
//! returned.

use super::fixtures::*;
use crate::{
    apply::WINDOW_MS,
    command::{
        AuditLimitAction, AuditRetention, FetchResult, Operation, Outcome, Put, StepRejection, StepResult,
        VersionChange, VersionRef,
    },
    model::{EndAction, OutcomeKind, SecretSettings, VersionState},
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
