//! Tests of expiry and undelete: an expired version stays expired until a user reverses that, and an undelete
//! restores the former state.

use super::fixtures::*;
use crate::{
    apply::CHECKED_RETENTION,
    command::{
        Operation, Outcome, Proposal, Put, SecretRef, StepRejection, StepResult, VersionChange, VersionRef,
    },
    model::{EndAction, SecretSettings, VersionState},
};

fn change(number: u32, change: VersionChange) -> Operation {
    Operation::ChangeVersions {
        at: at(1),
        versions: vec![version(number)],
        change,
        spare_active: false,
        refuse_destroyed: false,
    }
}

/// Sets a new TTL and nothing else.
fn set_ttl(lifetime_ms: Option<u64>) -> Operation {
    Operation::ConfigureVersion {
        at: at(1),
        version: version(1),
        metadata: None,
        lifetime_ms: Some(lifetime_ms),
        disclosures_left: None,
        on_end: Some(EndAction::Disable),
    }
}

/// A state with one version that has just expired.
fn with_expired_version(on_end: EndAction) -> TestStateMachine {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(Put {
        lifetime_ms: Some(100),
        on_end: Some(on_end),
        ..put(1, 10)
    });
    bench.time_ms += 100;
    bench
}

#[track_caller]
fn state(bench: &mut TestStateMachine) -> VersionState {
    bench.command(&tick());
    bench.secret(1).versions[0].state
}

#[test]
fn reversing_an_expiry_needs_an_undelete_with_a_ttl() {
    let recoverable_ms = 1_000;
    for on_end in [
        EndAction::Delete,
        EndAction::Destroy,
        EndAction::DeleteFor { recoverable_ms },
    ] {
        let mut bench = with_expired_version(on_end);
        let until_ms = match on_end {
            EndAction::DeleteFor { .. } => Some(bench.time_ms + recoverable_ms),
            _ => None,
        };
        let deleted = VersionState::Deleted { until_ms };
        assert_eq!(state(&mut bench), deleted);
        // After a plain undelete it would expire again immediately.
        let refused = StepRejection::NotAvailable {
            version: version(1),
            state: deleted,
        };
        assert_eq!(bench.run_rejected(change(1, VersionChange::Undelete)), refused);
        bench.time_ms += 200;
        bench.run(set_ttl(None));
        assert_eq!(state(&mut bench), deleted);
        let lifetime_ms = Some(300);
        bench.run(change(1, VersionChange::UndeleteFor { lifetime_ms }));
        assert_eq!(bench.secret(1).versions[0].expires_ms, Some(bench.time_ms + 300));
        assert_eq!(bench.read_secret(at(1), VersionRef::Active).value, ciphertext(10));
        bench.scanned_digest();
    }
}

#[test]
fn an_undelete_replaces_the_expiry_with_a_reversible_one() {
    let mut bench = with_expired_version(EndAction::Disable);
    let undelete = |lifetime_ms| change(1, VersionChange::UndeleteFor { lifetime_ms });
    for _ in 0..2 {
        bench.run(undelete(Some(100)));
        assert_eq!(bench.read_secret(at(1), VersionRef::Active).value, ciphertext(10));
        // The expiry is still in the future.
        bench.run(undelete(Some(200)));
        bench.time_ms += 199;
        assert_eq!(state(&mut bench), VersionState::Enabled);
        bench.time_ms += 1;
        assert_eq!(state(&mut bench), VersionState::Deleted { until_ms: None });
    }
    bench.run(undelete(None));
    let revision = bench.secret(1).revision;
    bench.run(undelete(None));
    assert_eq!(bench.secret(1).revision, revision, "nothing was to be done");
    // A single-read version cannot be read twice.
    bench.put(Put {
        disclosures: Some(1),
        ..put(1, 11)
    });
    bench.read_secret(at(1), VersionRef::Highest);
    let disabled = change(2, VersionChange::UndeleteFor { lifetime_ms: None });
    bench.run(disabled);
    assert_eq!(bench.secret(1).versions[1].state, VersionState::Disabled);
    bench.scanned_digest();
}

#[test]
fn enabling_an_expired_version_needs_new_limits_first() {
    let mut bench = with_expired_version(EndAction::Disable);
    let refused = StepRejection::NotAvailable {
        version: version(1),
        state: VersionState::Disabled,
    };
    assert_eq!(bench.run_rejected(change(1, VersionChange::Enable)), refused);
    let both = steps(vec![set_ttl(Some(50)), change(1, VersionChange::Enable)]);
    bench.command(&both);
    assert_eq!(bench.read_secret(at(1), VersionRef::Active).value, ciphertext(10));
}

#[test]
fn a_disabled_version_comes_back_disabled() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    let recoverable_ms = Some(50);
    let delete = VersionChange::Delete { recoverable_ms };
    for how in [
        VersionChange::Undelete,
        VersionChange::UndeleteFor { lifetime_ms: None },
    ] {
        bench.run(change(1, VersionChange::Disable));
        bench.run(change(1, delete));
        let until_ms = Some(bench.time_ms + 50);
        assert_eq!(state(&mut bench), VersionState::DeletedDisabled { until_ms });
        bench.run(change(1, how));
        assert_eq!(state(&mut bench), VersionState::Disabled);
    }
    bench.run(change(1, delete));
    bench.time_ms += 50;
    let refused = bench.run_rejected(change(1, VersionChange::Undelete));
    assert!(
        matches!(refused, StepRejection::NotAvailable { .. }),
        "it came too late"
    );
}

#[test]
fn a_version_expires_at_the_requested_time() {
    let mut bench = TestStateMachine::with_newest_version();
    let expires_ms = bench.time_ms + 500;
    let until = |which, expires_ms| Operation::SetExpiry {
        at: at(1),
        which,
        expires_ms,
    };
    // After a put in the same command, it applies to the new version.
    bench.command(&steps(vec![
        Operation::Put(put(1, 10)),
        until(VersionRef::Highest, expires_ms),
    ]));
    assert_eq!(bench.secret(1).versions[0].expires_ms, Some(expires_ms));
    bench.time_ms = expires_ms - 1;
    bench.read_secret(at(1), VersionRef::Active);
    bench.time_ms = expires_ms;
    assert_eq!(state(&mut bench), VersionState::Disabled);
    bench.run(until(VersionRef::Active, expires_ms + 500));
    assert_eq!(
        state(&mut bench),
        VersionState::Disabled,
        "the version has expired"
    );
    assert_eq!(
        bench.run_rejected(until(VersionRef::Number(version(2)), 1)),
        StepRejection::VersionNotFound
    );
    // An expiry in the past takes effect now, not retroactively.
    bench.put(Put {
        on_end: Some(EndAction::DeleteFor { recoverable_ms: 70 }),
        ..put(1, 11)
    });
    bench.run(until(VersionRef::Highest, 1));
    let deleted = VersionState::Deleted {
        until_ms: Some(bench.time_ms + 70),
    };
    assert_eq!(bench.secret(1).versions[1].state, deleted);
}

#[test]
fn only_one_racing_caller_gets_a_single_read_value() {
    for on_end in [EndAction::Disable, EndAction::Delete, EndAction::Destroy] {
        let mut bench = TestStateMachine::with_newest_version();
        bench.put(Put {
            disclosures: Some(1),
            on_end: Some(on_end),
            ..put(1, 10)
        });
        let which = VersionRef::Highest;
        let ways = [
            read_secret(at(1), which),
            read_secret(SecretRef::Id(id(1)), which),
            Operation::Fetch { at: at(1), which },
        ];
        let mut race = || -> Vec<Proposal> {
            let commands = (0..30).map(|racer| steps(vec![ways[racer % 3].clone()]));
            commands.map(|command| bench.proposal(&command)).collect()
        };
        let (first, second) = (race(), race());
        let has_value = |outcome: &Outcome| match outcome {
            Outcome::Done(results) => match &results[0] {
                StepResult::Disclosed(_) => true,
                StepResult::Fetched(fetched) => fetched.value.is_some(),
                other => panic!("{other:?}"),
            },
            Outcome::Refused { .. } => false,
        };
        let outcomes = bench.apply(first.clone());
        assert_eq!(outcomes.iter().filter(|outcome| has_value(outcome)).count(), 1);
        assert!(!bench.apply(second).iter().any(has_value), "{on_end:?}");
        // Only a retry of the winning proposal gets the value again.
        assert_eq!(bench.apply(first), outcomes);
    }
}

#[test]
fn the_expired_last_version_of_a_protected_secret_is_not_destroyed() {
    for rules in [CHECKED_RETENTION - 1, CHECKED_RETENTION] {
        let mut bench = TestStateMachine::new();
        bench.raise_version_to(rules);
        let settings = SecretSettings {
            protected: true,
            ..SecretSettings::default()
        };
        bench.put(Put {
            create: Some(create(settings)),
            lifetime_ms: Some(100),
            on_end: Some(EndAction::Delete),
            ..put(1, 10)
        });
        bench.time_ms += 100;
        let destroy = change(1, VersionChange::Destroy);
        if rules < CHECKED_RETENTION {
            bench.run(destroy);
        } else {
            assert_eq!(bench.run_rejected(destroy), StepRejection::Protected);
        }
    }
}

#[test]
fn an_undelete_keeps_a_future_expiry_that_it_does_not_manage() {
    for on_end in [EndAction::Disable, EndAction::DeleteFor { recoverable_ms: 10 }] {
        let mut bench = TestStateMachine::with_newest_version();
        bench.put(Put {
            lifetime_ms: Some(100),
            on_end: Some(on_end),
            ..put(1, 10)
        });
        let expires_ms = bench.secret(1).versions[0].expires_ms;
        let undelete = || change(1, VersionChange::UndeleteFor { lifetime_ms: None });
        bench.run(undelete());
        bench.run(change(1, VersionChange::Delete { recoverable_ms: None }));
        bench.run(undelete());
        assert_eq!(state(&mut bench), VersionState::Enabled);
        assert_eq!(bench.secret(1).versions[0].expires_ms, expires_ms);
    }
}

#[test]
fn a_version_of_a_deleted_secret_can_be_destroyed() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: Some(1_000),
    });
    let deleted_ms = bench.secret(1).changed_ms;
    bench.time_ms += 10;
    let by_id = |change| Operation::ChangeKnownVersions {
        at: SecretRef::Id(id(1)),
        versions: vec![version(1)],
        change,
    };
    assert_eq!(
        bench.run_rejected(by_id(VersionChange::Disable)),
        StepRejection::NotFound
    );
    bench.run(by_id(VersionChange::Destroy));
    assert_eq!(bench.secret(1).changed_ms, deleted_ms);
    bench.run(Operation::Restore {
        secret: id(1),
        place: name_key(1),
    });
    assert_eq!(state(&mut bench), VersionState::Destroyed);
    bench.scanned_digest();
}
