//! Applies a get without reading a row, on a node that sends no response. Its audit entry and its
//! [`SmallOutcome`] need only the secret and the version, which the cache of active versions has. This module
//! also fills that cache.
//!
//! Invariant: the state is the same as if the command had been executed in full. Whatever is not cached or
//! would be rejected takes that path.

use super::{
    audit_target::AuditTarget,
    command,
    machine::Machine,
    small_outcome::{SingleRead, SmallOutcome},
    state_machine_versions::AUDIT_SEGMENTS,
};
use crate::{
    command::{Command, Operation, SecretRef, VersionRef},
    model::{NameKey, OutcomeKind},
    state::{Direction, KeyRange, NameKeyRow, Rows, Table},
};
use conclave_raft::identity::RaftId;
use std::{io, mem, ops::ControlFlow};

/// Rows of name keys that a Raft entry with a cache miss loads, until all were loaded once. A scan costs far
/// less per row than the lookups of a miss.
const PRELOADED_ROWS_PER_ENTRY: usize = if cfg!(test) { 2 } else { 256 };

/// Executes a command if it is a get that the cache can resolve and no proposer waits for. Otherwise changes
/// no state and returns `None`.
pub(super) fn execute(
    machine: &mut Machine<'_, '_>,
    position: u32,
    node: RaftId,
    command: &Command,
) -> io::Result<Option<SmallOutcome>> {
    let Some(SingleRead {
        step,
        secret_ref: SecretRef::At(name_key),
        version_ref: version_ref @ (VersionRef::Active | VersionRef::Number(_)),
    }) = SingleRead::of(machine, command).filter(|_| !machine.is_answered)
    else {
        return Ok(None);
    };
    let Some((secret, version)) = machine.rows.active_versions().latest(&name_key) else {
        preload(machine)?;
        return Ok(None);
    };
    let is_other_version = matches!(version_ref, VersionRef::Number(number) if number != version);
    let is_unchanged_poll = match step.operation {
        Operation::Disclose { unless_active_is, .. } => unless_active_is == Some(version),
        _ => false,
    };
    if is_other_version || is_unchanged_poll {
        return Ok(None);
    }
    let subject = AuditTarget {
        name_key: Some(name_key),
        secret: Some(secret),
        version: Some(version),
        attempts: 1,
        outcome: OutcomeKind::Done,
        is_recorded: true,
    };
    let is_done = command::execute_resolved_read(machine, position, node, command, step, &subject)?;
    Ok(is_done.then_some(SmallOutcome { secret, version }))
}

/// Caches the active versions of the secrets that a successful command wrote or read, while their rows are in
/// memory. The leader skips this, because it does not use the cache for gets.
pub(super) fn cache_targets(machine: &Machine<'_, '_>, command: &Command) -> io::Result<()> {
    debug_assert_eq!(machine.open_attempts, 0);
    if machine.is_answered || machine.meta.rules_version < AUDIT_SEGMENTS {
        return Ok(());
    }
    for step in &command.steps {
        let secret_ref = match &step.operation {
            Operation::Put(put) => SecretRef::At(put.place),
            Operation::Activate { at, .. } | Operation::Disclose { at, .. } | Operation::Fetch { at, .. } => {
                *at
            }
            _ => continue,
        };
        if let SecretRef::At(name_key) = secret_ref
            && let Some(id) = machine.secret_at(name_key)?
            && let Some(number) = machine.active_number(id)?
            && let Some(version) = machine.version(id, number)?
        {
            let cache = machine.rows.active_versions();
            cache.insert_latest(&name_key, id, (number, &version));
        }
    }
    Ok(())
}

/// Loads the next rows of name keys into the cache, at most once per Raft entry. It skips secrets whose
/// active version is not inline; their first read caches them.
fn preload(machine: &Machine<'_, '_>) -> io::Result<()> {
    let rows = &*machine.rows;
    let cache = rows.active_versions();
    let mut cursor = cache.preload_cursor();
    if cursor.is_done || rows.is_catching_up || cursor.last_index == Some(machine.position.index) {
        return Ok(());
    }
    let range = KeyRange::from(mem::take(&mut cursor.next_key));
    let (mut row_count, mut next_key) = (0, None);
    rows.scan(Table::Place, &range, Direction::Ascending, |key, row| {
        if row_count == PRELOADED_ROWS_PER_ENTRY {
            next_key = Some(key.to_vec());
            return Ok(ControlFlow::Break(()));
        }
        row_count += 1;
        let corrupt = |reason: &str| rows.corruption_error(Table::Place, reason);
        let name_key = NameKey::from_key(key.try_into().map_err(|_| corrupt("a key is malformed"))?);
        let row = NameKeyRow::decode(row).map_err(|error| corrupt(&error.to_string()))?;
        if let (Some(id), Some(inline)) = (row.record.secret, row.inline_secret(rows)?)
            && let Some(number) = inline.active
            && let Some(version) = inline.version(number)
        {
            cache.insert_latest(&name_key, id, (number, version));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    cursor.is_done = next_key.is_none();
    cursor.next_key = next_key.unwrap_or_default();
    cursor.last_index = Some(machine.position.index);
    Ok(())
}
