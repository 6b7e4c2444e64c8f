//! Reads the index of legacy audit entries by name key.
//!
//! Before state machine version 8, each audit entry has an index row. From version 8, the latest entries are
//! listed in the name key's row, which each entry rewrites anyway. Once there are eight, they move to one
//! index row, keyed by the last of them.

use crate::{
    model::{AuditKey, NameKey},
    state::{Cursor, Direction, KeyRange, NameKeyRow, Rows, StateView, Table, keys},
};
use std::io;

/// A seekable cursor over the audit entries of one name key.
pub(super) struct NameKeyCursor<'v> {
    view: &'v StateView,
    prefix: Vec<u8>,
    forwards: Cursor<'v>,
    backwards: Cursor<'v>,
    /// The latest entries, which are not in an index row yet.
    last: Vec<AuditKey>,
}

impl<'v> NameKeyCursor<'v> {
    pub(super) fn of(view: &'v StateView, name_key: NameKey) -> io::Result<Self> {
        let prefix = keys::audit_name_key_prefix(&name_key);
        let cursor = |direction| view.cursor(Table::AuditByPlace, &KeyRange::prefix(&prefix), direction);
        Ok(Self {
            view,
            forwards: cursor(Direction::Ascending),
            backwards: cursor(Direction::Descending),
            last: read_all(view, Table::Place, NameKeyRow::load(view, name_key)?.audit_keys())?,
            prefix,
        })
    }

    /// The first audit entry at or beyond `target`.
    pub(super) fn seek(&mut self, target: AuditKey, direction: Direction) -> io::Result<Option<AuditKey>> {
        let is_beyond = |key: &AuditKey| match direction {
            Direction::Ascending => *key >= target,
            Direction::Descending => *key <= target,
        };
        let nearest = |keys: &[AuditKey]| match direction {
            Direction::Ascending => keys.iter().copied().find(is_beyond),
            Direction::Descending => keys.iter().rev().copied().find(is_beyond),
        };
        let row_key = [&self.prefix[..], &target.to_key()].concat();
        let together = match self.forwards.seek(&row_key)? {
            Some((key, row)) => listed_keys(self.view, &key[self.prefix.len()..], row)?,
            None => Vec::new(),
        };
        Ok(match direction {
            Direction::Ascending => nearest(&together).or_else(|| nearest(&self.last)),
            Direction::Descending => match nearest(&self.last).or_else(|| nearest(&together)) {
                None => match self.backwards.seek(&row_key)? {
                    Some((key, _)) => Some(read(self.view, Table::AuditByPlace, &key[self.prefix.len()..])?),
                    None => None,
                },
                nearest_key => nearest_key,
            },
        })
    }
}

/// The audit entries that an index row lists.
fn listed_keys(view: &StateView, key: &[u8], row: &[u8]) -> io::Result<Vec<AuditKey>> {
    let key_bytes = if row.is_empty() { key } else { row };
    read_all(view, Table::AuditByPlace, key_bytes)
}

fn read_all(view: &StateView, table: Table, keys: &[u8]) -> io::Result<Vec<AuditKey>> {
    let keys = keys.chunks(AuditKey::BYTES);
    keys.map(|key| read(view, table, key)).collect()
}

fn read(view: &StateView, table: Table, key: &[u8]) -> io::Result<AuditKey> {
    AuditKey::from_key(key).ok_or_else(|| view.corruption_error(table, "an audit entry's key is malformed"))
}
