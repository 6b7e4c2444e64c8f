//! Where lingering values are written down, so that no entry searches in RocksDB for those that are due.

use super::{
    database::Database,
    key_range::{Direction, KeyRange},
    table::Table,
};
use rocksdb::ReadOptions;
use std::{collections::VecDeque, io};

/// It says what the stored rows say.
pub struct RecentLingering {
    /// Whether any value may have a row of its own: by later rules none gets one.
    pub has_single: bool,
    /// The keys of rows that name several, the oldest first.
    pub rows: VecDeque<Vec<u8>>,
}

impl RecentLingering {
    /// The stored ones.
    pub fn of(database: &Database) -> io::Result<Self> {
        let (all, order) = (KeyRange::default(), Direction::Ascending);
        let cursor = |table| database.cursor(table, &all, order, ReadOptions::default());
        let mut rows = VecDeque::new();
        let mut stored = cursor(Table::LingeringValues);
        while let Some((key, _)) = stored.next()? {
            rows.push_back(key.to_vec());
        }
        Ok(Self {
            has_single: cursor(Table::Lingering).next()?.is_some(),
            rows,
        })
    }
}
