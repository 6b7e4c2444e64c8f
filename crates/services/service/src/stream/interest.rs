//! Decides which audit entries a change stream may sleep through.
//!
//! Invariant: an entry concerns every stream, unless it is known to leave the other callers' permissions unchanged.

use super::{
    Filter,
    batch::{Batch, BatchEntry},
};
use conclave_audit::READ_COMMANDS;
use conclave_cluster::{
    command::Precondition,
    model::{Action, LeaseId, OutcomeKind},
    state::StateView,
};

/// What an entry means for change streams.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Topic<'e> {
    /// The secret with this name changed.
    Change(&'e str),
    /// This lease changed or was revoked.
    Lease(LeaseId),
    /// A PKI mount revoked a certificate, on which any client certificate may depend.
    Certificates,
    /// Any caller's permissions or filter may have changed.
    Access,
}

/// What a change stream waits for, in addition to [`Topic::Access`].
pub(super) struct Interest {
    /// Patterns that match at least the names that its filter does.
    pub(super) patterns: Vec<String>,
    /// The leases that its credential depends on.
    pub(super) leases: Vec<LeaseId>,
    /// Whether its credential is a client certificate.
    pub(super) has_certificate: bool,
    /// The state time from which every entry concerns it.
    pub(super) due_ms: u64,
}

impl Interest {
    /// Adds the leases in these preconditions, their ancestors and their expiries. `None` if one is invalid or
    /// cannot be read.
    pub(super) fn add_leases(&mut self, view: &StateView, preconditions: &[Precondition]) -> Option<()> {
        for precondition in preconditions {
            let Precondition::Living { lease } = *precondition else {
                continue;
            };
            let mut lease = view.lease(lease, 0).ok()?.filter(|lease| lease.is_living)?;
            loop {
                self.leases.push(lease.lease);
                self.due_ms = self.due_ms.min(lease.ends_ms.unwrap_or(u64::MAX));
                let Some(parent) = lease.parent else { break };
                // A valid lease without a valid parent was orphaned.
                let Some(parent) = view.lease(parent, 0).ok()?.filter(|parent| parent.is_living) else {
                    break;
                };
                lease = parent;
            }
        }
        Some(())
    }

    /// Whether a stream with this filter must process a batch.
    pub(super) fn is_in(&self, batch: &Batch, filter: &Filter) -> bool {
        batch.follows_reload
            || batch.last_time_ms() >= self.due_ms
            || batch.under_each_name().any(|record| match topic(record) {
                Some(Topic::Change(_)) => filter.matches(record),
                Some(topic) => self.affects_caller(topic),
                None => false,
            })
    }

    /// Whether a change of this secret may match a pattern. Like the index, it ignores what follows a `*`.
    pub(super) fn may_match(&self, name: &str) -> bool {
        self.patterns.iter().any(|pattern| match pattern.split_once('*') {
            Some((prefix, _)) => name.starts_with(prefix),
            None => name == pattern,
        })
    }

    /// Whether an entry with this topic may have changed the permissions of the stream's caller.
    pub(super) fn affects_caller(&self, topic: Topic<'_>) -> bool {
        match topic {
            Topic::Change(_) => false,
            Topic::Lease(lease) => self.leases.contains(&lease),
            Topic::Certificates => self.has_certificate,
            Topic::Access => true,
        }
    }
}

impl Batch {
    /// The state time of the last entry, or 0.
    pub(super) fn last_time_ms(&self) -> u64 {
        self.records.last().map_or(0, |record| record.entry.time_ms)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = Topic<'_>> {
        let reload = self.follows_reload.then_some(Topic::Access);
        reload.into_iter().chain(self.under_each_name().filter_map(topic))
    }

    fn under_each_name(&self) -> impl Iterator<Item = &BatchEntry> {
        self.records.iter().flat_map(BatchEntry::under_each_name)
    }
}

/// Whether a change stream may need an entry's encrypted details. If not, the entry has no topic.
pub(super) fn needs_details(action: Action, outcome: OutcomeKind) -> bool {
    // These only read, prune the audit log or create a lease.
    let changes_nothing = matches!(
        action,
        Action::Get
            | Action::Info
            | Action::List
            | Action::Use
            | Action::AuditRead
            | Action::Prune
            | Action::Login
            | Action::Grant
    );
    outcome == OutcomeKind::Done && !changes_nothing
}

/// An entry's topic. `None`: it concerns no change stream.
fn topic(record: &BatchEntry) -> Option<Topic<'_>> {
    let entry = &record.entry;
    if !needs_details(entry.action, entry.outcome) {
        return None;
    }
    let details = entry.plain.as_ref().ok().and_then(Option::as_ref);
    let detail = details.and_then(|details| details.detail.as_deref());
    // The state machine ensures that the action matches the operation (rule 13).
    match entry.action {
        // Monitors and consoles repeat these every few seconds.
        Action::Operate if detail.is_some_and(|detail| READ_COMMANDS.contains(&detail)) => None,
        Action::Revoke if details.is_some_and(|details| details.certificate.is_some()) => {
            Some(Topic::Certificates)
        }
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
        _ => Some(Topic::Access),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_audit::AuditEntry;
    use conclave_cluster::model::AuditKey;
    use serde_json::{Value, json};

    #[test]
    fn the_revocation_of_a_certificate_concerns_all_client_certificates() {
        let lease = LeaseId([1; 16]);
        for (certificate, expected) in [
            (json!({}), Topic::Certificates),
            (Value::Null, Topic::Lease(lease)),
        ] {
            let details = json!({
                "api": "vault", "format": 1, "node": "a", "principal": "cn:a", "remote": "", "request_id": "",
                "certificate": certificate,
            });
            let entry = AuditEntry {
                key: AuditKey {
                    index: 1,
                    position: 0,
                    step: 0,
                },
                time_ms: 0,
                offset_ms: 0,
                action: Action::Revoke,
                outcome: OutcomeKind::Done,
                version: None,
                lease: Some(lease),
                node_id: 1,
                attempts: 1,
                plain: Ok(Some(serde_json::from_value(details).unwrap())),
                doubt: None,
            };
            let record = BatchEntry {
                entry,
                name: None,
                audit_event: 0..0,
                change_event: None,
                destination: None,
            };
            assert_eq!(topic(&record), Some(expected));
        }
    }
}
