//! Records what each step changed, and prunes those records (rule 22). History never rejects a step.

use super::{
    audit_target::AuditTarget,
    machine::{Machine, StepError},
    state_machine_versions::CLUSTER_SETTINGS,
    unaudited,
};
use crate::{
    command::{Operation, Step, StepResult},
    model::{
        Action, HistoryLimits, HistoryRecord, HistoryTag, NameHmac, SecretChange, SecretChangeKind, Version,
    },
    state::{Direction, HISTORY_KEY, HistoryLane, HistoryMeta, HistoryPosition, Rows, Table, history_meta},
};
use std::{collections::BTreeSet, io, mem, ops::ControlFlow};

/// A Raft entry prunes this much of each lane, plus twice what it added.
const PRUNED_BYTES_PER_ENTRY: u64 = 32 * 1024;

/// The history of the current Raft entry, until it is written.
#[derive(Default)]
pub(super) struct PendingHistory {
    pub(super) records: Vec<HistoryRecord>,
    /// The versions whose state the current step has changed.
    pub(super) changed_versions: Vec<Version>,
}

/// A secret before a step that has history.
#[derive(Clone, Copy, Default)]
pub(super) struct SecretBefore {
    /// `None` if it did not exist.
    revision: Option<u64>,
    active: Option<Version>,
}

/// Reads what [`record`] compares with. `None` if the step has no history.
pub(super) fn before_step(
    machine: &mut Machine<'_, '_>,
    step: &Step,
    subject: &AuditTarget,
) -> io::Result<Option<SecretBefore>> {
    if !step.operation.changes_a_secret() || machine.meta.rules_version < CLUSTER_SETTINGS {
        return Ok(None);
    }
    machine.history.changed_versions.clear();
    Ok(Some(match subject.secret {
        Some(id) => SecretBefore {
            revision: machine.revision(id)?,
            active: machine.active_number(id)?,
        },
        None => SecretBefore::default(),
    }))
}

/// Records a step that succeeded, unless it changed nothing.
pub(super) fn record(
    machine: &mut Machine<'_, '_>,
    step: &Step,
    subject: &AuditTarget,
    before: SecretBefore,
    result: &StepResult,
) -> io::Result<()> {
    let (Some(stub), Some(name_key), Some(id)) = (unaudited::stub_of(step), subject.name_key, subject.secret)
    else {
        return Ok(());
    };
    let secret = if name_key.namespace == NameHmac::SYSTEM_NAMESPACE {
        // Only the API layer knows which of Conclave's own records are configuration.
        if stub.history.as_ref().is_none_or(|note| note.object.is_none()) {
            return Ok(());
        }
        None
    } else {
        let Some(kind) = change_kind(&step.operation, stub.action, result) else {
            return Ok(());
        };
        if machine.revision(id)? == before.revision {
            return Ok(());
        }
        Some(SecretChange {
            id,
            name_key,
            is_new: before.revision.is_none(),
            versions: match kind {
                SecretChangeKind::Versions(_) => mem::take(&mut machine.history.changed_versions),
                _ => Vec::from_iter(subject.version),
            },
            kind,
            active_before: before.active,
            active_after: machine.active_number(id)?,
        })
    };
    machine.history.records.push(HistoryRecord {
        commitment: stub.commitment,
        details: stub.sealed.clone(),
        note: stub.history.as_deref().cloned(),
        secret,
    });
    Ok(())
}

fn change_kind(operation: &Operation, action: Action, result: &StepResult) -> Option<SecretChangeKind> {
    Some(match operation {
        Operation::Create { .. } => SecretChangeKind::Create,
        Operation::Put(_) if matches!(result, StepResult::Version { stored: true, .. }) => {
            SecretChangeKind::Put
        }
        Operation::Put(_) | Operation::Activate { .. } => SecretChangeKind::Activate,
        Operation::ChangeVersions { change, .. } | Operation::ChangeKnownVersions { change, .. } => {
            SecretChangeKind::Versions(*change)
        }
        Operation::Delete {
            recoverable_ms: Some(_),
            ..
        } => SecretChangeKind::ScheduleDeletion,
        Operation::Delete { .. } => SecretChangeKind::Destroy,
        Operation::Restore { .. } => SecretChangeKind::Restore,
        Operation::Move { to, name, .. } => SecretChangeKind::Move {
            to: *to,
            name: name.clone(),
        },
        Operation::Configure {
            metadata: None,
            settings: None,
            ..
        } => return None,
        // With another action, it is part of a put, which has a record.
        _ if action == Action::Configure => SecretChangeKind::Configure,
        _ => return None,
    })
}

/// Notes when history begins, unless nothing has happened yet.
pub(super) fn begin(machine: &mut Machine<'_, '_>) {
    if machine.meta.audit.records > 0 {
        let meta = HistoryMeta {
            since_ms: Some(machine.now_ms()),
            ..HistoryMeta::default()
        };
        machine.rows.put(Table::Meta, HISTORY_KEY, &meta);
    }
}

/// Applies [`Operation::SetHistoryLimits`].
pub(super) fn set_limits(
    machine: &mut Machine<'_, '_>,
    keep_ms: Option<u64>,
    limit_bytes: Option<u64>,
) -> Result<StepResult, StepError> {
    let mut meta = history_meta(&*machine.rows)?;
    meta.limits = HistoryLimits {
        keep_ms: keep_ms.unwrap_or(meta.limits.keep_ms),
        limit_bytes: limit_bytes.unwrap_or(meta.limits.limit_bytes),
    };
    machine.rows.put(Table::Meta, HISTORY_KEY, &meta);
    Ok(StepResult::Done)
}

/// Writes the Raft entry's records, one row per lane, and prunes. `previous_ms` is the state time before the entry.
pub(super) fn end_entry(machine: &mut Machine<'_, '_>, previous_ms: u64) -> io::Result<()> {
    // Most entries only read. Of those, the first of each second prunes.
    let is_idle = machine.history.records.is_empty() && previous_ms / 1_000 == machine.now_ms() / 1_000;
    if is_idle || machine.meta.rules_version < CLUSTER_SETTINGS {
        return Ok(());
    }
    let stored_meta = history_meta(&*machine.rows)?;
    let mut meta = stored_meta;
    let mut secrets = mem::take(&mut machine.history.records);
    let configuration = secrets.extract_if(.., |record| record.secret.is_none()).collect();
    for (lane, records) in HistoryLane::ALL.into_iter().zip([secrets, configuration]) {
        let added_bytes = append(machine, &mut meta, lane, &records);
        prune(machine, &mut meta, lane, PRUNED_BYTES_PER_ENTRY + 2 * added_bytes)?;
    }
    if meta != stored_meta {
        machine.rows.put(Table::Meta, HISTORY_KEY, &meta);
    }
    Ok(())
}

/// Returns the size of the new row.
fn append(
    machine: &mut Machine<'_, '_>,
    meta: &mut HistoryMeta,
    lane: HistoryLane,
    records: &[HistoryRecord],
) -> u64 {
    if records.is_empty() {
        return 0;
    }
    let position = HistoryPosition {
        time_ms: machine.now_ms(),
        sequence: meta.next_sequence,
    };
    meta.next_sequence += 1;
    let bytes = machine
        .rows
        .put_new(Table::History, &lane.key(None, position), &records) as u64;
    for tag in tags(records) {
        machine
            .rows
            .put_key(Table::History, &lane.key(Some(tag), position));
    }
    let lane_meta = &mut meta.lanes[lane as usize];
    if lane_meta.bytes == 0 {
        lane_meta.first = position;
    }
    lane_meta.bytes += bytes;
    bytes
}

/// Deletes the oldest rows of a lane while they are too old or it is too large.
fn prune(
    machine: &mut Machine<'_, '_>,
    meta: &mut HistoryMeta,
    lane: HistoryLane,
    mut budget_bytes: u64,
) -> io::Result<()> {
    let (limits, lane_meta, now_ms) = (meta.limits, &mut meta.lanes[lane as usize], machine.now_ms());
    let is_old = |position: HistoryPosition| position.time_ms.saturating_add(limits.keep_ms) <= now_ms;
    if lane_meta.bytes == 0 || lane_meta.bytes <= limits.limit_bytes && !is_old(lane_meta.first) {
        return Ok(());
    }
    let (rows, mut pruned_keys) = (&*machine.rows, Vec::new());
    let range = lane.key_range(None, lane_meta.first, HistoryPosition::END);
    rows.scan(Table::History, &range, Direction::Ascending, |key, row| {
        let position = HistoryPosition::of_key(rows, key)?;
        lane_meta.first = position;
        if budget_bytes == 0 || lane_meta.bytes <= limits.limit_bytes && !is_old(position) {
            return Ok(ControlFlow::Break(()));
        }
        let records: Vec<HistoryRecord> = rows.decode(Table::History, row)?;
        pruned_keys.push(key.to_vec());
        pruned_keys.extend(
            tags(&records)
                .into_iter()
                .map(|tag| lane.key(Some(tag), position)),
        );
        budget_bytes = budget_bytes.saturating_sub(row.len() as u64);
        lane_meta.bytes = lane_meta.bytes.saturating_sub(row.len() as u64);
        (lane_meta.pruned_until_ms, lane_meta.was_full) = (Some(position.time_ms), !is_old(position));
        Ok(ControlFlow::Continue(()))
    })?;
    for key in pruned_keys {
        machine.rows.delete(Table::History, &key);
    }
    Ok(())
}

fn tags(records: &[HistoryRecord]) -> BTreeSet<HistoryTag> {
    let notes = records.iter().filter_map(|record| record.note.as_ref());
    notes
        .flat_map(|note| [Some(note.change), note.object])
        .flatten()
        .collect()
}
