//! Deletes the stored Merkle map of name keys, which state machine version 12 replaces with hashes in memory.

use super::maintenance_limits::LEGACY_MAP_ROWS_PER_ENTRY;
use crate::state::{Direction, KeyRange, Rows, Table, Transaction};
use conclave_audit_segments::LegacyMapCursor;
use std::{io, ops::ControlFlow};

/// Deletes the next rows, and returns where to continue.
pub(super) fn delete_portion(
    rows: &mut Transaction<'_>,
    cursor: LegacyMapCursor,
) -> io::Result<LegacyMapCursor> {
    let mut rows_left = LEGACY_MAP_ROWS_PER_ENTRY;
    let from = match cursor {
        LegacyMapCursor::Branches(from) => match delete_rows(rows, Table::PlaceTree, from, &mut rows_left)? {
            Some(last) => return Ok(LegacyMapCursor::Branches(last)),
            None => [0; 8],
        },
        LegacyMapCursor::OutdatedNameKeys(from) => from,
        LegacyMapCursor::Done => return Ok(cursor),
    };
    let last = delete_rows(rows, Table::ChangedPlace, from, &mut rows_left)?;
    Ok(last.map_or(LegacyMapCursor::Done, LegacyMapCursor::OutdatedNameKeys))
}

/// Deletes up to `rows_left` rows, which must be above 0. Returns the start of the last key, or `None` if the
/// table ended first.
fn delete_rows(
    rows: &mut Transaction<'_>,
    table: Table,
    from: [u8; 8],
    rows_left: &mut usize,
) -> io::Result<Option<[u8; 8]>> {
    // With its padding, the bound would sort after short keys.
    let length = from
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1);
    let range = KeyRange::from(from[..length].to_vec());
    let mut keys = Vec::new();
    rows.scan(table, &range, Direction::Ascending, |key, _| {
        keys.push(key.to_vec());
        Ok(if keys.len() < *rows_left {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    })?;
    for key in &keys {
        rows.delete(table, key);
    }
    *rows_left -= keys.len();
    let last = keys.last().filter(|_| *rows_left == 0);
    Ok(last.map(|key| std::array::from_fn(|position| key.get(position).copied().unwrap_or(0))))
}
