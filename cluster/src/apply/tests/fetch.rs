//! Tests that a fetch returns metadata in any state, and that its audit entry shows whether a value was
//! returned.

use super::fixtures::*;
use crate::{
    apply::WINDOW_MS,
    command::{
        AtAuditLimit, AuditRetention, Done, Fetched, Operation, Outcome, Put, Refusal, VersionChange, Which,
    },
    model::{EndAction, OutcomeKind, SecretSettings, VersionState},
};

fn fetch(which: Which) -> Operation {
    Operation::Fetch { at: at(1), which }
}

#[track_caller]
fn fetched(bench: &mut Bench, which: Which) -> Fetched {
    match bench.run(fetch(which)) {
        Done::Fetched(fetched) => *fetched,
        other => panic!("{other:?}"),
    }
}

fn last_outcome(bench: &Bench) -> OutcomeKind {
    let page = bench.store.view().audit(&Default::default(), None, 1, true);
    page.unwrap().records[0].1.outcome
}

#[test]
fn a_fetch_works_in_any_state_and_audits_whether_it_read_a_value() {
    let mut bench = Bench::with_newest_rules();
    let settings = SecretSettings {
        keep_versions: Some(9),
        ..SecretSettings::default()
    };
    bench.put(Put {
        create: Some(create(settings.clone())),
        metadata: Some(sealed(5)),
        ..put(1, 10)
    });
    bench.put(put(1, 11));
    let first = fetched(&mut bench, Which::Active);
    assert_eq!(
        (first.secret, first.name, first.settings),
        (id(1), sealed(200), settings)
    );
    assert_eq!(
        (first.active, first.highest),
        (Some(version(1)), Some(version(2)))
    );
    assert_eq!(first.version.metadata, Some(sealed(5)));
    let value = first.value.unwrap();
    assert_eq!((value.sealed, value.digest), (sealed(10), digest(10)));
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
        let there = fetched(&mut bench, Which::Highest);
        assert_eq!((there.version.version, there.version.state), (version(2), state));
        assert_eq!(there.value, None);
        assert_eq!(last_outcome(&bench), outcome);
    }
    // `Which::Highest` does not fall back to the latest remaining version.
    assert!(fetched(&mut bench, Which::Latest).value.is_some());
    let refused = bench.refused(disclose(at(1), Which::Highest));
    assert!(matches!(refused, Refusal::NotAvailable { .. }), "{refused:?}");
    assert_eq!(
        bench.refused(fetch(Which::Number(version(3)))),
        Refusal::VersionNotFound
    );
    bench.scanned_digest();
}

#[test]
fn a_fetch_counts_as_a_read_and_is_idempotent() {
    let mut bench = Bench::with_newest_rules();
    bench.put(Put {
        disclosures: Some(1),
        on_end: Some(EndAction::DeleteFor { recoverable_ms: 70 }),
        ..put(1, 10)
    });
    let proposal = bench.proposal(&steps(vec![fetch(Which::Active)]));
    let first = bench.apply(vec![proposal.clone()]);
    let Outcome::Done(answers) = &first[0] else {
        panic!("{first:?}")
    };
    let Done::Fetched(answer) = &answers[0] else {
        panic!("{answers:?}")
    };
    assert_eq!(answer.version.disclosures_left, Some(0));
    assert_eq!(answer.value.as_ref().unwrap().sealed, sealed(10));
    let deleted = VersionState::Deleted {
        until_ms: Some(bench.time_ms + 70),
    };
    let after = fetched(&mut bench, Which::Active);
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
    let mut bench = Bench::with_newest_rules();
    bench.put(put(1, 10));
    bench.put(put(1, 11));
    bench.run(Operation::ChangeKnownVersions {
        at: at(1),
        versions: vec![version(2)],
        change: VersionChange::Disable,
    });
    bench.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes: 16 * 1024,
        at_limit: AtAuditLimit::RefuseDisclosures,
    }));
    let value = steps(vec![fetch(Which::Active)]);
    while matches!(bench.command(&value), Outcome::Done(_)) {}
    assert_eq!(bench.refused(fetch(Which::Active)), Refusal::AuditFull);
    assert_eq!(fetched(&mut bench, Which::Highest).value, None);
}
