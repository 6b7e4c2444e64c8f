//! Tests of restarts, snapshots and corruption.

use super::fixtures::*;
use crate::{
    command::{Operation, VersionRef},
    model::SecretSettings,
    state::{Change, DIGEST_INTERVAL, SAVED_DIGESTS_MAX, Store, Table},
};
use bytes::Bytes;
use conclave_raft::state_machine::{CommittedPayload, LogPosition, StateMachine};
use std::{fs, io, path::Path, thread, time::Duration};

fn populated_state() -> TestStateMachine {
    let mut bench = TestStateMachine::new();
    bench.apply_payload(CommittedPayload::Blank);
    bench.apply_payload(CommittedPayload::Membership(Bytes::from_static(b"members")));
    for value in 1..20 {
        bench.put(put(value % 5, value));
    }
    bench
}

#[test]
fn a_restart_finds_what_was_flushed() {
    let mut bench = populated_state();
    let applied = bench.store.applied().unwrap();
    assert_eq!(
        applied.position,
        Some(LogPosition {
            term: TERM,
            index: bench.index - 1
        })
    );
    let (position, membership) = applied.membership.clone().unwrap();
    assert_eq!((position.index, membership), (2, Bytes::from_static(b"members")));
    assert_eq!(bench.store.flush().unwrap(), applied.position);
    let pairs = bench.pairs();
    bench.store = {
        let directory = bench.directory.path().join("state");
        drop(std::mem::replace(&mut bench.store, TestStateMachine::new().store));
        Store::open(&directory).unwrap()
    };
    assert_eq!(bench.store.applied().unwrap(), applied);
    assert_eq!(bench.pairs(), pairs);
    bench.put(put(1, 99));
    bench.scanned_digest();
}

#[test]
fn a_checkpoints_flush_can_be_done_in_advance() {
    let bench = populated_state();
    assert!(bench.store.rows_in_memory_for_test() > 0);
    bench.store.flush().unwrap();
    assert_eq!(bench.store.rows_in_memory_for_test(), 0);
    bench.scanned_digest();
}

/// Everything that a node does takes a view, so a leader whose readers stalled with its writes would lose its
/// leadership.
#[test]
fn readers_do_not_wait_for_a_stalled_write() {
    let mut bench = populated_state();
    let command = steps(vec![Operation::Put(put(1, 99))]);
    let proposal = bench.proposal(&command);
    let entry = bench.committed(bench.payload(vec![proposal]));
    let (store, before) = (&bench.store, bench.store.applied().unwrap().position);
    store.hold_writes_for_test(true);
    let is_about_to_write = store.next_write_for_test();
    let (done_sender, looks) = std::sync::mpsc::channel();
    thread::scope(|scope| {
        let write = scope.spawn(|| store.apply(vec![entry]));
        while !is_about_to_write() {
            thread::yield_now();
        }
        scope.spawn(move || {
            for _ in 0..10_000 {
                assert_eq!(store.view().meta().applied, before);
            }
            done_sender.send(()).unwrap();
        });
        let result = looks.recv_timeout(Duration::from_secs(20));
        let waits = !write.is_finished();
        store.hold_writes_for_test(false);
        assert!(waits, "nothing held the write");
        assert!(result.is_ok(), "readers waited for it");
        write.join().unwrap().unwrap();
    });
    assert!(store.applied().unwrap().position > before);
}

#[test]
fn a_checkpoint_names_its_index_and_is_installed_atomically() {
    let mut source = populated_state();
    let directory = source.directory.path().join("checkpoint");
    let checkpoint = source.store.checkpoint(directory).unwrap();
    assert_eq!(checkpoint.position.index, source.index - 1);
    assert_eq!(
        checkpoint.membership.as_ref().unwrap().1,
        Bytes::from_static(b"members")
    );
    assert!(checkpoint.size_bytes > 0);
    let pairs = source.pairs();
    source.put(put(1, 99));

    let mut target = TestStateMachine::new();
    target.put(put(7, 7));
    let old_view = target.store.view();
    let mut changes = target.store.changes();
    target.store.verify(&checkpoint, &|| true).unwrap();
    target.store.install(checkpoint).unwrap();
    assert_eq!(changes.try_recv().unwrap(), Change::Replaced);
    assert_eq!(target.pairs(), pairs);
    // An earlier view still shows the old state.
    assert!(old_view.secret(&id(7)).unwrap().is_some());
    assert!(old_view.scan_digest(None, || true).unwrap().is_some());
    drop(old_view);
    assert!(target.store.view().secret(&id(7)).unwrap().is_none());
    // The pointer and one generation remain; the other is deleted once it has no readers.
    let state = target.directory.path().join("state");
    while fs::read_dir(&state).unwrap().count() > 2 {
        thread::yield_now();
    }

    // Both states continue identically.
    let last = source.log.last().unwrap().clone();
    target.store.apply(vec![last]).unwrap();
    assert_eq!(target.pairs(), source.pairs());
}

#[test]
fn a_corrupt_checkpoint_is_rejected_and_the_state_stays() {
    let source = populated_state();
    let directory = source.directory.path().join("checkpoint");
    let mut checkpoint = source.store.checkpoint(directory.clone()).unwrap();
    let target = TestStateMachine::new();
    checkpoint.position.index += 1;
    assert!(target.store.verify(&checkpoint, &|| true).is_err());
    checkpoint.position.index -= 1;
    flip_a_byte(&directory, b"\x0f\x0f\x0f\x0f\x0f\x0f\x0f\x0f");
    let error = target.store.verify(&checkpoint, &|| true).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    assert!(error.to_string().contains("checkpoint"), "{error}");
    assert_eq!(target.store.applied().unwrap().position, None);
}

/// RocksDB's checksums pass here; only the snapshot's state digest shows the change.
#[test]
fn a_checkpoint_with_a_changed_pair_is_rejected() {
    let source = populated_state();
    source.store.overwrite_for_test(Table::Value, b"cold", b"changed");
    let directory = source.directory.path().join("checkpoint");
    let checkpoint = source.store.checkpoint(directory).unwrap();
    let error = TestStateMachine::new()
        .store
        .verify(&checkpoint, &|| true)
        .unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    assert!(error.to_string().contains("does not match its digest"), "{error}");
}

#[test]
fn one_changed_pair_is_found_by_a_scan() {
    let bench = populated_state();
    bench.scanned_digest();
    bench.store.overwrite_for_test(Table::Value, b"cold", b"changed");
    let digest = bench.store.view().scan_digest(None, || true).unwrap().unwrap();
    assert_ne!(digest.scanned, digest.running);
}

#[test]
fn a_scan_can_be_paced_and_stopped() {
    let mut bench = TestStateMachine::new();
    let mut large = put(1, 1);
    large.value.ciphertext = vec![1; 256 * 1024].into();
    bench.put(large);
    let started = std::time::Instant::now();
    assert!(
        bench
            .store
            .view()
            .scan_digest(Some(1024 * 1024), || true)
            .unwrap()
            .is_some()
    );
    assert!(started.elapsed().as_millis() >= 200);
    assert!(bench.store.view().scan_digest(None, || false).unwrap().is_none());
}

#[test]
fn a_scan_reports_progress() {
    let mut bench = TestStateMachine::new();
    assert!(bench.store.view().approximate_bytes() < 256 * 1024);
    let mut large = put(1, 1);
    large.value.ciphertext = vec![1; 256 * 1024].into();
    bench.put(large);
    let progress_bytes = std::cell::Cell::new(0);
    let view = bench.store.view();
    view.scan_digest_with_progress(None, |bytes| {
        progress_bytes.set(bytes);
        true
    })
    .unwrap();
    assert!(progress_bytes.get() >= 256 * 1024);
    assert!(view.approximate_bytes() >= 256 * 1024);
}

#[test]
fn digests_are_saved_at_intervals() {
    let mut bench = TestStateMachine::new();
    for _ in 0..DIGEST_INTERVAL * (SAVED_DIGESTS_MAX + 3) + 5 {
        bench.apply_payload(CommittedPayload::Blank);
    }
    let digests = bench.store.view().kept_digests().unwrap();
    assert_eq!(digests.len() as u64, SAVED_DIGESTS_MAX);
    assert_eq!(
        digests.last().unwrap().0,
        DIGEST_INTERVAL * (SAVED_DIGESTS_MAX + 3)
    );
    assert_eq!(digests[0].0, DIGEST_INTERVAL * 4);
    let view = bench.store.view();
    assert_eq!(view.kept_digest(digests[7].0).unwrap(), Some(digests[7].1));
    assert_eq!(view.kept_digest(DIGEST_INTERVAL).unwrap(), None);
}

#[test]
fn an_undecodable_row_names_its_column_family() {
    let mut bench = populated_state();
    bench.store.overwrite_for_test(Table::Secret, &id(1).0, b"\xff");
    let error = bench.store.view().secret(&id(1)).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    assert!(error.to_string().contains("column family secret"), "{error}");
    // Apply fails too: this is corruption, not a rejection.
    let proposal = bench.proposal(&steps(vec![read_secret(at(1), VersionRef::Active)]));
    let entry = bench.committed(bench.payload(vec![proposal]));
    assert!(
        bench
            .store
            .apply(vec![entry])
            .unwrap_err()
            .to_string()
            .contains("column family secret")
    );
    assert_eq!(
        bench.store.view().applied_index(),
        Some(bench.index - 1),
        "nothing of it was done"
    );
}

/// The Raft log is the only write-ahead log.
#[test]
fn a_crash_leaves_the_last_flushed_state() {
    let mut bench = populated_state();
    let written_out = bench.store.flush().unwrap();
    let pairs = bench.pairs();
    for value in 1..20 {
        bench.put(put(value % 7, value + 100));
    }
    let newest = bench.pairs();
    // Dropping the store without a flush is equivalent to a crash.
    let state = bench.directory.path().join("state");
    drop(std::mem::replace(&mut bench.store, TestStateMachine::new().store));
    bench.store = Store::open(&state).unwrap();
    assert_eq!(bench.store.applied().unwrap().position, written_out);
    assert_eq!(bench.pairs(), pairs);
    bench.scanned_digest();
    // The log brings it up to date.
    let missed = bench
        .log
        .iter()
        .filter(|entry| Some(entry.position) > written_out);
    bench.store.apply(missed.cloned().collect()).unwrap();
    assert_eq!(bench.pairs(), newest);
}

/// Such a view keeps pruned audit files on disk, and a quiet cluster applies few entries.
#[test]
fn a_view_for_proofs_expires_with_time() {
    let mut bench = TestStateMachine::with_newest_version();
    let mut command = steps(vec![Operation::KeepRoots]);
    command.steps[0].audit = Some(stub(crate::model::Action::AuditRead));
    bench.command(&command);
    let index = bench.store.view().applied_index().unwrap();
    bench.command(&tick());
    assert!(bench.store.view_of_roots(index).is_some());
    bench.time_ms += 5_000;
    bench.command(&tick());
    assert!(bench.store.view_of_roots(index).is_none());
}

#[test]
fn an_entry_out_of_order_is_not_applied() {
    let bench = populated_state();
    let entry = bench.log[3].clone();
    assert!(bench.store.apply(vec![entry]).is_err());
}

#[test]
fn an_empty_state_has_no_checkpoint() {
    let bench = TestStateMachine::new();
    assert!(
        bench
            .store
            .checkpoint(bench.directory.path().join("checkpoint"))
            .is_err()
    );
    assert_eq!(bench.store.applied().unwrap().position, None);
    assert_eq!(bench.store.flush().unwrap(), None);
}

#[test]
fn settings_and_listing() {
    let mut bench = TestStateMachine::new();
    for secret in 1..6 {
        let settings = SecretSettings {
            keep_versions: Some(u32::from(secret)),
            ..Default::default()
        };
        bench.run(Operation::Create {
            place: name_key(secret),
            secret: id(secret),
            create: create(settings),
        });
    }
    let view = bench.store.view();
    let first = view.secrets(None, 3).unwrap();
    assert_eq!(
        first.iter().map(|(secret, _)| *secret).collect::<Vec<_>>(),
        [id(1), id(2), id(3)]
    );
    let rest = view.secrets(Some(id(3)), 3).unwrap();
    assert_eq!(
        rest.iter().map(|(secret, _)| *secret).collect::<Vec<_>>(),
        [id(4), id(5)]
    );
    assert_eq!(rest[0].1.settings.keep_versions, Some(4));
    let record = view.secret(&id(4)).unwrap().unwrap();
    assert_eq!((record.revision, record.sealed_revision), (1, 1));
}

fn flip_a_byte(directory: &Path, marker: &[u8]) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        let is_table = path.extension().is_some_and(|extension| extension == "sst");
        if is_table && let Some(offset) = bytes.windows(marker.len()).position(|window| window == marker) {
            bytes[offset] ^= 1;
            // The file is a hard link, so replace it instead of changing it.
            fs::remove_file(&path).unwrap();
            fs::write(&path, bytes).unwrap();
            return;
        }
    }
    panic!("the marker is in no table file");
}
