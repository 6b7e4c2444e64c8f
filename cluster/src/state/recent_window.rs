//! The window's rows as apply asks for them: which entry applied a proposal, and whose outcomes leave next. Nearly
//! every proposal is new, and every entry asks for both: told here, neither is a search in RocksDB.

use super::{
    database::Database,
    digest::Term,
    key_range::{Direction, KeyRange},
    rows::{WindowRow, index_at_start},
    table::Table,
};
use crate::model::ProposalId;
use lru::DefaultHasher;
use rocksdb::ReadOptions;
use std::{
    collections::{HashMap, VecDeque},
    io,
};

/// It says what the stored window says.
#[derive(Default)]
pub struct RecentWindow {
    /// Every proposal in it, with its entry's index. Only ever asked for one: its order is none.
    proposals: HashMap<ProposalId, u64, DefaultHasher>,
    /// The oldest first.
    rows: VecDeque<RememberedRow>,
}

/// What apply has to know of a row to forget it.
pub struct RememberedRow {
    /// The entry's.
    pub index: u64,
    /// State time in milliseconds of the entry.
    pub time_ms: u64,
    /// Of the row without its key.
    pub size_bytes: u64,
    /// Whose outcomes it has.
    pub proposals: Box<[ProposalId]>,
    pub(super) key: Vec<u8>,
    /// What the row adds to the digest.
    pub(super) term: Term,
}

impl RecentWindow {
    /// The stored one.
    pub fn of(database: &Database) -> io::Result<Self> {
        let mut window = Self::default();
        let mut rows = database.cursor(
            Table::Window,
            &KeyRange::default(),
            Direction::Ascending,
            ReadOptions::default(),
        );
        while let Some((key, encoded)) = rows.next()? {
            let index =
                index_at_start(key).ok_or_else(|| database.damage(Table::Window, "a key is malformed"))?;
            let row: WindowRow = database.decode(Table::Window, encoded)?;
            for outcome in &row.outcomes {
                window.remember(outcome.proposal, index);
            }
            window.add_row(index, key.to_vec(), &row, encoded);
        }
        Ok(window)
    }

    /// The entry that applied a proposal, if its outcome is remembered.
    pub fn entry_of(&self, proposal: ProposalId) -> Option<u64> {
        self.proposals.get(&proposal).copied()
    }

    /// A proposal was applied. The row with its outcome follows.
    pub fn remember(&mut self, proposal: ProposalId, index: u64) {
        self.proposals.insert(proposal, index);
    }

    /// A row was added behind all others.
    pub fn add_row(&mut self, index: u64, key: Vec<u8>, row: &WindowRow, encoded: &[u8]) {
        let term = Term::of(Table::Window, &key, encoded);
        self.rows.push_back(RememberedRow {
            index,
            time_ms: row.time_ms,
            size_bytes: encoded.len() as u64,
            proposals: row.outcomes.iter().map(|outcome| outcome.proposal).collect(),
            key,
            term,
        });
    }

    /// The row that leaves next.
    pub fn oldest_row(&self) -> Option<&RememberedRow> {
        self.rows.front()
    }

    /// It left.
    pub fn forget_oldest_row(&mut self) -> Option<RememberedRow> {
        let row = self.rows.pop_front()?;
        for proposal in &row.proposals {
            self.proposals.remove(proposal);
        }
        Some(row)
    }
}
