//! What may be done without an audit record.
//!
//! Invariant: whatever touches a client's secret brings a stub, and so leaves a record, also where a
//! stolen node certificate proposed it. Without one go the cluster's own operations (each alone in
//! its command, which only a leader proposes for itself), re-sealing, which changes nothing that
//! anyone could see, and what the edge does to the keyring, before which there are no keys to seal a record
//! with, and to the audit's signatures, of which each record would need another. What is done to revoked
//! certificates the core records by itself. Leases with an [unaudited ID](crate::model::LeaseId::unaudited) need
//! no stub either: they count failed logins, which anyone can cause.

use super::{
    action,
    machine::{Machine, Stop},
    recording,
    refusal::malformed_refusal,
    rules::{CHECKED_RETENTION, FETCH},
    subject::{self, Subject},
};
use crate::{
    command::{Command, Grant, Look, NumberChoice, Operation, Step},
    model::{Action, AuditStub, Place, Sealed, Token},
    state::Meta,
};
use std::borrow::Cow;

/// Refuses a step that should leave a record and brings none, or another's, an operation of the cluster's own that
/// is not alone, and, with a record or without, what could use up the numbers of the system's places.
pub(super) fn check(machine: &Machine<'_, '_>, command: &Command, step: &Step) -> Result<(), Stop> {
    let is_own = matches!(
        step.operation,
        Operation::AllocateRaftId | Operation::RaiseRules { .. }
    );
    if is_own && !command.is_the_clusters_own() {
        return Err(malformed_refusal("an operation of the cluster's own stands alone").into());
    }
    if stub_of(step).is_none() && !may_go_unrecorded(machine, command, &step.operation)? {
        return Err(malformed_refusal("the step brings no audit record").into());
    }
    let rules = machine.meta.rules_version;
    if stub_of(step).is_some_and(|stub| action::misnamed(stub.action, &step.operation, rules).is_some()) {
        return Err(malformed_refusal("the audit record names another action").into());
    }
    if may_use_up_numbers(&step.operation) {
        return Err(malformed_refusal("in the system's namespace numbers follow one another").into());
    }
    Ok(())
}

/// In the system's namespace a put must never be refused for want of a number: whoever could use them
/// up could keep the edge from ever putting a keyring back.
fn may_use_up_numbers(operation: &Operation) -> bool {
    match operation {
        Operation::Put(put) => is_the_systems(put.place) && matches!(put.number, NumberChoice::Exactly(_)),
        Operation::Restore { place, .. } => is_the_systems(*place),
        Operation::Move { to, .. } => is_the_systems(*to),
        _ => false,
    }
}

/// The stub that a step brings. One that says nothing is none.
pub(super) fn stub_of(step: &Step) -> Option<&AuditStub> {
    step.audit
        .as_ref()
        .filter(|stub| !stub.sealed.ciphertext.is_empty())
}

/// What is recorded of a step: what its own stub says, or else the core, of how much audit is kept and of revoked
/// certificates.
pub(super) fn recorded<'s>(step: &'s Step, subject: &Subject, rules: u32) -> Option<Cow<'s, AuditStub>> {
    if let Some(stub) = stub_of(step) {
        return Some(Cow::Borrowed(stub));
    }
    let sets_what_is_kept = matches!(
        step.operation,
        Operation::SetAuditRetention(_) | Operation::SetAuditAge { .. }
    );
    let is_by_the_core = sets_what_is_kept || rules >= FETCH && subject.place.is_some_and(is_revocation);
    is_by_the_core.then(|| Cow::Owned(stub_of_the_core()))
}

fn stub_of_the_core() -> AuditStub {
    AuditStub {
        action: Action::Operate,
        principal: Token::NONE,
        commitment: [0; 32],
        sealed: Sealed::nothing(),
    }
}

fn may_go_unrecorded(
    machine: &Machine<'_, '_>,
    command: &Command,
    operation: &Operation,
) -> Result<bool, Stop> {
    let rules = machine.meta.rules_version;
    Ok(match operation {
        Operation::Tick | Operation::AllocateRaftId | Operation::RaiseRules { .. } => true,
        Operation::KeepRoots => command.is_the_clusters_own(),
        Operation::Reseal { .. }
        | Operation::ResealValue { .. }
        | Operation::Refill { .. }
        | Operation::MapPlaces => true,
        // A new cluster's leader sets it once, and the core records that by itself.
        Operation::SetAuditRetention(_) => {
            command.is_the_clusters_own() && machine.meta.retention == Meta::default().retention
        }
        Operation::SetAuditAge { .. } => {
            command.is_the_clusters_own() && !recording::keeping(machine)?.is_age_set()
        }
        Operation::Create { place, .. } => needs_no_stub(rules, *place),
        Operation::Put(put) => needs_no_stub(rules, put.place),
        Operation::Activate { at, .. }
        | Operation::ChangeVersions { at, .. }
        | Operation::Delete { at, .. }
        | Operation::Configure { at, .. }
        | Operation::ConfigureVersion { at, .. }
        | Operation::Disclose { at, .. }
        | Operation::Fetch { at, .. }
        | Operation::SetExpiry { at, .. }
        | Operation::ChangeKnownVersions { at, .. }
        | Operation::Look(Look::Secret(at)) => {
            let (place, _) = subject::whereabouts(machine, *at)?;
            place.is_some_and(|place| needs_no_stub(rules, place))
        }
        Operation::Look(Look::Store(place)) => needs_no_stub(rules, *place),
        Operation::Restore { .. } | Operation::Move { .. } | Operation::NoteArchived { .. } => false,
        Operation::Look(Look::Other | Look::Several { .. }) | Operation::Refuse(_) => false,
        Operation::Grant(Grant { lease, .. })
        | Operation::Renew { lease, .. }
        | Operation::Revoke { lease, .. } => rules >= CHECKED_RETENTION && lease.is_unaudited(),
        Operation::Redeem { .. } => false,
    })
}

/// Whether steps about what lies here may come without a stub. What else lies in the system's namespace decides what
/// happens to clients' secrets, and who may do what: nobody changes that unseen.
fn needs_no_stub(rules: u32, place: Place) -> bool {
    let is_excepted =
        place == Place::KEYRING || place.store == Token::AUDIT_SIGNATURES || is_revocation(place);
    is_the_systems(place) && (is_excepted || rules < FETCH)
}

fn is_revocation(place: Place) -> bool {
    is_the_systems(place) && place.store == Token::REVOKED_CERTIFICATES
}

fn is_the_systems(place: Place) -> bool {
    place.namespace == Token::SYSTEM_NAMESPACE
}
