//! Tests of which version is active, when a secret counts as having none, and check-and-set on the active
//! version.

use super::fixtures::*;
use crate::{
    apply::FETCH,
    command::{
        Activation, AuditedDenial, Command, Operation, Outcome, Precondition, Put, SameValue, StepRejection,
        StepResult, VersionChange, VersionRef,
    },
    model::{Action, OutcomeKind, SecretSettings},
};

fn change(numbers: &[u32], change: VersionChange) -> Operation {
    Operation::ChangeKnownVersions {
        at: at(1),
        versions: numbers.iter().map(|&number| version(number)).collect(),
        change,
    }
}

/// Puts as setec does. Returns the version, whether it was stored and whether it is active.
#[track_caller]
fn put_as_setec(bench: &mut TestStateMachine, value: u8) -> (u32, bool, bool) {
    let put = Put {
        same_value: SameValue::KeepActiveOrLatest,
        ..put(1, value)
    };
    match bench.run(Operation::Put(put)) {
        StepResult::Version {
            version,
            stored,
            active,
            ..
        } => (version.get(), stored, active),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_put_activates_after_the_active_version_is_deleted_or_expired() {
    let delete = VersionChange::Delete { recoverable_ms: None };
    let (expire, destroy) = (
        Operation::SetExpiry {
            at: at(1),
            which: VersionRef::Active,
            expires_ms: 1,
        },
        change(&[1], VersionChange::Destroy),
    );
    for end in [change(&[1], delete), expire, destroy] {
        let mut bench = TestStateMachine::with_newest_version();
        assert_eq!(put_as_setec(&mut bench, 10), (1, true, true));
        bench.run(end.clone());
        assert_eq!(put_as_setec(&mut bench, 11), (2, true, true), "{end:?}");
        assert_eq!(put_as_setec(&mut bench, 12), (3, true, false));
        // An existing version with the same value is activated like a new one.
        bench.run(change(&[2], delete));
        assert_eq!(put_as_setec(&mut bench, 12), (3, false, true));
        assert_eq!(bench.read_secret(at(1), VersionRef::Active).value, ciphertext(12));
        bench.scanned_digest();
    }
    // A version that was disabled on purpose stays the active one.
    let mut bench = TestStateMachine::with_newest_version();
    put_as_setec(&mut bench, 10);
    bench.run(change(&[1], VersionChange::Disable));
    assert_eq!(put_as_setec(&mut bench, 11), (2, true, false));
}

#[test]
fn unknown_version_numbers_are_skipped() {
    let mut bench = TestStateMachine::with_newest_version();
    for value in 1..=4 {
        bench.put(put(1, value));
    }
    let revision = bench.secret(1).revision;
    let undelete = VersionChange::UndeleteFor { lifetime_ms: None };
    let delete = VersionChange::Delete { recoverable_ms: None };
    // The request succeeds, and the audit entry reports no deletion.
    let recorded = |bench: &TestStateMachine| {
        let page = bench.store.view().audit(&Default::default(), None, 1, true);
        page.unwrap().records[0].1.outcome
    };
    bench.run(change(&[9], delete));
    assert_eq!(recorded(&bench), OutcomeKind::NotFound);
    bench.run(change(&[1, 2, 3], undelete));
    assert_eq!(recorded(&bench), OutcomeKind::Refused);
    assert_eq!(bench.secret(1).revision, revision, "nothing was to be done");
    bench.run(change(&[7, 2, 3, 2], delete));
    assert_eq!(recorded(&bench), OutcomeKind::Done);
    bench.run(change(&[3, 9], VersionChange::Destroy));
    bench.run(change(&[1, 2, 3, 9], undelete));
    let left: Vec<bool> = (1..=4)
        .map(|number| {
            let disclose = steps(vec![read_secret(at(1), VersionRef::Number(version(number)))]);
            matches!(bench.command(&disclose), Outcome::Done(_))
        })
        .collect();
    assert_eq!(left, [true, true, false, true]);
}

/// A check-and-set names the version that readers see.
#[test]
fn a_put_follows_the_active_version() {
    let mut bench = TestStateMachine::with_newest_version();
    let after = |active: Option<u32>| -> Command {
        let put = Put {
            create: Some(create(SecretSettings {
                check_and_set_required: true,
                ..SecretSettings::default()
            })),
            activation: Activation::Always,
            ..put(1, 10)
        };
        let mut command = steps(vec![Operation::Put(put)]);
        command.steps[0].preconditions = vec![Precondition::ActiveIs {
            place: name_key(1),
            version: active.map(version),
        }];
        command
    };
    let is_done = |outcome| matches!(outcome, Outcome::Done(_));
    assert!(!is_done(bench.command(&after(Some(1)))));
    assert!(is_done(bench.command(&after(None))));
    assert!(!is_done(bench.command(&after(None))));
    // A higher, staged version is ignored.
    let staged = Put {
        check_and_set: Some(1),
        activation: Activation::Never,
        ..put(1, 11)
    };
    assert_eq!(bench.put(staged), 2);
    assert!(is_done(bench.command(&after(Some(1)))));
    // The active version's state does not matter either.
    let delete = VersionChange::Delete { recoverable_ms: None };
    bench.run(change(&[3], delete));
    assert!(is_done(bench.command(&after(Some(3)))));
    bench.run(change(&[4], VersionChange::Destroy));
    assert!(!is_done(bench.command(&after(None))));
    assert!(is_done(bench.command(&after(Some(4)))));
    // A put without any check-and-set is still rejected.
    let unchecked = bench.run_rejected(Operation::Put(put(1, 12)));
    assert_eq!(unchecked, StepRejection::CheckAndSetRequired);
    // A precondition on another name key is not a check-and-set.
    let mut elsewhere = after(None);
    elsewhere.steps[0].preconditions = vec![Precondition::ActiveIs {
        place: name_key(2),
        version: None,
    }];
    assert!(!is_done(bench.command(&elsewhere)));
}

/// Every node rejects a command that an older node cannot decode, whichever part of it is new.
#[test]
fn new_features_are_rejected_before_their_version() {
    let mut precondition = steps(vec![Operation::Put(put(1, 10))]);
    precondition.steps[0].preconditions = vec![Precondition::ActiveIs {
        place: name_key(1),
        version: None,
    }];
    // A denial's audit entry may name any action.
    let mut refused = steps(vec![Operation::Refuse(AuditedDenial {
        place: Some(name_key(1)),
        version: None,
        attempts: 1,
    })]);
    let stub = refused.steps[0].audit.as_mut();
    stub.expect("refusals are recorded").action = Action::Revoke;
    for command in [precondition, refused] {
        let mut bench = TestStateMachine::new();
        bench.raise_version_to(FETCH - 1);
        let garbage = crate::command::Proposal {
            command: b"garbage".as_slice().into(),
            ..bench.proposal(&command)
        };
        let known = bench.proposal(&command);
        let outcomes = bench.apply(vec![garbage, known]);
        assert_eq!(outcomes[0], outcomes[1]);
        bench.raise_to_newest_version();
        let outcome = bench.command(&command);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
}
