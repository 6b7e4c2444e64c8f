//! Tests of intact, truncated and corrupt backups.

use super::{
    Backup, BackupError, Contents,
    file_parts::FileValidator,
    format::{FilePart, LENGTH_BYTES, PART_BYTES, Part},
    verify,
};
use crate::{
    apply::{
        AUDIT_LIMIT_BYTES_MIN,
        tests::fixtures::{AUDIT_ROWS, TestStateMachine, id, name_key, put, steps, stub},
    },
    audit::segments::BlockBuilder,
    command::{AuditLimitAction, AuditRetention, Command, MetadataRead, Operation},
    model::{Action, AuditKey, AuditRecord, Ciphertext, OutcomeKind, Version},
    state::Rows,
};
use bytes::Bytes;
use conclave_audit_files::FileKind;
use conclave_raft::{
    codec::{self, RECORD_LIMIT_BYTES},
    identity::{ClusterId, RaftId},
    node::RaftOptions,
    state_machine::StateMachine,
    storage::record,
};
use std::{
    fs, io,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

/// Saves the audit log's roots and returns the parts of a backup.
pub(super) fn backup_of(bench: &mut TestStateMachine) -> Vec<Bytes> {
    bench.run(Operation::KeepRoots);
    begin_backup(bench).map(Result::unwrap).collect()
}

fn begin_backup(bench: &TestStateMachine) -> Backup {
    let backup = Backup::new(
        bench.store.view(),
        ClusterId([7; 16]),
        "c".to_owned(),
        false,
        |sha256| format!("{sha256:?}"),
    );
    backup.unwrap()
}

/// A command that only writes an audit entry about a name key.
pub(crate) fn audited_read(name: u8) -> Command {
    steps(vec![Operation::Look(MetadataRead::Store(name_key(name)))])
}

fn limit_audit_log(bench: &mut TestStateMachine, limit_bytes: u64) {
    bench.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes,
        at_limit: AuditLimitAction::PruneOldest,
    }));
}

/// A state with an audit file of each kind, a segment that is larger than a part, and a closed and an open segment.
pub(crate) fn state_with_audit_files() -> TestStateMachine {
    let mut bench = TestStateMachine::with_newest_version();
    limit_audit_log(&mut bench, AUDIT_LIMIT_BYTES_MIN);
    for name in 0..200 {
        bench.command(&audited_read(name));
    }
    bench.settle();
    limit_audit_log(&mut bench, 1 << 30);
    let mut large = audited_read(0);
    large.steps[0].audit.as_mut().unwrap().sealed.ciphertext = vec![1; PART_BYTES / 5].into();
    let proposals = (0..6).map(|_| bench.proposal(&large)).collect();
    bench.apply(proposals);
    for name in 0..40 {
        bench.command(&audited_read(name));
    }
    let view = bench.store.view();
    let meta = view.audit_segments().meta().unwrap();
    assert!(meta.heads.is_some() && meta.pruned.is_some() && meta.closed.is_some() && meta.open.is_some());
    assert!(
        view.audit_files()
            .iter()
            .any(|file| file.size_bytes > PART_BYTES as u64)
    );
    drop(view);
    bench
}

/// The contents of a part, if it is of an audit file.
fn file_part(bytes: &[u8]) -> Option<FilePart> {
    match record::decode_checksummed(&bytes[LENGTH_BYTES..], "the backup", "a part") {
        Ok(Part::File(part)) => Some(part),
        _ => None,
    }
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

    let mut progress = Vec::new();
    let contents = verify(&parts.concat()[..], |header, bytes| {
        assert_eq!(header.position.index, index);
        progress.push(bytes);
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
    assert!(
        progress.is_sorted() && progress.len() == parts.len() - 1,
        "{progress:?}"
    );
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

/// Begins a backup, and then retires the oldest segment, whose path it returns too.
fn backup_with_a_retired_file(bench: &mut TestStateMachine) -> (Backup, PathBuf) {
    let path = bench.store.view().audit_segments().files()[0].path().to_owned();
    let backup = begin_backup(bench);
    limit_audit_log(bench, AUDIT_LIMIT_BYTES_MIN);
    bench.settle();
    bench.store.flush().unwrap();
    assert!(path.exists());
    (backup, path)
}

#[test]
fn a_complete_backup_leaves_nothing_for_the_thread_that_drops_it() {
    let mut bench = state_with_audit_files();
    let (mut backup, path) = backup_with_a_retired_file(&mut bench);
    assert!(backup.by_ref().all(|part| part.is_ok()));
    assert!(!path.exists());
    assert!(backup.next().is_none());
}

#[test]
fn an_aborted_backup_releases_its_files() {
    let mut bench = state_with_audit_files();
    let (mut backup, path) = backup_with_a_retired_file(&mut bench);
    backup.next().unwrap().unwrap();
    drop(backup);
    let deadline = Instant::now() + Duration::from_secs(30);
    while path.exists() {
        assert!(Instant::now() < deadline, "the file was not deleted");
        thread::yield_now();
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

#[test]
fn a_backup_has_the_audit_files_of_its_state_even_if_they_are_pruned_meanwhile() {
    let mut bench = state_with_audit_files();
    let files = bench.store.view().audit_segments().files();
    let stored: Vec<u8> = files
        .iter()
        .flat_map(|file| fs::read(file.path()).unwrap())
        .collect();
    let paths: Vec<_> = files.into_iter().map(|file| file.path().to_owned()).collect();
    let backup = begin_backup(&bench);
    limit_audit_log(&mut bench, AUDIT_LIMIT_BYTES_MIN);
    bench.settle();
    bench.store.flush().unwrap();

    let parts: Vec<Bytes> = backup.map(Result::unwrap).collect();
    let contents = verified(&parts.concat()).unwrap();
    let file_parts: Vec<Bytes> = parts
        .iter()
        .filter_map(|part| Some(file_part(part)?.bytes))
        .collect();
    assert!(file_parts.iter().all(|bytes| bytes.len() <= PART_BYTES));
    assert!(file_parts.concat() == stored);
    assert!(contents.header.approximate_bytes >= stored.len() as u64);
    assert!(!paths[0].exists(), "only the backup kept the oldest segment");
}

/// All checksums are valid in these cases.
#[test]
fn missing_extra_reordered_and_altered_audit_files_are_rejected() {
    let parts: Vec<Bytes> = begin_backup(&state_with_audit_files())
        .map(Result::unwrap)
        .collect();
    let rejected = |change: &dyn Fn(&mut Vec<Bytes>), reason: &str| {
        let mut parts = parts.clone();
        change(&mut parts);
        let error = verified(&parts.concat()).unwrap_err();
        assert!(error.contains(reason), "{error}");
    };
    let first = parts.iter().position(|part| file_part(part).is_some()).unwrap();
    let last = parts.len() - 2;
    for at in first..last {
        rejected(&|parts| drop(parts.remove(at)), "unexpected part");
        rejected(&|parts| parts.swap(at, at + 1), "unexpected part");
    }
    rejected(
        &|parts| drop(parts.remove(last)),
        ".pruned is missing or incomplete",
    );
    rejected(
        &|parts| drop(parts.drain(first..=last)),
        ".segment is missing or incomplete",
    );
    rejected(
        &|parts| parts.insert(last, parts[last].clone()),
        "unexpected part",
    );
    rejected(
        &|parts| parts.insert(last, parts[1].clone()),
        "data after its audit files",
    );
    rejected(&|parts| parts.swap(first - 1, first), "does not match");

    let altered = |alter: fn(&mut Vec<u8>), reason: &str| {
        let mut part = file_part(&parts[last]).unwrap();
        let mut bytes = part.bytes.to_vec();
        alter(&mut bytes);
        part.bytes = bytes.into();
        let part = Bytes::from(Part::File(part).to_bytes());
        rejected(&|parts| parts[last] = part.clone(), reason);
    };
    altered(|bytes| bytes[0] ^= 1, "its hash differs");
    altered(|bytes| bytes.push(0), "its size differs");
    altered(Vec::clear, "its size differs");
    altered(|bytes| bytes.truncate(1), "missing or incomplete");
}

#[test]
fn a_state_that_names_a_file_twice_is_rejected() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.run(Operation::KeepRoots);
    let heads = bench.store.view().audit_files()[0];
    assert!(FileValidator::new(vec![heads]).is_ok());
    assert!(FileValidator::new(vec![heads, heads]).is_err());
}

#[test]
fn a_corrupt_audit_file_ends_a_backup_before_its_final_part() {
    let bench = state_with_audit_files();
    let files = bench.store.view().audit_segments().files();
    let heads = files.iter().find(|file| file.record().id.kind == FileKind::Heads);
    let path = heads.unwrap().path();
    let mut bytes = fs::read(path).unwrap();
    bytes[50] ^= 1;
    fs::write(path, bytes).unwrap();
    let mut parts: Vec<_> = begin_backup(&bench).collect();
    let error = parts.pop().unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
    assert!(parts.iter().all(Result::is_ok));
}

/// Older releases must still read the backups of a cluster that has not raised its version.
#[test]
fn a_backup_from_before_audit_segments_has_no_file_part() {
    let mut bench = TestStateMachine::at_version(AUDIT_ROWS);
    bench.put(put(1, 1));
    let parts = backup_of(&mut bench);
    assert!(parts.iter().all(|part| file_part(part).is_none()));
    assert_eq!(
        verified(&parts.concat()).unwrap().header.rules_version,
        AUDIT_ROWS
    );
}

/// A block is one pair, and can be larger than its Raft entry.
#[test]
fn the_largest_block_fits_into_a_part() {
    let mut smallest = stub(Action::Get);
    smallest.sealed = Ciphertext::nothing();
    let largest = AuditRecord {
        time_ms: 0,
        action: smallest.action,
        outcome: OutcomeKind::Done,
        place: Some(name_key(1)),
        secret: Some(id(1)),
        version: Some(Version::LAST),
        node: RaftId(u64::MAX),
        principal: smallest.principal,
        attempts: u32::MAX,
        place_count: u64::MAX,
        previous_leaf: [0; 32],
        commitment: smallest.commitment,
        sealed: Ciphertext::nothing(),
    };
    let key = AuditKey {
        index: 0,
        position: u32::MAX,
        step: u16::MAX,
    };
    let entries = RaftOptions::PROPOSAL_LIMIT_BYTES / codec::encode(&smallest).len();
    let block_bytes = entries * BlockBuilder::default().push(key, &largest, None) as usize;
    assert!(block_bytes + 2 * PART_BYTES < RECORD_LIMIT_BYTES, "{block_bytes}");
}
