//! Tests that the fields that a put changes are stored inline in the name key's row, and that every reader
//! finds them.

use super::fixtures::*;
use crate::{
    apply::state_machine_versions::INLINE_SECRETS,
    command::{Activation, NumberChoice, Operation, Put, SecretView, VersionRef},
    model::SecretId,
    state::{NameKeyRow, Table},
};

fn has_inline_secret(bench: &TestStateMachine, byte: u8) -> bool {
    let view = bench.store.view();
    let row = NameKeyRow::load(&*view, name_key(byte)).unwrap();
    row.inline_secret(&*view).unwrap().is_some()
}

fn own_row(bench: &TestStateMachine, SecretId(id): SecretId) -> Vec<u8> {
    let rows = pairs_of(&bench.store, &[Table::Secret]);
    let own = rows.into_iter().find(|(_, key, _)| *key == id);
    own.expect("the secret has a row").2
}

fn secret_view(bench: &TestStateMachine, byte: u8) -> Option<SecretView> {
    bench.store.view().secret_view(&id(byte)).unwrap()
}

#[test]
fn a_put_does_not_rewrite_the_secrets_own_row() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 10));
    let before = own_row(&bench, id(1));
    for value in 11..20 {
        bench.put(put(1, value));
        bench.scanned_digest();
    }
    assert_eq!(own_row(&bench, id(1)), before);
    let secret = bench.secret(1);
    assert_eq!((secret.revision, secret.versions.len()), (10, 10));
    assert_eq!(secret.used.highest(), Some(version(10)));
}

#[test]
fn an_old_secret_is_inlined_by_its_next_put() {
    let mut bench = TestStateMachine::new();
    bench.raise_version_to(INLINE_SECRETS - 1);
    for value in 10..18 {
        bench.put(put(1, value));
        bench.put(put(2, value));
    }
    let before = [1, 2].map(|byte| secret_view(&bench, byte));
    bench.raise_to_newest_version();
    assert_eq!([1, 2].map(|byte| secret_view(&bench, byte)), before);
    assert!(!has_inline_secret(&bench, 1));
    assert_eq!(bench.put(put(1, 18)), 9);
    assert!(has_inline_secret(&bench, 1) && !has_inline_secret(&bench, 2));
    assert_eq!(bench.read_secret(at(2), VersionRef::Latest).value, ciphertext(17));
    assert_eq!(bench.read_secret(at(1), VersionRef::Latest).value, ciphertext(18));
    bench.scanned_digest();
}

#[test]
fn a_secret_keeps_its_inline_fields_when_it_leaves_its_name_key() {
    let mut bench = TestStateMachine::with_newest_version();
    for value in 10..16 {
        bench.put(put(1, value));
    }
    bench.run(Operation::Move {
        at: at(1),
        to: name_key(2),
        name: ciphertext(3),
    });
    assert!(!has_inline_secret(&bench, 1) && has_inline_secret(&bench, 2));
    bench.scanned_digest();
    bench.run(Operation::Delete {
        at: at(2),
        recoverable_ms: Some(1_000),
    });
    assert!(!has_inline_secret(&bench, 2));
    assert_eq!(bench.secret(1).used.highest(), Some(version(6)));
    bench.scanned_digest();
    bench.run(Operation::Restore {
        secret: id(1),
        place: name_key(2),
    });
    let next = Put {
        place: name_key(2),
        activation: Activation::Always,
        ..put(1, 16)
    };
    assert_eq!(bench.put(next), 7);
    assert_eq!(bench.secret(1).active, Some(version(7)));
    bench.scanned_digest();
}

#[test]
fn oversized_inline_fields_stay_in_the_secrets_own_row() {
    let mut bench = TestStateMachine::with_newest_version();
    for number in (1..600).step_by(2) {
        let number = NumberChoice::Exactly(version(number));
        bench.put(Put { number, ..put(1, 10) });
    }
    assert!(!has_inline_secret(&bench, 1));
    assert_eq!(bench.secret(1).used.ranges().len(), 300);
    bench.scanned_digest();
}
