//! The rows of history, and reading them newest first (rule 22).

use super::{Direction, KeyRange, Rows, StateView, Table};
use crate::model::{HistoryLimits, HistoryRecord, HistoryTag};
use serde::{Deserialize, Serialize};
use std::{io, mem, ops::ControlFlow};

/// The key of [`HistoryMeta`]; absent while it has its default.
pub(crate) const HISTORY_KEY: &[u8] = b"history";
/// The first byte of the keys of the index by tag. Those of rows start with their lane.
const INDEX_PREFIX: u8 = 2;

/// A part of history with a size limit of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HistoryLane {
    Secrets = 0,
    Configuration = 1,
}

/// The position of a row. Positions are unique across lanes, and in chronological order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct HistoryPosition {
    /// State time.
    pub time_ms: u64,
    pub sequence: u64,
}

/// The settings and counters of history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct HistoryMeta {
    /// The state time at which history began; `None` if that was with the cluster.
    pub since_ms: Option<u64>,
    pub limits: HistoryLimits,
    pub(crate) next_sequence: u64,
    /// By [`HistoryLane`].
    pub lanes: [HistoryLaneMeta; 2],
}

/// The counters of one lane.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct HistoryLaneMeta {
    /// The size of its rows, without their index.
    pub bytes: u64,
    /// No row is before this position. Scans start there, which skips the tombstones of pruned rows.
    pub(crate) first: HistoryPosition,
    /// The state time of the last row that was pruned.
    pub pruned_until_ms: Option<u64>,
    /// Whether that row was pruned for space, and not for its age.
    pub was_full: bool,
}

/// Selects rows.
#[derive(Clone, Copy, Debug)]
pub struct HistoryRange<'a> {
    pub lanes: &'a [HistoryLane],
    /// Only rows that have a record with this tag.
    pub tag: Option<HistoryTag>,
    /// Inclusive.
    pub start: HistoryPosition,
    /// Exclusive.
    pub end: HistoryPosition,
}

impl HistoryLane {
    pub const ALL: [Self; 2] = [Self::Secrets, Self::Configuration];

    /// The start of the keys of its rows or, with a tag, of their index.
    fn prefix(self, tag: Option<HistoryTag>) -> Vec<u8> {
        match tag {
            None => vec![self as u8],
            Some(tag) => [&[INDEX_PREFIX, self as u8], &tag.0[..]].concat(),
        }
    }

    /// The key of a row or, with a tag, of its entry in the index.
    pub(crate) fn key(self, tag: Option<HistoryTag>, position: HistoryPosition) -> Vec<u8> {
        let mut key = self.prefix(tag);
        key.extend(position.time_ms.to_be_bytes());
        key.extend(position.sequence.to_be_bytes());
        key
    }

    pub(crate) fn key_range(
        self,
        tag: Option<HistoryTag>,
        start: HistoryPosition,
        end: HistoryPosition,
    ) -> KeyRange {
        KeyRange {
            start: self.key(tag, start),
            end: Some(self.key(tag, end.max(start))),
        }
    }
}

impl HistoryPosition {
    /// After every row.
    pub const END: Self = Self::at(u64::MAX);

    /// The first position at a state time.
    pub const fn at(time_ms: u64) -> Self {
        Self { time_ms, sequence: 0 }
    }

    /// The position that ends a key.
    pub(crate) fn of_key(rows: &impl Rows, key: &[u8]) -> io::Result<Self> {
        let malformed = || rows.corruption_error(Table::History, "a key is malformed");
        let bits = u128::from_be_bytes(*key.last_chunk().ok_or_else(malformed)?);
        Ok(Self {
            time_ms: (bits >> 64) as u64,
            sequence: bits as u64,
        })
    }
}

impl StateView {
    pub fn history_meta(&self) -> io::Result<HistoryMeta> {
        history_meta(self)
    }

    /// Visits rows newest first, until `visit` breaks. A row has the records of one Raft entry in one lane, oldest first.
    pub fn visit_history(
        &self,
        range: HistoryRange<'_>,
        visit: &mut dyn FnMut(HistoryPosition, Vec<HistoryRecord>) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let meta = self.history_meta()?;
        let mut heads = Vec::new();
        for &lane in range.lanes {
            let start = range.start.max(meta.lanes[lane as usize].first);
            let keys = lane.key_range(range.tag, start, range.end);
            heads.push((
                None::<HistoryPosition>,
                Vec::<HistoryRecord>::new(),
                lane,
                self.cursor(Table::History, &keys, Direction::Descending),
            ));
        }
        let mut advancing = 0..heads.len();
        loop {
            for (position, records, lane, cursor) in &mut heads[advancing] {
                let Some((key, row)) = cursor.next()? else {
                    *position = None;
                    continue;
                };
                let row_position = HistoryPosition::of_key(self, key)?;
                let missing = || self.corruption_error(Table::History, "an indexed row is missing");
                *records = match range.tag {
                    None => self.decode(Table::History, row)?,
                    Some(_) => self
                        .get(Table::History, &lane.key(None, row_position))?
                        .ok_or_else(missing)?,
                };
                *position = Some(row_position);
            }
            let newest = heads.iter_mut().enumerate().max_by_key(|(_, head)| head.0);
            let Some((number, (Some(position), records, ..))) = newest else {
                return Ok(());
            };
            if visit(*position, mem::take(records)).is_break() {
                return Ok(());
            }
            advancing = number..number + 1;
        }
    }
}

pub(crate) fn history_meta(rows: &impl Rows) -> io::Result<HistoryMeta> {
    Ok(rows.get(Table::Meta, HISTORY_KEY)?.unwrap_or_default())
}
