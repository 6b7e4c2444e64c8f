//! The RocksDB database of the state: opening, reading and writing it, and its errors.
//!
//! It has no write-ahead log, because the Raft log serves as one. Writes stay in memtables until all column
//! families are flushed atomically. A crash leaves the state as of the last flush, and the Raft log replays
//! the rest.
//!
//! Every error names the directory and the column family; RocksDB's own message names the file.

use super::{
    key_range::{Direction, KeyRange},
    options::{database_options, descriptors, memtable_filter_bytes, row_read_options},
    rows::Row,
    table::Table,
};
use crate::metric_definitions::STATE_ROWS_READ;
use conclave_raft::{codec, storage::database_metrics::DatabaseMetrics};
use rocksdb::{
    ColumnFamily, DB, DBRawIterator, FlushOptions, Options, ReadOptions, WriteBatch, WriteOptions,
    checkpoint::Checkpoint,
};
use serde::de::DeserializeOwned;
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};
use tokio::sync::Notify;

const LOG_TARGET: &str = "conclave_cluster::state::database";

/// The value of [`STATE_ROWS_READ`]. Rows are read before a metrics recorder is installed, so it is exported at each scrape.
static ROWS_READ: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// This thread's share of `ROWS_READ`. For tests, because others in the same process do not change it.
    pub static ROWS_READ_BY_THREAD: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

#[inline]
pub fn count_row_read() {
    ROWS_READ_BY_THREAD.set(ROWS_READ_BY_THREAD.get() + 1);
    ROWS_READ.fetch_add(1, Ordering::Relaxed);
}

/// An open database. The store serializes writers; readers are concurrent.
pub struct Database {
    rocks: DB,
    // Dropped after `rocks`, so that the files are deleted only after the database is closed.
    files: Files,
    metrics: DatabaseMetrics,
}

impl Database {
    /// Opens the database in a directory, creating it if needed.
    pub fn open(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let mut families = stored_families(directory);
        families.extend(Table::ALL.map(|table| table.name().to_owned()));
        let rocks = DB::open_cf_descriptors(&database_options(), directory, descriptors(families))
            .map_err(|error| rocks_error(directory, None, &error))?;
        check_tables(&rocks, directory)?;
        Ok(Self {
            rocks,
            files: Files::new(directory),
            metrics: DatabaseMetrics::of("state"),
        })
    }

    /// Opens an existing database without changing its files. One that an older version wrote may lack tables
    /// ([`Self::has`]).
    pub fn open_read_only(directory: &Path) -> io::Result<Self> {
        Self::open_families_read_only(directory, stored_families(directory))
    }

    /// Like [`Self::open_read_only`], but cheaper, because it opens only these tables. They must exist.
    pub fn open_tables_read_only(directory: &Path, tables: &[Table]) -> io::Result<Self> {
        let names = tables.iter().map(|table| table.name());
        let names = names.chain([rocksdb::DEFAULT_COLUMN_FAMILY_NAME]);
        Self::open_families_read_only(directory, names.map(str::to_owned).collect())
    }

    fn open_families_read_only(directory: &Path, families: BTreeSet<String>) -> io::Result<Self> {
        let families = descriptors(families);
        let mut options = database_options();
        options.create_if_missing(false);
        options.create_missing_column_families(false);
        let rocks = DB::open_cf_descriptors_read_only(&options, directory, families, false)
            .map_err(|error| rocks_error(directory, None, &error))?;
        Ok(Self {
            rocks,
            files: Files::new(directory),
            metrics: DatabaseMetrics::of("state"),
        })
    }

    /// The database's directory.
    pub fn directory(&self) -> &Path {
        &self.files.directory
    }

    /// Marks the files for deletion once the last reader is gone.
    pub fn retire(&self) {
        self.files.is_retired.store(true, Ordering::Release);
    }

    /// The latest value of a key.
    pub fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Row>> {
        self.get_with(table, key, &row_read_options(table))
    }

    /// The value of a key, in the snapshot in `options` if there is one.
    pub fn get_with(&self, table: Table, key: &[u8], options: &ReadOptions) -> io::Result<Option<Row>> {
        self.rocks
            .get_pinned_cf_opt(self.family(table), key, options)
            .map(|value| value.as_deref().map(Row::from))
            .map_err(|error| self.error(table, &error))
    }

    /// Visits keys of a table, of the snapshot in `options` if there is one.
    pub fn cursor(
        &self,
        table: Table,
        range: &KeyRange,
        direction: Direction,
        mut options: ReadOptions,
    ) -> Cursor<'_> {
        options.set_iterate_lower_bound(range.start.clone());
        if let Some(end) = &range.end {
            options.set_iterate_upper_bound(end.clone());
        }
        let iterator = self.rocks.raw_iterator_cf_opt(self.family(table), options);
        Cursor {
            database: self,
            table,
            iterator,
            direction,
            is_started: false,
            is_counted: true,
        }
    }

    /// Visits the latest keys of a table in order, without filling the block cache or counting the rows.
    pub fn scan_uncached(&self, table: Table, range: &KeyRange) -> Cursor<'_> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let mut cursor = self.cursor(table, range, Direction::Ascending, options);
        cursor.is_counted = false;
        cursor
    }

    /// Writes a batch atomically, to memory only: the Raft log is the durable copy.
    pub fn write(&self, batch: WriteBatch) -> io::Result<()> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.rocks
            .write_opt(batch, &options)
            .map_err(|error| rocks_error(self.directory(), None, &error))
    }

    /// Flushes all memtables durably, while other writes continue. A failure must not be retried.
    pub fn flush(&self) -> io::Result<()> {
        let families = Table::ALL.map(|table| self.family(table));
        self.rocks
            .flush_cfs_opt(&families, &FlushOptions::default())
            .map_err(|error| rocks_error(self.directory(), None, &error))
    }

    /// Creates a RocksDB checkpoint (hard links) in `directory`, which must not exist, while other writes
    /// continue. It holds the state as of the last flush, like the directory after a crash.
    pub fn checkpoint_flushed(&self, directory: &Path) -> io::Result<()> {
        /// RocksDB flushes first if its write-ahead log has this size.
        const NEVER_FLUSH: u64 = u64::MAX;
        Checkpoint::new(&self.rocks)
            .and_then(|checkpoint| checkpoint.create_checkpoint_with_log_size(directory, NEVER_FLUSH))
            .map_err(|error| rocks_error(self.directory(), None, &error))
    }

    /// Exports the tables' metrics.
    pub fn show_metrics(&self) {
        metrics::counter!(STATE_ROWS_READ).absolute(ROWS_READ.load(Ordering::Relaxed));
        self.metrics.show(Table::ALL.map(|table| {
            let property = move |name: &str| {
                let property = self.rocks.property_value_cf(self.family(table), name);
                property.ok().flatten()
            };
            (table.name(), property)
        }));
    }

    /// One of RocksDB's numeric properties of a table.
    pub fn int_property(&self, table: Table, name: &rocksdb::properties::PropName) -> Option<u64> {
        self.rocks.property_int_value_cf(self.family(table), name).ok()?
    }

    /// Approximate size of a table's rows, in files and in memory.
    pub fn approximate_bytes(&self, table: Table) -> u64 {
        let figure = |name| self.int_property(table, name).unwrap_or(0);
        figure(rocksdb::properties::ESTIMATE_LIVE_DATA_SIZE)
            + figure(rocksdb::properties::CUR_SIZE_ALL_MEM_TABLES)
                .saturating_sub(memtable_filter_bytes(table).into())
    }

    /// RocksDB itself, for snapshots.
    #[inline]
    pub fn rocks(&self) -> &DB {
        &self.rocks
    }

    /// Whether the database has this table.
    pub fn has(&self, table: Table) -> bool {
        self.rocks.cf_handle(table.name()).is_some()
    }

    /// A table's column family.
    pub fn family(&self, table: Table) -> &ColumnFamily {
        self.rocks
            .cf_handle(table.name())
            .expect("every table was opened as a column family")
    }

    /// Decodes a stored row. A failure is corruption.
    pub fn decode<T: DeserializeOwned>(&self, table: Table, row: &[u8]) -> io::Result<T> {
        codec::decode(row).map_err(|error| self.corruption_error(table, &error.to_string()))
    }

    /// Builds the error for corruption in a table.
    pub fn corruption_error(&self, table: Table, reason: &str) -> io::Error {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "state database {}: column family {}: {reason}",
                self.directory().display(),
                table.name()
            ),
        )
    }

    pub(super) fn error(&self, table: Table, error: &rocksdb::Error) -> io::Error {
        let error = rocks_error(self.directory(), Some(table), error);
        if error.kind() == io::ErrorKind::InvalidData {
            self.files.is_suspect.store(true, Ordering::SeqCst);
            if let Some(notify) = self.files.on_corruption.get() {
                notify.notify_one();
            }
        }
        error
    }

    /// Has `notify` notified whenever a read finds a corrupt table file.
    pub fn on_corruption(&self, notify: Arc<Notify>) {
        let _ = self.files.on_corruption.set(notify);
    }

    /// Whether a read has found a corrupt table file since the last call.
    pub fn take_suspicion(&self) -> bool {
        self.files.is_suspect.swap(false, Ordering::SeqCst)
    }
}

/// Visits keys in order.
pub struct Cursor<'d> {
    database: &'d Database,
    table: Table,
    iterator: DBRawIterator<'d>,
    direction: Direction,
    is_started: bool,
    /// Whether its rows count in [`STATE_ROWS_READ`].
    pub is_counted: bool,
}

impl Cursor<'_> {
    /// The next pair, or `None` at the end.
    #[expect(clippy::should_implement_trait, reason = "the pair borrows from the cursor")]
    pub fn next(&mut self) -> io::Result<Option<(&[u8], &[u8])>> {
        match (self.is_started, self.direction) {
            (false, Direction::Ascending) => self.iterator.seek_to_first(),
            (false, Direction::Descending) => self.iterator.seek_to_last(),
            (true, Direction::Ascending) => self.iterator.next(),
            (true, Direction::Descending) => self.iterator.prev(),
        }
        self.visit_current()
    }

    /// The first pair at or beyond `key` in the cursor's direction.
    pub fn seek(&mut self, key: &[u8]) -> io::Result<Option<(&[u8], &[u8])>> {
        match self.direction {
            Direction::Ascending => self.iterator.seek(key),
            Direction::Descending => self.iterator.seek_for_prev(key),
        }
        self.visit_current()
    }

    fn visit_current(&mut self) -> io::Result<Option<(&[u8], &[u8])>> {
        self.is_started = true;
        if self.is_counted {
            count_row_read();
        }
        self.current()
    }

    /// The pair that was visited last.
    #[inline]
    pub fn current(&self) -> io::Result<Option<(&[u8], &[u8])>> {
        match self.iterator.item() {
            Some(pair) => Ok(Some(pair)),
            None => match self.iterator.status() {
                Ok(()) => Ok(None),
                Err(error) => Err(self.database.error(self.table, &error)),
            },
        }
    }
}

struct Files {
    directory: PathBuf,
    is_retired: AtomicBool,
    /// Whether a read has found corruption that no scan has looked for yet.
    is_suspect: AtomicBool,
    on_corruption: OnceLock<Arc<Notify>>,
}

impl Files {
    fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            is_retired: AtomicBool::new(false),
            is_suspect: AtomicBool::new(false),
            on_corruption: OnceLock::new(),
        }
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        if self.is_retired.load(Ordering::Acquire)
            && let Err(error) = fs::remove_dir_all(&self.directory)
        {
            // The next start removes it.
            tracing::warn!(
                target: LOG_TARGET,
                directory = %self.directory.display(),
                %error,
                "cannot delete a replaced state directory; the next start removes it"
            );
        }
    }
}

/// The column families on disk, including those from a newer build: RocksDB must open all of them.
fn stored_families(directory: &Path) -> BTreeSet<String> {
    // There are none before the first start. Opening reports any other error.
    let families = DB::list_cf(&Options::default(), directory).unwrap_or_default();
    families.into_iter().collect()
}

/// Fails if a table file is missing or truncated. RocksDB checks only a few files when it opens, and the
/// others when they are first read.
fn check_tables(rocks: &DB, directory: &Path) -> io::Result<()> {
    let map_error = |error| rocks_error(directory, None, &error);
    // Compaction starts on open, and files that it replaces during the check must not look lost.
    rocks.disable_file_deletions().map_err(map_error)?;
    for table in rocks.live_files().map_err(map_error)? {
        let path = directory.join(table.name.trim_start_matches('/'));
        let size = fs::metadata(&path).map(|metadata| metadata.len());
        if size.as_ref().ok() != Some(&(table.size as u64)) {
            let size_text =
                size.map_or_else(|error| error.to_string(), |bytes| format!("it has {bytes} bytes"));
            let message = format!(
                "{}: {size_text}, and should have {} bytes",
                path.display(),
                table.size
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
    }
    rocks.enable_file_deletions().map_err(map_error)
}

fn rocks_error(directory: &Path, table: Option<Table>, error: &rocksdb::Error) -> io::Error {
    let kind = match error.kind() {
        rocksdb::ErrorKind::Corruption => io::ErrorKind::InvalidData,
        _ => io::ErrorKind::Other,
    };
    let table = table
        .map(|table| format!(": column family {}", table.name()))
        .unwrap_or_default();
    io::Error::new(
        kind,
        format!("state database {}{table}: {error}", directory.display()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn a_file_compacted_during_the_check_is_not_reported_lost() {
        let folder = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_disable_auto_compactions(true);
        let rocks = DB::open(&options, folder.path()).unwrap();
        let merge = || {
            for _ in 0..10 {
                rocks.put(b"key", b"value").unwrap();
                rocks.flush().unwrap();
            }
            rocks.compact_range(None::<&[u8]>, None::<&[u8]>);
        };
        thread::scope(|scope| {
            let merging = scope.spawn(|| (0..30).for_each(|_| merge()));
            while !merging.is_finished() {
                check_tables(&rocks, folder.path()).unwrap();
            }
        });
        // After the check, replaced files are deleted again.
        merge();
        drop(rocks);
        let files = fs::read_dir(folder.path()).unwrap();
        let tables = files.filter(|file| file.as_ref().unwrap().path().extension() == Some("sst".as_ref()));
        assert_eq!(tables.count(), 1);
    }
}
