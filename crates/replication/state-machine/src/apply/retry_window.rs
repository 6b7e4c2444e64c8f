//! The retry window, which applies each proposal once (rule 5). Outcomes are stored for a bounded span of
//! state time. A duplicate within it gets the first outcome, and a later one is rejected.
//!
//! Once outcomes up to the log index `floor` are dropped, a proposal created before its node applied `floor`
//! is rejected, because it may have been applied already. A proposal created later cannot have been.
//!
//! The window stores no values. The response to a repeated read is rebuilt from the stored value, whose
//! deletion is deferred until all earlier outcomes have left the window. Metadata fetched with a value is
//! returned as it is at the time of the retry. A metadata read's version list is not stored either, because
//! it can be long. Its duplicate sees the current secret, or that it is gone, as a delayed first attempt
//! would; it never sees a mix of old and new.
//!
//! Most reads are stored as a [`SmallOutcome`]. Their duplicates are rejected if the secret has changed.

use super::{
    cluster, command, deferred_delete, leases,
    machine::{Machine, NewOutcomes, StepError},
    metadata_read,
    rejection::malformed,
    response_limits::StepResults,
    small_outcome::SmallOutcome,
    state_machine_versions::IDENTITY_INDEX,
    unanswered_read,
};
use crate::{
    command::{Command, Operation, Outcome, Proposal, SecretView, StepRejection, StepResult},
    model::{Ciphertext, NumberRanges, ProposalId},
    state::{Direction, KeyRange, Rows, StoredValue, Table, WindowOutcome, WindowRow},
};
use bytes::Bytes;
use conclave_raft::codec;
use std::{borrow::Cow, io, ops::ControlFlow};

/// How long an outcome stays in the window, in state time.
pub const WINDOW_MS: u64 = 60_000;
/// Maximum number of outcomes in the window.
pub const WINDOW_OUTCOMES: u64 = 1 << 20;
/// Maximum total size of the outcomes in the window.
pub const WINDOW_BYTES: u64 = 256 * 1024 * 1024;

/// Maximum size of the outcomes in one row. A single outcome may exceed it.
const ROW_BYTES: usize = 64 * 1024;
/// Outcomes dropped per Raft entry, rounded up to whole entries.
const EXPIRED_PER_ENTRY: usize = 4096;

const UNDECODABLE: &str = "the command cannot be decoded";

/// Applies a proposal unless it was applied before.
pub(super) fn apply_once(
    machine: &mut Machine<'_, '_>,
    position: u32,
    proposal: &Proposal,
) -> io::Result<Outcome> {
    if let Some(outcome) = replay_outcome(machine, proposal)? {
        #[cfg(feature = "planted-faults")]
        if conclave_raft::planted::is_planted("applied-twice")
            && let Ok(command) = codec::decode::<Command>(&proposal.command)
        {
            return command::execute(machine, position, proposal.node, &command);
        }
        return Ok(outcome);
    }
    if proposal.made_at_index < machine.meta.window.floor_index {
        return Ok(Outcome::Refused {
            step: 0,
            refusal: StepRejection::TooLate,
        });
    }
    let outcome = match codec::decode::<Command>(&proposal.command) {
        _ if proposal.made_at_index >= machine.position.index => malformed("made after it was appended"),
        // The decoder's error text may differ between builds; the outcome must not.
        Err(_) => malformed(UNDECODABLE),
        // Same outcome as on older nodes, which cannot decode the command.
        Ok(command) if cluster::min_version_of_command(&command) > machine.meta.rules_version => {
            malformed(UNDECODABLE)
        }
        Ok(command) if machine.meta.rules_version < IDENTITY_INDEX && command.lists_identities() => {
            malformed(UNDECODABLE)
        }
        // A tick is idempotent, and storing its outcome would keep the window from emptying.
        Ok(command) if is_tick(&command) => {
            return Ok(Outcome::Done(vec![StepResult::Done; command.steps.len()]));
        }
        Ok(command) => return execute_and_store(machine, position, proposal, &command),
    };
    store_outcome(machine, position, proposal.id, encode_outcome(&outcome));
    Ok(outcome)
}

fn execute_and_store(
    machine: &mut Machine<'_, '_>,
    position: u32,
    proposal: &Proposal,
    command: &Command,
) -> io::Result<Outcome> {
    if let Some(small) = unanswered_read::execute(machine, position, proposal.node, command)? {
        store_outcome(machine, position, proposal.id, small.encode());
        // No proposer waits for the result.
        return Ok(Outcome::Done(Vec::new()));
    }
    let outcome = command::execute(machine, position, proposal.node, command)?;
    if matches!(outcome, Outcome::Done(_)) {
        unanswered_read::cache_targets(machine, command)?;
    }
    let bytes = match SmallOutcome::of(machine, command, &outcome) {
        Some(small) => small.encode(),
        None => encode_outcome(&outcome),
    };
    store_outcome(machine, position, proposal.id, bytes);
    Ok(outcome)
}

/// Drops outcomes that have left the window, and deletes the values that were retained for them.
pub(super) fn expire(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    evict_outcomes(machine);
    deferred_delete::remove_due(machine)
}

fn replay_outcome(machine: &Machine<'_, '_>, proposal: &Proposal) -> io::Result<Option<Outcome>> {
    let Some(bytes) = stored_outcome(machine, proposal.id)? else {
        return Ok(None);
    };
    if let Some(small) = SmallOutcome::decode(&bytes) {
        return small.replay(machine, &proposal.command).map(Some);
    }
    let stored_results = match machine.rows.decode(Table::Window, &bytes)? {
        Outcome::Done(stored_results) => stored_results,
        rejection => return Ok(Some(rejection)),
    };
    let mut results = StepResults::default();
    for (step, result) in (0_u16..).zip(stored_results) {
        match rehydrate(machine, result).and_then(|result| results.push(result)) {
            Ok(()) => {}
            Err(StepError::Refused(rejection)) => {
                return Ok(Some(Outcome::Refused {
                    step,
                    refusal: rejection,
                }));
            }
            Err(StepError::Damage(error)) => return Err(error),
        }
    }
    Ok(Some(Outcome::Done(results.into_results())))
}

/// Adds what [`strip_reloadable`] left out.
fn rehydrate(machine: &Machine<'_, '_>, result: StepResult) -> Result<StepResult, StepError> {
    Ok(match result {
        StepResult::Disclosed(mut read) => {
            // If the value was re-encrypted since, this is the same plaintext under a newer key.
            let StoredValue {
                sealed,
                sealed_revision,
            } = machine.value(read.secret, read.version)?;
            read.value = sealed;
            read.sealed_revision = sealed_revision;
            StepResult::Disclosed(read)
        }
        StepResult::Fetched(mut fetch_result) => {
            let version = machine.version(fetch_result.secret, fetch_result.version.version)?;
            fetch_result.version.metadata = version.and_then(|version| version.metadata);
            fetch_result.metadata = machine
                .secret(fetch_result.secret)?
                .and_then(|secret| secret.metadata);
            if let Some(value) = &mut fetch_result.value {
                let stored_value = machine.value(fetch_result.secret, fetch_result.version.version)?;
                value.sealed = stored_value.sealed;
                value.sealed_revision = stored_value.sealed_revision;
            }
            StepResult::Fetched(fetch_result)
        }
        StepResult::Secret(secret_view) => match machine.secret(secret_view.secret)? {
            Some(secret) if secret.place == secret_view.place => StepResult::Secret(Box::new(
                metadata_read::view(machine, secret_view.secret, secret)?,
            )),
            _ => StepResult::Secret(Box::new(removed_secret_view(*secret_view))),
        },
        StepResult::Lease(mut view) => {
            let reloaded_content = leases::reload_content(machine, view.lease)?;
            // Only a restore or recovery removes a lease this early, and that revokes it.
            let (content, revision) =
                reloaded_content.ok_or(StepRejection::LeaseEnded { lease: view.lease })?;
            view.content = content;
            view.revision = revision;
            StepResult::Lease(view)
        }
        small => small,
    })
}

/// The response to a repeated metadata read of a secret that has since left its name key or was destroyed.
fn removed_secret_view(secret_view: SecretView) -> SecretView {
    SecretView {
        place: None,
        active: None,
        ..secret_view
    }
}

fn encode_outcome(outcome: &Outcome) -> Bytes {
    codec::encode(&*strip_reloadable(outcome)).into()
}

/// Strips what can be reloaded from the state, so that stored outcomes stay small.
fn strip_reloadable(outcome: &Outcome) -> Cow<'_, Outcome> {
    let is_reloadable = |result: &StepResult| {
        matches!(
            result,
            StepResult::Disclosed(_) | StepResult::Fetched(_) | StepResult::Lease(_) | StepResult::Secret(_)
        )
    };
    if !matches!(outcome, Outcome::Done(results) if results.iter().any(is_reloadable)) {
        return Cow::Borrowed(outcome);
    }
    let mut outcome = outcome.clone();
    if let Outcome::Done(results) = &mut outcome {
        for result in results {
            match result {
                StepResult::Disclosed(read) => {
                    let placeholder = StoredValue::placeholder();
                    read.value = placeholder.sealed;
                    read.sealed_revision = placeholder.sealed_revision;
                }
                StepResult::Fetched(fetch_result) => {
                    fetch_result.metadata = None;
                    fetch_result.version.metadata = None;
                    if let Some(value) = &mut fetch_result.value {
                        let placeholder = StoredValue::placeholder();
                        value.sealed = placeholder.sealed;
                        value.sealed_revision = placeholder.sealed_revision;
                    }
                }
                StepResult::Lease(view) => view.content = Ciphertext::nothing(),
                StepResult::Secret(secret_view) => {
                    secret_view.versions = Vec::new();
                    secret_view.used = NumberRanges::default();
                }
                _ => {}
            }
        }
    }
    Cow::Owned(outcome)
}

/// The encoded outcome of a proposal, if the window has it.
fn stored_outcome(machine: &Machine<'_, '_>, id: ProposalId) -> io::Result<Option<Bytes>> {
    let Some(index) = machine.rows.entry_of(id) else {
        return Ok(None);
    };
    let find_outcome = |outcomes: &[WindowOutcome]| {
        let entry = outcomes.iter().find(|entry| entry.proposal == id);
        entry.map(|entry| entry.outcome.clone())
    };
    let mut outcome = None;
    if index == machine.position.index {
        outcome = find_outcome(&machine.outcomes.outcomes);
    }
    if outcome.is_none() {
        let rows = KeyRange::prefix(&index.to_be_bytes());
        machine
            .rows
            .scan(Table::Window, &rows, Direction::Ascending, |_, row| {
                let row: WindowRow = machine.rows.decode(Table::Window, row)?;
                outcome = find_outcome(&row.outcomes);
                Ok(match outcome {
                    Some(_) => ControlFlow::Break(()),
                    None => ControlFlow::Continue(()),
                })
            })?;
    }
    let missing = || {
        machine
            .rows
            .corruption_error(Table::Window, "an outcome in the retry window is missing")
    };
    outcome.map(Some).ok_or_else(missing)
}

fn store_outcome(machine: &mut Machine<'_, '_>, position: u32, id: ProposalId, outcome: Bytes) {
    if machine.outcomes.bytes + outcome.len() > ROW_BYTES {
        write_outcomes(machine);
    }
    let new = &mut machine.outcomes;
    if new.outcomes.is_empty() {
        new.first_position = position;
    }
    new.bytes += outcome.len();
    new.outcomes.push(WindowOutcome {
        proposal: id,
        outcome,
    });
    machine.rows.add_to_window_index(id, machine.position.index);
}

/// Writes the pending outcomes as one row.
pub(super) fn write_outcomes(machine: &mut Machine<'_, '_>) {
    let NewOutcomes {
        first_position,
        outcomes,
        ..
    } = std::mem::take(&mut machine.outcomes);
    if outcomes.is_empty() {
        return;
    }
    machine.meta.window.outcomes += outcomes.len() as u64;
    let time_ms = machine.now_ms();
    let row = WindowRow { time_ms, outcomes };
    let row_bytes = machine
        .rows
        .put_outcomes(machine.position.index, first_position, &row);
    machine.meta.window.bytes += row_bytes;
}

fn is_tick(command: &Command) -> bool {
    command.guards.is_empty()
        && !command.steps.is_empty()
        && command.steps.iter().all(|step| {
            step.operation == Operation::Tick && step.audit.is_none() && step.preconditions.is_empty()
        })
}

fn evict_outcomes(machine: &mut Machine<'_, '_>) {
    let now_ms = machine.now_ms();
    let window = &mut machine.meta.window;
    let mut evicted_count = 0;
    while let Some(oldest) = machine.rows.oldest_outcomes() {
        // Drop the outcomes of a Raft entry together, so that the floor index alone tells which are gone.
        if oldest.index != window.floor_index {
            let is_old = oldest.time_ms.saturating_add(WINDOW_MS) <= now_ms;
            let is_full = window.outcomes > WINDOW_OUTCOMES || window.bytes > WINDOW_BYTES;
            if !(is_old || is_full) || evicted_count >= EXPIRED_PER_ENTRY {
                machine.remembered_from = oldest.index;
                return;
            }
        }
        window.floor_index = oldest.index;
        window.outcomes -= oldest.outcomes as u64;
        window.bytes -= oldest.size_bytes;
        evicted_count += oldest.outcomes;
        machine.rows.evict_oldest_outcomes();
    }
}
