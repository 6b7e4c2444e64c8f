//! [`LogDisk`] and [`LogEngine`] over segment files.

use super::{
    super::{
        database_metrics,
        directory_lock::DirectoryLock,
        durable_directory::create_directory_durably,
        engine::{Batch, Durability, LogDisk, LogEngine, ScanVisitor},
        log_store::entry_key,
    },
    content::SegmentIndex,
    layout::{self, Layout},
    recovery::{peek, recover},
    segment::{Segment, numbers_in, path_of, remove, with_path},
    takeover::{self, LegacyLog},
    writer::{Sizes, Writer},
};
use bytes::Bytes;
use std::{
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, RwLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The [`LogDisk`] of a data directory.
pub struct SegmentDisk {
    directory: PathBuf,
}

impl SegmentDisk {
    const DIRECTORY: &str = "log";

    /// The log of this data directory.
    pub fn within(data_dir: &Path) -> Self {
        Self {
            directory: data_dir.join(Self::DIRECTORY),
        }
    }

    /// Opens the log for reading only. A torn tail is truncated, as at startup, but a legacy RocksDB log is
    /// not migrated, so that the build that wrote it can still start on it.
    ///
    /// # Errors
    /// As [`SegmentEngine::open`].
    pub fn open_to_read(&self) -> io::Result<Arc<dyn LogEngine>> {
        let lock = DirectoryLock::take_with_file(&self.directory, SegmentEngine::LOCK)?;
        if matches!(Layout::of(&self.directory)?, Layout::RocksDb) {
            return Ok(Arc::new(LegacyLog::open(&self.directory, lock)?));
        }
        drop(lock);
        self.open()
    }
}

impl LogDisk for SegmentDisk {
    fn open(&self) -> io::Result<Arc<dyn LogEngine>> {
        Ok(Arc::new(SegmentEngine::open(&self.directory)?))
    }

    fn exists(&self) -> bool {
        self.directory.exists()
    }

    fn look(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        peek(&self.directory, key)
    }

    fn set_aside(&self, destination: &Path) -> io::Result<()> {
        fs::rename(&self.directory, destination.join(Self::DIRECTORY))
    }
}

/// A [`LogEngine`] in a directory of segment files. It stores contiguous entries, which can be deleted at
/// either end, and a few other values.
pub struct SegmentEngine {
    directory: PathBuf,
    content: Arc<Mutex<SegmentIndex>>,
    writer: Mutex<Writer>,
    /// Shared by the running scans. They may still read a purged segment, which must then not be overwritten.
    scan_lock: RwLock<()>,
    is_stopping: AtomicBool,
    // Released last.
    _lock: DirectoryLock,
}

impl SegmentEngine {
    /// The lock file. It has the name that RocksDB uses, so it also excludes builds with a RocksDB log.
    const LOCK: &str = "LOCK";

    /// Opens or creates the log in `directory`. A legacy RocksDB log is migrated.
    ///
    /// # Errors
    /// The log is open elsewhere, or corrupt before its tail. The error names the file.
    pub fn open(directory: &Path) -> io::Result<Self> {
        Self::open_with(directory, Sizes::default())
    }

    pub(super) fn open_with(directory: &Path, sizes: Sizes) -> io::Result<Self> {
        create_directory_durably(directory)?;
        let lock = DirectoryLock::take_with_file(directory, Self::LOCK)?;
        let log = layout::prepare(directory, sizes)?;
        let recovered_log = recover(directory, log)?;
        // Delete RocksDB's files only now: the copy has been read back, and `CURRENT` is durable even if an
        // earlier start was killed while writing it.
        takeover::remove_rocksdb(directory)?;
        let content = Arc::new(Mutex::new(recovered_log.content));
        let writer = Writer::new(
            directory,
            sizes,
            log,
            content.clone(),
            recovered_log.newest,
            recovered_log.end,
        );
        Ok(Self {
            directory: directory.to_owned(),
            content,
            writer: Mutex::new(writer),
            scan_lock: RwLock::new(()),
            is_stopping: AtomicBool::new(false),
            _lock: lock,
        })
    }

    fn content(&self) -> MutexGuard<'_, SegmentIndex> {
        self.content.lock().expect("no holder of the lock panics")
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().expect("no holder of the lock panics")
    }
}

impl LogEngine for SegmentEngine {
    fn location(&self) -> String {
        self.directory.display().to_string()
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let keys = Bytes::copy_from_slice(key)..[key, &[0]].concat().into();
        let mut value = None;
        self.scan(keys, &mut |_, bytes| {
            value = Some(Bytes::copy_from_slice(bytes));
            Ok(false)
        })?;
        Ok(value)
    }

    fn scan(&self, keys: Range<Bytes>, visit: &mut ScanVisitor<'_>) -> io::Result<()> {
        let _scan_guard = self.scan_lock.read().expect("no holder of the lock panics");
        let contents = self.content().within(&keys);
        for (key, value) in &contents.before {
            if !visit(key, value)? {
                return Ok(());
            }
        }
        let (mut segment, mut value): (Option<Segment>, _) = (None, Vec::new());
        for (index, location) in (contents.first..).zip(&contents.locations) {
            let open = match segment.take() {
                Some(open) if open.number == location.segment => open,
                _ => Segment::open(&self.directory, location.segment)?,
            };
            value.resize(location.bytes as usize, 0);
            open.read_at(&mut value, location.offset)?;
            let should_continue = visit(&entry_key(index), &value).map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => with_path(open.path(), &error),
                _ => error,
            });
            if !should_continue? {
                return Ok(());
            }
            segment = Some(open);
        }
        for (key, value) in &contents.after {
            if !visit(key, value)? {
                return Ok(());
            }
        }
        Ok(())
    }

    fn write(&self, batch: Batch, durability: Durability) -> io::Result<()> {
        self.writer().write(&batch, durability)
    }

    /// Deletes all segments that are no longer needed, whatever the range, or keeps them for reuse. It is called
    /// after a purge.
    fn reclaim(&self, _keys: Range<Bytes>) -> io::Result<()> {
        if !self.is_stopping.load(Ordering::Acquire) {
            let mut writer = self.writer();
            let mut old: Vec<u32> = writer.retire_old_segments()?.collect();
            // A scan that begins later does not find their entries.
            if self.scan_lock.try_write().is_ok() {
                old.retain(|number| !writer.keep_spare(*number));
            }
            drop(writer);
            for number in old {
                remove(&self.directory, number);
            }
        }
        Ok(())
    }

    fn erase_purged(&self, age: Duration) {
        if !self.is_stopping.load(Ordering::Acquire) {
            let expired_spares = self.writer().erase_purged(age);
            for number in expired_spares {
                remove(&self.directory, number);
            }
        }
    }

    fn show_metrics(&self) {
        let numbers = numbers_in(&self.directory).unwrap_or_default();
        let files = numbers.into_iter().map(|number| path_of(&self.directory, number));
        // A segment may be deleted concurrently.
        let bytes = files
            .filter_map(|path| fs::metadata(path).ok())
            .map(|file| file.len());
        database_metrics::report_file_storage("log", bytes.sum());
    }

    fn stop_reclaiming(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }
}
