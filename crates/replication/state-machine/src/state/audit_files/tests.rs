//! Tests of the audit files on disk: crashes, deletion, corruption and snapshots.

use crate::{
    apply::{
        AUDIT_SEGMENTS,
        tests::fixtures::{AUDIT_ROWS, TestStateMachine, name_key, pairs_of, steps},
    },
    audit::{NameKeyPath, segments::name_key_index_key},
    command::{AuditLimitAction, AuditRetention, MetadataRead, Operation},
    state::{Rows, StateView, Store, Table},
};
use conclave_audit_files::{FileId, FileKind, is_audit_file_name};
use conclave_raft::state_machine::{Checkpoint, CommittedEntry, StateMachine};
use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::LazyLock,
    thread,
};
use tempfile::TempDir;

const KINDS: [FileKind; 3] = [FileKind::Segment, FileKind::Heads, FileKind::Pruned];

/// A log that raises the version, and then writes and retires files of every kind.
struct Scenario {
    /// The entry at position `n` has the index `n + 1`.
    log: Vec<CommittedEntry>,
    /// The files that the state names after each number of entries, from 0.
    named: Vec<BTreeSet<FileId>>,
    /// The index of the entry that raises the version.
    raised_at: usize,
    final_pairs: Vec<(Table, Vec<u8>, Vec<u8>)>,
}

static SCENARIO: LazyLock<Scenario> = LazyLock::new(|| {
    let mut bench = TestStateMachine::at_version(AUDIT_ROWS);
    bench.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes: 48 * 1024,
        at_limit: AuditLimitAction::PruneOldest,
    }));
    read_names(&mut bench, 20);
    bench.raise_version_to(AUDIT_SEGMENTS);
    let raised_at = bench.log.len();
    let mut named = vec![BTreeSet::new(); raised_at + 1];
    for _ in 0..30 {
        bench.time_ms += 3_000;
        read_names(&mut bench, 60);
        named.push(named_files(&bench.store.view()));
    }
    let scenario = Scenario {
        log: bench.log.clone(),
        named,
        raised_at,
        final_pairs: bench.pairs(),
    };
    for kind in KINDS {
        assert!(scenario.first_retirement(kind) < scenario.log.len());
    }
    scenario
});

impl Scenario {
    /// The index of the first entry that retires a file of this kind.
    fn first_retirement(&self, kind: FileKind) -> usize {
        let retires = |index: &usize| {
            let mut retired = self.named[index - 1].difference(&self.named[*index]);
            retired.any(|file| file.kind == kind)
        };
        let index = (1..self.named.len()).find(retires);
        index.unwrap_or_else(|| panic!("no file of kind {kind:?} is retired"))
    }
}

/// Applies one Raft entry with this many audit entries, about ten name keys.
fn read_names(bench: &mut TestStateMachine, entries: u8) {
    let read = |number| steps(vec![Operation::Look(MetadataRead::Store(name_key(number % 10)))]);
    let proposals = (0..entries).map(|number| bench.proposal(&read(number)));
    let proposals = proposals.collect();
    bench.apply(proposals);
}

fn named_files(view: &StateView) -> BTreeSet<FileId> {
    view.audit_files().iter().map(|file| file.id).collect()
}

/// The audit files in a directory, which must have no temporary one.
fn stored_files(directory: &Path) -> BTreeSet<FileId> {
    let entries = fs::read_dir(directory).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let names = names.filter(|name| is_audit_file_name(name));
    names.map(|name| FileId::parse(&name).expect(&name)).collect()
}

/// A node's directory. Dropping its store without a flush is equivalent to a crash.
struct Disk(TempDir);

impl Disk {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn root(&self) -> PathBuf {
        self.0.path().join("state")
    }

    /// The directory of the files, until a snapshot is installed.
    fn generation(&self) -> PathBuf {
        self.root().join("generation-1")
    }

    fn snapshot(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Without threads, the directory changes only during calls.
    fn open_inline(&self) -> Store {
        Store::open_with_inline_jobs(&self.root()).unwrap()
    }

    fn open_threaded(&self) -> Store {
        Store::open(&self.root()).unwrap()
    }

    fn open_error(&self) -> io::Error {
        Store::open(&self.root()).err().expect("the state must not open")
    }
}

fn applied(store: &Store) -> usize {
    store.view().applied_index().unwrap_or(0) as usize
}

/// Applies the scenario up to `index`, or to its end.
fn apply_through(store: &Store, index: usize) {
    let entries = SCENARIO.log.iter().take(index).skip(applied(store));
    store.apply(entries.cloned().collect()).unwrap();
}

#[track_caller]
fn finish_and_compare(store: &Store) {
    apply_through(store, usize::MAX);
    assert!(pairs_of(store, &Table::ALL) == SCENARIO.final_pairs);
    store.view().check_digest().unwrap();
}

#[track_caller]
fn assert_corrupt(error: &io::Error, file: FileId) {
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    assert!(error.to_string().contains(&file.name()), "{error}");
}

/// Replaces a file without changing its hard links, and returns the former bytes.
fn rewrite(path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let before = fs::read(path).unwrap();
    let mut bytes = before.clone();
    change(&mut bytes);
    fs::remove_file(path).unwrap();
    fs::write(path, bytes).unwrap();
    before
}

/// One file of each kind that the state names at the end of the scenario.
fn final_files() -> [FileId; 3] {
    let named = SCENARIO.named.last().unwrap();
    KINDS.map(|kind| *named.iter().find(|file| file.kind == kind).unwrap())
}

#[test]
fn a_crash_at_any_entry_leaves_exactly_the_files_of_the_flushed_state() {
    let disk = Disk::new();
    let mut store = disk.open_threaded();
    for flushed in SCENARIO.raised_at - 1..=SCENARIO.log.len() {
        apply_through(&store, flushed);
        store.flush().unwrap();
        // The lost entries start jobs, adopt their files and retire files of the flushed state.
        apply_through(&store, flushed + 1 + flushed % 6);
        drop(store);
        store = if flushed.is_multiple_of(2) {
            let store = disk.open_inline();
            assert_eq!(stored_files(&disk.generation()), SCENARIO.named[flushed]);
            store
        } else {
            disk.open_threaded()
        };
        assert_eq!(applied(&store), flushed);
        assert_eq!(named_files(&store.view()), SCENARIO.named[flushed]);
        store.view().check_digest().unwrap();
    }
    finish_and_compare(&store);
}

#[test]
fn a_start_deletes_a_half_written_file_and_keeps_foreign_ones() {
    let disk = Disk::new();
    drop(disk.open_inline());
    let temporary = disk.generation().join(format!("{}.tmp", final_files()[0].name()));
    let foreign = disk.generation().join("notes");
    for path in [&temporary, &foreign] {
        fs::write(path, "half").unwrap();
    }
    let store = disk.open_inline();
    assert_eq!((temporary.exists(), foreign.exists()), (false, true));
    finish_and_compare(&store);
}

#[test]
fn a_retired_file_is_deleted_only_after_a_flush_and_its_last_reader() {
    for kind in KINDS {
        let (disk, index) = (Disk::new(), SCENARIO.first_retirement(kind));
        let (before, after) = (&SCENARIO.named[index - 1], &SCENARIO.named[index]);
        let store = disk.open_inline();
        apply_through(&store, index - 1);
        store.flush().unwrap();
        assert_eq!(&stored_files(&disk.generation()), before);
        apply_through(&store, index);
        assert_eq!(stored_files(&disk.generation()), before | after);
        drop(store);

        let store = disk.open_inline();
        let reader = store.view();
        apply_through(&store, index);
        store.flush().unwrap();
        reader.check_digest().unwrap();
        drop(reader);
        assert_eq!(&stored_files(&disk.generation()), after);
    }
}

#[test]
fn a_view_does_not_see_later_blocks() {
    let mut bench = TestStateMachine::with_newest_version();
    read_names(&mut bench, 1);
    let early = bench.store.view();
    read_names(&mut bench, 1);
    let key = name_key_index_key(NameKeyPath::of(name_key(0)));
    let blocks = |view: &StateView| view.audit_segments().get(0).blocks_with(key).unwrap();
    // The later view extends the index that both share.
    assert_eq!(blocks(&bench.store.view()), [0, 1]);
    assert_eq!(blocks(&early), [0]);
    assert!(early.audit_segments().get(0).block(1).is_err());
    assert!(
        early
            .audit_segments()
            .block_at(bench.index - 1)
            .unwrap()
            .is_none()
    );
    assert!(
        early
            .audit_segments()
            .block_at(bench.index - 2)
            .unwrap()
            .is_some()
    );
}

#[test]
fn a_failed_job_fails_apply_and_the_entries_can_be_applied_again() {
    for kind in KINDS {
        let (disk, index) = (Disk::new(), SCENARIO.first_retirement(kind));
        let file = SCENARIO.named[index - 1].iter().find(|file| file.kind == kind);
        let name = file.unwrap().name();
        let store = disk.open_threaded();
        // A file cannot be renamed over a directory.
        let obstacle = disk.generation().join(&name);
        fs::create_dir(&obstacle).unwrap();
        let error = store.apply(SCENARIO.log.clone()).unwrap_err();
        assert_ne!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        assert!(error.to_string().contains(&name), "{error}");
        store.view().check_digest().unwrap();
        fs::remove_dir(&obstacle).unwrap();
        finish_and_compare(&store);
    }
}

#[test]
fn a_missing_or_truncated_file_stops_the_start() {
    let disk = Disk::new();
    let store = disk.open_inline();
    apply_through(&store, usize::MAX);
    store.flush().unwrap();
    drop(store);
    for file in final_files() {
        let path = disk.generation().join(file.name());
        let intact = rewrite(&path, |bytes| bytes.truncate(bytes.len() - 1));
        assert_corrupt(&disk.open_error(), file);
        fs::remove_file(&path).unwrap();
        assert_corrupt(&disk.open_error(), file);
        fs::write(&path, intact).unwrap();
    }
    finish_and_compare(&disk.open_inline());
}

#[test]
fn a_corrupt_block_row_stops_the_start() {
    let disk = Disk::new();
    let store = disk.open_inline();
    apply_through(&store, usize::MAX);
    let blocks = pairs_of(&store, &[Table::AuditBlock]);
    let (last_key, first_row) = (&blocks.last().unwrap().1, &blocks[0].2);
    store.overwrite_for_test(Table::AuditBlock, last_key, &first_row[..first_row.len() / 2]);
    store.flush().unwrap();
    drop(store);
    let error = disk.open_error();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    assert!(error.to_string().contains("column family audit_block"), "{error}");
}

#[test]
fn a_scan_reads_the_files_and_finds_a_changed_byte() {
    let disk = Disk::new();
    let store = disk.open_inline();
    apply_through(&store, usize::MAX);
    let view = store.view();
    let file_bytes: u64 = view.audit_files().iter().map(|file| file.size_bytes).sum();
    assert!(view.approximate_bytes() > file_bytes);
    for file in final_files() {
        let path = disk.generation().join(file.name());
        let intact = rewrite(&path, |bytes| bytes[40] ^= 1);
        assert_corrupt(&view.check_digest().unwrap_err(), file);
        fs::write(&path, intact).unwrap();
    }
    view.check_digest().unwrap();
}

#[test]
fn a_snapshot_links_the_files_of_the_flushed_state() {
    let (disk, flushed) = (Disk::new(), SCENARIO.first_retirement(FileKind::Segment) - 1);
    let store = disk.open_threaded();
    apply_through(&store, flushed);
    store.flush().unwrap();
    apply_through(&store, usize::MAX);
    let checkpoint = store.checkpoint_flushed(disk.snapshot("early")).unwrap();
    assert_eq!(checkpoint.position.index as usize, flushed);
    assert_eq!(stored_files(&checkpoint.directory), SCENARIO.named[flushed]);

    let other = Disk::new();
    let successor = other.open_threaded();
    apply_through(&successor, SCENARIO.raised_at + 3);
    successor.verify(&checkpoint, &|| true).unwrap();
    successor.install(checkpoint.clone()).unwrap();
    for file in &SCENARIO.named[flushed] {
        let inode = |directory: &Path| fs::metadata(directory.join(file.name())).unwrap().ino();
        let installed = other.root().join("generation-2");
        assert_eq!(inode(&checkpoint.directory), inode(&disk.generation()));
        assert_eq!(inode(&installed), inode(&disk.generation()));
    }
    finish_and_compare(&successor);

    // Only a snapshot of the latest state frees the files that were retired since.
    assert!(store.obsolete_bytes() > 0);
    store.flush().unwrap();
    assert!(store.obsolete_bytes() > 0);
    store.checkpoint(disk.snapshot("late")).unwrap();
    assert_eq!(store.obsolete_bytes(), 0);
    store.verify(&checkpoint, &|| true).unwrap();
}

#[test]
fn a_snapshot_with_a_changed_or_missing_file_is_rejected() {
    let disk = Disk::new();
    let store = disk.open_inline();
    apply_through(&store, usize::MAX);
    let checkpoint = store.checkpoint(disk.snapshot("snapshot")).unwrap();
    for file in final_files() {
        let path = checkpoint.directory.join(file.name());
        let intact = rewrite(&path, |bytes| bytes[40] ^= 1);
        assert_corrupt(&store.verify(&checkpoint, &|| true).unwrap_err(), file);
        fs::remove_file(&path).unwrap();
        assert_corrupt(&store.verify(&checkpoint, &|| true).unwrap_err(), file);
        fs::write(&path, intact).unwrap();
    }
    store.verify(&checkpoint, &|| true).unwrap();

    let lost = final_files()[0];
    fs::remove_file(disk.generation().join(lost.name())).unwrap();
    assert_corrupt(&store.checkpoint(disk.snapshot("next")).unwrap_err(), lost);
}

#[test]
fn snapshots_are_complete_while_entries_are_applied_and_flushed() {
    let disk = Disk::new();
    let store = disk.open_threaded();
    apply_through(&store, SCENARIO.raised_at);
    store.flush().unwrap();
    let mut checkpoints: Vec<Checkpoint> = Vec::new();
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for index in (SCENARIO.raised_at..SCENARIO.log.len()).step_by(2) {
                apply_through(&store, index);
                store.flush().unwrap();
            }
        });
        while checkpoints.is_empty() || (!writer.is_finished() && checkpoints.len() < 30) {
            let directory = disk.snapshot(&checkpoints.len().to_string());
            checkpoints.push(store.checkpoint_flushed(directory).unwrap());
        }
    });
    checkpoints.dedup_by_key(|checkpoint| checkpoint.position);
    for checkpoint in checkpoints {
        let index = checkpoint.position.index as usize;
        assert_eq!(stored_files(&checkpoint.directory), SCENARIO.named[index]);
        store.verify(&checkpoint, &|| true).unwrap();
    }
    finish_and_compare(&store);
}
