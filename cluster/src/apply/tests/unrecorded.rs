//! Tests of which steps may run without an audit entry.

use super::fixtures::*;
use crate::{
    apply::{AUDIT_LIMIT_BYTES_MIN, FETCH},
    command::{
        AtAuditLimit, AuditRetention, Command, Expected, Look, NumberChoice, Operation, Outcome,
        Precondition, Put, Refusal, Refusing, SealedPart, VersionChange, Which,
    },
    model::{Action, AuditRecord, OutcomeKind, Place, Token, ValueDigest},
};
use bytes::Bytes;

fn systems(store: Token, byte: u8) -> Place {
    Place {
        namespace: Token::SYSTEM_NAMESPACE,
        store,
        ..place(byte)
    }
}

fn put_at(place: Place, secret: u8) -> Put {
    Put {
        place,
        ..put(secret, secret)
    }
}

fn unrecorded(operation: Operation) -> Command {
    let mut command = steps(vec![operation]);
    command.steps[0].audit = None;
    command
}

/// Every operation on the secret under this name key.
fn about(place: Place, secret: u8) -> Vec<Operation> {
    let at = Expected::At(place);
    vec![
        Operation::Put(put_at(place, secret)),
        Operation::Activate {
            at,
            version: version(1),
        },
        Operation::ChangeVersions {
            at: Expected::Id(id(secret)),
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
        disclose(at, Which::Latest),
        disclose(Expected::Id(id(secret)), Which::Latest),
        Operation::Fetch {
            at,
            which: Which::Latest,
        },
        Operation::SetExpiry {
            at,
            which: Which::Latest,
            expires_ms: 1,
        },
        Operation::ChangeKnownVersions {
            at,
            versions: vec![version(1)],
            change: VersionChange::Disable,
        },
        Operation::Look(Look::Secret(at)),
        Operation::Look(Look::Store(place)),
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

fn audit(bench: &Bench) -> Vec<AuditRecord> {
    let page = bench.store.view().audit(&Default::default(), None, 1_000, false);
    page.unwrap()
        .records
        .into_iter()
        .map(|(_, record)| record)
        .collect()
}

#[track_caller]
fn assert_refused(bench: &mut Bench, command: &Command) {
    let outcome = bench.command(command);
    let Outcome::Refused {
        step: 0,
        refusal: Refusal::Malformed(reason),
    } = outcome
    else {
        panic!("{outcome:?} for {command:?}")
    };
    assert!(reason.contains("audit record"), "{reason}");
}

#[test]
fn every_step_on_a_clients_secret_needs_an_audit_stub() {
    let mut bench = Bench::with_newest_rules();
    bench.put(put(1, 10));
    let seen = bench.secret(1);
    let mut operations = about(place(1), 1);
    operations.extend([
        Operation::Create {
            place: place(2),
            secret: id(2),
            create: create(Default::default()),
        },
        Operation::Move {
            at: at(1),
            to: systems(Token::AUDIT_SIGNATURES, 1),
            name: sealed(1),
        },
        Operation::Look(Look::Other),
        Operation::Refuse(Refusing {
            place: None,
            version: None,
            attempts: 1,
        }),
    ]);
    for operation in operations {
        assert_refused(&mut bench, &unrecorded(operation.clone()));
        // An empty stub counts as missing.
        let mut empty = steps(vec![operation]);
        let stub = empty.steps[0].audit.as_mut().unwrap();
        stub.sealed.ciphertext = Bytes::new();
        assert_refused(&mut bench, &empty);
    }
    assert_eq!(bench.secret(1), seen);
    assert_eq!(audit(&bench).len(), 1, "that of the first put");
    // A guard needs its own stub, even if the step has one.
    let mut guarded = steps(vec![Operation::Put(put(1, 11))]);
    guarded.guards = unrecorded(disclose(at(1), Which::Active)).steps;
    assert_refused(&mut bench, &guarded);
    assert_eq!(bench.secret(1), seen);
    bench.scanned_digest();
}

/// The operations of [`about`] that precede the restore.
fn before_restoring(place: Place, secret: u8) -> impl Iterator<Item = Operation> {
    let all = about(place, secret).into_iter();
    all.take_while(|operation| !matches!(operation, Operation::Restore { .. }))
}

/// Checks that these operations succeed without a stub.
#[track_caller]
fn do_all_unrecorded(bench: &mut Bench, place: Place, secret: u8) {
    for operation in before_restoring(place, secret) {
        let outcome = bench.command(&unrecorded(operation.clone()));
        let expected = matches!(&outcome, Outcome::Done(_))
            // It was disabled before.
            || matches!(&operation, Operation::Disclose { .. });
        assert!(expected, "{outcome:?} for {operation:?}");
    }
}

#[test]
fn the_keyring_and_audit_signatures_need_no_stub() {
    let mut bench = Bench::with_newest_rules();
    do_all_unrecorded(&mut bench, Place::KEYRING, 1);
    do_all_unrecorded(&mut bench, systems(Token::AUDIT_SIGNATURES, 2), 2);
    assert_eq!(audit(&bench).len(), 0);
    // But a secret cannot leave that namespace unaudited.
    let signatures = systems(Token::AUDIT_SIGNATURES, 3);
    bench.command(&unrecorded(Operation::Put(put_at(signatures, 3))));
    assert_refused(
        &mut bench,
        &unrecorded(Operation::Move {
            at: Expected::At(signatures),
            to: place(3),
            name: sealed(1),
        }),
    );
}

/// That namespace holds mount settings and permissions.
#[test]
fn the_rest_of_the_system_namespace_needs_a_stub() {
    let settings = systems(Token(*b"store settings.."), 1);
    let make = Operation::Create {
        place: settings,
        secret: id(1),
        create: create(Default::default()),
    };
    let mut bench = Bench::with_newest_rules();
    assert_refused(&mut bench, &unrecorded(make.clone()));
    bench.run(make.clone());
    let seen = bench.secret(1);
    for operation in before_restoring(settings, 1) {
        assert_refused(&mut bench, &unrecorded(operation));
    }
    assert_eq!(bench.secret(1), seen);
    bench.run(Operation::Put(put_at(settings, 1)));
    // Older versions allow it.
    let mut bench = Bench::new();
    bench.raise_rules_to(FETCH - 1);
    for operation in [make, Operation::Put(put_at(settings, 1))] {
        let outcome = bench.command(&unrecorded(operation));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    assert_eq!(audit(&bench).len(), 0);
}

#[test]
fn the_state_machine_audits_certificate_revocations() {
    let mut bench = Bench::with_newest_rules();
    let revoked = systems(Token::REVOKED_CERTIFICATES, 1);
    let revoke = unrecorded(Operation::Put(put_at(revoked, 1)));
    let delete = unrecorded(Operation::Delete {
        at: Expected::Id(id(1)),
        recoverable_ms: None,
    });
    for command in [revoke, delete] {
        let outcome = bench.command(&command);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    let records = audit(&bench);
    let seen: Vec<_> = records
        .iter()
        .map(|record| (record.action, record.place, record.principal))
        .collect();
    assert_eq!(
        seen,
        [
            (Action::Put, Some(revoked), Token::NONE),
            (Action::Delete, Some(revoked), Token::NONE),
        ]
    );
    assert!(records[0].sealed.ciphertext.is_empty());
    bench.scanned_digest();
}

#[test]
fn version_numbers_in_the_system_namespace_cannot_be_exhausted() {
    let mut bench = Bench::new();
    let systems = |byte| systems(Token::AUDIT_SIGNATURES, byte);
    let last = |place, secret| Put {
        number: NumberChoice::Exactly(version(u32::MAX)),
        ..put_at(place, secret)
    };
    bench.run(Operation::Put(last(place(1), 1)));
    bench.run(Operation::Put(last(place(2), 2)));
    bench.run(Operation::Delete {
        at: at(2),
        recoverable_ms: Some(1_000),
    });
    bench.command(&unrecorded(Operation::Put(put_at(systems(3), 3))));
    for operation in [
        Operation::Put(last(systems(3), 3)),
        Operation::Put(last(systems(4), 4)),
        Operation::Move {
            at: at(1),
            to: systems(4),
            name: sealed(1),
        },
        Operation::Restore {
            secret: id(2),
            place: systems(4),
        },
    ] {
        // Rejected even with a stub, which an attacker with a node certificate can forge.
        let refusal = bench.refused(operation);
        assert!(
            matches!(&refusal, Refusal::Malformed(reason) if reason.contains("numbers")),
            "{refusal:?}"
        );
    }
    for put in [put_at(systems(3), 3), put_at(systems(4), 4)] {
        let outcome = bench.command(&unrecorded(Operation::Put(put)));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    bench.scanned_digest();
}

#[test]
fn reencryption_is_not_audited() {
    let mut bench = Bench::with_newest_rules();
    bench.put(put(1, 10));
    let mut reseal = unrecorded(Operation::Reseal {
        secret: id(1),
        part: SealedPart::Value(version(1)),
        replacement: sealed(55),
    });
    reseal.steps[0].preconditions = vec![Precondition::AtRevision {
        secret: id(1),
        revision: 1,
    }];
    assert!(matches!(bench.command(&reseal), Outcome::Done(_)));
    let with_digest = unrecorded(Operation::ResealValue {
        secret: id(1),
        version: version(1),
        replacement: sealed(56),
        digest: ValueDigest { key: 2, ..digest(56) },
    });
    assert!(matches!(bench.command(&with_digest), Outcome::Done(_)));
    assert_eq!(audit(&bench).len(), 1);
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
    let mut bench = Bench::with_newest_rules();
    bench.put(put(1, 10));
    // A forged gap entry would count as lost audit entries.
    let gap = Operation::Refuse(Refusing {
        place: None,
        version: None,
        attempts: u32::MAX,
    });
    for (operation, action) in [
        (&delete, Action::Info),
        (&disclose(at(1), Which::Active), Action::Info),
        (&Operation::Look(Look::Secret(at(1))), Action::Get),
        (&gap, Action::Prune),
    ] {
        assert_refused(&mut bench, &as_action(operation, action));
    }
    // The rejection is audited with the correct action too.
    let recorded: Vec<Action> = audit(&bench).iter().map(|record| record.action).collect();
    use Action::{Delete, Get, Info, Operate, Put};
    assert_eq!(recorded, [Put, Delete, Get, Info, Operate]);
    // Older versions allow it.
    let mut bench = Bench::new();
    bench.raise_rules_to(FETCH - 1);
    bench.put(put(1, 10));
    let outcome = bench.command(&as_action(&delete, Action::Info));
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
}

#[test]
fn a_change_of_the_audit_size_limit_is_always_audited() {
    let mut bench = Bench::new();
    let set = |limit_bytes| {
        Operation::SetAuditRetention(AuditRetention {
            limit_bytes,
            at_limit: AtAuditLimit::PruneOldest,
        })
    };
    // A new cluster's leader sets it once, and the state machine audits that itself.
    assert!(matches!(
        bench.command(&unrecorded(set(1 << 20))),
        Outcome::Done(_)
    ));
    assert_refused(&mut bench, &unrecorded(set(AUDIT_LIMIT_BYTES_MIN)));
    assert_eq!(bench.store.view().meta().retention.limit_bytes, 1 << 20);
    bench.run(set(1 << 21));
    assert_eq!(bench.store.view().meta().retention.limit_bytes, 1 << 21);
    let records = audit(&bench);
    let seen: Vec<_> = records
        .iter()
        .map(|record| (record.action, record.outcome, record.principal == Token::NONE))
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
    let mut bench = Bench::with_newest_rules();
    let set = |keep_ms| Operation::SetAuditAge { keep_ms };
    let outcome = bench.command(&unrecorded(set(Some(1 << 40))));
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    assert_refused(&mut bench, &unrecorded(set(None)));
    assert_refused(&mut bench, &unrecorded(Operation::NoteArchived { records: 0 }));
    let keeping = bench.store.view().audit_keeping().unwrap().unwrap();
    assert_eq!(keeping.keep_ms, Some(1 << 40));
    let outcomes: Vec<_> = audit(&bench).iter().map(|record| record.outcome).collect();
    assert_eq!(outcomes, [OutcomeKind::Done, OutcomeKind::Refused]);
}
