//! The ranges of audit entries that an operator recorded as lost, from state machine version 13.

use crate::state::{Rows, StateView, Table};
use serde::{Deserialize, Serialize};
use std::io;

/// The key of the list of [`LostRange`] in the `meta` table; absent until the first loss.
pub(crate) const LOST_RANGES_KEY: &[u8] = b"audit_lost";

/// Consecutive audit entries of which no copy was left. Their leaves stay in the Merkle tree. The codec is
/// positional, so this can never gain or reorder fields.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct LostRange {
    pub first_leaf: u64,
    /// The leaf after the last one.
    pub end_leaf: u64,
    /// No entry of the range has an earlier state time. 0 if that is unknown.
    pub first_ms: u64,
    /// No entry of the range has a later state time.
    pub last_ms: u64,
}

/// The lost ranges, oldest first. They neither overlap nor touch, and they outlast pruning.
pub fn lost_ranges(view: &StateView) -> io::Result<Vec<LostRange>> {
    Ok(view.get(Table::Meta, LOST_RANGES_KEY)?.unwrap_or_default())
}

impl LostRange {
    /// The first leaf from `leaf` on that is in none of the sorted `ranges`.
    pub fn skip(ranges: &[Self], leaf: u64) -> u64 {
        let mut ranges = ranges.iter();
        let range = ranges.find(|range| (range.first_leaf..range.end_leaf).contains(&leaf));
        range.map_or(leaf, |range| range.end_leaf)
    }

    /// Sorts ranges, and joins those that overlap or touch.
    pub(crate) fn join(mut ranges: Vec<Self>) -> Vec<Self> {
        ranges.sort_unstable();
        ranges.dedup_by(|next, previous| {
            let touches = next.first_leaf <= previous.end_leaf;
            if touches {
                previous.end_leaf = previous.end_leaf.max(next.end_leaf);
                previous.first_ms = previous.first_ms.min(next.first_ms);
                previous.last_ms = previous.last_ms.max(next.last_ms);
            }
            touches
        });
        ranges
    }
}
