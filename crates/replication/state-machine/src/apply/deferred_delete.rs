//! Deferred deletion of values. A destroyed or used-up value "lingers" until all earlier outcomes have left
//! the retry window, so that a lost response can be sent again.
//!
//! One row lists the values of a Raft entry. They no longer change, so the row also stores each value's term
//! in the state digest, and deleting a value needs no read. Before state machine version 7, each value has
//! its own row.

use super::{machine::Machine, state_machine_versions::FETCH};
use crate::{
    model::{SecretId, Version},
    state::{DeferredDelete, Direction, KeyRange, Rows, Table, keys},
};
use std::{io, mem, ops::ControlFlow};

/// Values deleted per Raft entry. A row that was started is finished, so a few more may go.
const REMOVED_PER_ENTRY: usize = 4096;
/// Bytes deleted per Raft entry (at least one value), for values that must be read to be deleted.
const REMOVED_BYTES_PER_ENTRY: u64 = 16 * 1024 * 1024;
/// Maximum number of values listed in one row.
const VALUES_PER_ROW: usize = 1024;

/// Schedules the deletion of a value that no version refers to any more.
pub(super) fn schedule_deletion(
    machine: &mut Machine<'_, '_>,
    secret: SecretId,
    version: Version,
) -> io::Result<()> {
    if machine.meta.rules_version >= FETCH {
        let term = machine
            .rows
            .term(Table::Value, &keys::version_key(secret, version))?;
        let term = term.ok_or_else(|| {
            machine
                .rows
                .corruption_error(Table::Value, "the value of a version is missing")
        })?;
        machine.deferred_deletes.push(DeferredDelete {
            secret,
            version,
            term,
        });
    } else {
        let value = machine.value(secret, version)?;
        let key = keys::deferred_delete_key(machine.position.index, secret, version);
        let size_bytes = value.sealed.ciphertext.len() as u64;
        machine.rows.put_new(Table::Lingering, &key, &size_bytes);
        machine.rows.deferred_deletes().has_single = true;
    }
    machine.meta.window.lingering += 1;
    Ok(())
}

/// Writes the rows for the deletions that this Raft entry scheduled.
pub(super) fn write_scheduled(machine: &mut Machine<'_, '_>) {
    let values = mem::take(&mut machine.deferred_deletes);
    for (number, values) in (0..).zip(values.chunks(VALUES_PER_ROW)) {
        let key = keys::deferred_delete_group_key(machine.position.index, number);
        machine.rows.put_new(Table::LingeringValues, &key, &values);
        machine.rows.deferred_deletes().rows.push_back(key);
    }
}

/// Deletes the values that no outcome in the retry window needs.
pub(super) fn remove_due(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    if machine.meta.window.lingering == 0 {
        return Ok(());
    }
    // Values with their own rows are older, so they go first.
    let is_any_left = machine.rows.deferred_deletes().has_single && remove_due_singles(machine)?;
    if is_any_left {
        Ok(())
    } else {
        remove_due_groups(machine)
    }
}

fn remove_due_groups(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    let floor_index = machine.meta.window.floor_index;
    let mut removed_count = 0;
    while removed_count < REMOVED_PER_ENTRY {
        let rows = &mut machine.rows.deferred_deletes().rows;
        let is_due = |key: &Vec<u8>| keys::index_at_start(key).is_some_and(|index| index <= floor_index);
        if !rows.front().is_some_and(is_due) {
            break;
        }
        let Some(key) = rows.pop_front() else { break };
        record_removal(machine, &key);
        let row = machine.rows.take(Table::LingeringValues, key)?;
        let values: Vec<DeferredDelete> = machine.rows.decode(Table::LingeringValues, &row)?;
        removed_count += values.len();
        for value in values {
            let key = keys::version_key(value.secret, value.version);
            machine.rows.delete_known(Table::Value, key, value.term);
        }
    }
    machine.meta.window.lingering -= removed_count as u64;
    Ok(())
}

/// Deletes due values that have their own rows. Returns whether more are due.
fn remove_due_singles(machine: &mut Machine<'_, '_>) -> io::Result<bool> {
    let window = machine.meta.window;
    let range = KeyRange {
        start: window.lingering_from.to_be_bytes().to_vec(),
        end: Some((window.floor_index + 1).to_be_bytes().to_vec()),
    };
    let mut is_any_left = false;
    let mut removed_keys: Vec<Vec<u8>> = Vec::new();
    let mut removed_bytes: u64 = 0;
    machine
        .rows
        .scan(Table::Lingering, &range, Direction::Ascending, |key, row| {
            let size_bytes: u64 = machine.rows.decode(Table::Lingering, row)?;
            let is_enough =
                removed_keys.len() >= REMOVED_PER_ENTRY || removed_bytes >= REMOVED_BYTES_PER_ENTRY;
            if is_enough {
                is_any_left = true;
                return Ok(ControlFlow::Break(()));
            }
            removed_bytes += size_bytes;
            removed_keys.push(key.to_vec());
            Ok(ControlFlow::Continue(()))
        })?;
    machine.meta.window.lingering -= removed_keys.len() as u64;
    for key in &removed_keys {
        // The rest of the key, after the log index, is the value's key.
        machine.rows.delete(Table::Value, &key[8..]);
        machine.rows.delete(Table::Lingering, key);
        record_removal(machine, key);
    }
    Ok(is_any_left)
}

fn record_removal(machine: &mut Machine<'_, '_>, key: &[u8]) {
    let window = &mut machine.meta.window;
    window.lingering_from = keys::index_at_start(key).unwrap_or(window.lingering_from);
}
