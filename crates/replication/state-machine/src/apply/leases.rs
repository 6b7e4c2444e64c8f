//! Lease operations: grant, redeem, renew, refill and revoke (rule 16).

use super::{
    audit_log,
    ended_leases::{end_lease, schedule_expiry},
    machine::{Machine, StepError},
    rejection::malformed_rejection,
};
use crate::{
    command::{Command, Grant, Operation, StepRejection, StepResult},
    model::{Ciphertext, LeaseId, LeaseRecord, LeaseState},
    state::{Rows, Table, keys, valid_lease},
};
use std::io;

/// Whether a command grants a lease that was encrypted before the start of the retry window. It could be a
/// late duplicate for a lease that has since been deleted. Checked before any guard spends a use.
pub(super) fn has_late_grant(machine: &Machine<'_, '_>, command: &Command) -> bool {
    let floor_index = machine.meta.window.floor_index;
    let is_late = |operation: &Operation| match operation {
        Operation::Grant(grant) => grant.sealed_at_index < floor_index,
        _ => false,
    };
    let mut steps = command.guards.iter().chain(&command.steps);
    steps.any(|step| is_late(&step.operation))
}

/// Creates a lease.
pub(super) fn grant(machine: &mut Machine<'_, '_>, grant: &Grant) -> Result<StepResult, StepError> {
    validate_grant(machine, grant)?;
    let now_ms = machine.now_ms();
    let parent = match grant.parent {
        None => None,
        Some(parent) => Some((parent, load_valid_lease(machine, parent)?)),
    };
    let depth = parent
        .as_ref()
        .map_or(0, |(_, parent_record)| parent_record.depth + 1);
    if depth > LeaseRecord::DEPTH_MAX {
        return Err(malformed_rejection("too many leases hang on one another").into());
    }
    let handle_key = keys::lease_handle_key(grant.store, grant.handle);
    if machine.rows.contains(Table::Lease, &grant.lease.0)?
        || machine.rows.contains(Table::LeaseByHandle, &handle_key)?
    {
        return Err(StepRejection::AlreadyExists.into());
    }
    let deadline_after = |duration_ms: u64| now_ms.saturating_add(duration_ms);
    let last_ms = grant.last_ms.map(deadline_after);
    let ends_ms = grant
        .lifetime_ms
        .map(|lifetime_ms| deadline_after(lifetime_ms).min(last_ms.unwrap_or(u64::MAX)));
    let record = LeaseRecord {
        store: grant.store,
        handle: grant.handle,
        parent: grant.parent,
        depth,
        made_ms: now_ms,
        sealed_at_index: grant.sealed_at_index,
        ends_ms,
        last_ms,
        uses_left: grant.uses,
        has_below: false,
        state: LeaseState::Living,
        revision: 1,
    };
    machine.rows.put(Table::Lease, &grant.lease.0, &record);
    machine
        .rows
        .put(Table::LeaseContent, &grant.lease.0, &grant.content);
    machine.rows.put(Table::LeaseByHandle, &handle_key, &grant.lease);
    if let Some(ends_ms) = ends_ms {
        schedule_expiry(machine, grant.lease, ends_ms)?;
    }
    if let Some((parent, mut parent_record)) = parent {
        let below_key = keys::lease_child_key(parent, grant.lease);
        machine.rows.put_key(Table::LeaseBelow, &below_key);
        if !parent_record.has_below {
            parent_record.has_below = true;
            machine.rows.put(Table::Lease, &parent.0, &parent_record);
        }
    }
    machine.grant_count += 1;
    Ok(StepResult::Until { ends_ms })
}

/// Spends one use, if uses are limited, and returns the content if `disclose` is set.
pub(super) fn redeem(
    machine: &mut Machine<'_, '_>,
    lease: LeaseId,
    disclose: bool,
    value_is_needed: bool,
) -> Result<StepResult, StepError> {
    let mut record = load_valid_lease(machine, lease)?;
    if disclose && audit_log::rejects_secret_reads(machine)? {
        return Err(StepRejection::AuditFull.into());
    }
    if let Some(uses_left) = record.uses_left {
        let uses_left = uses_left.saturating_sub(1);
        record.uses_left = Some(uses_left);
        if uses_left == 0 {
            let end_index = machine.position.index;
            end_lease(
                machine,
                lease,
                &mut record,
                LeaseState::Ended { at_index: end_index },
            )?;
        } else {
            machine.rows.put(Table::Lease, &lease.0, &record);
        }
    }
    if !disclose {
        return Ok(StepResult::Redeemed {
            uses_left: record.uses_left,
        });
    }
    let content = if value_is_needed {
        load_content(machine, lease)?
    } else {
        Ciphertext::nothing()
    };
    let is_living = record.state == LeaseState::Living;
    Ok(StepResult::Lease(Box::new(
        record.view(lease, content, is_living),
    )))
}

/// Moves a lease's expiry, up to its maximum. A lease without an expiry is unchanged.
pub(super) fn renew(
    machine: &mut Machine<'_, '_>,
    lease: LeaseId,
    lifetime_ms: u64,
) -> Result<StepResult, StepError> {
    let mut record = load_valid_lease(machine, lease)?;
    if let Some(before_ms) = record.ends_ms {
        let requested_end_ms = machine.now_ms().saturating_add(lifetime_ms);
        let ends_ms = requested_end_ms.min(record.last_ms.unwrap_or(u64::MAX));
        record.ends_ms = Some(ends_ms);
        machine
            .rows
            .delete(Table::LeaseEnd, &keys::due_lease_key(before_ms, lease));
        schedule_expiry(machine, lease, ends_ms)?;
        machine.rows.put(Table::Lease, &lease.0, &record);
    }
    Ok(StepResult::Until {
        ends_ms: record.ends_ms,
    })
}

/// Replaces a lease's content.
pub(super) fn replace_content(
    machine: &mut Machine<'_, '_>,
    lease: LeaseId,
    content: &Ciphertext,
    expected_revision: u64,
) -> Result<StepResult, StepError> {
    let mut record = load_valid_lease(machine, lease)?;
    if record.revision != expected_revision {
        return Err(StepRejection::Changed.into());
    }
    record.revision += 1;
    machine.rows.put(Table::Lease, &lease.0, &record);
    machine.rows.put(Table::LeaseContent, &lease.0, content);
    Ok(StepResult::Done)
}

/// Ends a lease and its descendants. With `release`, its children become orphans instead.
pub(super) fn revoke(
    machine: &mut Machine<'_, '_>,
    lease: LeaseId,
    release: bool,
) -> Result<StepResult, StepError> {
    let record = valid_lease(&*machine.rows, lease, machine.now_ms())?;
    let mut record = record.ok_or(StepRejection::NotFound)?;
    let end_index = machine.position.index;
    let state = if release {
        LeaseState::Released { at_index: end_index }
    } else {
        LeaseState::Ended { at_index: end_index }
    };
    end_lease(machine, lease, &mut record, state)?;
    Ok(StepResult::Done)
}

/// A lease's content and revision, for a repeated response. `None` if a restore or recovery removed the
/// lease.
pub(super) fn reload_content(
    machine: &Machine<'_, '_>,
    lease: LeaseId,
) -> io::Result<Option<(Ciphertext, u64)>> {
    let content: Option<Ciphertext> = machine.rows.get(Table::LeaseContent, &lease.0)?;
    let record: Option<LeaseRecord> = machine.rows.get(Table::Lease, &lease.0)?;
    Ok(content.zip(record.map(|record| record.revision)))
}

fn validate_grant(machine: &Machine<'_, '_>, grant: &Grant) -> Result<(), StepError> {
    let problem = if grant.sealed_at_index >= machine.position.index {
        Some("the lease was sealed after it was appended")
    } else if grant.lifetime_ms.is_none() && grant.last_ms.is_some() {
        Some("a lease without an end has no latest end")
    } else if grant.uses == Some(0) {
        Some("a lease without a use")
    } else {
        None
    };
    problem.map_or(Ok(()), |reason| Err(malformed_rejection(reason).into()))
}

fn load_valid_lease(machine: &Machine<'_, '_>, lease: LeaseId) -> Result<LeaseRecord, StepError> {
    let record = valid_lease(&*machine.rows, lease, machine.now_ms())?;
    Ok(record.ok_or(StepRejection::LeaseEnded { lease })?)
}

fn load_content(machine: &Machine<'_, '_>, lease: LeaseId) -> io::Result<Ciphertext> {
    let missing = || {
        machine
            .rows
            .corruption_error(Table::LeaseContent, "the content of a lease is missing")
    };
    machine
        .rows
        .get(Table::LeaseContent, &lease.0)?
        .ok_or_else(missing)
}
