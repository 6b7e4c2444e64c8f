//! In-memory index of the retry window: which Raft entry applied a proposal, and which outcomes expire next.
//! Every entry needs both, and nearly every proposal is new, so this saves RocksDB searches.

use super::{
    database::Database,
    digest::DigestTerm,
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

/// Mirrors the `window` table, without the outcomes.
#[derive(Default)]
pub struct WindowIndex {
    /// The log index of each proposal in the window. It is never iterated, so its order cannot affect apply.
    proposals: HashMap<ProposalId, u64, DefaultHasher>,
    /// The window's rows, oldest first.
    rows: VecDeque<WindowRowSummary>,
}

/// What apply needs in order to delete a row of the window without reading it.
pub struct WindowRowSummary {
    /// The Raft entry's index.
    pub index: u64,
    /// The Raft entry's state time.
    pub time_ms: u64,
    /// Size of the row without its key.
    pub size_bytes: u64,
    /// The proposals whose outcomes the row holds.
    pub proposals: Box<[ProposalId]>,
    pub(super) key: Vec<u8>,
    /// The row's term in the state digest.
    pub(super) term: DigestTerm,
}

impl WindowIndex {
    /// Loads the index from the database.
    pub fn load(database: &Database) -> io::Result<Self> {
        let mut window = Self::default();
        let mut rows = database.cursor(
            Table::Window,
            &KeyRange::default(),
            Direction::Ascending,
            ReadOptions::default(),
        );
        while let Some((key, encoded)) = rows.next()? {
            let index = index_at_start(key)
                .ok_or_else(|| database.corruption_error(Table::Window, "a key is malformed"))?;
            let row: WindowRow = database.decode(Table::Window, encoded)?;
            for outcome in &row.outcomes {
                window.insert(outcome.proposal, index);
            }
            window.add_row(index, key.to_vec(), &row, encoded);
        }
        Ok(window)
    }

    /// The index of the entry that applied a proposal, if it is in the window.
    pub fn entry_of(&self, proposal: ProposalId) -> Option<u64> {
        self.proposals.get(&proposal).copied()
    }

    /// Adds an applied proposal. [`Self::add_row`] follows with its row.
    pub fn insert(&mut self, proposal: ProposalId, index: u64) {
        self.proposals.insert(proposal, index);
    }

    /// Appends a row.
    pub fn add_row(&mut self, index: u64, key: Vec<u8>, row: &WindowRow, encoded: &[u8]) {
        let term = DigestTerm::of(Table::Window, &key, encoded);
        self.rows.push_back(WindowRowSummary {
            index,
            time_ms: row.time_ms,
            size_bytes: encoded.len() as u64,
            proposals: row.outcomes.iter().map(|outcome| outcome.proposal).collect(),
            key,
            term,
        });
    }

    /// The row that expires next.
    pub fn oldest_row(&self) -> Option<&WindowRowSummary> {
        self.rows.front()
    }

    /// Removes and returns the oldest row.
    pub fn pop_oldest_row(&mut self) -> Option<WindowRowSummary> {
        let row = self.rows.pop_front()?;
        for proposal in &row.proposals {
            self.proposals.remove(proposal);
        }
        Some(row)
    }
}
