//! The `Put` operation: adds a version to a secret.

use super::{
    audit_target::AuditTarget,
    deferred_delete,
    machine::{Machine, StepError},
    resolve, secrets,
    state_machine_versions::FETCH,
    version_count::{self, VERSIONS_MAX},
    version_limit, version_numbers,
};
use crate::{
    command::{Activation, NumberChoice, Put, SameValue, StepRejection, StepResult},
    model::{NameKeyRecord, SecretId, SecretRecord, Version, VersionRecord, VersionState},
    state::{Direction, StoredValue, VersionCount},
};
use std::ops::ControlFlow;

/// Maximum number of rows of destroyed versions per secret, which bounds the scans of a put.
const DESTROYED_MAX: u32 = 1024;

/// Adds a version, and creates the secret if the put allows that. `is_checked`: a precondition named the
/// active version.
pub(super) fn put(
    machine: &mut Machine<'_, '_>,
    put: &Put,
    is_checked: bool,
    subject: &mut AuditTarget,
) -> Result<StepResult, StepError> {
    let name_key_record = machine.name_key_record(put.place)?;
    let existing = match name_key_record.secret {
        Some(secret) if secret != put.secret => return Err(StepRejection::OtherSecret { secret }.into()),
        Some(secret) => Some(machine.secret(secret)?.ok_or(StepRejection::NotFound)?),
        None => None,
    };
    let settings = match (&existing, &put.create) {
        (Some(secret), _) => &secret.settings,
        (None, Some(create)) => &create.settings,
        (None, None) => return Err(StepRejection::NotFound.into()),
    };
    let is_required = settings.check_and_set_required && !is_checked;
    check_and_set(put, is_required, existing.as_ref())?;
    if let Some(secret) = &existing
        && put.same_value == SameValue::KeepActiveOrLatest
        && let Some(version) = version_of_same_value(machine, put, secret)?
    {
        subject.version = Some(version);
        return reuse_version(machine, put, secret.clone(), version);
    }
    let number = choose_number(machine, put.number, &name_key_record, existing.as_ref())?;
    let mut secret = match (existing, &put.create) {
        (Some(secret), _) => secret,
        (None, Some(create)) => secrets::new_secret_record(machine, put.place, put.secret, create)?,
        (None, None) => return Err(StepRejection::NotFound.into()),
    };
    subject.secret = Some(put.secret);
    subject.version = Some(number);

    secret.used.insert(number);
    if secret.used.ranges().len() > version_numbers::RANGES_MAX {
        return Err(StepRejection::Malformed("too many gaps between version numbers".to_owned()).into());
    }
    secret.sealed_revision += 1;
    store_version(machine, put, &secret, number);
    let (activates, previous_active) = (activates(machine, put, &secret)?, secret.active);
    if activates {
        secret.active = Some(number);
    }
    if let Some(keep) = version_limit::limit(machine, &secret) {
        version_limit::trim(machine, (put.secret, &secret), keep, number, previous_active)?;
    } else if let Some(mut count) = version_count::including_new_version(machine, put.secret, &secret)? {
        if let Some(keep) = secret.settings.keep_versions {
            destroy_oldest(machine, put.secret, &secret, number, keep, &mut count)?;
        }
        bound_versions(machine, put.secret, &mut count)?;
        version_count::store(machine, put.secret, count)?;
    }
    machine.put_changed_secret(put.secret, &mut secret)?;
    Ok(StepResult::Version {
        secret: put.secret,
        version: number,
        stored: true,
        active: activates,
    })
}

/// Returns an existing version that has the same value. From state machine version 7, activates it if a new
/// version would be activated.
fn reuse_version(
    machine: &mut Machine<'_, '_>,
    put: &Put,
    mut secret: SecretRecord,
    version: Version,
) -> Result<StepResult, StepError> {
    if secret.active != Some(version)
        && machine.meta.rules_version >= FETCH
        && activates(machine, put, &secret)?
    {
        version_limit::before_active_changes(machine, put.secret, &secret)?;
        secret.active = Some(version);
        machine.put_changed_secret(put.secret, &mut secret)?;
    }
    Ok(StepResult::Version {
        secret: put.secret,
        version,
        stored: false,
        active: secret.active == Some(version),
    })
}

/// Whether the put's version becomes active.
fn activates(machine: &Machine<'_, '_>, put: &Put, secret: &SecretRecord) -> Result<bool, StepError> {
    Ok(match put.activation {
        Activation::Always => true,
        Activation::WhenNoneActive => {
            resolve::effective_active_version(machine, (put.secret, secret))?.is_none()
        }
        Activation::Never => false,
    })
}

/// Compares with the highest number that the secret ever used, even if that version is destroyed: a caller
/// that names it has seen every version.
fn check_and_set(put: &Put, is_required: bool, existing: Option<&SecretRecord>) -> Result<(), StepRejection> {
    let latest = existing
        .and_then(|secret| secret.used.highest())
        .map_or(0, Version::get);
    match put.check_and_set {
        Some(expected) if expected != latest => Err(StepRejection::CheckAndSet { latest }),
        None if is_required => Err(StepRejection::CheckAndSetRequired),
        _ => Ok(()),
    }
}

/// The active version if it has the same value, otherwise the latest if that has it. Only readable versions
/// match, because returning another would lose the value.
fn version_of_same_value(
    machine: &Machine<'_, '_>,
    put: &Put,
    secret: &SecretRecord,
) -> Result<Option<Version>, StepError> {
    let is_same = |version: &VersionRecord| {
        // This compares the digest's key too: digests under different keys never match.
        version.is_available(machine.now_ms()) && version.digest == Some(put.digest)
    };
    if let Some(active) = secret.active
        && machine
            .version(put.secret, active)?
            .is_some_and(|version| is_same(&version))
    {
        return Ok(Some(active));
    }
    let latest = machine.latest_version(put.secret, secret)?;
    Ok(latest
        .filter(|(_, version)| is_same(version))
        .map(|(number, _)| number))
}

fn choose_number(
    machine: &Machine<'_, '_>,
    choice: NumberChoice,
    name_key_record: &NameKeyRecord,
    existing: Option<&SecretRecord>,
) -> Result<Version, StepError> {
    match choice {
        NumberChoice::Next => {
            let least = version_numbers::lowest_automatic(machine)?;
            match version_numbers::highest_used(name_key_record, existing) {
                Some(highest) => {
                    let next = highest.next().ok_or(StepRejection::NumbersExhausted)?;
                    Ok(next.max(least))
                }
                None => Ok(least),
            }
        }
        NumberChoice::Exactly(version) if version_numbers::is_used(name_key_record, existing, version) => {
            Err(StepRejection::NumberUsed { version }.into())
        }
        NumberChoice::Exactly(version) => Ok(version),
    }
}

fn store_version(machine: &mut Machine<'_, '_>, put: &Put, secret: &SecretRecord, number: Version) {
    let now_ms = machine.now_ms();
    let settings = &secret.settings;
    let lifetime_ms = put.lifetime_ms.or(settings.default_lifetime_ms);
    let version = VersionRecord {
        state: VersionState::Enabled,
        made_ms: now_ms,
        changed_ms: now_ms,
        expires_ms: lifetime_ms.map(|lifetime_ms| now_ms.saturating_add(lifetime_ms)),
        disclosures_left: put.disclosures.or(settings.default_disclosures),
        on_end: put.on_end.unwrap_or(settings.default_on_end),
        metadata: put.metadata.clone(),
        sealed_revision: secret.sealed_revision,
        digest: Some(put.digest),
    };
    let value = StoredValue {
        sealed: put.value.clone(),
        sealed_revision: secret.sealed_revision,
    };
    machine.put_new_version(put.secret, number, &version, &value);
}

/// The version limit before state machine version 7: destroys the oldest versions until `keep` remain, except
/// the active and the new one. Deletes their rows too, which would otherwise accumulate.
fn destroy_oldest(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    secret: &SecretRecord,
    new: Version,
    keep: u32,
    count: &mut VersionCount,
) -> Result<(), StepError> {
    let excess = count.values.saturating_sub(keep) as usize;
    if excess == 0 {
        return Ok(());
    }
    let mut oldest = Vec::new();
    machine.scan_versions(id, Direction::Ascending, |number, version| {
        if version.has_value() && number != new && secret.active != Some(number) {
            oldest.push(number);
        }
        if oldest.len() < excess {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    for number in oldest {
        deferred_delete::schedule_deletion(machine, id, number)?;
        machine.delete_version(id, number)?;
        count.rows -= 1;
        count.values -= 1;
    }
    Ok(())
}

/// Enforces `VERSIONS_MAX`, and deletes the rows of destroyed versions once there are too many.
fn bound_versions(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    count: &mut VersionCount,
) -> Result<(), StepError> {
    if count.values > VERSIONS_MAX {
        return Err(StepRejection::TooManyVersions { limit: VERSIONS_MAX }.into());
    }
    let destroyed_max = if version_count::is_stored(machine) {
        DESTROYED_MAX
    } else {
        VERSIONS_MAX - count.values
    };
    if count.rows - count.values <= destroyed_max {
        return Ok(());
    }
    for (number, has_value) in machine.versions(id)? {
        if !has_value {
            machine.delete_version(id, number)?;
        }
    }
    count.rows = count.values;
    Ok(())
}
