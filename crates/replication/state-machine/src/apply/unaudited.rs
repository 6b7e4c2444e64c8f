//! Decides which steps may run without an audit entry.
//!
//! Invariant: every step on a client's secret carries an audit stub and so is audited, even if a stolen node
//! certificate proposed it. These need no stub:
//! - internal operations, which only a leader proposes, each alone in its command;
//! - re-encryption, which changes nothing visible;
//! - steps on the keyring, because no key exists yet to encrypt an audit entry with;
//! - steps on the audit log's signatures, because each audit entry would need another signature;
//! - steps on revoked certificates, which the state machine audits itself;
//! - leases with an [unaudited ID](crate::model::LeaseId::unaudited), which are never credentials. They count
//!   failed logins that anyone can cause, or store what another audit entry describes.

use super::{
    action, audit_log,
    audit_target::{self, AuditTarget},
    machine::{Machine, StepError},
    rejection::malformed_rejection,
    state_machine_versions::{CHECKED_RETENTION, FETCH},
};
use crate::{
    command::{Command, Grant, MetadataRead, NumberChoice, Operation, Step},
    model::{Action, AuditStub, Ciphertext, NameHmac, NameKey},
    state::Meta,
};
use std::borrow::Cow;

/// Rejects an internal operation that is not alone, a step whose audit stub is missing or names the wrong
/// action, and a step that could exhaust version numbers in the system namespace.
pub(super) fn check(machine: &Machine<'_, '_>, command: &Command, step: &Step) -> Result<(), StepError> {
    let is_own = matches!(
        step.operation,
        Operation::AllocateRaftId | Operation::RaiseRules { .. }
    );
    if is_own && !command.is_internal() {
        return Err(malformed_rejection("an operation of the cluster's own stands alone").into());
    }
    if stub_of(step).is_none() && !may_run_unaudited(machine, command, &step.operation)? {
        return Err(malformed_rejection("the step brings no audit record").into());
    }
    let rules = machine.meta.rules_version;
    if stub_of(step)
        .is_some_and(|stub| action::corrected_action(stub.action, &step.operation, rules).is_some())
    {
        return Err(malformed_rejection("the audit record names another action").into());
    }
    if may_use_up_numbers(&step.operation) {
        return Err(malformed_rejection("in the system's namespace numbers follow one another").into());
    }
    Ok(())
}

/// A put in the system namespace must never run out of version numbers. An attacker could otherwise prevent
/// the API layer from ever rewriting the keyring.
fn may_use_up_numbers(operation: &Operation) -> bool {
    match operation {
        Operation::Put(put) => {
            is_system_namespace(put.place) && matches!(put.number, NumberChoice::Exactly(_))
        }
        Operation::Restore { place, .. } => is_system_namespace(*place),
        Operation::Move { to, .. } => is_system_namespace(*to),
        _ => false,
    }
}

/// A step's audit stub. One with an empty ciphertext counts as missing.
pub(super) fn stub_of(step: &Step) -> Option<&AuditStub> {
    step.audit
        .as_ref()
        .filter(|stub| !stub.sealed.ciphertext.is_empty())
}

/// The stub to audit a step with: its own, or a generated one for changes of audit retention and of revoked
/// certificates.
pub(super) fn effective_stub<'s>(
    step: &'s Step,
    subject: &AuditTarget,
    rules: u32,
) -> Option<Cow<'s, AuditStub>> {
    if let Some(stub) = stub_of(step) {
        return Some(Cow::Borrowed(stub));
    }
    let sets_retention = matches!(
        step.operation,
        Operation::SetAuditRetention(_) | Operation::SetAuditAge { .. }
    );
    let is_by_the_core = sets_retention || rules >= FETCH && subject.name_key.is_some_and(is_revocation);
    is_by_the_core.then(|| Cow::Owned(internal_stub()))
}

fn internal_stub() -> AuditStub {
    AuditStub {
        action: Action::Operate,
        principal: NameHmac::NONE,
        commitment: [0; 32],
        sealed: Ciphertext::nothing(),
        identities: Some(Vec::new()),
        history: None,
    }
}

fn may_run_unaudited(
    machine: &Machine<'_, '_>,
    command: &Command,
    operation: &Operation,
) -> Result<bool, StepError> {
    let rules = machine.meta.rules_version;
    Ok(match operation {
        Operation::Tick | Operation::AllocateRaftId | Operation::RaiseRules { .. } => true,
        Operation::KeepRoots => command.is_internal(),
        Operation::Reseal { .. }
        | Operation::ResealValue { .. }
        | Operation::Refill { .. }
        | Operation::MapPlaces => true,
        // It cannot permit more than the audited `NoteArchived` did.
        Operation::GatePruning { .. } => true,
        // A new cluster's leader sets it once, and the state machine audits that itself.
        Operation::SetAuditRetention(_) => {
            command.is_internal() && machine.meta.retention == Meta::default().retention
        }
        Operation::SetAuditAge { .. } => {
            command.is_internal() && !audit_log::retention_state(machine)?.is_age_set()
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
        | Operation::Look(MetadataRead::Secret(at)) => {
            let (name_key, _) = audit_target::locate_secret(machine, *at)?;
            name_key.is_some_and(|name_key| needs_no_stub(rules, name_key))
        }
        Operation::Look(MetadataRead::Store(name_key)) => needs_no_stub(rules, *name_key),
        Operation::Restore { .. }
        | Operation::Move { .. }
        | Operation::NoteArchived { .. }
        | Operation::SetHistoryLimits { .. }
        | Operation::CorrectTime { .. } => false,
        Operation::Look(
            MetadataRead::Other
            | MetadataRead::Several { .. }
            | MetadataRead::KeyUses { .. }
            | MetadataRead::RepeatedReads { .. },
        )
        | Operation::Refuse(_) => false,
        Operation::Grant(Grant { lease, .. })
        | Operation::Renew { lease, .. }
        | Operation::Revoke { lease, .. } => rules >= CHECKED_RETENTION && lease.is_unaudited(),
        Operation::Redeem { .. } => false,
    })
}

/// Whether steps on this name key need no stub. The rest of the system namespace holds permissions and
/// settings for clients' secrets, so changes to it are audited.
fn needs_no_stub(rules: u32, name_key: NameKey) -> bool {
    let is_excepted = name_key == NameKey::KEYRING
        || name_key.store == NameHmac::AUDIT_SIGNATURES
        || is_revocation(name_key);
    is_system_namespace(name_key) && (is_excepted || rules < FETCH)
}

fn is_revocation(name_key: NameKey) -> bool {
    is_system_namespace(name_key) && name_key.store == NameHmac::REVOKED_CERTIFICATES
}

fn is_system_namespace(name_key: NameKey) -> bool {
    name_key.namespace == NameHmac::SYSTEM_NAMESPACE
}
