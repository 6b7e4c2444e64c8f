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
    let encoded = match SmallOutcome::of(machine, command, &outcome) {
        Some(small) => small.encode(),
        None => encode_outcome(&outcome),
    };
    store_outcome(machine, position, proposal.id, encoded);
    Ok(outcome)
}

/// Drops outcomes that have left the window, and deletes the values that were retained for them.
pub(super) fn expire(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    evict_outcomes(machine);
    deferred_delete::remove_due(machine)
}

fn replay_outcome(machine: &Machine<'_, '_>, proposal: &Proposal) -> io::Result<Option<Outcome>> {
    let Some(encoded) = stored_outcome(machine, proposal.id)? else {
        return Ok(None);
    };
    if let Some(small) = SmallOutcome::decode(&encoded) {
        return small.replay(machine, &proposal.command).map(Some);
    }
    let remembered = match machine.rows.decode(Table::Window, &encoded)? {
        Outcome::Done(remembered) => remembered,
        refused => return Ok(Some(refused)),
    };
    let mut answers = StepResults::default();
    for (step, answer) in (0_u16..).zip(remembered) {
        match rehydrate(machine, answer).and_then(|answer| answers.push(answer)) {
            Ok(()) => {}
            Err(StepError::Refused(refusal)) => return Ok(Some(Outcome::Refused { step, refusal })),
            Err(StepError::Damage(error)) => return Err(error),
        }
    }
    Ok(Some(Outcome::Done(answers.into_results())))
}

/// Adds what [`strip_reloadable`] left out.
fn rehydrate(machine: &Machine<'_, '_>, answer: StepResult) -> Result<StepResult, StepError> {
    Ok(match answer {
        StepResult::Disclosed(mut disclosed) => {
            // If the value was re-encrypted since, this is the same plaintext under a newer key.
            let StoredValue {
                sealed,
                sealed_revision,
            } = machine.value(disclosed.secret, disclosed.version)?;
            disclosed.value = sealed;
            disclosed.sealed_revision = sealed_revision;
            StepResult::Disclosed(disclosed)
        }
        StepResult::Fetched(mut fetched) => {
            let version = machine.version(fetched.secret, fetched.version.version)?;
            fetched.version.metadata = version.and_then(|version| version.metadata);
            fetched.metadata = machine.secret(fetched.secret)?.and_then(|secret| secret.metadata);
            if let Some(value) = &mut fetched.value {
                let stored = machine.value(fetched.secret, fetched.version.version)?;
                value.sealed = stored.sealed;
                value.sealed_revision = stored.sealed_revision;
            }
            StepResult::Fetched(fetched)
        }
        StepResult::Secret(seen) => match machine.secret(seen.secret)? {
            Some(secret) if secret.place == seen.place => {
                StepResult::Secret(Box::new(metadata_read::view(machine, seen.secret, secret)?))
            }
            _ => StepResult::Secret(Box::new(removed_secret_view(*seen))),
        },
        StepResult::Lease(mut view) => {
            let again = leases::reload_content(machine, view.lease)?;
            // Only a restore or recovery removes a lease this early, and that revokes it.
            let (content, revision) = again.ok_or(StepRejection::LeaseEnded { lease: view.lease })?;
            view.content = content;
            view.revision = revision;
            StepResult::Lease(view)
        }
        small => small,
    })
}

/// The response to a repeated metadata read of a secret that has since left its name key or was destroyed.
fn removed_secret_view(seen: SecretView) -> SecretView {
    SecretView {
        place: None,
        active: None,
        ..seen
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
    if let Outcome::Done(answers) = &mut outcome {
        for answer in answers {
            match answer {
                StepResult::Disclosed(disclosed) => {
                    let nothing = StoredValue::placeholder();
                    disclosed.value = nothing.sealed;
                    disclosed.sealed_revision = nothing.sealed_revision;
                }
                StepResult::Fetched(fetched) => {
                    fetched.metadata = None;
                    fetched.version.metadata = None;
                    if let Some(value) = &mut fetched.value {
                        let nothing = StoredValue::placeholder();
                        value.sealed = nothing.sealed;
                        value.sealed_revision = nothing.sealed_revision;
                    }
                }
                StepResult::Lease(view) => view.content = Ciphertext::nothing(),
                StepResult::Secret(seen) => {
                    seen.versions = Vec::new();
                    seen.used = NumberRanges::default();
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
    let of_id = |outcomes: &[WindowOutcome]| {
        let found = outcomes.iter().find(|remembered| remembered.proposal == id);
        found.map(|remembered| remembered.outcome.clone())
    };
    let mut found = None;
    if index == machine.position.index {
        found = of_id(&machine.outcomes.outcomes);
    }
    if found.is_none() {
        let rows = KeyRange::prefix(&index.to_be_bytes());
        machine
            .rows
            .scan(Table::Window, &rows, Direction::Ascending, |_, row| {
                let row: WindowRow = machine.rows.decode(Table::Window, row)?;
                found = of_id(&row.outcomes);
                Ok(match found {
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
    found.map(Some).ok_or_else(missing)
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
    let mut forgotten = 0;
    while let Some(oldest) = machine.rows.oldest_outcomes() {
        // Drop the outcomes of a Raft entry together, so that the floor index alone tells which are gone.
        if oldest.index != window.floor_index {
            let is_old = oldest.time_ms.saturating_add(WINDOW_MS) <= now_ms;
            let is_full = window.outcomes > WINDOW_OUTCOMES || window.bytes > WINDOW_BYTES;
            if !(is_old || is_full) || forgotten >= EXPIRED_PER_ENTRY {
                machine.remembered_from = oldest.index;
                return;
            }
        }
        window.floor_index = oldest.index;
        window.outcomes -= oldest.outcomes as u64;
        window.bytes -= oldest.size_bytes;
        forgotten += oldest.outcomes;
        machine.rows.evict_oldest_outcomes();
    }
}
