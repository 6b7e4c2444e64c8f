//! Operations on versions: activate, enable, disable, delete, destroy and set limits.

use super::{
    audit_target::AuditTarget,
    deferred_delete,
    machine::{Machine, StepError},
    rejection::outcome_kind,
    resolve,
    state_machine_versions::{CHECKED_RETENTION, FETCH},
    version_count, version_limit,
};
use crate::{
    command::{SecretRef, StepRejection, StepResult, VersionChange, VersionRef},
    model::{
        Ciphertext, EndAction, OutcomeKind, SecretId, SecretRecord, Version, VersionRecord, VersionState,
    },
};
use std::io;

/// Maximum number of versions that one step changes.
pub const CHANGED_VERSIONS_MAX: usize = 4096;

/// Makes an available version the active one.
pub(super) fn activate(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    version: Version,
) -> Result<StepResult, StepError> {
    let (id, mut secret) = resolve::undeleted_secret(machine, secret_ref)?;
    resolve::available_version(machine, (id, &secret), VersionRef::Number(version))?;
    if secret.active != Some(version) {
        version_limit::before_active_changes(machine, id, &secret)?;
        secret.active = Some(version);
        machine.put_changed_secret(id, &mut secret)?;
    }
    Ok(StepResult::Done)
}

/// Which kinds of version make the whole change fail.
#[derive(Clone, Copy)]
pub(super) struct RejectPolicy {
    active: bool,
    /// Versions that are already destroyed, even if the change would leave them so.
    destroyed: bool,
    /// Versions that do not exist or whose state does not allow the change. If false, they are skipped.
    unfit: bool,
}

impl RejectPolicy {
    /// Skips the versions that the change does not fit, unless they are destroyed.
    pub(super) const ONLY_DESTROYED: Self = Self {
        active: false,
        destroyed: true,
        unfit: false,
    };

    /// Skips no version.
    pub(super) fn strict(active: bool, destroyed: bool) -> Self {
        Self {
            active,
            destroyed,
            unfit: true,
        }
    }
}

/// Changes the state of versions. Those already in the target state are left alone.
pub(super) fn change(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    versions: &[Version],
    change: VersionChange,
    policy: RejectPolicy,
    subject: &mut AuditTarget,
) -> Result<StepResult, StepError> {
    // A secret that is scheduled for deletion still holds values, and a restore would bring them back.
    let reaches_deleted = change == VersionChange::Destroy && machine.meta.rules_version >= CHECKED_RETENTION;
    let (id, mut secret) = match reaches_deleted {
        true => resolve::secret(machine, secret_ref)?,
        false => resolve::undeleted_secret(machine, secret_ref)?,
    };
    if policy.active
        && let Some(version) = resolve::effective_active_version(machine, (id, &secret))?
        && versions.contains(&version)
    {
        return Err(StepRejection::ActiveVersion { version }.into());
    }
    let must_keep = match secret.settings.protected && deletes_or_destroys(change) {
        true => protected_availability(machine, id)?,
        false => None,
    };
    let mut changed_count = 0;
    let mut unchanged_outcome = OutcomeKind::NotFound;
    for &number in versions {
        match change_one(machine, (id, &mut secret), number, change, policy.destroyed) {
            Ok(true) => {
                changed_count += 1;
                machine.history.changed_versions.push(number);
            }
            Ok(false) => unchanged_outcome = OutcomeKind::Refused,
            Err(StepError::Refused(rejection)) if !policy.unfit => {
                if outcome_kind(&rejection, machine.meta.rules_version) == OutcomeKind::Refused {
                    unchanged_outcome = OutcomeKind::Refused;
                }
            }
            Err(stop) => return Err(stop),
        }
    }
    if changed_count > 0 {
        if matches!(change, VersionChange::Destroy) {
            version_count::subtract_values(machine, id, changed_count)?;
        }
        if let Some(availability) = must_keep
            && !has_version(machine, id, availability)?
        {
            return Err(StepRejection::Protected.into());
        }
        if secret.deleted.is_some() {
            // `changed_ms` of a deleted secret is shown as the time of its deletion.
            secret.revision += 1;
            machine.put_secret(id, &secret)?;
        } else {
            machine.put_changed_secret(id, &mut secret)?;
        }
    } else if !policy.unfit {
        // Nothing changed, so the audit entry must not report a change.
        subject.outcome = unchanged_outcome;
    }
    Ok(StepResult::Done)
}

/// Changes one version and returns whether its state changed. A rejection leaves it untouched.
fn change_one(
    machine: &mut Machine<'_, '_>,
    (id, secret): (SecretId, &mut SecretRecord),
    number: Version,
    change: VersionChange,
    refuse_destroyed: bool,
) -> Result<bool, StepError> {
    let mut version = match resolve::version(machine, (id, secret), number) {
        Ok(version) => version,
        // The version is destroyed and its row deleted.
        Err(StepError::Refused(StepRejection::NotAvailable { .. }))
            if deletes_or_destroys(change) && !refuse_destroyed =>
        {
            return Ok(false);
        }
        Err(stop) => return Err(stop),
    };
    let unavailable_error = |version: &VersionRecord| StepRejection::NotAvailable {
        version: number,
        state: version.state,
    };
    if refuse_destroyed && version.state == VersionState::Destroyed {
        return Err(unavailable_error(&version).into());
    }
    let (now_ms, expiry_is_permanent) = (machine.now_ms(), expiry_is_permanent(machine));
    let (was_enabled, expires_ms) = (version.state == VersionState::Enabled, version.expires_ms);
    let change = match change {
        VersionChange::UndeleteFor { .. } if undelete_keeps_expiry(machine, &version) => {
            VersionChange::Undelete
        }
        change => change,
    };
    store_effective_state(machine, &mut version);
    let Ok(mut state) = state_after(version.state, change, now_ms, expiry_is_permanent) else {
        return Err(unavailable_error(&version).into());
    };
    if let VersionChange::UndeleteFor { lifetime_ms } = change
        && (state.is_some() || was_enabled)
    {
        version.expires_ms = lifetime_ms.map(|lifetime_ms| now_ms.saturating_add(lifetime_ms));
        if lifetime_ms.is_some() && version.on_end == EndAction::Disable {
            // Make the new expiry reversible by another undelete.
            version.on_end = EndAction::Delete;
        }
        if was_enabled && (version.state == VersionState::Disabled || version.expires_ms != expires_ms) {
            // The version was disabled only by its expiry, or a future expiry is being replaced.
            state = Some(VersionState::Enabled);
        }
    }
    let Some(state) = state else {
        return Ok(false);
    };
    if state == VersionState::Enabled && expiry_is_permanent && version.has_ended(now_ms) {
        return Err(unavailable_error(&version).into());
    }
    if state == VersionState::Destroyed {
        destroy(machine, (id, secret), number, &mut version)?;
    } else {
        version.state = state;
        version.changed_ms = now_ms;
        machine.put_version(id, number, &version)?;
    }
    Ok(true)
}

/// New limits of a version. An outer `None` leaves a limit unchanged.
pub(super) struct Limits {
    pub(super) lifetime_ms: Option<Option<u64>>,
    pub(super) disclosures_left: Option<Option<u32>>,
    pub(super) on_end: Option<EndAction>,
}

/// Replaces a version's metadata and limits; `None` leaves one unchanged.
pub(super) fn configure(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    number: Version,
    metadata: Option<&Ciphertext>,
    limits: Limits,
) -> Result<StepResult, StepError> {
    let (id, mut secret) = resolve::undeleted_secret(machine, secret_ref)?;
    let mut version = resolve::version_with_value(machine, (id, &secret), number)?;
    let now_ms = machine.now_ms();
    store_effective_state(machine, &mut version);
    if let Some(metadata) = metadata {
        version.metadata = Some(metadata.clone());
        secret.sealed_revision += 1;
    }
    if let Some(lifetime_ms) = limits.lifetime_ms {
        version.expires_ms = lifetime_ms.map(|lifetime_ms| now_ms.saturating_add(lifetime_ms));
    }
    if let Some(disclosures_left) = limits.disclosures_left {
        version.disclosures_left = disclosures_left;
    }
    if let Some(on_end) = limits.on_end {
        version.on_end = on_end;
    }
    version.changed_ms = now_ms;
    machine.put_version(id, number, &version)?;
    machine.put_changed_secret(id, &mut secret)?;
    Ok(StepResult::Done)
}

/// Sets a version's expiry time.
pub(super) fn set_expiry(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    version_ref: VersionRef,
    expires_ms: u64,
    subject: &mut AuditTarget,
) -> Result<StepResult, StepError> {
    let (id, mut secret) = resolve::undeleted_secret(machine, secret_ref)?;
    let (number, _) = resolve::requested_version(machine, (id, &secret), version_ref)?;
    subject.version = Some(number);
    let mut version = resolve::version_with_value(machine, (id, &secret), number)?;
    store_effective_state(machine, &mut version);
    version.expires_ms = Some(expires_ms);
    version.changed_ms = machine.now_ms();
    machine.put_version(id, number, &version)?;
    machine.put_changed_secret(id, &mut secret)?;
    Ok(StepResult::Done)
}

/// Destroys a version: drops its digest and metadata, and schedules the deletion of its value. The remaining
/// row is small, so that destroying works on a nearly full disk. The caller updates the version count.
pub(super) fn destroy(
    machine: &mut Machine<'_, '_>,
    (id, secret): (SecretId, &mut SecretRecord),
    number: Version,
    version: &mut VersionRecord,
) -> io::Result<()> {
    deferred_delete::schedule_deletion(machine, id, number)?;
    version.state = VersionState::Destroyed;
    version.digest = None;
    version.metadata = None;
    version.changed_ms = machine.now_ms();
    machine.put_version(id, number, version)?;
    // From state machine version 7, it stays the active version, so that a check-and-set can still name it.
    if machine.meta.rules_version < FETCH {
        secret.active = secret.active.filter(|&active| active != number);
    }
    Ok(())
}

/// Whether, at the current state machine version, an expired or used-up version keeps the resulting state
/// when its limits change.
fn expiry_is_permanent(machine: &Machine<'_, '_>) -> bool {
    machine.meta.rules_version >= FETCH
}

/// Stores the state that expiry or the last read led to. Call it before changing a version.
fn store_effective_state(machine: &Machine<'_, '_>, version: &mut VersionRecord) {
    if expiry_is_permanent(machine) {
        version.state = version.state_at(machine.now_ms());
    }
}

fn deletes_or_destroys(change: VersionChange) -> bool {
    matches!(change, VersionChange::Destroy | VersionChange::Delete { .. })
}

/// Whether an undelete leaves a version's expiry unchanged.
///
/// An undelete restarts the timer of Vault's `delete_version_after`, which ends in [`EndAction::Delete`]. A future expiry
/// with any other action was set through another API, and an undelete must not lift it.
fn undelete_keeps_expiry(machine: &Machine<'_, '_>, version: &VersionRecord) -> bool {
    machine.meta.rules_version >= CHECKED_RETENTION
        && version.on_end != EndAction::Delete
        && version
            .expires_ms
            .is_some_and(|expires_ms| expires_ms > machine.now_ms())
}

/// How far a version is from being lost, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Availability {
    /// Destroyed, or deleted and past its recovery window.
    Lost,
    /// Deleted, and recoverable until a deadline.
    RecoverableForNow,
    /// Deleted or expired, and recoverable without a deadline.
    Recoverable,
    /// Enabled or disabled.
    Present,
}

impl Availability {
    fn of(version: &VersionRecord, now_ms: u64) -> Self {
        match version.state_at(now_ms) {
            VersionState::Enabled | VersionState::Disabled => Self::Present,
            VersionState::Deleted { until_ms } | VersionState::DeletedDisabled { until_ms } => match until_ms
            {
                None | Some(u64::MAX) => Self::Recoverable,
                Some(until_ms) if until_ms > now_ms => Self::RecoverableForNow,
                Some(_) => Self::Lost,
            },
            VersionState::Destroyed => Self::Lost,
        }
    }
}

/// The availability of a protected secret's best version, which no deletion may lower. An expiry still hides the last
/// version, so the guard covers recoverable versions too.
fn protected_availability(machine: &Machine<'_, '_>, id: SecretId) -> io::Result<Option<Availability>> {
    use Availability::{Present, Recoverable, RecoverableForNow};
    let protected_levels: &[Availability] = match machine.meta.rules_version {
        rules if rules >= CHECKED_RETENTION => &[Present, Recoverable, RecoverableForNow],
        rules if rules >= FETCH => &[Present],
        _ => &[],
    };
    for &availability in protected_levels {
        if has_version(machine, id, availability)? {
            return Ok(Some(availability));
        }
    }
    Ok(None)
}

fn has_version(machine: &Machine<'_, '_>, id: SecretId, minimum: Availability) -> io::Result<bool> {
    let qualifies = |version: &VersionRecord| Availability::of(version, machine.now_ms()) >= minimum;
    Ok(machine.highest_version(id, qualifies)?.is_some())
}

/// The state does not allow the change.
struct TransitionError;

/// The state after a change, or `None` if it stays the same.
fn state_after(
    state: VersionState,
    change: VersionChange,
    now_ms: u64,
    expiry_is_permanent: bool,
) -> Result<Option<VersionState>, TransitionError> {
    use VersionChange::{Delete, Destroy, Disable, Enable, Undelete, UndeleteFor};
    use VersionState::{Deleted, DeletedDisabled, Destroyed, Disabled, Enabled};
    let until_ms = |recoverable_ms: Option<u64>| {
        recoverable_ms.map(|recoverable_ms| now_ms.saturating_add(recoverable_ms))
    };
    match (change, state) {
        (Destroy | Delete { .. }, Destroyed) => Ok(None),
        (Destroy, _) => Ok(Some(Destroyed)),
        (_, Destroyed) => Err(TransitionError),
        (Delete { recoverable_ms }, Disabled) if expiry_is_permanent => Ok(Some(DeletedDisabled {
            until_ms: until_ms(recoverable_ms),
        })),
        (Delete { recoverable_ms }, Enabled | Disabled) => Ok(Some(Deleted {
            until_ms: until_ms(recoverable_ms),
        })),
        (Delete { .. }, Deleted { .. } | DeletedDisabled { .. }) => Ok(None),
        (Disable, Enabled) => Ok(Some(Disabled)),
        (Disable, Disabled) => Ok(None),
        (Disable, Deleted { .. } | DeletedDisabled { .. }) => Err(TransitionError),
        (
            Enable | Undelete | UndeleteFor { .. },
            Deleted {
                until_ms: Some(until_ms),
            }
            | DeletedDisabled {
                until_ms: Some(until_ms),
            },
        ) if until_ms <= now_ms => Err(TransitionError),
        (Undelete | UndeleteFor { .. }, DeletedDisabled { .. }) => Ok(Some(Disabled)),
        (Enable, DeletedDisabled { .. } | Disabled) => Ok(Some(Enabled)),
        (Enable | Undelete | UndeleteFor { .. }, Deleted { .. }) => Ok(Some(Enabled)),
        (Enable | Undelete | UndeleteFor { .. }, Enabled) => Ok(None),
        (Undelete | UndeleteFor { .. }, Disabled) => Ok(None),
    }
}
