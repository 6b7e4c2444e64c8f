//! Row cache in front of RocksDB, shared by apply and readers. A poll reads three rows, and most polls are
//! for the same few secrets.
//!
//! Invariant: a hit at a given moment equals what the database holds at that moment. Readers use snapshots of
//! different moments, so each cached row has the moment from which it is valid. A write is cached before it
//! becomes visible, and a read is cached only if no later write has begun.

use super::{active_versions::ActiveVersions, digest::DigestTerm, moment::Moment, rows::Row, table::Table};
use crate::model::SecretId;
use arrayvec::ArrayVec;
use lru::{DefaultHasher, LruCache};
use std::{
    hash::BuildHasher,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

/// Cache size per table, enough for 20,000 secrets. A name key's row is the largest, with up to two versions
/// inline.
const TABLE_BYTES: usize = 12 * 1024 * 1024;
const NAME_KEY_TABLE_BYTES: usize = 16 * 1024 * 1024;
/// Number of shards, each with its own lock.
const SHARDS: usize = 16;
/// Larger rows are not cached, because a few would evict many.
const ROW_BYTES_MAX: usize = 4 * 1024;
/// Memory per row in addition to its key and value: its digest term, the map's and list's links, and an
/// allocation.
const ROW_OVERHEAD_BYTES: usize = 168;
/// The cached tables. Successive writes touch the same rows, most reads are of the same few values, and a
/// lease is read on every request that presents it.
const CACHED_TABLES: [Table; 10] = [
    Table::Meta,
    Table::Place,
    Table::Secret,
    Table::Version,
    Table::Value,
    Table::ChangedPlace,
    Table::PlaceTree,
    Table::Lease,
    Table::LeaseContent,
    Table::Trimmed,
];

/// The row cache. It also caches the absence of a key.
pub struct RowCache {
    /// The cache of active versions, which is shared and cleared together with this one.
    pub active_versions: ActiveVersions,
    /// The moment of the database when it was opened.
    open_moment: Moment,
    /// The moment of the latest write that is cached or being cached.
    write_moment: AtomicU64,
    hasher: DefaultHasher,
    parts: [Mutex<[Shard; CACHED_TABLES.len()]>; SHARDS],
}

impl RowCache {
    /// An empty cache for a database at this moment.
    pub fn new(now: Moment) -> Self {
        Self {
            active_versions: ActiveVersions::default(),
            open_moment: now,
            write_moment: AtomicU64::new(now.0),
            hasher: DefaultHasher::default(),
            parts: Default::default(),
        }
    }

    /// Whether a secret's outline and active version are unchanged since `entries` entries were applied. May
    /// return false for an unchanged secret, and always does if the database was opened after that.
    #[inline]
    pub fn is_unwritten_since(&self, secret: &SecretId, entries: u64) -> bool {
        self.open_moment.0 <= entries && self.active_versions.is_unwritten_since(secret, entries)
    }

    /// The row at `moment`: `None` on a miss, `Some(None)` if the key is known to be absent.
    #[inline]
    pub fn get(&self, table: Table, key: &[u8], moment: Moment) -> Option<Option<Row>> {
        let entry = self.get_with_term(table, key, moment)?;
        Some(entry.map(|(row, _)| row))
    }

    /// Like [`Self::get`], with the row's digest term if that is cached.
    pub fn get_with_term(
        &self,
        table: Table,
        key: &[u8],
        moment: Moment,
    ) -> Option<Option<(Row, Option<DigestTerm>)>> {
        let position = cached_table_index(table)?;
        let part = self.shard(key);
        // A hit does not update the LRU order, because that would touch two other rows.
        let row = part[position].rows.peek(key)?;
        (row.since <= moment).then(|| row.value.clone())
    }

    /// Caches a row read at `moment`, unless a later write has begun.
    pub fn insert_read(&self, table: Table, key: &[u8], value: Option<&Row>, moment: Moment) {
        let Some(position) = cached_table_index(table) else {
            return;
        };
        let mut part = self.shard(key);
        // A writer updates `write_moment` before it takes this lock. If that is not visible here, the writer comes
        // later and overwrites this row.
        if self.write_moment.load(Ordering::Acquire) <= moment.0 {
            part[position].insert(table, key, value.map(|row| (row.clone(), None)), moment);
        }
    }

    /// Announces the writes of the moment `from`. Call it before [`Self::insert_written`].
    pub fn begin_writing(&self, from: Moment) {
        self.write_moment.store(from.0, Ordering::Release);
    }

    /// The moment of the last [`Self::begin_writing`]. For tests.
    pub fn last_write_moment(&self) -> Moment {
        Moment(self.write_moment.load(Ordering::Acquire))
    }

    /// Caches a written row and its digest term.
    pub fn insert_written(
        &self,
        table: Table,
        key: &[u8],
        value: Option<(&Row, Option<DigestTerm>)>,
        from: Moment,
    ) {
        self.active_versions.mark_row(table, key, from);
        let Some(position) = cached_table_index(table) else {
            return;
        };
        let part = &mut self.shard(key)[position];
        // Do not cache new versions and values: a new version is read from its name key's row, and most
        // values are never read.
        if !matches!(table, Table::Version | Table::Value) || part.rows.contains(key) {
            let value = value.map(|(row, term)| (row.clone(), term));
            part.insert(table, key, value, from);
        }
    }

    /// Clears the cache, which may hold writes that never reached the database.
    pub fn clear(&self) {
        self.active_versions.clear();
        for part in &self.parts {
            *part.lock().unwrap_or_else(PoisonError::into_inner) = Default::default();
        }
    }

    fn shard(&self, key: &[u8]) -> MutexGuard<'_, [Shard; CACHED_TABLES.len()]> {
        let part = &self.parts[self.hasher.hash_one(key) as usize % SHARDS];
        part.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A table's index in [`CACHED_TABLES`].
fn cached_table_index(table: Table) -> Option<usize> {
    CACHED_TABLES.iter().position(|candidate| *candidate == table)
}

/// An inline row key. The longest is a name key.
type Key = ArrayVec<u8, 48>;

struct Shard {
    rows: LruCache<Key, CachedRow>,
    bytes: usize,
}

struct CachedRow {
    since: Moment,
    value: Option<(Row, Option<DigestTerm>)>,
}

impl CachedRow {
    fn size_bytes(&self, key: &[u8]) -> usize {
        let value_bytes = self.value.as_ref().map_or(0, |(row, _)| row.len());
        key.len() + value_bytes + ROW_OVERHEAD_BYTES
    }
}

impl Default for Shard {
    fn default() -> Self {
        Self {
            rows: LruCache::unbounded(),
            bytes: 0,
        }
    }
}

impl Shard {
    fn insert(&mut self, table: Table, key: &[u8], value: Option<(Row, Option<DigestTerm>)>, since: Moment) {
        let row = CachedRow { since, value };
        let size_bytes = row.size_bytes(key);
        let owned_key = Key::try_from(key).ok().filter(|_| size_bytes <= ROW_BYTES_MAX);
        let Some(owned_key) = owned_key else {
            if let Some(before) = self.rows.pop(key) {
                self.bytes -= before.size_bytes(key);
            }
            return;
        };
        self.bytes += size_bytes;
        if let Some(cached_row) = self.rows.get_mut(key) {
            self.bytes -= cached_row.size_bytes(key);
            *cached_row = row;
        } else {
            self.rows.put(owned_key, row);
        }
        let table_bytes = match table {
            Table::Place => NAME_KEY_TABLE_BYTES,
            _ => TABLE_BYTES,
        };
        while self.bytes > table_bytes / SHARDS
            && let Some((key, row)) = self.rows.pop_lru()
        {
            self.bytes -= row.size_bytes(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"key";

    fn cached(rows: &RowCache, table: Table, at: u64) -> Option<Option<Row>> {
        rows.get(table, KEY, Moment(at))
    }

    fn write(rows: &RowCache, value: Option<&[u8]>, from: u64) {
        rows.begin_writing(Moment(from));
        let row = value.map(Row::from);
        rows.insert_written(
            Table::Place,
            KEY,
            row.as_ref().map(|row| (row, None)),
            Moment(from),
        );
    }

    fn read(rows: &RowCache, value: &[u8], at: u64) {
        rows.insert_read(Table::Place, KEY, Some(&value.into()), Moment(at));
    }

    #[test]
    fn the_last_value_and_absence_are_cached() {
        let rows = RowCache::new(Moment(0));
        assert_eq!(cached(&rows, Table::Place, 0), None);
        write(&rows, Some(b"a"), 1);
        write(&rows, Some(b"b"), 2);
        assert_eq!(cached(&rows, Table::Place, 2), Some(Some(b"b"[..].into())));
        assert_eq!(cached(&rows, Table::Secret, 2), None);
        write(&rows, None, 3);
        assert_eq!(cached(&rows, Table::Place, 3), Some(None));
    }

    #[test]
    fn an_earlier_reader_does_not_find_what_was_written_later() {
        let rows = RowCache::new(Moment(1));
        read(&rows, b"a", 1);
        write(&rows, Some(b"b"), 2);
        assert_eq!(cached(&rows, Table::Place, 1), None);
        assert_eq!(cached(&rows, Table::Place, 5), Some(Some(b"b"[..].into())));
    }

    #[test]
    fn a_stale_read_does_not_overwrite_a_cached_write() {
        let rows = RowCache::new(Moment(1));
        rows.begin_writing(Moment(2));
        read(&rows, b"a", 1);
        assert_eq!(cached(&rows, Table::Place, 2), None);
        rows.insert_written(Table::Place, KEY, Some((&b"b"[..].into(), None)), Moment(2));
        read(&rows, b"a", 1);
        assert_eq!(cached(&rows, Table::Place, 2), Some(Some(b"b"[..].into())));
        rows.clear();
        assert_eq!(cached(&rows, Table::Place, 2), None);
    }

    #[test]
    fn concurrent_readers_see_only_their_own_moment() {
        // Each row's value is its moment, so a reader at a published moment must find exactly that value or
        // miss.
        let (rows, published) = (RowCache::new(Moment(0)), AtomicU64::new(0));
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    let mut at = 0;
                    while at < 20_000 {
                        at = published.load(Ordering::Acquire);
                        if let Some(value) = cached(&rows, Table::Place, at) {
                            let value = value.expect("it is there in each moment");
                            let actual = u64::from_be_bytes(value[..].try_into().unwrap());
                            assert_eq!(actual, at);
                        }
                        read(&rows, &at.to_be_bytes(), at);
                    }
                });
            }
            for from in 1..=20_000_u64 {
                write(&rows, Some(&from.to_be_bytes()), from);
                published.store(from, Ordering::Release);
            }
        });
    }

    #[test]
    fn a_row_that_grows_too_large_is_evicted() {
        let rows = RowCache::new(Moment(0));
        write(&rows, Some(b"small"), 1);
        write(&rows, Some(&[0; ROW_BYTES_MAX]), 2);
        assert_eq!(cached(&rows, Table::Place, 2), None);
    }

    #[test]
    fn memory_is_bounded_and_the_oldest_goes_first() {
        let mut part = Shard::default();
        let value: Row = [0; 1024].into();
        let rows = u32::try_from(TABLE_BYTES / SHARDS / 1024 * 2).unwrap();
        for number in 0..rows {
            part.insert(
                Table::Value,
                &number.to_be_bytes(),
                Some((value.clone(), None)),
                Moment(0),
            );
            assert!(part.bytes <= TABLE_BYTES / SHARDS);
        }
        assert!(part.rows.peek(&0_u32.to_be_bytes()[..]).is_none());
        assert!(part.rows.peek(&(rows - 1).to_be_bytes()[..]).is_some());
        let counted: usize = part.rows.iter().map(|(key, row)| row.size_bytes(key)).sum();
        assert_eq!(counted, part.bytes);
    }
}
