//! In-memory index of deferred value deletions, so that apply need not search RocksDB for those that are due.

use super::{
    database::Database,
    key_range::{Direction, KeyRange},
    table::Table,
};
use rocksdb::ReadOptions;
use std::{collections::VecDeque, io};

/// Mirrors the keys of the `lingering` and `lingering_values` tables.
pub(crate) struct DeferredDeleteIndex {
    /// Whether any value may have its own row, as before state machine version 7.
    pub has_single: bool,
    /// The keys of the rows that list several values, oldest first.
    pub rows: VecDeque<Vec<u8>>,
}

impl DeferredDeleteIndex {
    /// Loads the index from the database.
    pub(crate) fn load(database: &Database) -> io::Result<Self> {
        let (range, order) = (KeyRange::default(), Direction::Ascending);
        let cursor = |table| database.cursor(table, &range, order, ReadOptions::default());
        let mut rows = VecDeque::new();
        let mut group_cursor = cursor(Table::LingeringValues);
        while let Some((key, _)) = group_cursor.next()? {
            rows.push_back(key.to_vec());
        }
        Ok(Self {
            has_single: cursor(Table::Lingering).next()?.is_some(),
            rows,
        })
    }
}
