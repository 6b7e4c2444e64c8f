//! Removes the leases that do not survive a restore or a recovery. Leases with limited uses never survive,
//! because it is unknown how many uses were spent after the restored state. The caller selects among the
//! others.

use crate::{
    model::{LeaseId, LeaseRecord, LeaseState},
    state::{Direction, KeyRange, Rows, Table, Transaction, all_ancestors, keys},
};
use std::{io, ops::ControlFlow};

/// Rows per write.
const BATCH_ROWS: usize = 4096;

/// Whether a lease survives: `selects` must accept it and all its ancestors.
pub(crate) fn survives(
    rows: &impl Rows,
    record: &LeaseRecord,
    selects: &dyn Fn(&LeaseRecord) -> bool,
) -> io::Result<bool> {
    let is_eligible = |record: &LeaseRecord| qualifies(record, selects);
    Ok(is_eligible(record) && all_ancestors(rows, record, is_eligible)?)
}

/// Processes one batch of `table` after the key `after`. In [`Table::Lease`] the survivors stay; any other
/// table is emptied. Returns the batch's last key and its number of survivors.
pub(crate) fn remove_unselected(
    rows: &mut Transaction<'_>,
    table: Table,
    after: Option<&[u8]>,
    selects: &dyn Fn(&LeaseRecord) -> bool,
) -> io::Result<(Option<Vec<u8>>, u64)> {
    let start = after.map_or_else(Vec::new, |after| [after, &[0]].concat());
    let mut row_keys: Vec<Vec<u8>> = Vec::new();
    rows.scan(table, &KeyRange::from(start), Direction::Ascending, |key, _| {
        row_keys.push(key.to_vec());
        Ok(if row_keys.len() < BATCH_ROWS {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    })?;
    let last = row_keys.last().cloned();
    let mut survivors = 0;
    for key in row_keys {
        if table != Table::Lease {
            rows.delete(table, &key);
        } else if let Ok(lease) = key.as_slice().try_into() {
            survivors += u64::from(keep_or_remove(rows, LeaseId(lease), selects)?);
        }
    }
    Ok((last, survivors))
}

/// Removes a lease unless it survives, and returns whether it does.
fn keep_or_remove(
    rows: &mut Transaction<'_>,
    lease: LeaseId,
    selects: &dyn Fn(&LeaseRecord) -> bool,
) -> io::Result<bool> {
    let Some(record) = rows.get::<LeaseRecord>(Table::Lease, &lease.0)? else {
        return Ok(false);
    };
    if survives(&*rows, &record, selects)? {
        return Ok(true);
    }
    rows.delete(Table::LeaseContent, &lease.0);
    if record.state == LeaseState::Living {
        let handle_key = keys::lease_handle_key(record.store, record.handle);
        rows.delete(Table::LeaseByHandle, &handle_key);
    }
    if let Some(ends_ms) = record.ends_ms {
        rows.delete(Table::LeaseEnd, &keys::due_lease_key(ends_ms, lease));
    }
    if let Some(parent) = record.parent {
        rows.delete(Table::LeaseBelow, &keys::lease_child_key(parent, lease));
    }
    let is_released = matches!(record.state, LeaseState::Released { .. });
    if !(is_released && has_surviving_child(rows, lease, selects)?) {
        rows.delete(Table::Lease, &lease.0);
    }
    Ok(false)
}

fn qualifies(record: &LeaseRecord, selects: &dyn Fn(&LeaseRecord) -> bool) -> bool {
    record.state == LeaseState::Living && record.uses_left.is_none() && selects(record)
}

/// Whether a child of a released lease survives. It needs its parent's row to be recognised as an orphan.
fn has_surviving_child(
    rows: &Transaction<'_>,
    lease: LeaseId,
    selects: &dyn Fn(&LeaseRecord) -> bool,
) -> io::Result<bool> {
    let mut is_any = false;
    let range = KeyRange::prefix(&lease.0);
    rows.scan(Table::LeaseBelow, &range, Direction::Ascending, |key, _| {
        let child = keys::lease_of_child_key(key);
        let child = child.ok_or_else(|| rows.corruption_error(Table::LeaseBelow, "a key is malformed"))?;
        let record: Option<LeaseRecord> = rows.get(Table::Lease, &child.0)?;
        is_any = record.is_some_and(|record| qualifies(&record, selects));
        Ok(if is_any {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    Ok(is_any)
}
