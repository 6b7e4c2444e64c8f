//! In-memory index of the retry window: which Raft entry applied a proposal, and which outcomes expire next.
//! Every entry needs both, and nearly every proposal is new, so this saves RocksDB searches.
//!
//! The window can hold a million proposals, which leave in the order in which they came. So they are numbered
//! and stored in a queue, at 20 bytes each, and each links to the previous one with the same hash. Removing
//! one changes no link: a search stops at the first number that has left. A hash table would take up to four
//! times the memory, and would stall apply whenever it rehashes.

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
use std::{collections::VecDeque, hash::BuildHasher, io, ops::Range};

/// Number of hash chains.
const CHAINS: usize = if cfg!(test) { 1 << 6 } else { 1 << 19 };
/// The queue is allocated and freed in chunks of this many proposals.
const CHUNK_PROPOSALS: usize = if cfg!(test) { 16 } else { 2048 };

/// Mirrors the `window` table, without the outcomes.
pub(crate) struct WindowIndex {
    /// The numbers of the proposals in the window. The first ever has number 0.
    numbers: Range<u64>,
    /// Those proposals, from the chunk that has the oldest.
    chunks: VecDeque<Vec<QueuedProposal>>,
    /// For each hash, one above the number of its newest proposal; 0 if it never had one. The hashes differ
    /// between nodes, but the results of searches do not.
    chain_ends: Box<[u64]>,
    hasher: DefaultHasher,
    /// The log index of the proposals that are in no row yet.
    pending_index: u64,
    /// The window's rows, oldest first.
    rows: VecDeque<WindowRowSummary>,
}

struct QueuedProposal {
    id: ProposalId,
    /// How much lower the number of the previous proposal with the same hash is; 0 if there was none.
    distance: u32,
}

/// What apply needs in order to delete a row of the window without reading it.
pub(crate) struct WindowRowSummary {
    /// The Raft entry's index.
    pub index: u64,
    /// The Raft entry's state time.
    pub time_ms: u64,
    /// Size of the row without its key.
    pub size_bytes: u64,
    /// Number of outcomes in the row.
    pub outcomes: usize,
    /// One above the number of the row's last proposal.
    end_number: u64,
    pub(super) key: Vec<u8>,
    /// The row's term in the state digest.
    pub(super) term: DigestTerm,
}

impl Default for WindowIndex {
    fn default() -> Self {
        Self {
            numbers: 0..0,
            chunks: VecDeque::new(),
            chain_ends: vec![0; CHAINS].into(),
            hasher: DefaultHasher::default(),
            pending_index: 0,
            rows: VecDeque::new(),
        }
    }
}

impl WindowIndex {
    /// Loads the index from the database.
    pub(crate) fn load(database: &Database) -> io::Result<Self> {
        let mut window = Self::default();
        let mut rows = database.cursor(
            Table::Window,
            &KeyRange::default(),
            Direction::Ascending,
            ReadOptions::default(),
        );
        while let Some((key, bytes)) = rows.next()? {
            let index = index_at_start(key)
                .ok_or_else(|| database.corruption_error(Table::Window, "a key is malformed"))?;
            let row: WindowRow = database.decode(Table::Window, bytes)?;
            for outcome in &row.outcomes {
                window.insert(outcome.proposal, index);
            }
            window.add_row(index, key.to_vec(), &row, bytes);
        }
        Ok(window)
    }

    /// The index of the entry that applied a proposal, if it is in the window.
    pub(crate) fn entry_of(&self, proposal: ProposalId) -> Option<u64> {
        let mut number = self.newest_in_chain(self.chain_of(proposal))?;
        loop {
            let entry = self.queued(number);
            if entry.id == proposal {
                let row = self.rows.partition_point(|row| row.end_number <= number);
                return Some(self.rows.get(row).map_or(self.pending_index, |row| row.index));
            }
            number -= u64::from(entry.distance);
            if entry.distance == 0 || number < self.numbers.start {
                return None;
            }
        }
    }

    /// Adds an applied proposal. [`Self::add_row`] follows with its row.
    pub(crate) fn insert(&mut self, proposal: ProposalId, index: u64) {
        let (chain, number) = (self.chain_of(proposal), self.numbers.end);
        let distance = self
            .newest_in_chain(chain)
            .map_or(0, |previous| number - previous);
        let distance = u32::try_from(distance).expect("the window holds far fewer outcomes");
        if number.is_multiple_of(CHUNK_PROPOSALS as u64) {
            self.chunks.push_back(Vec::with_capacity(CHUNK_PROPOSALS));
        }
        let chunk = self.chunks.back_mut().expect("only full chunks are freed");
        chunk.push(QueuedProposal {
            id: proposal,
            distance,
        });
        self.numbers.end += 1;
        self.chain_ends[chain] = self.numbers.end;
        self.pending_index = index;
    }

    /// Appends a row, which holds the outcomes of all proposals that were added since the previous one.
    pub(crate) fn add_row(&mut self, index: u64, key: Vec<u8>, row: &WindowRow, bytes: &[u8]) {
        let term = DigestTerm::of(Table::Window, &key, bytes);
        self.rows.push_back(WindowRowSummary {
            index,
            time_ms: row.time_ms,
            size_bytes: bytes.len() as u64,
            outcomes: row.outcomes.len(),
            end_number: self.numbers.end,
            key,
            term,
        });
    }

    /// The row that expires next.
    pub(crate) fn oldest_row(&self) -> Option<&WindowRowSummary> {
        self.rows.front()
    }

    /// Removes and returns the oldest row.
    pub(crate) fn pop_oldest_row(&mut self) -> Option<WindowRowSummary> {
        let row = self.rows.pop_front()?;
        let unused_chunks = chunk_of(row.end_number) - chunk_of(self.numbers.start);
        self.chunks.drain(..unused_chunks as usize);
        self.numbers.start = row.end_number;
        Some(row)
    }

    fn chain_of(&self, proposal: ProposalId) -> usize {
        self.hasher.hash_one(proposal) as usize % CHAINS
    }

    /// The number of a chain's newest proposal, if that is still in the window.
    fn newest_in_chain(&self, chain: usize) -> Option<u64> {
        let number = self.chain_ends[chain].checked_sub(1)?;
        self.numbers.contains(&number).then_some(number)
    }

    fn queued(&self, number: u64) -> &QueuedProposal {
        let chunk = chunk_of(number) - chunk_of(self.numbers.start);
        &self.chunks[chunk as usize][(number % CHUNK_PROPOSALS as u64) as usize]
    }
}

fn chunk_of(number: u64) -> u64 {
    number / CHUNK_PROPOSALS as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::WindowOutcome;
    use bytes::Bytes;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        /// An ID can come back after it has left the window.
        #[test]
        fn the_index_matches_a_map(
            entries in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..50), 0_usize..3), 1..40),
        ) {
            let (mut window, mut expected) = (WindowIndex::default(), BTreeMap::new());
            for (index, (bytes, evicted_rows)) in (1_u64..).zip(entries) {
                for _ in 0..evicted_rows {
                    if let Some(row) = window.pop_oldest_row() {
                        expected.retain(|_, applied| *applied != row.index);
                    }
                }
                let mut outcomes = Vec::new();
                for proposal in bytes.into_iter().map(|byte| ProposalId([byte; 16])) {
                    let applied = window.entry_of(proposal);
                    prop_assert_eq!(applied, expected.get(&proposal).copied());
                    if applied.is_none() {
                        window.insert(proposal, index);
                        expected.insert(proposal, index);
                        outcomes.push(WindowOutcome { proposal, outcome: Bytes::new() });
                    }
                }
                if !outcomes.is_empty() {
                    window.add_row(index, Vec::new(), &WindowRow { time_ms: 0, outcomes }, &[]);
                }
                prop_assert!(window.chunks.len() <= expected.len() / CHUNK_PROPOSALS + 2);
            }
        }
    }
}
