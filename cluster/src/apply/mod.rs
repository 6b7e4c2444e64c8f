//! The pure function from state and entry to state and outcomes.
//!
//! There is no clock, randomness, unordered map, configuration or platform in here: what is not in
//! the state or in the entry does not count. A command that breaks a rule gets a refusal, the same
//! on every node; `Err` is left to damage that is local to this node.
//!
//! | file           | idea                                                              |
//! |----------------|-------------------------------------------------------------------|
//! | `window`       | each proposal once: outcomes remembered, late copies refused      |
//! | `lingering`    | values kept for answers that must be given again                  |
//! | `answers`      | how much is answered                                              |
//! | `command`      | guards that stay, steps all or nothing, a record for each         |
//! | `refusal`      | refusals, and how the audit log classifies them                   |
//! | `precondition` | what must hold before a step                                      |
//! | `resolve`      | which secret and which version are meant                          |
//! | `put`          | a new version                                                     |
//! | `disclose`     | a value given out, counted, and perhaps consumed                  |
//! | `fetch`        | a value given out with what is said of it                         |
//! | `look`         | metadata given out                                                |
//! | `versions`     | activation and the states of versions                             |
//! | `kept`         | which versions a secret keeps                                     |
//! | `version_count` | how many versions a secret has                                   |
//! | `secrets`      | making, deleting, restoring, moving and configuring secrets       |
//! | `numbers`      | at a place, no number is used twice                               |
//! | `leases`       | what is presented, and ends by itself                             |
//! | `ended_leases` | nothing is left of those that ended                               |
//! | `buried_leases` | which live on where a cluster is founded on a state              |
//! | `reseal`       | the same plaintext under another key term                         |
//! | `cluster`      | Raft ids, rules, retention                                        |
//! | `rules`        | what each version of the rules brought                            |
//! | `portions`     | how much maintenance one entry does                               |
//! | `recording`    | audit records, their chains, and pruning                          |
//! | `tree`         | the audit's Merkle tree and the map of places grow                |
//! | `unrecorded`   | what may be done without an audit record                          |
//! | `action`       | what is done fits the action that its record names                |
//! | `residents`    | places, secrets and versions are read and written                 |
//! | `machine`      | what all of these read and write                                  |

mod action;
mod answers;
mod buried_leases;
mod cluster;
mod command;
mod disclose;
mod ended_leases;
mod fetch;
mod kept;
mod leases;
mod lingering;
mod look;
mod machine;
mod numbers;
mod portions;
mod precondition;
mod put;
mod recording;
mod refusal;
mod reseal;
mod residents;
mod resolve;
mod rules;
mod secrets;
mod subject;
mod tree;
mod unrecorded;
mod version_count;
mod versions;
mod window;

#[cfg(test)]
pub(crate) mod tests;

pub use answers::COMMAND_ANSWER_BYTES_MAX;
pub(crate) use answers::RunAnswers;
pub(crate) use buried_leases::{remove_unselected, survives};
pub use cluster::{first_rules, first_rules_of_command};
pub use command::{DESCRIPTION_BYTES_MAX, PRECONDITIONS_MAX, STEPS_MAX};
pub(crate) use portions::{MAPPED_PER_ENTRY_MAX, Portions};
pub use recording::AUDIT_LIMIT_BYTES_MIN;
pub(crate) use rules::LAST_PRUNED;
pub use rules::{CHECKED_RETENTION, FETCH, NEWEST_RULES};
pub use version_count::VERSIONS_MAX;
pub use versions::CHANGED_VERSIONS_MAX;
pub use window::{WINDOW_BYTES, WINDOW_MS, WINDOW_OUTCOMES};

use crate::{
    command::{Entry, EntryResponse, Outcome},
    state::{MEMBERSHIP_KEY, META_KEY, Meta, Table, Transaction},
};
use answers::EntryAnswers;
use bytes::Bytes;
use conclave_raft::{
    codec,
    state_machine::{CommittedEntry, CommittedPayload},
};
use machine::Machine;
use refusal::malformed;
use std::io;

/// Applies one entry and returns its response: an encoded [`EntryResponse`] for a proposal, nothing
/// for what is Raft's own, or where nobody waits for it.
///
/// # Errors
/// Only local damage: an I/O error, a stored row that cannot be decoded, an entry out of order, or
/// rules that this build does not know.
pub(crate) fn apply_entry(
    rows: &mut Transaction<'_>,
    meta: &mut Meta,
    answers: &mut RunAnswers,
    entry: &CommittedEntry,
    order: Order,
) -> io::Result<Bytes> {
    check_rules(meta)?;
    let position = entry.position;
    if meta
        .applied
        .is_some_and(|applied| applied.index + 1 != position.index)
    {
        let what = format!(
            "entry {} does not follow the applied {:?}",
            position.index, meta.applied
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    meta.applied = Some(position);
    let response = match &entry.payload {
        CommittedPayload::Blank => Bytes::new(),
        CommittedPayload::Membership(membership) => {
            rows.put(Table::Meta, MEMBERSHIP_KEY, &(position, membership));
            cluster::note_members(rows, meta, membership)?;
            Bytes::new()
        }
        CommittedPayload::Proposal(proposal) => {
            let mut machine = Machine::new(rows, meta, position, entry.answered);
            let mut answers = answers.of_entry(entry.answered);
            let outcomes = match codec::decode::<Entry>(proposal) {
                Ok(entry) => apply_proposals(&mut machine, &mut answers, &entry, order)?,
                // The decoder's words may change with its version; the outcome must not.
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

/// In which order an entry's proposals are applied. There is one; only a test can plant another,
/// which the digest must catch.
#[derive(Clone, Copy)]
pub(crate) enum Order {
    AsProposed,
    #[cfg(test)]
    Random,
}

impl Order {
    fn of(self, proposals: usize) -> Vec<usize> {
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

/// Refuses a state whose rules this build does not know: applying others would diverge.
pub(crate) fn check_rules(meta: &Meta) -> io::Result<()> {
    if meta.rules_version <= NEWEST_RULES {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        format!(
            "the cluster applies by rules {}, and this build knows only those up to {NEWEST_RULES}: upgrade this node",
            meta.rules_version
        ),
    ))
}

fn apply_proposals(
    machine: &mut Machine<'_, '_>,
    answers: &mut EntryAnswers<'_>,
    entry: &Entry,
    order: Order,
) -> io::Result<Vec<Option<Outcome>>> {
    if entry.stamp.term == machine.position.term {
        machine.meta.time_ms = machine.meta.time_ms.max(entry.stamp.time_ms);
    }
    window::expire(machine)?;
    let audit_bytes_before = machine.meta.audit.bytes;
    let mut outcomes = vec![None; entry.proposals.len()];
    for position in order.of(entry.proposals.len()) {
        let proposal = &entry.proposals[position];
        let number = u32::try_from(position).expect("an entry's bytes are far below 4 GiB");
        outcomes[position] = answers.admit(window::apply_once(machine, number, proposal)?);
    }
    window::write_outcomes(machine);
    lingering::write(machine);
    ended_leases::expire(machine)?;
    let recorded_bytes = machine.meta.audit.bytes.saturating_sub(audit_bytes_before);
    recording::prune(machine, recorded_bytes)?;
    tree::grow(machine)?;
    Ok(outcomes)
}
