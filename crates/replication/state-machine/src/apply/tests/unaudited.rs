//! Tests of which steps may run without an audit entry.

use super::fixtures::*;
use crate::{
    apply::{AUDIT_LIMIT_BYTES_MIN, FETCH, KEY_USES},
    command::{
        AuditLimitAction, AuditRetention, AuditedDenial, CiphertextPart, Command, Grant, MetadataRead,
        NumberChoice, Operation, Outcome, Precondition, Put, SecretRef, StepRejection, VersionChange,
        VersionRef,
    },
    model::{Action, AuditRecord, NameHmac, NameKey, OutcomeKind, ValueDigest},
};
use bytes::Bytes;

fn system_name_key(store: NameHmac, byte: u8) -> NameKey {
    NameKey {
        namespace: NameHmac::SYSTEM_NAMESPACE,
        store,
        ..name_key(byte)
    }
}

fn put_at(place: NameKey, secret: u8) -> Put {
    Put {
        place,
        ..put(secret, secret)
    }
}

fn unaudited_command(operation: Operation) -> Command {
    let mut command = steps(vec![operation]);
    command.steps[0].audit = None;
    command
}

/// Every operation on the secret under this name key.
fn operations_on(place: NameKey, secret: u8) -> Vec<Operation> {
    let at = SecretRef::At(place);
    vec![
        Operation::Put(put_at(place, secret)),
        Operation::Activate {
            at,
            version: version(1),
        },
        Operation::ChangeVersions {
            at: SecretRef::Id(id(secret)),
            versions: vec![version(1)],
            change: VersionChange::Disable,
            spare_active: false,
            refuse_destroyed: false,
        },
        Operation::Configure {
            at,
            metadata: None,
            settings: None,
        },
        Operation::ConfigureVersion {
            at,
            version: version(1),
            metadata: None,
            lifetime_ms: None,
            disclosures_left: None,
            on_end: None,
        },
        read_secret(at, VersionRef::Latest),
        read_secret(SecretRef::Id(id(secret)), VersionRef::Latest),
        Operation::Fetch {
            at,
            which: VersionRef::Latest,
        },
        Operation::SetExpiry {
            at,
            which: VersionRef::Latest,
            expires_ms: 1,
        },
        Operation::ChangeKnownVersions {
            at,
            versions: vec![version(1)],
            change: VersionChange::Disable,
        },
        Operation::Look(MetadataRead::Secret(at)),
        Operation::Look(MetadataRead::Store(place)),
        Operation::Delete {
            at,
            recoverable_ms: Some(1_000),
        },
        Operation::Restore {
            secret: id(secret),
            place,
        },
        Operation::Delete {
            at,
            recoverable_ms: None,
        },
    ]
}

fn audit_entries(bench: &TestStateMachine) -> Vec<AuditRecord> {
    let page = bench.store.view().audit(&Default::default(), None, 1_000, false);
    page.unwrap()
        .records
        .into_iter()
        .map(|(_, record)| record)
        .collect()
}

#[track_caller]
fn assert_rejected(bench: &mut TestStateMachine, command: &Command) {
    let outcome = bench.command(command);
    let Outcome::Refused {
        step: 0,
        refusal: StepRejection::Malformed(reason),
    } = outcome
    else {
        panic!("{outcome:?} for {command:?}")
    };
    assert!(reason.contains("audit record"), "{reason}");
}

#[test]
fn every_step_on_a_clients_secret_needs_an_audit_stub() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    let seen = bench.secret(1);
    let mut operations = operations_on(name_key(1), 1);
    operations.extend([
        Operation::Create {
            place: name_key(2),
            secret: id(2),
            create: create(Default::default()),
        },
        Operation::Move {
            at: at(1),
            to: system_name_key(NameHmac::AUDIT_SIGNATURES, 1),
            name: ciphertext(1),
        },
        Operation::Look(MetadataRead::Other),
        Operation::Refuse(AuditedDenial {
            place: None,
            version: None,
            attempts: 1,
        }),
    ]);
    for operation in operations {
        assert_rejected(&mut bench, &unaudited_command(operation.clone()));
        // An empty stub counts as missing.
        let mut empty = steps(vec![operation]);
        let stub = empty.steps[0].audit.as_mut().unwrap();
        stub.sealed.ciphertext = Bytes::new();
        assert_rejected(&mut bench, &empty);
    }
    assert_eq!(bench.secret(1), seen);
    assert_eq!(audit_entries(&bench).len(), 1, "that of the first put");
    // A guard needs its own stub, even if the step has one.
    let mut guarded = steps(vec![Operation::Put(put(1, 11))]);
    guarded.guards = unaudited_command(read_secret(at(1), VersionRef::Active)).steps;
    assert_rejected(&mut bench, &guarded);
    assert_eq!(bench.secret(1), seen);
    bench.scanned_digest();
}

/// The operations of [`operations_on`] that precede the restore.
fn before_restoring(place: NameKey, secret: u8) -> impl Iterator<Item = Operation> {
    let all = operations_on(place, secret).into_iter();
    all.take_while(|operation| !matches!(operation, Operation::Restore { .. }))
}

/// Checks that these operations succeed without a stub.
#[track_caller]
fn run_all_unaudited(bench: &mut TestStateMachine, place: NameKey, secret: u8) {
    for operation in before_restoring(place, secret) {
        let outcome = bench.command(&unaudited_command(operation.clone()));
        let expected = matches!(&outcome, Outcome::Done(_))
            // It was disabled before.
            || matches!(&operation, Operation::Disclose { .. });
        assert!(expected, "{outcome:?} for {operation:?}");
    }
}

#[test]
fn the_keyring_and_audit_signatures_need_no_stub() {
    let mut bench = TestStateMachine::with_newest_version();
    run_all_unaudited(&mut bench, NameKey::KEYRING, 1);
    run_all_unaudited(&mut bench, system_name_key(NameHmac::AUDIT_SIGNATURES, 2), 2);
    assert_eq!(audit_entries(&bench).len(), 0);
    // But a secret cannot leave that namespace unaudited.
    let signatures = system_name_key(NameHmac::AUDIT_SIGNATURES, 3);
    bench.command(&unaudited_command(Operation::Put(put_at(signatures, 3))));
    assert_rejected(
        &mut bench,
        &unaudited_command(Operation::Move {
            at: SecretRef::At(signatures),
            to: name_key(3),
            name: ciphertext(1),
        }),
    );
}

/// That namespace holds mount settings and permissions.
#[test]
fn the_rest_of_the_system_namespace_needs_a_stub() {
    let settings = system_name_key(NameHmac(*b"store settings.."), 1);
    let make = Operation::Create {
        place: settings,
        secret: id(1),
        create: create(Default::default()),
    };
    let mut bench = TestStateMachine::with_newest_version();
    assert_rejected(&mut bench, &unaudited_command(make.clone()));
    bench.run(make.clone());
    let seen = bench.secret(1);
    for operation in before_restoring(settings, 1) {
        assert_rejected(&mut bench, &unaudited_command(operation));
    }
    assert_eq!(bench.secret(1), seen);
    bench.run(Operation::Put(put_at(settings, 1)));
    // Older versions allow it.
    let mut bench = TestStateMachine::new();
    bench.raise_version_to(FETCH - 1);
    for operation in [make, Operation::Put(put_at(settings, 1))] {
        let outcome = bench.command(&unaudited_command(operation));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    assert_eq!(audit_entries(&bench).len(), 0);
}

#[test]
fn the_state_machine_audits_certificate_revocations() {
    let mut bench = TestStateMachine::with_newest_version();
    let revoked = system_name_key(NameHmac::REVOKED_CERTIFICATES, 1);
    let revoke = unaudited_command(Operation::Put(put_at(revoked, 1)));
    let delete = unaudited_command(Operation::Delete {
        at: SecretRef::Id(id(1)),
        recoverable_ms: None,
    });
    for command in [revoke, delete] {
        let outcome = bench.command(&command);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    let records = audit_entries(&bench);
    let seen: Vec<_> = records
        .iter()
        .map(|record| (record.action, record.place, record.principal))
        .collect();
    assert_eq!(
        seen,
        [
            (Action::Put, Some(revoked), NameHmac::NONE),
            (Action::Delete, Some(revoked), NameHmac::NONE),
        ]
    );
    assert!(records[0].sealed.ciphertext.is_empty());
    bench.scanned_digest();
}

#[test]
fn version_numbers_in_the_system_namespace_cannot_be_exhausted() {
    let mut bench = TestStateMachine::new();
    let systems = |byte| system_name_key(NameHmac::AUDIT_SIGNATURES, byte);
    let last = |place, secret| Put {
        number: NumberChoice::Exactly(version(u32::MAX)),
        ..put_at(place, secret)
    };
    bench.run(Operation::Put(last(name_key(1), 1)));
    bench.run(Operation::Put(last(name_key(2), 2)));
    bench.run(Operation::Delete {
        at: at(2),
        recoverable_ms: Some(1_000),
    });
    bench.command(&unaudited_command(Operation::Put(put_at(systems(3), 3))));
    for operation in [
        Operation::Put(last(systems(3), 3)),
        Operation::Put(last(systems(4), 4)),
        Operation::Move {
            at: at(1),
            to: systems(4),
            name: ciphertext(1),
        },
        Operation::Restore {
            secret: id(2),
            place: systems(4),
        },
    ] {
        // Rejected even with a stub, which an attacker with a node certificate can forge.
        let rejection = bench.run_rejected(operation);
        assert!(
            matches!(&rejection, StepRejection::Malformed(reason) if reason.contains("numbers")),
            "{rejection:?}"
        );
    }
    for put in [put_at(systems(3), 3), put_at(systems(4), 4)] {
        let outcome = bench.command(&unaudited_command(Operation::Put(put)));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    bench.scanned_digest();
}

#[test]
fn reencryption_is_not_audited() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    let mut reseal = unaudited_command(Operation::Reseal {
        secret: id(1),
        part: CiphertextPart::Value(version(1)),
        replacement: ciphertext(55),
    });
    reseal.steps[0].preconditions = vec![Precondition::AtRevision {
        secret: id(1),
        revision: 1,
    }];
    assert!(matches!(bench.command(&reseal), Outcome::Done(_)));
    let with_digest = unaudited_command(Operation::ResealValue {
        secret: id(1),
        version: version(1),
        replacement: ciphertext(56),
        digest: ValueDigest { key: 2, ..digest(56) },
    });
    assert!(matches!(bench.command(&with_digest), Outcome::Done(_)));
    assert_eq!(audit_entries(&bench).len(), 1);
}

/// An attacker with a node certificate cannot have a deletion audited as a metadata read.
#[test]
fn an_operation_must_match_its_audited_action() {
    let as_action = |operation: &Operation, action| {
        let mut command = steps(vec![operation.clone()]);
        command.steps[0].audit = Some(stub(action));
        command
    };
    let delete = Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    };
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    // A forged gap entry would count as lost audit entries.
    let gap = Operation::Refuse(AuditedDenial {
        place: None,
        version: None,
        attempts: u32::MAX,
    });
    for (operation, action) in [
        (&delete, Action::Info),
        (&read_secret(at(1), VersionRef::Active), Action::Info),
        (&Operation::Look(MetadataRead::Secret(at(1))), Action::Get),
        (&gap, Action::Prune),
    ] {
        assert_rejected(&mut bench, &as_action(operation, action));
    }
    // The rejection is audited with the correct action too.
    let recorded: Vec<Action> = audit_entries(&bench).iter().map(|record| record.action).collect();
    use Action::{Delete, Get, Info, Operate, Put};
    assert_eq!(recorded, [Put, Delete, Get, Info, Operate]);
    // Older versions allow it.
    let mut bench = TestStateMachine::new();
    bench.raise_version_to(FETCH - 1);
    bench.put(put(1, 10));
    let outcome = bench.command(&as_action(&delete, Action::Info));
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
}

#[test]
fn the_actions_on_keys_need_their_version_and_their_operation() {
    let as_action = |operation: Operation, action| {
        let mut command = steps(vec![operation]);
        command.steps[0].audit = Some(stub(action));
        command
    };
    let key_use = as_action(read_secret(at(1), VersionRef::Active), Action::Use);
    let metadata_read = as_action(Operation::Look(MetadataRead::Store(name_key(1))), Action::Info);
    let mut bench = TestStateMachine::new();
    bench.raise_version_to(KEY_USES - 1);
    bench.put(put(1, 10));
    assert!(matches!(bench.command(&key_use), Outcome::Refused { .. }));
    // An older node cannot decode the command, and so audits nothing.
    assert_eq!(audit_entries(&bench).len(), 1);
    assert_rejected(&mut bench, &metadata_read);

    bench.run(Operation::RaiseRules { version: KEY_USES });
    for command in [&key_use, &metadata_read] {
        let outcome = bench.command(command);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    let delete = Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    };
    assert_rejected(&mut bench, &as_action(delete, Action::Use));
    let recorded: Vec<Action> = audit_entries(&bench).iter().map(|record| record.action).collect();
    use Action::{Delete, Info, List, Put, Use};
    assert_eq!(recorded, [Put, List, Use, Info, Delete]);
}

#[test]
fn only_the_grant_of_an_engine_record_can_be_audited_as_a_revocation() {
    let as_revocation = |store| {
        let mut command = steps(vec![Operation::Grant(Grant { store, ..grant(1) })]);
        command.steps[0].audit = Some(stub(Action::Revoke));
        command
    };
    let engine_store = NameHmac(*b"engine0123456789");
    let mut bench = TestStateMachine::new();
    bench.raise_version_to(KEY_USES - 1);
    assert_rejected(&mut bench, &as_revocation(engine_store));
    bench.run(Operation::RaiseRules { version: KEY_USES });
    assert_rejected(&mut bench, &as_revocation(NameHmac([1; 16])));
    let outcome = bench.command(&as_revocation(engine_store));
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
}

#[test]
fn a_count_of_key_uses_is_logged_even_if_the_key_is_gone() {
    let (place, version) = (name_key(1), crate::model::Version::FIRST);
    let mut count = steps(vec![Operation::Look(MetadataRead::KeyUses { place, version })]);
    count.steps[0].audit = Some(stub(Action::Use));
    let mut bench = TestStateMachine::new();
    bench.raise_version_to(KEY_USES - 1);
    assert!(matches!(bench.command(&count), Outcome::Refused { .. }));
    bench.run(Operation::RaiseRules { version: KEY_USES });
    assert!(matches!(bench.command(&count), Outcome::Done(_)));
    let entries = audit_entries(&bench);
    let entry = entries.last().expect("the count's entry");
    assert_eq!(
        (entry.action, entry.place, entry.version),
        (Action::Use, Some(place), Some(version))
    );
}

#[test]
fn a_change_of_the_audit_size_limit_is_always_audited() {
    let mut bench = TestStateMachine::new();
    let set = |limit_bytes| {
        Operation::SetAuditRetention(AuditRetention {
            limit_bytes,
            at_limit: AuditLimitAction::PruneOldest,
        })
    };
    // A new cluster's leader sets it once, and the state machine audits that itself.
    assert!(matches!(
        bench.command(&unaudited_command(set(1 << 20))),
        Outcome::Done(_)
    ));
    assert_rejected(&mut bench, &unaudited_command(set(AUDIT_LIMIT_BYTES_MIN)));
    assert_eq!(bench.store.view().meta().retention.limit_bytes, 1 << 20);
    bench.run(set(1 << 21));
    assert_eq!(bench.store.view().meta().retention.limit_bytes, 1 << 21);
    let records = audit_entries(&bench);
    let seen: Vec<_> = records
        .iter()
        .map(|record| (record.action, record.outcome, record.principal == NameHmac::NONE))
        .collect();
    assert_eq!(
        seen,
        [
            (Action::Operate, OutcomeKind::Done, true),
            (Action::Operate, OutcomeKind::Refused, true),
            (Action::Operate, OutcomeKind::Done, false),
        ]
    );
    assert!(records[0].sealed.ciphertext.is_empty());
    bench.scanned_digest();
}

#[test]
fn a_change_of_the_audit_age_limit_is_always_audited() {
    let mut bench = TestStateMachine::with_newest_version();
    let set = |keep_ms| Operation::SetAuditAge { keep_ms };
    let outcome = bench.command(&unaudited_command(set(Some(1 << 40))));
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    assert_rejected(&mut bench, &unaudited_command(set(None)));
    assert_rejected(
        &mut bench,
        &unaudited_command(Operation::NoteArchived { records: 0 }),
    );
    let keeping = bench.store.view().audit_retention_state().unwrap().unwrap();
    assert_eq!(keeping.keep_ms, Some(1 << 40));
    let outcomes: Vec<_> = audit_entries(&bench)
        .iter()
        .map(|record| record.outcome)
        .collect();
    assert_eq!(outcomes, [OutcomeKind::Done, OutcomeKind::Refused]);
}
