//! Finds the secret and the version that an operation addresses.

use super::{
    machine::{Machine, StepError},
    state_machine_versions::FETCH,
};
use crate::{
    command::{SecretRef, StepRejection, VersionRef},
    model::{SecretId, SecretRecord, Version, VersionRecord, VersionState},
    state::{Rows, Table},
};
use std::io;

/// The addressed secret. A lookup by ID also finds a soft-deleted one.
pub(super) fn secret(
    machine: &Machine<'_, '_>,
    secret_ref: SecretRef,
) -> Result<(SecretId, SecretRecord), StepError> {
    let (id, record) = match secret_ref {
        SecretRef::At(name_key) => match machine.secret_at(name_key)? {
            Some(secret) => {
                let record = machine.secret(secret)?;
                let missing = "a name key points to a missing secret";
                (
                    secret,
                    Some(record.ok_or_else(|| machine.rows.corruption_error(Table::Secret, missing))?),
                )
            }
            None => return Err(StepRejection::NotFound.into()),
        },
        SecretRef::Id(secret) => (secret, machine.secret(secret)?),
    };
    Ok((id, record.ok_or(StepRejection::NotFound)?))
}

/// The addressed secret, unless it is soft-deleted.
pub(super) fn undeleted_secret(
    machine: &Machine<'_, '_>,
    secret_ref: SecretRef,
) -> Result<(SecretId, SecretRecord), StepError> {
    let (id, record) = secret(machine, secret_ref)?;
    if record.deleted.is_some() {
        return Err(StepRejection::NotFound.into());
    }
    Ok((id, record))
}

/// A version's record. A number that was used but has no row is a destroyed version.
pub(super) fn version(
    machine: &Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
    version: Version,
) -> Result<VersionRecord, StepError> {
    match machine.version(id, version)? {
        Some(record) => Ok(record),
        None if secret.used.contains(version) => Err(StepRejection::NotAvailable {
            version,
            state: VersionState::Destroyed,
        }
        .into()),
        None => Err(StepRejection::VersionNotFound.into()),
    }
}

/// A version that still has its value.
pub(super) fn version_with_value(
    machine: &Machine<'_, '_>,
    owner: (SecretId, &SecretRecord),
    number: Version,
) -> Result<VersionRecord, StepError> {
    let record = version(machine, owner, number)?;
    if record.has_value() {
        return Ok(record);
    }
    let state = record.state;
    Err(StepRejection::NotAvailable {
        version: number,
        state,
    }
    .into())
}

/// The active version, or `None` if it is deleted, expired or used up. Before state machine version 7, its
/// state is ignored.
pub(super) fn effective_active_version(
    machine: &Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
) -> io::Result<Option<Version>> {
    let Some(active) = secret.active.filter(|_| machine.meta.rules_version >= FETCH) else {
        return Ok(secret.active);
    };
    let is_valid = |version: VersionRecord| {
        matches!(version.state, VersionState::Enabled | VersionState::Disabled)
            && !version.has_ended(machine.now_ms())
    };
    Ok(machine
        .version(id, active)?
        .is_some_and(is_valid)
        .then_some(active))
}

/// The requested version, if it is available.
pub(super) fn available_version(
    machine: &Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
    version_ref: VersionRef,
) -> Result<(Version, VersionRecord), StepError> {
    let now_ms = machine.now_ms();
    let (number, record) = requested_version(machine, (id, secret), version_ref)?;
    if !record.is_available(now_ms) {
        return Err(StepRejection::NotAvailable {
            version: number,
            state: record.state_at(now_ms),
        }
        .into());
    }
    Ok((number, record))
}

/// The requested version, in any state.
pub(super) fn requested_version(
    machine: &Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
    version_ref: VersionRef,
) -> Result<(Version, VersionRecord), StepError> {
    let now_ms = machine.now_ms();
    let number = match version_ref {
        VersionRef::Number(number) => Some(number),
        VersionRef::Active => secret.active,
        VersionRef::Highest => secret.used.highest(),
        VersionRef::Latest => {
            let latest = machine.latest_version(id, secret)?;
            return Ok(latest.ok_or(StepRejection::VersionNotFound)?);
        }
        VersionRef::LatestEnabled => {
            let latest = machine.highest_version(id, |version| version.is_available(now_ms))?;
            return Ok(latest.ok_or(StepRejection::VersionNotFound)?);
        }
    };
    let number = number.ok_or(StepRejection::VersionNotFound)?;
    Ok((number, version(machine, (id, secret), number)?))
}
