//! Expires leases, and deletes ended leases together with their descendants.
//!
//! An ended lease keeps its row and content until all outcomes up to its end have left the retry window.
//! Until then a lost response can be sent again; afterwards a duplicate of its grant is too late to recreate
//! it. Two indexes tell what is due: one by expiry time, one by the Raft entry that ended the lease. When a
//! lease is deleted, its children are marked as ended by that same entry. They have been invalid since then,
//! so no later outcome refers to them.

use super::{machine::Machine, maintenance_limits::MaintenanceLimits};
use crate::{
    model::{LeaseId, LeaseRecord, LeaseState},
    state::{Direction, KeyRange, LEASES_KEY, LeaseMeta, Rows, Table, keys},
};
use std::{io, ops::ControlFlow};

/// Ends expired leases, and deletes ended leases that no outcome in the retry window needs.
pub(super) fn expire(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    let portion = MaintenanceLimits::for_version(machine.meta.rules_version).leases;
    let limit = portion.saturating_add(machine.grant_count.saturating_mul(2));
    end_expired(machine, limit)?;
    remove_ended(machine, limit)
}

/// Moves a valid lease to the ended or released `state`, regardless of its expiry. Its handle is free
/// immediately.
pub(super) fn end_lease(
    machine: &mut Machine<'_, '_>,
    lease: LeaseId,
    record: &mut LeaseRecord,
    state: LeaseState,
) -> io::Result<()> {
    let (LeaseState::Ended { at_index } | LeaseState::Released { at_index }) = state else {
        return Ok(());
    };
    if let Some(ends_ms) = record.ends_ms {
        let due_key = keys::due_lease_key(ends_ms, lease);
        machine.rows.delete(Table::LeaseEnd, &due_key);
    }
    let handle_key = keys::lease_handle_key(record.store, record.handle);
    machine.rows.delete(Table::LeaseByHandle, &handle_key);
    record.state = state;
    machine.rows.put(Table::Lease, &lease.0, record);
    let ended_key = keys::due_lease_key(at_index, lease);
    machine.rows.put(Table::EndedLease, &ended_key, &None::<LeaseId>);
    update_lease_meta(machine, |due| {
        due.first_ended_index = due.first_ended_index.min(at_index);
    })
}

/// Schedules the expiry of a valid lease.
pub(super) fn schedule_expiry(machine: &mut Machine<'_, '_>, lease: LeaseId, ends_ms: u64) -> io::Result<()> {
    machine
        .rows
        .put_key(Table::LeaseEnd, &keys::due_lease_key(ends_ms, lease));
    update_lease_meta(machine, |due| due.first_end_ms = due.first_end_ms.min(ends_ms))
}

fn end_expired(machine: &mut Machine<'_, '_>, limit: usize) -> io::Result<()> {
    let (now_ms, end_index) = (machine.now_ms(), machine.position.index);
    let from_ms = load_lease_meta(machine)?.first_end_ms;
    if from_ms > now_ms {
        return Ok(());
    }
    let (expired_leases, next_ms) = first_due(machine, Table::LeaseEnd, from_ms, now_ms, limit)?;
    update_lease_meta(machine, |due| due.first_end_ms = next_ms)?;
    for (_, lease) in expired_leases {
        let mut record = load_record(machine, lease)?;
        end_lease(
            machine,
            lease,
            &mut record,
            LeaseState::Ended { at_index: end_index },
        )?;
    }
    Ok(())
}

fn remove_ended(machine: &mut Machine<'_, '_>, limit: usize) -> io::Result<()> {
    let index = machine.position.index;
    let is_anything_remembered = machine.meta.window.outcomes > 0;
    let until_index = if is_anything_remembered {
        machine.remembered_from.min(index) - 1
    } else {
        index
    };
    let from_index = load_lease_meta(machine)?.first_ended_index;
    if from_index > until_index {
        return Ok(());
    }
    let (ended_leases, next_index) = first_due(machine, Table::EndedLease, from_index, until_index, limit)?;
    update_lease_meta(machine, |due| due.first_ended_index = next_index)?;
    let mut budget = limit;
    for (end_index, lease) in ended_leases {
        let record = load_record(machine, lease)?;
        let is_released = matches!(record.state, LeaseState::Released { .. });
        if record.has_below && !is_released && !end_children(machine, lease, end_index, &mut budget)? {
            // The next Raft entry continues with its children.
            update_lease_meta(machine, |due| {
                due.first_ended_index = due.first_ended_index.min(end_index);
            })?;
            continue;
        }
        machine
            .rows
            .delete(Table::EndedLease, &keys::due_lease_key(end_index, lease));
        machine.rows.delete(Table::LeaseContent, &lease.0);
        // The children of a released lease stay valid. They need its row to tell that they are orphans.
        if !(is_released && record.has_below && has_children(machine, lease, None)?) {
            machine.rows.delete(Table::Lease, &lease.0);
        }
        if let Some(parent) = record.parent {
            unlink_child(machine, parent, lease)?;
        }
    }
    Ok(())
}

/// Ends up to `budget` children of a lease that ended at `end_index`. Returns whether none remain.
fn end_children(
    machine: &mut Machine<'_, '_>,
    lease: LeaseId,
    end_index: u64,
    budget: &mut usize,
) -> io::Result<bool> {
    let ended_key = keys::due_lease_key(end_index, lease);
    let after: Option<Option<LeaseId>> = machine.rows.get(Table::EndedLease, &ended_key)?;
    let after = after.flatten();
    let (children, has_more) = first_children(machine, lease, after, *budget)?;
    *budget -= children.len();
    for &lease in &children {
        let mut record = load_record(machine, lease)?;
        if record.state == LeaseState::Living {
            end_lease(
                machine,
                lease,
                &mut record,
                LeaseState::Ended { at_index: end_index },
            )?;
        }
    }
    if has_more {
        let after = children.last().copied().or(after);
        machine.rows.put(Table::EndedLease, &ended_key, &after);
    }
    Ok(!has_more)
}

/// Unlinks a deleted lease from `parent`. Deletes the row of a released parent once its last child is gone.
fn unlink_child(machine: &mut Machine<'_, '_>, parent: LeaseId, lease: LeaseId) -> io::Result<()> {
    let below_key = keys::lease_child_key(parent, lease);
    machine.rows.delete(Table::LeaseBelow, &below_key);
    let record: Option<LeaseRecord> = machine.rows.get(Table::Lease, &parent.0)?;
    let is_released = record.is_some_and(|record| matches!(record.state, LeaseState::Released { .. }));
    if is_released
        && !machine.rows.contains(Table::LeaseContent, &parent.0)?
        && !has_children(machine, parent, Some(lease))?
    {
        machine.rows.delete(Table::Lease, &parent.0);
    }
    Ok(())
}

/// Whether a lease has children. Children are deleted in key order, so searching after `last_deleted` first
/// skips RocksDB's tombstones.
fn has_children(
    machine: &Machine<'_, '_>,
    lease: LeaseId,
    last_deleted: Option<LeaseId>,
) -> io::Result<bool> {
    let is_any = |after| Ok::<_, io::Error>(!first_children(machine, lease, after, 1)?.0.is_empty());
    Ok(last_deleted.is_some() && is_any(last_deleted)? || is_any(None)?)
}

/// Up to `limit` children of a lease that follow `after`, and whether there are more.
fn first_children(
    machine: &Machine<'_, '_>,
    lease: LeaseId,
    after: Option<LeaseId>,
    limit: usize,
) -> io::Result<(Vec<LeaseId>, bool)> {
    let mut range = KeyRange::prefix(&lease.0);
    if let Some(after) = after {
        range.start = [&keys::lease_child_key(lease, after)[..], &[0]].concat();
    }
    let (mut children, mut has_more) = (Vec::new(), false);
    machine
        .rows
        .scan(Table::LeaseBelow, &range, Direction::Ascending, |key, _| {
            if children.len() == limit {
                has_more = true;
                return Ok(ControlFlow::Break(()));
            }
            let child = keys::lease_of_child_key(key);
            children.push(child.ok_or_else(|| {
                machine
                    .rows
                    .corruption_error(Table::LeaseBelow, "a key is malformed")
            })?);
            Ok(ControlFlow::Continue(()))
        })?;
    Ok((children, has_more))
}

/// Up to `limit` leases of an index whose keys are in `from..=until`, and the key of the next one.
fn first_due(
    machine: &Machine<'_, '_>,
    table: Table,
    from: u64,
    until: u64,
    limit: usize,
) -> io::Result<(Vec<(u64, LeaseId)>, u64)> {
    let (mut due_leases, mut next) = (Vec::new(), u64::MAX);
    machine.rows.scan(
        table,
        &KeyRange::from(from.to_be_bytes().to_vec()),
        Direction::Ascending,
        |key, _| {
            let (due, lease) = keys::due_lease_of_key(key)
                .ok_or_else(|| machine.rows.corruption_error(table, "a key is malformed"))?;
            if due > until || due_leases.len() >= limit {
                next = due;
                return Ok(ControlFlow::Break(()));
            }
            due_leases.push((due, lease));
            Ok(ControlFlow::Continue(()))
        },
    )?;
    Ok((due_leases, next))
}

fn load_record(machine: &Machine<'_, '_>, lease: LeaseId) -> io::Result<LeaseRecord> {
    let missing = || {
        machine
            .rows
            .corruption_error(Table::Lease, "an index refers to a missing lease")
    };
    machine.rows.get(Table::Lease, &lease.0)?.ok_or_else(missing)
}

fn load_lease_meta(machine: &Machine<'_, '_>) -> io::Result<LeaseMeta> {
    let due: Option<LeaseMeta> = machine.rows.get(Table::Meta, LEASES_KEY)?;
    Ok(due.unwrap_or_default())
}

fn update_lease_meta(machine: &mut Machine<'_, '_>, change: impl FnOnce(&mut LeaseMeta)) -> io::Result<()> {
    let before = load_lease_meta(machine)?;
    let mut after = before;
    change(&mut after);
    if after != before {
        machine.rows.put(Table::Meta, LEASES_KEY, &after);
    }
    Ok(())
}
