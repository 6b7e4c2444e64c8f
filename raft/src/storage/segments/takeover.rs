//! Migrates a legacy log from RocksDB to segment files.
//!
//! Everything is copied, and the copy takes effect when `CURRENT` names the segments. Until then RocksDB's
//! files are unchanged, except that a torn tail is truncated. Afterwards they are deleted.

use super::{
    super::{
        directory_lock::DirectoryLock,
        engine::{Batch, Durability, LogEngine, ScanVisitor},
        write_ahead_log::{numbered_files, truncate_torn_tail},
    },
    content::SegmentIndex,
    segment::{Segment, with_path},
    writer::{Sizes, Writer},
};
use bytes::Bytes;
use rocksdb::{DB, DBRecoveryMode, Direction, IteratorMode, Options};
use std::{
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

/// How much is copied with one write.
const BATCH_BYTES: usize = 1024 * 1024;

/// Copies what RocksDB holds into new segments, durably.
pub(super) fn copy_from_rocksdb(directory: &Path, sizes: Sizes, log: u32) -> io::Result<()> {
    tracing::info!(directory = %directory.display(), "migrating the log from RocksDB to segment files");
    check_space(directory)?;
    truncate_torn_tail(directory)?;
    let io_error = |error| database_error(directory, &error);
    let database = open(directory)?;
    let first = Segment::create(directory, 1)?;
    let mut content = SegmentIndex::default();
    content.oldest = first.number;
    let mut writer = Writer::new(directory, sizes, log, Arc::new(Mutex::new(content)), first, 0);
    let (mut batch, mut bytes) = (Batch::default(), 0);
    for pair in database.iterator(IteratorMode::Start) {
        let (key, value) = pair.map_err(io_error)?;
        bytes += value.len();
        batch.put(Bytes::from(key), Bytes::from(value));
        if bytes >= BATCH_BYTES {
            let write_result = writer.write(&std::mem::take(&mut batch), Durability::Buffered);
            write_result.map_err(|error| with_path(directory, &error))?;
            bytes = 0;
        }
    }
    // The first sync makes the copy durable. The empty frame records that, or corruption of the copy would
    // look like a torn tail.
    for batch in [batch, Batch::default()] {
        let write_result = writer.write(&batch, Durability::Synced);
        write_result.map_err(|error| with_path(directory, &error))?;
    }
    Ok(())
}

/// A read-only [`LogEngine`] over a legacy RocksDB log.
pub(super) struct LegacyLog {
    directory: PathBuf,
    database: DB,
    // Released last.
    _lock: DirectoryLock,
}

impl LegacyLog {
    pub(super) fn open(directory: &Path, lock: DirectoryLock) -> io::Result<Self> {
        truncate_torn_tail(directory)?;
        Ok(Self {
            directory: directory.to_owned(),
            database: open(directory)?,
            _lock: lock,
        })
    }
}

impl LogEngine for LegacyLog {
    fn location(&self) -> String {
        self.directory.display().to_string()
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        get(&self.database, &self.directory, key)
    }

    fn scan(&self, keys: Range<Bytes>, visit: &mut ScanVisitor<'_>) -> io::Result<()> {
        let from = IteratorMode::From(&keys.start, Direction::Forward);
        for pair in self.database.iterator(from) {
            let (key, value) = pair.map_err(|error| database_error(&self.directory, &error))?;
            if *key >= *keys.end || !visit(&key, &value)? {
                break;
            }
        }
        Ok(())
    }

    fn write(&self, _batch: Batch, _durability: Durability) -> io::Result<()> {
        Err(with_path(
            &self.directory,
            &io::ErrorKind::ReadOnlyFilesystem.into(),
        ))
    }

    fn reclaim(&self, _keys: Range<Bytes>) -> io::Result<()> {
        Ok(())
    }

    fn stop_reclaiming(&self) {}
}

/// Reads one value without changing anything.
pub(super) fn peek(directory: &Path, key: &[u8]) -> io::Result<Option<Bytes>> {
    get(&open(directory)?, directory, key)
}

fn get(database: &DB, directory: &Path, key: &[u8]) -> io::Result<Option<Bytes>> {
    let value = database
        .get(key)
        .map_err(|error| database_error(directory, &error))?;
    Ok(value.map(Bytes::from))
}

fn open(directory: &Path) -> io::Result<DB> {
    let mut options = Options::default();
    options.set_paranoid_checks(true);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    DB::open_for_read_only(&options, directory, false).map_err(|error| database_error(directory, &error))
}

fn database_error(directory: &Path, error: &rocksdb::Error) -> io::Error {
    let reason = format!("database {}: {error}", directory.display());
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Checks that there is space for a copy as large as the original.
fn check_space(directory: &Path) -> io::Result<()> {
    let mut needed_bytes = 0;
    for (_, path) in files(directory)? {
        needed_bytes += fs::metadata(path)?.len();
    }
    let stats = rustix::fs::statvfs(directory)?;
    let free = stats.f_bavail.saturating_mul(stats.f_frsize);
    if free >= needed_bytes {
        return Ok(());
    }
    let reason = format!(
        "{}: migrating the log from RocksDB temporarily needs {needed_bytes} bytes, but only {free} are \
         free; free some space, or start the previous version",
        directory.display()
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, reason))
}

fn files(directory: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = numbered_files(directory, "log")?;
    files.extend(numbered_files(directory, "sst")?);
    Ok(files)
}

/// Whether RocksDB has written anything here.
pub(super) fn contains_data(directory: &Path) -> io::Result<bool> {
    for (_, path) in files(directory)? {
        if fs::metadata(path)?.len() > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Deletes RocksDB's files after the migration.
pub(super) fn remove_rocksdb(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        let prefixes = ["MANIFEST-", "OPTIONS-", "IDENTITY", "LOG"];
        let suffixes = [".sst", ".log", ".dbtmp"];
        if prefixes.iter().any(|begin| name.starts_with(begin))
            || suffixes.iter().any(|end| name.ends_with(end))
        {
            fs::remove_file(&path).map_err(|error| with_path(&path, &error))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{
        log_store::{entries_end_key, entry_key},
        segments::{SegmentDisk, SegmentEngine},
    };
    use rocksdb::{WriteBatch, WriteOptions};
    use std::{collections::BTreeMap, fs::File, os::unix::fs::FileExt};
    use tempfile::TempDir;

    type Pairs = BTreeMap<Bytes, Bytes>;

    /// Opens the database with the legacy log's options.
    fn open_rocksdb(directory: &Path) -> Result<DB, rocksdb::Error> {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_paranoid_checks(true);
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
        options.set_track_and_verify_wals_in_manifest(true);
        DB::open(&options, directory)
    }

    /// Small segments, so that the copy needs several.
    const SIZES: Sizes = Sizes {
        segment_bytes: 2 * 1024 * 1024,
        prepare_after_bytes: u32::MAX,
    };

    /// A legacy log as a killed process leaves it: partly in a table and partly in the write-ahead log. Both
    /// parts include a purge, and a truncation followed by new entries.
    fn crashed_legacy_log() -> (TempDir, Pairs) {
        let (directory, left) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let database = open_rocksdb(directory.path()).unwrap();
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        let mut pairs = Pairs::new();
        for (key, value) in [
            ("vote", "v"),
            ("identity", "i"),
            ("committed", "c"),
            ("purged", "p"),
        ] {
            pairs.insert(Bytes::from(key), Bytes::from(value));
        }
        for index in 20..60 {
            pairs.insert(entry_key(index), vec![index as u8; 100_000].into());
        }
        let delete = |keys: Range<Bytes>| {
            let mut batch = WriteBatch::default();
            batch.delete_range(keys.start, keys.end);
            database.write_opt(batch, &synced).unwrap();
        };
        for index in 0..70 {
            database.put_opt(entry_key(index), "gone", &synced).unwrap();
        }
        delete(entry_key(0)..entry_key(10));
        delete(entry_key(65)..entries_end_key());
        for (count, (key, value)) in pairs.iter().enumerate() {
            database.put_opt(key, value, &synced).unwrap();
            if count == 20 {
                database.flush().unwrap();
                delete(entry_key(0)..entry_key(20));
                delete(entry_key(50)..entries_end_key());
            }
        }
        copy(directory.path(), left.path());
        (left, pairs)
    }

    fn copy(from: &Path, to: &Path) {
        for entry in fs::read_dir(from).unwrap() {
            let entry = entry.unwrap();
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
        let mut names: Vec<_> = entries.map(name).collect();
        names.sort();
        names
    }

    fn pairs_in(directory: &Path) -> io::Result<Pairs> {
        pairs_of(&SegmentEngine::open_with(directory, SIZES)?)
    }

    fn pairs_of(engine: &dyn LogEngine) -> io::Result<Pairs> {
        let mut pairs = Pairs::new();
        engine.scan(Bytes::new()..Bytes::from_static(b"~"), &mut |key, value| {
            pairs.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            Ok(true)
        })?;
        assert_eq!(engine.get(b"vote")?, pairs.get(&b"vote"[..]).cloned());
        Ok(pairs)
    }

    #[track_caller]
    fn assert_migrated(directory: &Path, pairs: &Pairs) {
        assert_eq!(&pairs_in(directory).unwrap(), pairs);
        for name in names(directory) {
            assert!(
                name.ends_with(".segment")
                    || name.ends_with(".started")
                    || name == "CURRENT"
                    || name == "LOCK",
                "{name} is left"
            );
        }
        // After a rollback, RocksDB rejects the directory.
        truncate_torn_tail(directory).unwrap();
        let refused = open_rocksdb(directory).err().unwrap().to_string();
        assert!(refused.contains("CURRENT"), "{refused}");
        assert_eq!(&pairs_in(directory).unwrap(), pairs);
    }

    #[test]
    fn the_next_start_recovers_from_a_crash_at_any_step() {
        let (old, pairs) = crashed_legacy_log();
        let new = tempfile::tempdir().unwrap();
        copy(old.path(), new.path());
        assert_migrated(new.path(), &pairs);
        let segments: Vec<_> = names(new.path())
            .into_iter()
            .filter(|name| name.ends_with("segment"))
            .collect();
        assert!(segments.len() > 1, "{segments:?}");

        // Crashes before the migration takes effect: with a partial copy, a complete copy, and the new
        // `CURRENT` not yet renamed.
        for (copied, is_last_torn, is_named) in [
            (1, false, false),
            (1, true, false),
            (9, false, false),
            (9, false, true),
        ] {
            let crashed = tempfile::tempdir().unwrap();
            copy(old.path(), crashed.path());
            for name in segments.iter().take(copied) {
                fs::copy(new.path().join(name), crashed.path().join(name)).unwrap();
            }
            if is_last_torn {
                let file = File::options()
                    .write(true)
                    .open(crashed.path().join(&segments[0]))
                    .unwrap();
                file.write_all_at(&[7; 4096], 70_000).unwrap();
            }
            if is_named {
                fs::copy(new.path().join("CURRENT"), crashed.path().join("CURRENT.new")).unwrap();
            }
            assert_migrated(crashed.path(), &pairs);
        }
        // Crashes after it: with more and more of RocksDB's files deleted.
        for removed in 0..names(old.path()).len() {
            let crashed = tempfile::tempdir().unwrap();
            copy(old.path(), crashed.path());
            for name in names(old.path()).iter().take(removed) {
                fs::remove_file(crashed.path().join(name)).unwrap();
            }
            copy(new.path(), crashed.path());
            assert_migrated(crashed.path(), &pairs);
        }
    }

    fn largest(directory: &Path, ending: &str) -> PathBuf {
        let files = names(directory).into_iter().filter(|name| name.ends_with(ending));
        let files = files.map(|name| directory.join(name));
        files
            .max_by_key(|path| fs::metadata(path).unwrap().len())
            .unwrap()
    }

    #[test]
    fn a_torn_tail_is_truncated_and_corruption_rejected() {
        let (old, mut pairs) = crashed_legacy_log();
        let path = largest(old.path(), ".log");
        let length = fs::metadata(&path).unwrap().len();
        let file = File::options().read(true).write(true).open(&path).unwrap();
        file.write_all_at(&[1, 2, 3], length / 2).unwrap();
        let before = names(old.path());
        let refused = pairs_in(old.path()).err().unwrap().to_string();
        assert!(refused.contains(path.to_str().unwrap()), "{refused}");
        let left: Vec<_> = names(old.path())
            .into_iter()
            .filter(|name| !name.starts_with("LO"))
            .collect();
        assert!(left.iter().all(|name| before.contains(name)), "{left:?}");

        let (old, _) = crashed_legacy_log();
        let path = largest(old.path(), ".log");
        let length = fs::metadata(&path).unwrap().len();
        File::options()
            .write(true)
            .open(&path)
            .unwrap()
            .set_len(length - 1)
            .unwrap();
        // The vote was the last write.
        pairs.remove(&b"vote"[..]);
        assert_migrated(old.path(), &pairs);
        assert!(pairs.range(entry_key(0)..entries_end_key()).count() > 0);
    }

    #[test]
    fn a_corrupt_copy_is_rejected_and_the_original_retained() {
        let (old, _) = crashed_legacy_log();
        let new = tempfile::tempdir().unwrap();
        copy(old.path(), new.path());
        pairs_in(new.path()).unwrap();
        let segments = names(new.path()).into_iter();
        for name in segments.filter(|name| name.ends_with("segment")) {
            // As after a crash before RocksDB's files were removed.
            let damaged = tempfile::tempdir().unwrap();
            copy(old.path(), damaged.path());
            copy(new.path(), damaged.path());
            let file = File::options().write(true).open(damaged.path().join(&name));
            file.unwrap().write_all_at(&[1, 2, 3], 50_000).unwrap();
            let before = names(damaged.path());
            let refused = pairs_in(damaged.path()).err().unwrap().to_string();
            assert!(refused.contains(&name), "{refused}");
            assert_eq!(names(damaged.path()), before);
        }
    }

    #[test]
    fn opening_read_only_does_not_migrate() {
        let ((old, pairs), data) = (crashed_legacy_log(), tempfile::tempdir().unwrap());
        let log = data.path().join("log");
        fs::create_dir(&log).unwrap();
        copy(old.path(), &log);
        let engine = SegmentDisk::within(data.path()).open_to_read().unwrap();
        assert_eq!(pairs_of(&*engine).unwrap(), pairs);
        assert!(engine.write(Batch::default(), Durability::Synced).is_err());
        assert!(SegmentEngine::open(&log).is_err(), "it is in use");
        drop(engine);
        assert_eq!(open_rocksdb(&log).unwrap().get("vote").unwrap().unwrap(), b"v");
    }

    #[test]
    fn missing_files_are_rejected() {
        for ending in [".sst", ".log", "MANIFEST", "CURRENT"] {
            let (old, _) = crashed_legacy_log();
            let gone = names(old.path()).into_iter().filter(|name| name.contains(ending));
            gone.for_each(|name| fs::remove_file(old.path().join(name)).unwrap());
            assert!(pairs_in(old.path()).is_err(), "{ending} is not missed");
        }
    }
}
