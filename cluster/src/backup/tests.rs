//! Tests of intact, truncated and corrupt backups.

use super::{Backup, BackupError, Contents, format::LENGTH_BYTES, verify};
use crate::{
    apply::tests::fixtures::{TestStateMachine, put},
    command::Operation,
};
use bytes::Bytes;
use conclave_raft::identity::ClusterId;

/// Saves the audit log's roots and returns the parts of a backup.
pub(super) fn backup_of(bench: &mut TestStateMachine) -> Vec<Bytes> {
    bench.run(Operation::KeepRoots);
    let backup = Backup::new(
        bench.store.view(),
        ClusterId([7; 16]),
        "c".to_owned(),
        false,
        |sha256| format!("{sha256:?}"),
    );
    backup.unwrap().map(Result::unwrap).collect()
}

fn populated_state() -> TestStateMachine {
    let mut bench = TestStateMachine::with_newest_version();
    for value in 1..20 {
        bench.put(put(value % 5, value));
    }
    // Large values, so that the backup has several parts.
    for value in 20..25 {
        let mut large = put(6, value);
        large.value.ciphertext = vec![value; 900 * 1024].into();
        bench.put(large);
    }
    bench
}

fn verified(bytes: &[u8]) -> Result<Contents, String> {
    verify(bytes, |_, _| {}).map_err(|error| match error {
        BackupError::Unsound(reason) => reason,
        BackupError::Io(error) => panic!("{error}"),
    })
}

#[test]
fn a_backup_is_a_snapshot_that_names_its_position() {
    let mut bench = populated_state();
    let digest_before = bench.scanned_digest();
    let parts = backup_of(&mut bench);
    assert!(parts.len() > 4, "{} parts", parts.len());
    let index = bench.index - 1;
    let (digest, pairs) = (bench.scanned_digest(), bench.pairs());
    assert_ne!(digest, digest_before);
    bench.put(put(1, 99));

    let mut told = Vec::new();
    let contents = verify(&parts.concat()[..], |header, bytes| {
        assert_eq!(header.position.index, index);
        told.push(bytes);
    });
    let contents = contents.unwrap();
    assert_eq!(contents.header.digest, digest);
    assert_eq!(contents.header.time_ms, bench.time_ms);
    let digests = pairs.iter().filter(|(table, ..)| !table.is_digested()).count();
    assert_eq!(contents.pairs, (pairs.len() - digests) as u64);
    assert_eq!(contents.roots, bench.store.view().kept_roots(index).unwrap());
    assert!(contents.roots.is_some());
    assert_eq!(contents.statement, format!("{:?}", contents.sha256));
    assert_eq!(contents.bytes, parts.concat().len() as u64);
    assert!(told.is_sorted() && told.len() == parts.len() - 1, "{told:?}");
}

#[test]
fn truncation_is_distinguished_from_corruption() {
    let parts = backup_of(&mut populated_state());
    let whole = parts.concat();
    for length in [20, parts[0].len(), whole.len() / 2, whole.len() - 1] {
        let reason = verified(&whole[..length]).unwrap_err();
        let expected = format!("it was cut off after {length} bytes and is incomplete");
        assert_eq!(reason, expected);
    }
    // Corrupt a part's length, its first byte and its last byte.
    let second = parts[0].len();
    for at in [second + 2, second + LENGTH_BYTES, second + parts[1].len() - 1] {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        let reason = verified(&damaged).unwrap_err();
        let named = format!("the part at byte {second} in the backup is damaged");
        assert!(reason.starts_with(&named), "{reason}");
    }
}

/// All checksums are valid in these cases.
#[test]
fn valid_parts_of_an_incomplete_state_are_rejected() {
    let mut bench = populated_state();
    let parts = backup_of(&mut bench);
    let refused = |parts: &[&Bytes]| {
        let bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        verified(&bytes).unwrap_err()
    };
    let whole: Vec<&Bytes> = parts.iter().collect();
    let [header, first, second, .., end] = whole[..] else {
        panic!("{} parts", whole.len());
    };
    assert_eq!(refused(&[header, end]), "its state does not match its header");
    assert_eq!(
        refused(&[header, first, end]),
        "its data does not match the state digest in its header"
    );
    for (parts, reason) in [
        (
            &[header, first, first][..],
            "its data is out of order, duplicated or in an unexpected table",
        ),
        (
            &[header, second, first],
            "its data is out of order, duplicated or in an unexpected table",
        ),
        (
            &[first],
            "it is not a Conclave backup, or it has an unsupported format version",
        ),
        (
            &[],
            "it is not a Conclave backup, or it has an unsupported format version",
        ),
    ] {
        assert_eq!(refused(parts), reason);
    }
    let on = Bytes::from_static(b"x");
    let longer: Vec<&Bytes> = whole.iter().copied().chain([&on]).collect();
    assert!(refused(&longer).contains("after its end"));

    let other = backup_of(&mut bench);
    let mixed: Vec<&Bytes> = [&other[0]]
        .into_iter()
        .chain(whole[1..].iter().copied())
        .collect();
    assert_eq!(refused(&mixed), "its state does not match its header");
}
