//! The part of an audit log query that reads legacy entries, which are RocksDB rows.
//!
//! Three indexes list the audit entries of a name key, of a lease and of an identity. Two more list the Raft
//! entries that have audit entries of a principal, and of an action and outcome. A query intersects them with a
//! leapfrog join.

use super::{
    AuditFilter, identity_index,
    name_key_cursor::NameKeyCursor,
    query::{PageBuilder, first_key_of_entry},
};
use crate::{
    model::{AuditKey, AuditRecord, LeaseId},
    state::{Cursor, Direction, KeyRange, Rows, StateView, Table, keys},
};
use std::io;

/// Adds the matching legacy entries to the page, starting at `from`. Returns where the next page starts, or
/// `None` if no legacy entry is left.
pub(super) fn fill_page(
    view: &StateView,
    filter: &AuditFilter,
    from: Option<AuditKey>,
    direction: Direction,
    page: &mut PageBuilder,
) -> io::Result<Option<AuditKey>> {
    let Some((first, last)) = bounds(view, filter)? else {
        return Ok(None);
    };
    let mut orders = index_cursors(view, filter, direction)?;
    let mut target = match direction {
        Direction::Ascending => from.map_or(first, |from| from.max(first)),
        Direction::Descending => from.map_or(last, |from| from.min(last)),
    };
    let mut name_key_cursor = filter
        .place
        .map(|name_key| NameKeyCursor::of(view, name_key))
        .transpose()?;
    while let Some(index) = next_entry(&mut orders, target.index, page)? {
        if index != target.index {
            target = first_key_of_entry(index, direction);
        }
        if page.is_over_budget() {
            return Ok(Some(target));
        }
        // Scan this Raft entry's audit entries: those of the identities, the name key or the lease, or all.
        let mut entry_cursor = match &mut name_key_cursor {
            _ if !filter.identities.is_empty() => {
                let keys = identity_index::audit_keys(view, &orders[0].prefixes_at(index), index)?;
                EntryCursor::listed(keys, target, direction)
            }
            Some(name_key_cursor) => EntryCursor::Named {
                records: name_key_cursor,
                next: Some(target),
                direction,
            },
            None => EntryCursor::rows(view, filter.lease, target, direction),
        };
        while let Some((key, record)) = entry_cursor.next(view)? {
            if key < first || key > last {
                return Ok(None);
            }
            page.count_reads(1);
            if page.is_over_budget() {
                return Ok(Some(key));
            }
            let record = match record {
                Some(record) => record,
                None => view.get(Table::Audit, &key.to_key())?.ok_or_else(|| {
                    view.corruption_error(Table::Audit, "an index refers to a missing audit entry")
                })?,
            };
            if filter.matches(&record) && !page.try_push(key, record) {
                return Ok(Some(key));
            }
        }
        let next_index = match direction {
            Direction::Ascending => index.checked_add(1),
            Direction::Descending => index.checked_sub(1),
        };
        match next_index {
            Some(next_index) => target = first_key_of_entry(next_index, direction),
            None => break,
        }
    }
    Ok(None)
}

/// A cursor over the audit entries of one Raft entry.
enum EntryCursor<'r, 'v> {
    /// The audit entries of one name key.
    Named {
        records: &'r mut NameKeyCursor<'v>,
        /// The key to seek next.
        next: Option<AuditKey>,
        direction: Direction,
    },
    /// The audit entries with these keys, the next one last.
    Listed(Vec<AuditKey>),
    Rows {
        table: Table,
        prefix_bytes: usize,
        cursor: Cursor<'v>,
        /// The key to seek first; `None` after that seek.
        from: Option<Vec<u8>>,
    },
}

impl<'v> EntryCursor<'_, 'v> {
    /// Visits the sorted `keys`, starting at `from`.
    fn listed(mut keys: Vec<AuditKey>, from: AuditKey, direction: Direction) -> Self {
        match direction {
            Direction::Ascending => {
                keys.retain(|key| *key >= from);
                keys.reverse();
            }
            Direction::Descending => keys.retain(|key| *key <= from),
        }
        Self::Listed(keys)
    }

    /// Starts at `from`, and visits only the audit entries of `lease` if it is given.
    fn rows(view: &'v StateView, lease: Option<LeaseId>, from: AuditKey, direction: Direction) -> Self {
        let (table, prefix) = match lease {
            Some(lease) => (Table::AuditByLease, keys::audit_lease_prefix(lease)),
            None => (Table::Audit, Vec::new()),
        };
        let entry_prefix = [&prefix[..], &from.index.to_be_bytes()].concat();
        Self::Rows {
            table,
            prefix_bytes: prefix.len(),
            cursor: view.cursor(table, &KeyRange::prefix(&entry_prefix), direction),
            from: Some([&prefix[..], &from.to_key()].concat()),
        }
    }

    /// The next audit entry's key, and the entry itself if the scanned table holds it.
    fn next(&mut self, view: &StateView) -> io::Result<Option<(AuditKey, Option<AuditRecord>)>> {
        let (table, prefix_bytes, cursor, from) = match self {
            Self::Listed(keys) => return Ok(keys.pop().map(|key| (key, None))),
            Self::Named {
                records,
                next,
                direction,
            } => {
                let Some(from) = next.take() else {
                    return Ok(None);
                };
                let audit_key = records.seek(from, *direction)?;
                let audit_key = audit_key.filter(|key| key.index == from.index);
                // Stop at the boundary of the Raft entry; the caller visits the next one.
                let next_key = audit_key.and_then(|key| neighbour(key, *direction));
                *next = next_key.filter(|key| key.index == from.index);
                return Ok(audit_key.map(|key| (key, None)));
            }
            Self::Rows {
                table,
                prefix_bytes,
                cursor,
                from,
            } => (*table, *prefix_bytes, cursor, from),
        };
        let pair = match from.take() {
            Some(from) => cursor.seek(&from)?,
            None => cursor.next()?,
        };
        let Some((key, row)) = pair else {
            return Ok(None);
        };
        let key = AuditKey::from_key(&key[prefix_bytes..])
            .ok_or_else(|| view.corruption_error(table, "a key is malformed"))?;
        let record = match table {
            Table::Audit => Some(view.decode(Table::Audit, row)?),
            _ => None,
        };
        Ok(Some((key, record)))
    }
}

/// Leapfrog join: the first Raft entry at or beyond `target` that all indexes list. If the page's
/// budget runs out, returns the position reached so far.
fn next_entry(
    orders: &mut [IndexCursor<'_>],
    mut target: u64,
    page: &mut PageBuilder,
) -> io::Result<Option<u64>> {
    let cursor_count = orders.len();
    let mut match_count = 0;
    loop {
        for order in &mut *orders {
            page.count_reads(1);
            let Some(index) = order.seek(target)? else {
                return Ok(None);
            };
            match_count = if index == target { match_count + 1 } else { 1 };
            target = index;
            if match_count >= cursor_count || page.is_over_budget() {
                return Ok(Some(target));
            }
        }
    }
}

/// The sorted Raft entries that match one condition of the filter.
struct IndexCursor<'v> {
    view: &'v StateView,
    direction: Direction,
    /// One stream, or several that are merged (one per action and outcome).
    streams: Vec<IndexStream<'v>>,
}

struct IndexStream<'v> {
    keys: IndexKeys<'v>,
    /// The current Raft entry: `None` before the first seek, `Some(None)` at the end.
    head: Option<Option<u64>>,
}

/// A cursor over index keys that refer to Raft entries.
enum IndexKeys<'v> {
    OfPlace(NameKeyCursor<'v>),
    Rows {
        table: Table,
        prefix: Vec<u8>,
        cursor: Cursor<'v>,
    },
}

impl<'v> IndexCursor<'v> {
    fn new(view: &'v StateView, direction: Direction, keys: Vec<IndexKeys<'v>>) -> Self {
        let keys = keys.into_iter();
        Self {
            view,
            direction,
            streams: keys.map(|keys| IndexStream { keys, head: None }).collect(),
        }
    }

    fn of_rows(view: &'v StateView, direction: Direction, table: Table, prefixes: Vec<Vec<u8>>) -> Self {
        let keys = prefixes.into_iter().map(|prefix| IndexKeys::Rows {
            table,
            cursor: view.cursor(table, &KeyRange::prefix(&prefix), direction),
            prefix,
        });
        Self::new(view, direction, keys.collect())
    }

    /// The key prefixes of the streams that are at this Raft entry.
    fn prefixes_at(&self, index: u64) -> Vec<&[u8]> {
        let streams = self.streams.iter();
        let streams = streams.filter(|stream| stream.head == Some(Some(index)));
        let prefixes = streams.filter_map(|stream| match &stream.keys {
            IndexKeys::Rows { prefix, .. } => Some(prefix.as_slice()),
            IndexKeys::OfPlace(_) => None,
        });
        prefixes.collect()
    }

    /// The first entry at or beyond `target`.
    fn seek(&mut self, target: u64) -> io::Result<Option<u64>> {
        let direction = self.direction;
        let mut nearest = None;
        for stream in &mut self.streams {
            stream.advance(self.view, target, direction)?;
            if let Some(Some(head)) = stream.head {
                nearest = Some(match (nearest, direction) {
                    (None, _) => head,
                    (Some(nearest), Direction::Ascending) => head.min(nearest),
                    (Some(nearest), Direction::Descending) => head.max(nearest),
                });
            }
        }
        Ok(nearest)
    }
}

impl IndexStream<'_> {
    fn advance(&mut self, view: &StateView, target: u64, direction: Direction) -> io::Result<()> {
        let has_reached_target = |head: u64| match direction {
            Direction::Ascending => head >= target,
            Direction::Descending => head <= target,
        };
        let new_head = match self.head {
            Some(None) => return Ok(()),
            Some(Some(head)) if has_reached_target(head) => return Ok(()),
            // The next key usually matches, and is cheaper than a seek.
            Some(Some(_)) => match self.keys.next(view)? {
                Some(next) if has_reached_target(next) => Some(next),
                _ => self.keys.seek_entry(view, target, direction)?,
            },
            None => self.keys.seek_entry(view, target, direction)?,
        };
        self.head = Some(new_head);
        Ok(())
    }
}

impl IndexKeys<'_> {
    /// The Raft entry of the next key, if stepping is cheaper than seeking.
    fn next(&mut self, view: &StateView) -> io::Result<Option<u64>> {
        match self {
            Self::OfPlace(_) => Ok(None),
            Self::Rows {
                table,
                prefix,
                cursor,
            } => entry_of(view, *table, prefix, cursor.next()?),
        }
    }

    /// The first entry at or beyond `target`.
    fn seek_entry(&mut self, view: &StateView, target: u64, direction: Direction) -> io::Result<Option<u64>> {
        let target = first_key_of_entry(target, direction);
        let (table, prefix, cursor) = match self {
            Self::OfPlace(records) => return Ok(records.seek(target, direction)?.map(|key| key.index)),
            Self::Rows {
                table,
                prefix,
                cursor,
            } => (*table, prefix, cursor),
        };
        let key = [&prefix[..], &target.to_key()].concat();
        // A key with only a log index sorts before the keys of that entry's audit entries.
        let key = match direction {
            Direction::Ascending => &key[..prefix.len() + 8],
            Direction::Descending => &key[..],
        };
        entry_of(view, table, prefix, cursor.seek(key)?)
    }
}

fn entry_of(
    view: &StateView,
    table: Table,
    prefix: &[u8],
    pair: Option<(&[u8], &[u8])>,
) -> io::Result<Option<u64>> {
    let Some((key, _)) = pair else {
        return Ok(None);
    };
    let entry = keys::index_at_start(&key[prefix.len()..]);
    entry
        .map(Some)
        .ok_or_else(|| view.corruption_error(table, "a key is malformed"))
}

/// One cursor per condition of the filter. That of the identities, if any, is the first.
fn index_cursors<'v>(
    view: &'v StateView,
    filter: &AuditFilter,
    direction: Direction,
) -> io::Result<Vec<IndexCursor<'v>>> {
    let mut orders = Vec::new();
    let row_cursor = |table, prefixes| IndexCursor::of_rows(view, direction, table, prefixes);
    if !filter.identities.is_empty() {
        let prefixes = identity_index::prefixes(&filter.identities);
        orders.push(row_cursor(Table::AuditByIdentity, prefixes));
    }
    if let Some(name_key) = filter.place {
        let keys = IndexKeys::OfPlace(NameKeyCursor::of(view, name_key)?);
        orders.push(IndexCursor::new(view, direction, vec![keys]));
    }
    if let Some(lease) = filter.lease {
        orders.push(row_cursor(
            Table::AuditByLease,
            vec![keys::audit_lease_prefix(lease)],
        ));
    }
    if let Some(principal) = filter.principal {
        let prefix = keys::audit_principal_prefix(principal);
        orders.push(row_cursor(Table::AuditByPrincipal, vec![prefix]));
    }
    if filter.restricts_kind() {
        let prefixes = filter
            .kinds()
            .map(|(action, outcome)| keys::audit_kind_prefix(action, outcome))
            .collect();
        orders.push(row_cursor(Table::AuditByKind, prefixes));
    }
    if orders.is_empty() {
        orders.push(row_cursor(Table::Audit, vec![Vec::new()]));
    }
    Ok(orders)
}

/// The first and last key in the filter's time range, or `None` if it is empty.
fn bounds(view: &StateView, filter: &AuditFilter) -> io::Result<Option<(AuditKey, AuditKey)>> {
    let range = view.meta().audit.remaining_range();
    let Some(oldest) = first_key(view, view.cursor(Table::Audit, &range, Direction::Ascending))? else {
        return Ok(None);
    };
    let Some(newest) = first_key(view, view.cursor(Table::Audit, &range, Direction::Descending))? else {
        return Ok(None);
    };
    let first = match filter.since_ms {
        Some(since_ms) => match first_at(view, (oldest, newest), since_ms)? {
            Some(first) => first,
            None => return Ok(None),
        },
        None => oldest,
    };
    let last = match filter.until_ms {
        Some(until_ms) => match first_at(view, (oldest, newest), until_ms)? {
            Some(after) if after == oldest => return Ok(None),
            Some(after) => match neighbour(after, Direction::Descending) {
                Some(last) => last,
                None => return Ok(None),
            },
            None => newest,
        },
        None => newest,
    };
    Ok((first <= last).then_some((first, last)))
}

/// The first audit entry at or after a time, by binary search over the log index.
fn first_at(
    view: &StateView,
    (oldest, newest): (AuditKey, AuditKey),
    time_ms: u64,
) -> io::Result<Option<AuditKey>> {
    let mut cursor = view.cursor(Table::Audit, &KeyRange::default(), Direction::Ascending);
    let mut seek_entry = |index: u64| -> io::Result<Option<(AuditKey, u64)>> {
        match cursor.seek(&index.to_be_bytes())? {
            Some((key, row)) => {
                let record: AuditRecord = view.decode(Table::Audit, row)?;
                let key = AuditKey::from_key(key)
                    .ok_or_else(|| view.corruption_error(Table::Audit, "a key is malformed"))?;
                Ok(Some((key, record.time_ms)))
            }
            None => Ok(None),
        }
    };
    // The audit entries of one Raft entry share a time. Invariant: those before `low` are earlier than
    // `time_ms`, and the first at or after `high`, if any, is not.
    let (mut low, mut high) = (oldest.index, newest.index + 1);
    while low < high {
        let middle = low + (high - low) / 2;
        match seek_entry(middle)? {
            Some((_, entry_ms)) if entry_ms < time_ms => low = middle + 1,
            _ => high = middle,
        }
    }
    Ok(seek_entry(low)?.map(|(key, _)| key.max(oldest)))
}

fn first_key(view: &StateView, mut cursor: Cursor<'_>) -> io::Result<Option<AuditKey>> {
    match cursor.next()? {
        Some((key, _)) => match AuditKey::from_key(key) {
            Some(key) => Ok(Some(key)),
            None => Err(view.corruption_error(Table::Audit, "a key is malformed")),
        },
        None => Ok(None),
    }
}

/// The adjacent key, whether or not such an audit entry exists.
fn neighbour(key: AuditKey, direction: Direction) -> Option<AuditKey> {
    let AuditKey {
        index,
        position,
        step,
    } = key;
    match direction {
        Direction::Ascending => match (step.checked_add(1), position.checked_add(1)) {
            (Some(step), _) => Some(AuditKey {
                index,
                position,
                step,
            }),
            (None, Some(position)) => Some(AuditKey {
                index,
                position,
                step: 0,
            }),
            (None, None) => Some(AuditKey {
                index: index.checked_add(1)?,
                position: 0,
                step: 0,
            }),
        },
        Direction::Descending => match (step.checked_sub(1), position.checked_sub(1)) {
            (Some(step), _) => Some(AuditKey {
                index,
                position,
                step,
            }),
            (None, Some(position)) => Some(AuditKey {
                index,
                position,
                step: u16::MAX,
            }),
            (None, None) => Some(AuditKey {
                index: index.checked_sub(1)?,
                position: u32::MAX,
                step: u16::MAX,
            }),
        },
    }
}
