//! The state machine's apply function: a pure function from the state and a Raft entry to the new state and
//! the commands' outcomes (rule 2).
//!
//! It uses no clock, randomness, unordered map, configuration or platform-dependent behavior. An invalid
//! command is rejected (a `StepRejection`) identically on every node. `Err` is reserved for failures local to this
//! node, such as corruption.
//!
//! | module | purpose |
//! |---|---|
//! | `retry_window` | the retry window, which applies each proposal once |
//! | `small_outcome` | the retry window's short form of a read's outcome |
//! | `deferred_delete` | deferred deletion of values that a retry may still need |
//! | `response_limits` | size limits on responses |
//! | `command` | executes a command's guards and steps, and audits them |
//! | `rejection` | builds rejections and classifies them for the audit log |
//! | `precondition` | checks a step's preconditions |
//! | `resolve` | finds the secret and version that an operation addresses |
//! | `put` | adds a version |
//! | `secret_read` | reads a value and counts the read |
//! | `fetch` | reads a value with its metadata |
//! | `unanswered_read` | applies a get from memory, on a node that sends no response |
//! | `metadata_read` | reads metadata |
//! | `versions` | activates, disables, deletes and destroys versions |
//! | `version_limit` | enforces a secret's version limit |
//! | `version_count` | the stored count of a secret's versions |
//! | `secrets` | creates, deletes, restores, moves and configures secrets |
//! | `version_numbers` | prevents the reuse of version numbers under one name key |
//! | `leases` | grants, redeems, renews and revokes leases |
//! | `ended_leases` | expires and deletes leases |
//! | `restore_leases` | removes the leases that do not survive a restore or recovery |
//! | `history` | records what each step changed |
//! | `reencrypt` | replaces ciphertexts after a key rotation |
//! | `cluster` | Raft IDs, the state machine version and audit retention |
//! | `calendar` | corrections of the cluster's time |
//! | `state_machine_versions` | the state machine versions |
//! | `maintenance_limits` | how much maintenance one entry does |
//! | `audit_log` | writes audit entries, and checks the audit log's size limit |
//! | `audit_blocks` | appends audit entries to blocks |
//! | `audit_segments` | closes, adopts and drops segments, and starts the jobs that write audit files |
//! | `pruning_gate` | makes pruning wait for a check of the archive |
//! | `audit_pruning` | prunes audit entries by size and age |
//! | `audit_target` | the target of a step, for its audit entry |
//! | `tree` | updates the audit log's Merkle tree and map |
//! | `legacy_map` | deletes the stored Merkle map of versions before 12 |
//! | `unaudited` | which steps need no audit entry |
//! | `action` | checks that an operation matches its audited action |
//! | `inline_secret` | reads and writes the rows of name keys, secrets and versions |
//! | `machine` | the context that all operations share |

mod action;
mod audit_blocks;
mod audit_log;
mod audit_pruning;
mod audit_segments;
mod audit_target;
mod calendar;
mod cluster;
mod command;
mod deferred_delete;
mod ended_leases;
mod fetch;
mod history;
mod inline_secret;
mod leases;
mod legacy_map;
mod machine;
mod maintenance_limits;
mod metadata_read;
mod precondition;
mod pruning_gate;
mod put;
mod reencrypt;
mod rejection;
mod resolve;
mod response_limits;
mod restore_leases;
mod retry_window;
mod secret_read;
mod secrets;
mod small_outcome;
mod state_machine_versions;
mod tree;
mod unanswered_read;
mod unaudited;
mod version_count;
mod version_limit;
mod version_numbers;
mod versions;

#[cfg(test)]
pub(crate) mod tests;

pub use audit_log::AUDIT_LIMIT_BYTES_MIN;
pub(crate) use audit_pruning::{oldest_block_index, oldest_expiring_block};
pub(crate) use audit_segments::segments_due_ms;
pub use cluster::{min_version_of_command, min_version_of_operation};
pub use command::{
    DESCRIPTION_BYTES_MAX, HISTORY_NOTE_BYTES_MAX, IDENTITIES_MAX, PRECONDITIONS_MAX, STEPS_MAX,
};
pub use maintenance_limits::{MAPPED_PER_ENTRY_MAX, MaintenanceLimits};
pub use pruning_gate::PruningGate;
pub use response_limits::COMMAND_RESPONSE_BYTES_MAX;
pub(crate) use response_limits::RunBudget;
pub(crate) use restore_leases::{remove_unselected, survives};
pub use retry_window::{WINDOW_BYTES, WINDOW_MS, WINDOW_OUTCOMES};
pub use state_machine_versions::{
    AUDIT_SEGMENTS, CHECKED_RETENTION, CLUSTER_SETTINGS, FETCH, IDENTITY_INDEX, KEY_USES, LAST_PRUNED,
    NEWEST_STATE_MACHINE_VERSION, RECORDED_GAPS, SEAL_SLOTS,
};
pub(crate) use tree::has_leaves_to_delete;
pub use version_count::VERSIONS_MAX;
pub use versions::CHANGED_VERSIONS_MAX;

use crate::{
    command::{Entry, EntryResponse, Outcome},
    state::{MEMBERSHIP_KEY, META_KEY, Meta, Table, Transaction},
};
use bytes::Bytes;
use conclave_raft::{
    codec,
    state_machine::{CommittedEntry, CommittedPayload},
};
use machine::Machine;
use rejection::malformed;
use response_limits::EntryBudget;
use std::io;

/// Applies one Raft entry. Returns an encoded [`EntryResponse`], or no bytes for a blank or membership entry
/// and for an entry that no proposer on this node waits for.
///
/// # Errors
/// Only local failures: an I/O error, a stored row that cannot be decoded, an entry out of order, or a state
/// machine version that this build does not support.
pub(crate) fn apply_entry(
    rows: &mut Transaction<'_>,
    meta: &mut Meta,
    run_budget: &mut RunBudget,
    entry: &CommittedEntry,
    order: Order,
) -> io::Result<Bytes> {
    check_version_supported(meta)?;
    let position = entry.position;
    if let Some(last_applied) = meta.applied
        && last_applied.index + 1 != position.index
    {
        let message = format!(
            "entry {} does not follow the applied entry {}",
            position.index, last_applied.index
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    meta.applied = Some(position);
    let response = match &entry.payload {
        CommittedPayload::Blank => Bytes::new(),
        CommittedPayload::Membership(membership) => {
            rows.put(Table::Meta, MEMBERSHIP_KEY, &(position, membership));
            cluster::apply_membership(rows, meta, membership)?;
            Bytes::new()
        }
        CommittedPayload::Proposal(proposal) => {
            let mut machine = Machine::new(rows, meta, position, entry.answered);
            let mut budget = run_budget.for_entry(entry.answered);
            let outcomes = match codec::decode::<Entry>(proposal) {
                Ok(entry) => apply_proposals(&mut machine, &mut budget, &entry, order)?,
                // The decoder's error text may differ between builds; the outcome must not.
                Err(_) => vec![Some(malformed("the entry cannot be decoded"))],
            };
            if entry.answered {
                let time_ms = meta.time_ms;
                codec::encode(&EntryResponse { time_ms, outcomes }).into()
            } else {
                Bytes::new()
            }
        }
    };
    rows.put(Table::Meta, META_KEY, meta);
    rows.end_entry(position.index)?;
    Ok(response)
}

/// The order in which an entry's proposals are applied. Tests inject a random order to check that the state
/// digest catches it.
#[derive(Clone, Copy)]
pub(crate) enum Order {
    AsProposed,
    #[cfg(test)]
    Random,
}

impl Order {
    fn positions(self, proposals: usize) -> Vec<usize> {
        #[cfg_attr(
            not(any(test, feature = "planted-faults")),
            expect(unused_mut, reason = "only a test plants another order")
        )]
        let mut order: Vec<usize> = (0..proposals).collect();
        match self {
            #[cfg(feature = "planted-faults")]
            Self::AsProposed if conclave_raft::planted::is_planted("random-order") => shuffle(&mut order),
            Self::AsProposed => {}
            #[cfg(test)]
            Self::Random => shuffle(&mut order),
        }
        order
    }
}

#[cfg(any(test, feature = "planted-faults"))]
fn shuffle(order: &mut [usize]) {
    use std::hash::{BuildHasher, RandomState};
    let random = RandomState::new();
    order.sort_by_cached_key(|position| random.hash_one(position));
}

/// Fails if this build does not support the state's version, because the node would diverge.
pub(crate) fn check_version_supported(meta: &Meta) -> io::Result<()> {
    if meta.rules_version <= NEWEST_STATE_MACHINE_VERSION {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        format!(
            "the cluster is at state machine version {}, but this build supports only up to \
             {NEWEST_STATE_MACHINE_VERSION}: upgrade this node",
            meta.rules_version
        ),
    ))
}

fn apply_proposals(
    machine: &mut Machine<'_, '_>,
    budget: &mut EntryBudget<'_>,
    entry: &Entry,
    order: Order,
) -> io::Result<Vec<Option<Outcome>>> {
    let previous_ms = machine.now_ms();
    if entry.stamp.term == machine.position.term {
        machine.meta.time_ms = machine.meta.time_ms.max(entry.stamp.time_ms);
    }
    retry_window::expire(machine)?;
    machine.block = audit_blocks::begin(machine)?;
    let audit_bytes_before = machine.meta.audit.bytes;
    let mut outcomes = vec![None; entry.proposals.len()];
    for position in order.positions(entry.proposals.len()) {
        let proposal = &entry.proposals[position];
        let number = u32::try_from(position).expect("an entry's bytes are far below 4 GiB");
        outcomes[position] = budget.admit(retry_window::apply_once(machine, number, proposal)?);
    }
    retry_window::write_outcomes(machine);
    deferred_delete::write_scheduled(machine);
    ended_leases::expire(machine)?;
    history::end_entry(machine, previous_ms)?;
    audit_log::write_identity_index(machine);
    let recorded_bytes = machine.meta.audit.bytes.saturating_sub(audit_bytes_before);
    audit_pruning::prune(machine, recorded_bytes)?;
    if machine.block.is_some() {
        audit_segments::end_entry(machine)?;
        tree::apply_pending(machine)?;
    } else {
        tree::apply_pending_with_stored_map(machine)?;
        if machine.meta.rules_version >= AUDIT_SEGMENTS {
            audit_segments::begin(machine)?;
        }
    }
    Ok(outcomes)
}
