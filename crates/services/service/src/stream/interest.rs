//! Decides which audit entries a change stream may sleep through.
//!
//! Invariant: an entry concerns every stream, unless it is known to leave the other callers' permissions unchanged.

use super::{
    Filter,
    batch::{Batch, BatchEntry},
};
use conclave_cluster::{
    command::Precondition,
    model::{Action, LeaseId, OutcomeKind},
    state::StateView,
};

/// What an entry means for change streams.
#[derive(Clone, Copy)]
pub(super) enum Topic<'e> {
    /// The secret with this name changed.
    Change(&'e str),
    /// This lease changed or was revoked.
    Lease(LeaseId),
    /// Any caller's permissions or filter may have changed.
    Access,
}

/// What a change stream waits for, in addition to [`Topic::Access`].
pub(super) struct Interest {
    /// Patterns that match at least the names that its filter does.
    pub(super) patterns: Vec<String>,
    /// The leases that its credential depends on.
    pub(super) leases: Vec<LeaseId>,
    /// The state time from which every entry concerns it.
    pub(super) due_ms: u64,
}

impl Interest {
    /// Adds the leases in these preconditions, their ancestors and their expiries. `None` if one cannot be read.
    pub(super) fn add_leases(&mut self, view: &StateView, preconditions: &[Precondition]) -> Option<()> {
        for precondition in preconditions {
            let mut next = match *precondition {
                Precondition::Living { lease } => Some(lease),
                _ => None,
            };
            while let Some(id) = next {
                let lease = view.lease(id, 0).ok()??;
                self.leases.push(id);
                self.due_ms = self.due_ms.min(lease.ends_ms.unwrap_or(u64::MAX));
                next = lease.parent;
            }
        }
        Some(())
    }

    /// Whether a stream with this filter must process a batch.
    pub(super) fn is_in(&self, batch: &Batch, filter: &Filter) -> bool {
        batch.follows_reload
            || batch.last_time_ms() >= self.due_ms
            || batch.records.iter().any(|record| match topic(record) {
                Some(Topic::Change(_)) => filter.matches(record),
                Some(Topic::Lease(lease)) => self.leases.contains(&lease),
                Some(Topic::Access) => true,
                None => false,
            })
    }
}

impl Batch {
    /// The state time of the last entry, or 0.
    pub(super) fn last_time_ms(&self) -> u64 {
        self.records.last().map_or(0, |record| record.entry.time_ms)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = Topic<'_>> {
        let reload = self.follows_reload.then_some(Topic::Access);
        reload.into_iter().chain(self.records.iter().filter_map(topic))
    }
}

/// An entry's topic. `None`: it concerns no change stream.
fn topic(record: &BatchEntry) -> Option<Topic<'_>> {
    let entry = &record.entry;
    if entry.outcome != OutcomeKind::Done {
        return None;
    }
    // The state machine ensures that the action matches the operation (rule 13).
    match entry.action {
        // These only read, prune the audit log or create a lease.
        Action::Get
        | Action::Info
        | Action::List
        | Action::Use
        | Action::AuditRead
        | Action::Prune
        | Action::Login
        | Action::Grant => None,
        Action::Redeem | Action::Renew | Action::Refill | Action::Revoke => {
            Some(entry.lease.map_or(Topic::Access, Topic::Lease))
        }
        // The entries of registry records, such as policies and mounts, name no secret.
        Action::Put
        | Action::CreateVersion
        | Action::Activate
        | Action::DeleteVersion
        | Action::Delete
        | Action::Restore
        | Action::Move
        | Action::Configure
        | Action::Reseal => match &record.name {
            Some(name) if record.change_event.is_some() => Some(Topic::Change(name.name.as_str())),
            Some(_) => None,
            None => Some(Topic::Access),
        },
        Action::Operate => Some(Topic::Access),
    }
}
