//! Tests of name keys, version numbers, expiry and reads.

use super::fixtures::*;
use crate::{
    command::{
        Activation, CiphertextPart, MetadataRead, NumberChoice, Operation, Put, SameValue, SecretRef,
        StepRejection, StepResult, VersionChange, VersionRef,
    },
    model::{EndAction, SecretSettings, ValueDigest, VersionState},
    state::Change,
};

#[test]
fn the_first_put_activates_and_later_ones_do_not() {
    let mut bench = TestStateMachine::new();
    let result = bench.run(Operation::Put(put(1, 10)));
    assert_eq!(
        result,
        StepResult::Version {
            secret: id(1),
            version: version(1),
            stored: true,
            active: true
        }
    );
    let result = bench.run(Operation::Put(put(1, 11)));
    assert_eq!(
        result,
        StepResult::Version {
            secret: id(1),
            version: version(2),
            stored: true,
            active: false
        }
    );
    let disclosed = bench.read_secret(at(1), VersionRef::Active);
    assert_eq!(
        (disclosed.version, disclosed.value, disclosed.active),
        (version(1), ciphertext(10), true)
    );
    assert_eq!(bench.read_secret(at(1), VersionRef::Latest).value, ciphertext(11));
    bench.run(Operation::Activate {
        at: at(1),
        version: version(2),
    });
    assert_eq!(bench.read_secret(at(1), VersionRef::Active).value, ciphertext(11));
    bench.scanned_digest();
}

#[test]
fn an_identical_value_is_stored_once() {
    let mut bench = TestStateMachine::new();
    let same = |value| {
        let mut put = put(1, value);
        put.same_value = SameValue::KeepActiveOrLatest;
        put
    };
    assert_eq!(bench.put(same(10)), 1);
    assert_eq!(bench.put(same(11)), 2);
    assert_eq!(bench.put(same(12)), 3);
    assert_eq!(bench.put(same(10)), 1, "the active version has it");
    assert_eq!(bench.put(same(12)), 3, "the latest has it");
    assert_eq!(
        bench.put(same(11)),
        4,
        "only the active and the latest version are compared"
    );
    let mut other_key = same(10);
    other_key.digest.key = 2;
    assert_eq!(
        bench.put(other_key),
        5,
        "digests under different keys are never compared"
    );
    let change = VersionChange::Disable;
    bench.run(Operation::ChangeVersions {
        at: at(1),
        versions: vec![version(1)],
        change,
        spare_active: false,
        refuse_destroyed: false,
    });
    assert_eq!(
        bench.put(same(10)),
        6,
        "a disabled version cannot stand for the value"
    );
}

#[test]
fn version_numbers_are_never_reused_under_a_name_key() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    bench.put(put(1, 11));
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    });
    // A new secret under the same name key continues the numbering, and its version is active.
    let mut second = put(2, 12);
    second.place = name_key(1);
    let result = bench.run(Operation::Put(second.clone()));
    assert_eq!(
        result,
        StepResult::Version {
            secret: id(2),
            version: version(3),
            stored: true,
            active: true
        }
    );
    second.number = NumberChoice::Exactly(version(2));
    assert_eq!(
        bench.run_rejected(Operation::Put(second.clone())),
        StepRejection::NumberUsed { version: version(2) }
    );
    second.number = NumberChoice::Exactly(version(u32::MAX));
    assert_eq!(bench.put(second.clone()), u32::MAX);
    second.number = NumberChoice::Next;
    assert_eq!(
        bench.run_rejected(Operation::Put(second)),
        StepRejection::NumbersExhausted
    );
    assert_eq!(
        bench.run_rejected(Operation::Put(put(1, 10))),
        StepRejection::OtherSecret { secret: id(2) }
    );
}

#[test]
fn an_id_is_never_used_twice() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    });
    assert_eq!(
        bench.run_rejected(Operation::Put(put(1, 10))),
        StepRejection::NotFound
    );
    let operation = Operation::Create {
        place: name_key(1),
        secret: id(1),
        create: create(SecretSettings::default()),
    };
    assert_eq!(bench.run_rejected(operation), StepRejection::AlreadyExists);
}

#[test]
fn a_deleted_secret_is_restorable_within_its_recovery_period() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: Some(1_000),
    });
    assert_eq!(
        bench.run_rejected(read_secret(at(1), VersionRef::Active)),
        StepRejection::NotFound
    );
    assert_eq!(
        bench.run_rejected(read_secret(SecretRef::Id(id(1)), VersionRef::Active)),
        StepRejection::NotFound
    );
    assert_eq!(bench.secret(1).restorable_until_ms, Some(bench.time_ms + 1_000));
    assert!(matches!(
        bench.run(Operation::Look(MetadataRead::Secret(SecretRef::Id(id(1))))),
        StepResult::Secret(_)
    ));
    let restore = Operation::Restore {
        secret: id(1),
        place: name_key(1),
    };
    let elsewhere = Operation::Restore {
        secret: id(1),
        place: name_key(2),
    };
    assert_eq!(bench.run_rejected(elsewhere), StepRejection::NotRestorable);

    let mut other = put(2, 11);
    other.place = name_key(1);
    assert_eq!(
        bench.put(other),
        2,
        "numbering continues after the moved secret's versions"
    );
    assert_eq!(bench.run_rejected(restore.clone()), StepRejection::AlreadyExists);
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    });
    bench.run(restore.clone());
    assert_eq!(bench.read_secret(at(1), VersionRef::Active).value, ciphertext(10));
    assert_eq!(bench.put(put(1, 12)), 3, "2 was used by the other one");

    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: Some(1_000),
    });
    bench.time_ms += 1_000;
    assert_eq!(bench.run_rejected(restore), StepRejection::NotRestorable);
    // The end of the recovery period hides it; only a command destroys it.
    assert!(
        bench
            .store
            .view()
            .encrypted_value(&id(1), version(1))
            .unwrap()
            .is_some()
    );
    bench.run(Operation::Delete {
        at: SecretRef::Id(id(1)),
        recoverable_ms: None,
    });
    assert!(
        bench
            .store
            .view()
            .encrypted_value(&id(1), version(1))
            .unwrap()
            .is_none()
    );
    bench.scanned_digest();
}

#[test]
fn a_move_changes_only_the_name_key() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let moved = |to| Operation::Move {
        at: SecretRef::Id(id(1)),
        to: name_key(to),
        name: ciphertext(99),
    };
    bench.run(moved(2));
    assert_eq!(
        bench.run_rejected(read_secret(at(1), VersionRef::Active)),
        StepRejection::NotFound
    );
    let view = bench.secret(1);
    assert_eq!(
        (view.place, view.name, view.active),
        (Some(name_key(2)), ciphertext(99), Some(version(1)))
    );
    assert_eq!(bench.read_secret(at(2), VersionRef::Active).value, ciphertext(10));
    bench.run(moved(1));
    bench.run(moved(2));
    // A new secret under the old name key uses 2, and then so does the moved one under its new name key.
    let mut other = put(3, 11);
    other.place = name_key(1);
    assert_eq!(bench.put(other), 2);
    let mut at_new_place = put(1, 12);
    at_new_place.place = name_key(2);
    assert_eq!(bench.put(at_new_place), 2);
    assert_eq!(bench.run_rejected(moved(1)), StepRejection::AlreadyExists);
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    });
    assert_eq!(bench.run_rejected(moved(1)), StepRejection::NumbersOverlap);
}

#[test]
fn expiry_hides_and_never_destroys() {
    let mut bench = TestStateMachine::new();
    let mut expiring = put(1, 10);
    expiring.lifetime_ms = Some(500);
    expiring.on_end = Some(EndAction::Destroy);
    bench.put(expiring);
    assert_eq!(
        bench.read_secret(at(1), VersionRef::Active).expires_ms,
        Some(bench.time_ms + 500)
    );
    bench.time_ms += 499;
    bench.read_secret(at(1), VersionRef::Active);
    bench.time_ms += 1;
    let hidden = StepRejection::NotAvailable {
        version: version(1),
        state: VersionState::Deleted { until_ms: None },
    };
    assert_eq!(bench.run_rejected(read_secret(at(1), VersionRef::Active)), hidden);
    assert_eq!(
        bench.run_rejected(read_secret(at(1), VersionRef::LatestEnabled)),
        StepRejection::VersionNotFound
    );
    assert!(
        bench
            .store
            .view()
            .encrypted_value(&id(1), version(1))
            .unwrap()
            .is_some()
    );
    bench.run(Operation::ConfigureVersion {
        at: at(1),
        version: version(1),
        metadata: None,
        lifetime_ms: Some(None),
        disclosures_left: None,
        on_end: None,
    });
    assert_eq!(bench.read_secret(at(1), VersionRef::Active).value, ciphertext(10));
}

#[test]
fn the_last_read_triggers_the_end_action() {
    for (on_end, state) in [
        (EndAction::Disable, VersionState::Disabled),
        (EndAction::Delete, VersionState::Deleted { until_ms: None }),
        (EndAction::Destroy, VersionState::Destroyed),
    ] {
        let mut bench = TestStateMachine::new();
        let mut limited = put(1, 10);
        limited.disclosures = Some(2);
        limited.on_end = Some(on_end);
        bench.put(limited);
        assert_eq!(
            bench.read_secret(at(1), VersionRef::Active).disclosures_left,
            Some(1)
        );
        let revision = bench.secret(1).revision;
        assert_eq!(revision, 1, "a read is not a change");
        assert_eq!(
            bench.read_secret(at(1), VersionRef::Active).disclosures_left,
            Some(0)
        );
        assert_eq!(bench.secret(1).revision, 2, "the end action is a change");
        assert_eq!(bench.secret(1).sealed_revision, 1);
        assert_eq!(bench.secret(1).versions[0].state, state);
        let rejection = bench.run_rejected(read_secret(at(1), VersionRef::Number(version(1))));
        assert_eq!(
            rejection,
            StepRejection::NotAvailable {
                version: version(1),
                state
            }
        );
        let row = bench.store.view().version(&id(1), version(1)).unwrap().unwrap();
        assert_eq!(row.digest.is_none(), on_end == EndAction::Destroy);
        bench.scanned_digest();
    }
}

#[test]
fn a_destroyed_active_version_leaves_none_active() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let change = VersionChange::Destroy;
    let destroy = |spare_active| Operation::ChangeVersions {
        at: at(1),
        versions: vec![version(1)],
        change,
        spare_active,
        refuse_destroyed: false,
    };
    assert_eq!(
        bench.run_rejected(destroy(true)),
        StepRejection::ActiveVersion { version: version(1) }
    );
    bench.run(destroy(false));
    bench.run(destroy(false));
    assert_eq!(bench.secret(1).active, None);
    let again = Operation::ChangeVersions {
        at: at(1),
        versions: vec![version(1)],
        change,
        spare_active: false,
        refuse_destroyed: true,
    };
    assert_eq!(
        bench.run_rejected(again),
        StepRejection::NotAvailable {
            version: version(1),
            state: VersionState::Destroyed
        }
    );
    assert_eq!(
        bench.run_rejected(read_secret(at(1), VersionRef::Active)),
        StepRejection::VersionNotFound
    );
    let result = bench.run(Operation::Put(put(1, 11)));
    assert_eq!(
        result,
        StepResult::Version {
            secret: id(1),
            version: version(2),
            stored: true,
            active: true
        }
    );
}

#[test]
fn the_version_limit_is_enforced() {
    // From version 7, the active version is retained in addition to the limit.
    for (mut bench, with_old_active) in [
        (TestStateMachine::new(), &[1, 5, 6][..]),
        (TestStateMachine::with_newest_version(), &[1, 4, 5, 6]),
    ] {
        keep_three(&mut bench, with_old_active);
    }
}

fn keep_three(bench: &mut TestStateMachine, with_old_active: &[u32]) {
    let mut first_put = put(1, 1);
    first_put.create = Some(create(SecretSettings {
        keep_versions: Some(3),
        ..Default::default()
    }));
    for value in 1..=6 {
        first_put.value = ciphertext(value);
        first_put.digest = digest(value);
        bench.put(first_put.clone());
    }
    let numbers = |bench: &TestStateMachine| -> Vec<u32> {
        let versions = bench.secret(1).versions;
        versions.iter().map(|version| version.version.get()).collect()
    };
    // The active one stays, however old.
    assert_eq!(numbers(bench), with_old_active);
    let destroyed = StepRejection::NotAvailable {
        version: version(3),
        state: VersionState::Destroyed,
    };
    assert_eq!(
        bench.run_rejected(read_secret(at(1), VersionRef::Number(version(3)))),
        destroyed
    );
    first_put.activation = Activation::Always;
    bench.put(first_put.clone());
    assert_eq!(numbers(bench), [5, 6, 7]);
    // An old version is activated again, and then replaced.
    for (active, then) in [(5, &[5, 7, 8][..]), (7, &[7, 8, 9])] {
        let version = version(active);
        bench.run(Operation::Activate { at: at(1), version });
        first_put.activation = Activation::WhenNoneActive;
        bench.put(first_put.clone());
        let newest = numbers(bench).split_off(1);
        assert!(newest.ends_with(&then[1..]), "{newest:?}");
        assert!(numbers(bench).contains(&active));
    }
    // Raising the limit again does not bring destroyed versions back.
    for (keep, left) in [(1, 1), (4, 2)] {
        let settings = SecretSettings {
            keep_versions: Some(keep),
            ..Default::default()
        };
        bench.run(Operation::Configure {
            at: at(1),
            metadata: None,
            settings: Some(settings),
        });
        first_put.activation = Activation::Always;
        bench.put(first_put.clone());
        assert_eq!(numbers(bench).len(), left);
    }
    bench.scanned_digest();
}

#[test]
fn a_poll_of_the_active_version_is_not_audited() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let poll = |known| Operation::Disclose {
        at: at(1),
        which: VersionRef::Active,
        unless_active_is: Some(version(known)),
    };
    let records = bench.store.view().meta().audit.records;
    assert_eq!(
        bench.run(poll(1)),
        StepResult::NotModified { version: version(1) }
    );
    assert_eq!(bench.store.view().meta().audit.records, records);
    assert!(matches!(bench.run(poll(2)), StepResult::Disclosed(_)));
    assert_eq!(bench.store.view().meta().audit.records, records + 1);
    let change = VersionChange::Disable;
    bench.run(Operation::ChangeVersions {
        at: at(1),
        versions: vec![version(1)],
        change,
        spare_active: false,
        refuse_destroyed: false,
    });
    let rejection = StepRejection::NotAvailable {
        version: version(1),
        state: VersionState::Disabled,
    };
    assert_eq!(bench.run_rejected(poll(1)), rejection);
}

#[test]
fn reencryption_replaces_only_the_ciphertext() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let before = bench.secret(1);
    let reseal = |part| Operation::Reseal {
        secret: id(1),
        part,
        replacement: ciphertext(77),
    };
    bench.time_ms += 5;
    bench.run(reseal(CiphertextPart::Value(version(1))));
    bench.run(reseal(CiphertextPart::Name));
    assert_eq!(
        bench.run_rejected(reseal(CiphertextPart::Metadata)),
        StepRejection::NotFound
    );
    assert_eq!(
        bench.run_rejected(reseal(CiphertextPart::VersionMetadata(version(1)))),
        StepRejection::NotFound
    );
    assert_eq!(
        bench.run_rejected(reseal(CiphertextPart::Value(version(9)))),
        StepRejection::VersionNotFound
    );
    let after = bench.secret(1);
    assert_eq!(after.changed_ms, before.changed_ms);
    assert_eq!((after.sealed_revision, after.name), (3, ciphertext(77)));
    let disclosed = bench.read_secret(at(1), VersionRef::Active);
    assert_eq!((disclosed.value, disclosed.sealed_revision), (ciphertext(77), 2));
    assert_eq!(disclosed.digest, digest(10));
}

/// This is needed after the digest key has leaked.
#[test]
fn a_value_and_its_digest_are_replaced_together() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    let before = bench.secret(1);
    let new = ValueDigest { key: 2, ..digest(10) };
    let reseal = |number| Operation::ResealValue {
        secret: id(1),
        version: version(number),
        replacement: ciphertext(77),
        digest: new,
    };
    bench.time_ms += 5;
    bench.run(reseal(1));
    assert_eq!(bench.run_rejected(reseal(2)), StepRejection::VersionNotFound);
    // An attacker without keys cannot substitute another version's value.
    bench.put(put(3, 30));
    bench.put(put(3, 31));
    let swapped = bench.run_rejected(Operation::ResealValue {
        secret: id(3),
        version: version(2),
        replacement: ciphertext(30),
        digest: digest(30),
    });
    assert!(matches!(swapped, StepRejection::Malformed(_)), "{swapped:?}");
    let after = bench.secret(1);
    assert_eq!(
        (after.changed_ms, after.revision, after.sealed_revision),
        (before.changed_ms, before.revision + 1, before.sealed_revision + 1)
    );
    let disclosed = bench.read_secret(at(1), VersionRef::Active);
    assert_eq!((disclosed.value, disclosed.digest), (ciphertext(77), new));
    // An equal value is recognized under the new key.
    let same = Put {
        same_value: SameValue::KeepActiveOrLatest,
        digest: new,
        ..put(1, 10)
    };
    assert_eq!(bench.put(same), 1);
}

#[test]
fn changes_to_cached_fields_are_notified() {
    let mut bench = TestStateMachine::new();
    let mut changes = bench.store.changes();
    bench.put(put(1, 10));
    bench.read_secret(at(1), VersionRef::Active);
    bench.put(put(1, 11));
    let configure = |metadata, settings| Operation::Configure {
        at: at(1),
        metadata,
        settings,
    };
    bench.run(configure(Some(ciphertext(1)), None));
    let settings = SecretSettings {
        keep_versions: Some(3),
        ..SecretSettings::default()
    };
    bench.run(configure(None, Some(settings.clone())));
    bench.run(configure(None, Some(settings)));
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    });
    for index in [1, 4, 5, 7] {
        let secret = id(1);
        assert_eq!(changes.try_recv().unwrap(), Change::Secret { secret, index });
    }
    assert!(changes.try_recv().is_err());
}
