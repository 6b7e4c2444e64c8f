//! Tests of the log's files after a crash or corruption. A torn tail is tolerated; earlier corruption stops
//! startup with an error that names the file.

use crate::support::{append, options, proposal};
use conclave_raft::{
    storage::{engine::LogEngine, log_store::LogStore, segments::SegmentEngine},
    types::{Entry, LogId, Vote},
};
use openraft::{RaftLogReader, storage::RaftLogStorage};
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

const ENTRIES: u64 = 200;

fn open(directory: &Path) -> io::Result<LogStore> {
    LogStore::open(Arc::new(SegmentEngine::open(directory)?), options())
}

/// A log of [`ENTRIES`] entries, each written by a sync of its own.
async fn write_log(directory: &Path, entry_bytes: usize) {
    let mut store = open(directory).unwrap();
    for index in 0..ENTRIES {
        let entry = proposal(1, index, vec![index as u8; entry_bytes]);
        append(&mut store, vec![entry]).await.await.unwrap().unwrap();
    }
}

async fn entries(store: &mut LogStore) -> Vec<Entry> {
    store
        .get_log_reader()
        .await
        .try_get_log_entries(0..u64::MAX)
        .await
        .unwrap()
}

/// The log's segments, the newest last.
fn segments(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "segment"))
        .collect();
    files.sort();
    files
}

fn newest(directory: &Path) -> PathBuf {
    segments(directory).pop().expect("a log has a segment")
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[track_caller]
fn assert_rejected(directory: &Path, names: &Path) {
    let error = open(directory).err().expect("damage is refused").to_string();
    assert!(error.contains(names.to_str().unwrap()), "{error}");
}

fn copy(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.path().join(entry.file_name())).unwrap();
    }
    to
}

#[tokio::test]
async fn written_entries_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    write_log(folder.path(), 100).await;
    let mut store = open(folder.path()).unwrap();
    store.save_vote(&Vote::new(4, 2)).await.unwrap();
    store.purge(LogId::new_term_index(1, 49)).await.unwrap();
    store
        .truncate_after(Some(LogId::new_term_index(1, 149)))
        .await
        .unwrap();
    drop(store);
    let mut store = open(folder.path()).unwrap();
    let entries = entries(&mut store).await;
    assert_eq!(entries.first(), Some(&proposal(1, 50, vec![50; 100])));
    assert_eq!(entries.last(), Some(&proposal(1, 149, vec![149; 100])));
    assert_eq!(store.durable().vote, Some(Vote::new(4, 2)));
}

#[tokio::test]
async fn a_torn_tail_is_truncated_and_appends_resume() {
    let folder = tempfile::tempdir().unwrap();
    write_log(folder.path(), 1000).await;
    for cut_bytes in [1, 3, 500, 1000, 1100, 5000] {
        let torn = copy(folder.path());
        let path = newest(torn.path());
        let length = fs::metadata(&path).unwrap().len();
        fs::File::options()
            .write(true)
            .open(&path)
            .unwrap()
            .set_len(length - cut_bytes)
            .unwrap();
        let mut store = open(torn.path()).unwrap();
        let last = store.last_log_id().unwrap().index;
        let lost = ENTRIES - 1 - last;
        assert!(
            lost >= 1 && lost <= 1 + cut_bytes / 1000,
            "{cut_bytes} bytes cut, {lost} entries lost"
        );
        append(&mut store, vec![proposal(2, last + 1, "goes on")])
            .await
            .await
            .unwrap()
            .unwrap();
        drop(store);
        assert_eq!(
            entries(&mut open(torn.path()).unwrap()).await.len() as u64,
            last + 2
        );
    }
}

#[tokio::test]
async fn a_flipped_bit_in_the_last_write_is_a_torn_tail() {
    let folder = tempfile::tempdir().unwrap();
    write_log(folder.path(), 1000).await;
    let path = newest(folder.path());
    let length = fs::metadata(&path).unwrap().len();
    flip(&path, length as usize - 500);
    assert_eq!(
        open(folder.path()).unwrap().last_log_id(),
        Some(LogId::new_term_index(1, ENTRIES - 2))
    );
}

#[tokio::test]
async fn a_flipped_bit_before_the_tail_fails_startup_and_names_the_file() {
    for entry_bytes in [10, 1000] {
        let folder = tempfile::tempdir().unwrap();
        write_log(folder.path(), entry_bytes).await;
        let length = fs::metadata(newest(folder.path())).unwrap().len();
        // Also where a length field is hit, and within the last block of the file.
        for at in [
            0,
            4,
            5,
            6,
            100,
            length / 2,
            length * 3 / 4,
            length - 3 * entry_bytes as u64 - 90,
        ] {
            let damaged = copy(folder.path());
            let path = newest(damaged.path());
            flip(&path, at as usize);
            assert_rejected(damaged.path(), &path);
        }
    }
}

/// Enough for several segments.
async fn write_several_segments(directory: &Path) {
    write_log(directory, 200_000).await;
    assert!(segments(directory).len() > 3);
}

#[tokio::test]
async fn a_corrupt_or_missing_file_fails_startup_and_is_named() {
    let folder = tempfile::tempdir().unwrap();
    write_several_segments(folder.path()).await;
    let count = segments(folder.path()).len();
    for number in [0, count / 2, count - 1] {
        if number < count - 1 {
            let flipped = copy(folder.path());
            let path = segments(flipped.path()).remove(number);
            flip(&path, 100_000);
            assert_rejected(flipped.path(), &path);
            // The file has the right length, but only zeros.
            let zeroed = copy(folder.path());
            let path = segments(zeroed.path()).remove(number);
            let length = fs::metadata(&path).unwrap().len() as usize;
            fs::write(&path, vec![0; length]).unwrap();
            assert_rejected(zeroed.path(), &path);
        }
        let missing = copy(folder.path());
        let path = segments(missing.path()).remove(number);
        fs::remove_file(&path).unwrap();
        assert_rejected(missing.path(), &path);
    }
    let mark = |directory: &Path| directory.join("CURRENT");
    let missing = copy(folder.path());
    fs::remove_file(mark(missing.path())).unwrap();
    assert_rejected(missing.path(), &mark(missing.path()));
    for at in [0, 13, 20] {
        let flipped = copy(folder.path());
        flip(&mark(flipped.path()), at);
        assert_rejected(flipped.path(), &mark(flipped.path()));
    }
}

fn bytes_in(directory: &Path) -> u64 {
    let segments = segments(directory);
    segments
        .iter()
        .map(|path| fs::metadata(path).unwrap().len())
        .sum()
}

#[tokio::test]
async fn purging_frees_disk_space() {
    let folder = tempfile::tempdir().unwrap();
    write_several_segments(folder.path()).await;
    let before = segments(folder.path()).len();
    let mut store = open(folder.path()).unwrap();
    store.purge(LogId::new_term_index(1, 99)).await.unwrap();
    store.reclaim().await.unwrap();
    let half = segments(folder.path()).len();
    assert!(half <= before / 2 + 2, "{half} of {before} segments are left");
    store.purge(LogId::new_term_index(1, ENTRIES - 2)).await.unwrap();
    store.reclaim().await.unwrap();
    assert_eq!(entries(&mut store).await.len(), 1);
    drop(store);
    // The last entry's segment, and perhaps the one being written.
    assert!(segments(folder.path()).len() <= 2);
    assert_eq!(entries(&mut open(folder.path()).unwrap()).await.len(), 1);
}

#[tokio::test]
async fn the_next_start_reclaims_space_left_at_shutdown() {
    let folder = tempfile::tempdir().unwrap();
    write_several_segments(folder.path()).await;
    let engine = Arc::new(SegmentEngine::open(folder.path()).unwrap());
    let mut store = LogStore::open(engine.clone(), options()).unwrap();
    let before = bytes_in(folder.path());
    store.purge(LogId::new_term_index(1, ENTRIES - 2)).await.unwrap();
    engine.stop_reclaiming();
    store.reclaim().await.unwrap();
    assert!(bytes_in(folder.path()) >= before);
    drop((store, engine));
    let mut store = open(folder.path()).unwrap();
    store.reclaim().await.unwrap();
    assert!(bytes_in(folder.path()) < before / 2);
    assert_eq!(entries(&mut store).await.len(), 1);
}

#[tokio::test]
async fn a_directory_cannot_be_opened_twice() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path()).unwrap();
    assert!(open(folder.path()).is_err());
    drop(store);
    open(folder.path()).unwrap();
}
