//! Rows that apply or readers lately met, so that whoever comes next for the same place or secret finds
//! them without a search in RocksDB. A poll reads three of them, and most name the same few secrets.
//!
//! Invariant: what is found at a moment is what the database holds at that moment. Apply and readers of
//! several moments share the rows, so each says since when it holds; a row that is written is noted as
//! such before anybody can read at the moment after, and what a reader found is noted only while nobody
//! has begun to write over it.

use super::{active_versions::ActiveVersions, digest::Term, moment::Moment, rows::Row, table::Table};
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

/// Memory for one table's rows in bytes: those of 20,000 places fit.
const TABLE_BYTES: usize = 12 * 1024 * 1024;
/// Parts with a lock of their own.
const PARTS: usize = 16;
/// Rows beyond this many bytes are not remembered: few would displace many.
const ROW_BYTES_MAX: usize = 4 * 1024;
/// What a row takes beside its key and value: what it adds to the digest, the map's and the list's links, an
/// allocation.
const ROW_OVERHEAD_BYTES: usize = 168;
/// Tables whose rows are read again soon: those of a write name the same rows as the one before, most disclosures are of the
/// same few values, and whoever presents a lease does so for each request.
const REMEMBERED: [Table; 11] = [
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
    Table::VersionCount,
];

/// What recent keys hold; `None` for one that is not there.
pub struct RecentRows {
    /// What polls found in them.
    pub active_versions: ActiveVersions,
    /// The moment of the database when it was opened.
    opened: Moment,
    /// The moment up to which writes were noted, or are being noted now.
    written: AtomicU64,
    hasher: DefaultHasher,
    parts: [Mutex<[Part; REMEMBERED.len()]>; PARTS],
}

impl RecentRows {
    /// Nothing is remembered of a database that is at this moment.
    pub fn new(now: Moment) -> Self {
        Self {
            active_versions: ActiveVersions::default(),
            opened: now,
            written: AtomicU64::new(now.0),
            hasher: DefaultHasher::default(),
            parts: Default::default(),
        }
    }

    /// Whether a secret's outline and active version are as they were when so many entries were applied. It says no
    /// for some that are, and for all if that was another database.
    pub fn is_unwritten_since(&self, secret: &SecretId, entries: u64) -> bool {
        self.opened.0 <= entries && self.active_versions.is_unwritten_since(secret, entries)
    }

    /// What is remembered of a key as it was at a moment.
    pub fn get(&self, table: Table, key: &[u8], at: Moment) -> Option<Option<Row>> {
        let stored = self.get_with_term(table, key, at)?;
        Some(stored.map(|(row, _)| row))
    }

    /// The same, with what it adds to the digest, if that is remembered.
    pub fn get_with_term(&self, table: Table, key: &[u8], at: Moment) -> Option<Option<(Row, Option<Term>)>> {
        let position = remembered(table)?;
        let part = self.part(key);
        // Rows that were noted last stay longest: to put each first that is looked at would touch two others.
        let row = part[position].rows.peek(key)?;
        (row.since <= at).then(|| row.value.clone())
    }

    /// Remembers what was read at a moment, unless a later one is written already.
    pub fn note_read(&self, table: Table, key: &[u8], value: Option<&Row>, at: Moment) {
        let Some(position) = remembered(table) else { return };
        let mut part = self.part(key);
        // Whoever writes says so before it takes this lock: if it is not to be seen here, it will come
        // and put its own row over this one.
        if self.written.load(Ordering::Acquire) <= at.0 {
            part[position].note(key, value.map(|row| (row.clone(), None)), at);
        }
    }

    /// From here on rows are written that hold from this moment on. To be called before they are noted.
    pub fn begin_writing(&self, from: Moment) {
        self.written.store(from.0, Ordering::Release);
    }

    #[cfg(test)]
    pub fn written(&self) -> Moment {
        Moment(self.written.load(Ordering::Acquire))
    }

    /// Remembers what is written, and what it adds to the digest.
    pub fn note_written(&self, table: Table, key: &[u8], value: Option<(&Row, Option<Term>)>, from: Moment) {
        self.active_versions.note_written(table, key, from);
        let Some(position) = remembered(table) else { return };
        let part = &mut self.part(key)[position];
        // A new version is asked for in the row of its place, and most values never.
        if !matches!(table, Table::Version | Table::Value) || part.rows.contains(key) {
            let value = value.map(|(row, term)| (row.clone(), term));
            part.note(key, value, from);
        }
    }

    /// Forgets everything: what was noted is perhaps not what was written.
    pub fn forget(&self) {
        self.active_versions.forget();
        for part in &self.parts {
            *part.lock().unwrap_or_else(PoisonError::into_inner) = Default::default();
        }
    }

    fn part(&self, key: &[u8]) -> MutexGuard<'_, [Part; REMEMBERED.len()]> {
        let part = &self.parts[self.hasher.hash_one(key) as usize % PARTS];
        part.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A table's position among those that are remembered.
fn remembered(table: Table) -> Option<usize> {
    REMEMBERED.iter().position(|remembered| *remembered == table)
}

/// A row's key, beside the row: the longest is that of a place.
type Key = ArrayVec<u8, 48>;

struct Part {
    rows: LruCache<Key, Remembered>,
    bytes: usize,
}

struct Remembered {
    since: Moment,
    value: Option<(Row, Option<Term>)>,
}

impl Remembered {
    fn size_bytes(&self, key: &[u8]) -> usize {
        let value_bytes = self.value.as_ref().map_or(0, |(row, _)| row.len());
        key.len() + value_bytes + ROW_OVERHEAD_BYTES
    }
}

impl Default for Part {
    fn default() -> Self {
        Self {
            rows: LruCache::unbounded(),
            bytes: 0,
        }
    }
}

impl Part {
    fn note(&mut self, key: &[u8], value: Option<(Row, Option<Term>)>, since: Moment) {
        let row = Remembered { since, value };
        let size_bytes = row.size_bytes(key);
        let own_key = Key::try_from(key).ok().filter(|_| size_bytes <= ROW_BYTES_MAX);
        let Some(own_key) = own_key else {
            if let Some(before) = self.rows.pop(key) {
                self.bytes -= before.size_bytes(key);
            }
            return;
        };
        self.bytes += size_bytes;
        if let Some(remembered) = self.rows.get_mut(key) {
            self.bytes -= remembered.size_bytes(key);
            *remembered = row;
        } else {
            self.rows.put(own_key, row);
        }
        while self.bytes > TABLE_BYTES / PARTS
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

    fn found(rows: &RecentRows, table: Table, at: u64) -> Option<Option<Row>> {
        rows.get(table, KEY, Moment(at))
    }

    fn write(rows: &RecentRows, value: Option<&[u8]>, from: u64) {
        rows.begin_writing(Moment(from));
        let row = value.map(Row::from);
        rows.note_written(
            Table::Place,
            KEY,
            row.as_ref().map(|row| (row, None)),
            Moment(from),
        );
    }

    fn read(rows: &RecentRows, value: &[u8], at: u64) {
        rows.note_read(Table::Place, KEY, Some(&value.into()), Moment(at));
    }

    #[test]
    fn the_last_value_is_remembered_and_also_that_there_is_none() {
        let rows = RecentRows::new(Moment(0));
        assert_eq!(found(&rows, Table::Place, 0), None);
        write(&rows, Some(b"a"), 1);
        write(&rows, Some(b"b"), 2);
        assert_eq!(found(&rows, Table::Place, 2), Some(Some(b"b"[..].into())));
        assert_eq!(found(&rows, Table::Secret, 2), None);
        write(&rows, None, 3);
        assert_eq!(found(&rows, Table::Place, 3), Some(None));
    }

    #[test]
    fn an_earlier_reader_does_not_find_what_was_written_later() {
        let rows = RecentRows::new(Moment(1));
        read(&rows, b"a", 1);
        write(&rows, Some(b"b"), 2);
        assert_eq!(found(&rows, Table::Place, 1), None);
        assert_eq!(found(&rows, Table::Place, 5), Some(Some(b"b"[..].into())));
    }

    #[test]
    fn what_an_earlier_reader_found_is_not_remembered_over_what_is_written() {
        let rows = RecentRows::new(Moment(1));
        rows.begin_writing(Moment(2));
        read(&rows, b"a", 1);
        assert_eq!(found(&rows, Table::Place, 2), None);
        rows.note_written(Table::Place, KEY, Some((&b"b"[..].into(), None)), Moment(2));
        read(&rows, b"a", 1);
        assert_eq!(found(&rows, Table::Place, 2), Some(Some(b"b"[..].into())));
        rows.forget();
        assert_eq!(found(&rows, Table::Place, 2), None);
    }

    #[test]
    fn readers_beside_a_writer_find_only_what_held_at_their_moment() {
        // A row holds its moment; readers of a moment that was published find just that, or nothing.
        let (rows, published) = (RecentRows::new(Moment(0)), AtomicU64::new(0));
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    let mut at = 0;
                    while at < 20_000 {
                        at = published.load(Ordering::Acquire);
                        if let Some(value) = found(&rows, Table::Place, at) {
                            let value = value.expect("it is there in each moment");
                            let held = u64::from_be_bytes(value[..].try_into().unwrap());
                            assert_eq!(held, at);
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
    fn a_row_that_became_large_is_not_remembered_as_it_was() {
        let rows = RecentRows::new(Moment(0));
        write(&rows, Some(b"small"), 1);
        write(&rows, Some(&[0; ROW_BYTES_MAX]), 2);
        assert_eq!(found(&rows, Table::Place, 2), None);
    }

    #[test]
    fn memory_is_bounded_and_the_oldest_goes_first() {
        let mut part = Part::default();
        let value: Row = [0; 1024].into();
        let rows = u32::try_from(TABLE_BYTES / PARTS / 1024 * 2).unwrap();
        for number in 0..rows {
            part.note(&number.to_be_bytes(), Some((value.clone(), None)), Moment(0));
            assert!(part.bytes <= TABLE_BYTES / PARTS);
        }
        assert!(part.rows.peek(&0_u32.to_be_bytes()[..]).is_none());
        assert!(part.rows.peek(&(rows - 1).to_be_bytes()[..]).is_some());
        let counted: usize = part.rows.iter().map(|(key, row)| row.size_bytes(key)).sum();
        assert_eq!(counted, part.bytes);
    }
}
