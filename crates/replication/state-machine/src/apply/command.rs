//! Executes one command: first its guards, which take effect even if the rest is rejected, then its steps,
//! atomically. Writes an audit entry for each, whatever the outcome.

use super::{
    action, audit_log,
    audit_target::AuditTarget,
    calendar, cluster, fetch, history, leases,
    machine::{Machine, StepError},
    metadata_read, precondition, pruning_gate, put, reencrypt,
    rejection::{malformed, outcome_kind},
    response_limits::StepResults,
    secret_read, secrets, tree, unaudited, versions,
};
use crate::{
    command::{
        AuditLimitAction, CiphertextPart, Command, Operation, Outcome, Precondition, Step, StepRejection,
        StepResult,
    },
    model::{Action, Ciphertext, OutcomeKind},
};
use conclave_raft::identity::RaftId;
use std::io;

/// Maximum number of guards and steps in one command.
pub const STEPS_MAX: usize = 1024;
/// Maximum number of preconditions of one step.
pub const PRECONDITIONS_MAX: usize = 64;
/// Maximum size of one encrypted name or piece of metadata.
pub const DESCRIPTION_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of identities that one audit entry is indexed by.
pub const IDENTITIES_MAX: usize = 64;
/// Maximum size of the content of one history note.
pub const HISTORY_NOTE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum size of the encrypted details of one audit entry.
const AUDIT_STUB_BYTES_MAX: usize = 256 * 1024;

/// Executes the command at `position` in the Raft entry, proposed by `node`.
pub(super) fn execute(
    machine: &mut Machine<'_, '_>,
    position: u32,
    node: RaftId,
    command: &Command,
) -> io::Result<Outcome> {
    if let Some(reason) = exceeded_limit(command) {
        return Ok(malformed(reason));
    }
    if leases::has_late_grant(machine, command) {
        // Nothing is applied, not even the guards.
        return Ok(Outcome::Refused {
            step: 0,
            refusal: StepRejection::Changed,
        });
    }
    let mut recorder = AuditWriter {
        position,
        node,
        command,
    };
    let mut results = StepResults::default();
    for (number, guard) in command.guards.iter().enumerate() {
        let mut subject = AuditTarget::of(machine, &guard.operation)?;
        match machine.attempt(|machine| results.push(execute_step(machine, command, guard, &mut subject)?)) {
            Ok(()) => recorder.record(machine, number, &subject, subject.outcome)?,
            Err(StepError::Damage(error)) => return Err(error),
            Err(StepError::Refused(rejection)) => {
                return recorder.record_rejection(machine, number, number, &subject, rejection);
            }
        }
    }
    let guards = command.guards.len();
    let mut subjects: Vec<AuditTarget> = Vec::with_capacity(command.steps.len());
    let result = machine.attempt(|machine| {
        command.steps.iter().try_for_each(|step| {
            let subject = AuditTarget::of(machine, &step.operation)?;
            subjects.push(subject);
            let subject = subjects.last_mut().expect("it was just pushed");
            results.push(execute_step(machine, command, step, subject)?)
        })
    });
    match result {
        Ok(()) => {
            for (number, subject) in subjects.iter().enumerate() {
                recorder.record(machine, guards + number, subject, subject.outcome)?;
            }
            Ok(Outcome::Done(results.into_results()))
        }
        Err(StepError::Damage(error)) => Err(error),
        Err(StepError::Refused(rejection)) => {
            let rejected_step = guards + subjects.len() - 1;
            let subject = subjects.pop().expect("the refused step has a subject");
            recorder.record_rejection(machine, guards, rejected_step, &subject, rejection)
        }
    }
}

/// Like [`execute`], for a command whose only step reads an available version without limits, which `subject`
/// names. Such a read writes nothing but its audit entry. If it would be rejected, does nothing and returns
/// false.
pub(super) fn execute_resolved_read(
    machine: &mut Machine<'_, '_>,
    position: u32,
    node: RaftId,
    command: &Command,
    step: &Step,
    subject: &AuditTarget,
) -> io::Result<bool> {
    if !is_within_limits(command) || audit_log::rejects_secret_reads(machine)? {
        return Ok(false);
    }
    match check_step(machine, command, step, subject) {
        Ok(()) => {}
        Err(StepError::Refused(_)) => return Ok(false),
        Err(StepError::Damage(error)) => return Err(error),
    }
    let mut recorder = AuditWriter {
        position,
        node,
        command,
    };
    recorder.record(machine, 0, subject, subject.outcome)?;
    Ok(true)
}

/// The checks that precede every operation.
fn check_step(
    machine: &Machine<'_, '_>,
    command: &Command,
    step: &Step,
    subject: &AuditTarget,
) -> Result<(), StepError> {
    unaudited::check(machine, command, step)?;
    if audit_log::is_exhausted(machine)?
        && let Some(stub) = unaudited::effective_stub(step, subject, machine.meta.rules_version)
        && !frees_audit_space(machine, &step.operation, stub.action)?
    {
        return Err(StepRejection::AuditFull.into());
    }
    precondition::check(machine, &step.preconditions)
}

fn execute_step(
    machine: &mut Machine<'_, '_>,
    command: &Command,
    step: &Step,
    subject: &mut AuditTarget,
) -> Result<StepResult, StepError> {
    check_step(machine, command, step, subject)?;
    if step.operation.lease().is_some() {
        machine.last_read.passed_preconditions.forget_leases();
    }
    // With several steps, the value counts towards the response size limit, so every node must read it.
    let is_alone = command.guards.len() + command.steps.len() == 1;
    let value_is_needed = machine.is_answered || !is_alone;
    let before = history::before_step(machine, step, subject)?;
    let result = execute_operation(machine, command, step, value_is_needed, subject)?;
    if let Some(before) = before {
        history::record(machine, step, subject, before, &result)?;
    }
    Ok(result)
}

fn execute_operation(
    machine: &mut Machine<'_, '_>,
    command: &Command,
    step: &Step,
    value_is_needed: bool,
    subject: &mut AuditTarget,
) -> Result<StepResult, StepError> {
    match &step.operation {
        Operation::Create {
            place,
            secret,
            create,
        } => secrets::create(machine, *place, *secret, create, subject),
        Operation::Put(put) => {
            let is_checked = precondition::is_check_and_set(&step.preconditions, put.place);
            put::put(machine, put, is_checked, subject)
        }
        Operation::Activate { at, version } => versions::activate(machine, *at, *version),
        Operation::ChangeVersions {
            at,
            versions,
            change,
            spare_active,
            refuse_destroyed,
        } => {
            let policy = versions::RejectPolicy::strict(*spare_active, *refuse_destroyed);
            versions::change(machine, *at, versions, *change, policy, subject)
        }
        Operation::ChangeKnownVersions { at, versions, change } => {
            let policy = versions::RejectPolicy::ONLY_DESTROYED;
            versions::change(machine, *at, versions, *change, policy, subject)
        }
        Operation::Delete { at, recoverable_ms } => secrets::delete(machine, *at, *recoverable_ms),
        Operation::Restore { secret, place } => secrets::restore(machine, *secret, *place),
        Operation::Move { at, to, name } => secrets::move_secret(machine, *at, *to, name),
        Operation::Configure {
            at,
            metadata,
            settings,
        } => secrets::configure(machine, *at, metadata.as_ref(), settings.as_ref()),
        Operation::ConfigureVersion {
            at,
            version,
            metadata,
            lifetime_ms,
            disclosures_left,
            on_end,
        } => {
            let limits = versions::Limits {
                lifetime_ms: *lifetime_ms,
                disclosures_left: *disclosures_left,
                on_end: *on_end,
            };
            versions::configure(machine, *at, *version, metadata.as_ref(), limits)
        }
        Operation::SetExpiry {
            at,
            which,
            expires_ms,
        } => versions::set_expiry(machine, *at, *which, *expires_ms, subject),
        Operation::Disclose {
            at,
            which,
            unless_active_is,
        } => secret_read::read_secret(machine, *at, *which, *unless_active_is, value_is_needed, subject),
        Operation::Fetch { at, which } => fetch::fetch(machine, *at, *which, value_is_needed, subject),
        Operation::Look(read) => metadata_read::read_metadata(machine, *read),
        Operation::Refuse(_) => Ok(StepResult::Recorded),
        Operation::Reseal {
            secret,
            part,
            replacement,
        } => reencrypt::reencrypt(machine, *secret, *part, replacement),
        Operation::ResealValue {
            secret,
            version,
            replacement,
            digest,
        } => reencrypt::reencrypt_value(machine, *secret, *version, replacement, *digest),
        Operation::AllocateRaftId => cluster::allocate_raft_id(machine),
        Operation::RaiseRules { version } => cluster::raise_state_machine_version(machine, *version),
        Operation::SetAuditRetention(retention) => cluster::set_audit_retention(machine, *retention),
        Operation::SetAuditAge { keep_ms } => cluster::set_audit_age(machine, *keep_ms),
        Operation::NoteArchived { records } => cluster::set_archived_count(machine, *records),
        Operation::Grant(grant) => leases::grant(machine, grant),
        Operation::Redeem { lease, disclose } => leases::redeem(machine, *lease, *disclose, value_is_needed),
        Operation::Renew { lease, lifetime_ms } => leases::renew(machine, *lease, *lifetime_ms),
        Operation::Refill {
            lease,
            content,
            at_revision,
        } => leases::replace_content(machine, *lease, content, *at_revision),
        Operation::Revoke { lease, release } => leases::revoke(machine, *lease, *release),
        Operation::CorrectTime { at_revision, change } => calendar::correct(machine, *at_revision, *change),
        Operation::GatePruning { before } => pruning_gate::set(machine, *before),
        Operation::SetHistoryLimits { keep_ms, limit_bytes } => {
            history::set_limits(machine, *keep_ms, *limit_bytes)
        }
        Operation::Tick => Ok(StepResult::Done),
        Operation::MapPlaces => Ok(tree::request_map_update(machine)),
        Operation::KeepRoots => Ok(tree::request_roots(machine, command)),
    }
}

/// Whether the operation helps to free space in a full audit log.
fn frees_audit_space(machine: &Machine<'_, '_>, operation: &Operation, action: Action) -> io::Result<bool> {
    Ok(match operation {
        Operation::SetAuditRetention(_) | Operation::SetAuditAge { .. } => true,
        Operation::NoteArchived { records } => {
            machine.meta.retention.at_limit == AuditLimitAction::PruneArchived
                && *records > audit_log::retention_state(machine)?.archived
        }
        _ => action == Action::AuditRead && audit_log::can_be_archived(machine)?,
    })
}

/// Whether a command is within the limits on its size and on the work that it causes.
pub(super) fn is_within_limits(command: &Command) -> bool {
    exceeded_limit(command).is_none()
}

fn exceeded_limit(command: &Command) -> Option<&'static str> {
    let all_steps = || command.guards.iter().chain(&command.steps);
    let count = command.guards.len() + command.steps.len();
    if count > STEPS_MAX {
        return Some("too many steps");
    }
    if count == 0 {
        return Some("no steps");
    }
    if all_steps().any(|step| step.preconditions.len() > PRECONDITIONS_MAX) {
        return Some("too many preconditions");
    }
    // Each such precondition reads all of the lease's ancestors, so only the first step may have them.
    let names_lease = |precondition: &Precondition| matches!(precondition, Precondition::Living { .. });
    if all_steps()
        .skip(1)
        .any(|step| step.preconditions.iter().any(names_lease))
    {
        return Some("only the first step says which leases have to live");
    }
    if all_steps().any(|step| {
        let versions = match &step.operation {
            Operation::ChangeVersions { versions, .. } | Operation::ChangeKnownVersions { versions, .. } => {
                versions
            }
            _ => return false,
        };
        versions.len() > versions::CHANGED_VERSIONS_MAX
    }) {
        return Some("too many versions");
    }
    if all_steps().any(|step| {
        let stub = step.audit.as_ref();
        stub.is_some_and(|stub| stub.sealed.ciphertext.len() > AUDIT_STUB_BYTES_MAX)
    }) {
        return Some("an audit record is too large");
    }
    if all_steps().any(|step| {
        let note = step.audit.as_ref().and_then(|stub| stub.history.as_ref());
        note.is_some_and(|note| note.content.ciphertext.len() > HISTORY_NOTE_BYTES_MAX)
    }) {
        return Some("a history note is too large");
    }
    if all_steps().any(|step| {
        let identities = step.audit.as_ref().and_then(|stub| stub.identities.as_ref());
        identities.is_some_and(|identities| identities.len() > IDENTITIES_MAX)
    }) {
        return Some("an audit entry has too many identities");
    }
    if all_steps().any(|step| {
        let mut descriptions = descriptions(&step.operation).into_iter().flatten();
        descriptions.any(|description| description.ciphertext.len() > DESCRIPTION_BYTES_MAX)
    }) {
        return Some("a name or metadata is too large");
    }
    None
}

/// The names and the metadata that an operation writes.
fn descriptions(operation: &Operation) -> [Option<&Ciphertext>; 3] {
    match operation {
        Operation::Create { create, .. } => [Some(&create.name), create.metadata.as_ref(), None],
        Operation::Put(put) => {
            let create = put.create.as_ref();
            [
                create.map(|create| &create.name),
                create.and_then(|create| create.metadata.as_ref()),
                put.metadata.as_ref(),
            ]
        }
        Operation::Move { name, .. } => [Some(name), None, None],
        Operation::Configure { metadata, .. } | Operation::ConfigureVersion { metadata, .. } => {
            [metadata.as_ref(), None, None]
        }
        Operation::Reseal {
            part: CiphertextPart::Name | CiphertextPart::Metadata | CiphertextPart::VersionMetadata(_),
            replacement,
            ..
        } => [Some(replacement), None, None],
        _ => [None; 3],
    }
}

/// Writes the audit entries of one command.
struct AuditWriter<'c> {
    position: u32,
    node: RaftId,
    command: &'c Command,
}

impl AuditWriter<'_> {
    fn steps(&self) -> impl Iterator<Item = &Step> {
        self.command.guards.iter().chain(&self.command.steps)
    }

    /// Audits step `rejected_step` as rejected and all other steps from `first` on as abandoned. Writes
    /// nothing if the audit log has no space or the API layer will retry.
    fn record_rejection(
        &mut self,
        machine: &mut Machine<'_, '_>,
        first: usize,
        rejected_step: usize,
        subject: &AuditTarget,
        rejection: StepRejection,
    ) -> io::Result<Outcome> {
        let step = u16::try_from(rejected_step).expect("a command has at most STEPS_MAX steps");
        let is_unrecorded = match rejection {
            // The log has no space, not even for the abandoned steps.
            _ if audit_log::is_exhausted(machine)? => true,
            StepRejection::AuditFull => !audit_log::audits_rejected_reads(machine)?,
            // The API layer authorizes the request again and audits its own denial.
            StepRejection::LeaseEnded { .. } | StepRejection::Changed => true,
            _ => {
                let operation = self.steps().nth(rejected_step).map(|step| &step.operation);
                operation.is_some_and(|operation| will_be_reencrypted(operation, &rejection))
            }
        };
        if is_unrecorded {
            return Ok(Outcome::Refused {
                step,
                refusal: rejection,
            });
        }
        for number in first..self.command.guards.len() + self.command.steps.len() {
            if number == rejected_step {
                let kind = outcome_kind(&rejection, machine.meta.rules_version);
                self.record(machine, number, subject, kind)?;
                continue;
            }
            let operation = self.steps().nth(number).map(|step| &step.operation);
            if let Some(operation) = operation {
                let subject = AuditTarget::of(machine, operation)?;
                self.record(machine, number, &subject, OutcomeKind::Abandoned)?;
            }
        }
        Ok(Outcome::Refused {
            step,
            refusal: rejection,
        })
    }

    fn record(
        &mut self,
        machine: &mut Machine<'_, '_>,
        number: usize,
        subject: &AuditTarget,
        kind: OutcomeKind,
    ) -> io::Result<()> {
        let Some(step) = self.steps().nth(number) else {
            return Ok(());
        };
        let rules = machine.meta.rules_version;
        let stub = unaudited::effective_stub(step, subject, rules).filter(|_| subject.is_recorded);
        let Some(mut stub) = stub else {
            return Ok(());
        };
        // A step that was rejected for naming the wrong action is audited with the right one.
        if let Some(action) = action::corrected_action(stub.action, &step.operation, rules) {
            stub.to_mut().action = action;
        }
        let number = u16::try_from(number).expect("a command has at most STEPS_MAX steps");
        audit_log::write_entry(machine, (self.position, number), self.node, &stub, subject, kind)
    }
}

/// Whether the rejection only tells the API layer which secret the name key resolves to. It then re-encrypts
/// the value for that secret and retries, and the retry is audited instead.
fn will_be_reencrypted(operation: &Operation, rejection: &StepRejection) -> bool {
    match (operation, rejection) {
        (Operation::Put(_), StepRejection::OtherSecret { .. }) => true,
        (Operation::Put(put), StepRejection::NotFound) => put.create.is_none(),
        _ => false,
    }
}
