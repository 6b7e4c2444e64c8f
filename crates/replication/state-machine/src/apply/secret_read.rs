//! The `Disclose` operation: a secret read. Resolves the version and counts the read against its read limit.

use super::{
    audit_log,
    audit_target::AuditTarget,
    machine::{Machine, StepError},
    resolve, version_count, versions,
};
use crate::{
    command::{SecretRead, SecretRef, StepRejection, StepResult, VersionRef},
    model::{EndAction, SecretId, SecretRecord, ValueDigest, Version, VersionRecord, VersionState},
    state::{Rows, StoredValue, Table},
};

/// Reads a value, always with an audit entry. Most nodes have no caller waiting (`value_is_needed` is false)
/// and skip loading the value.
pub(super) fn read_secret(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    version_ref: VersionRef,
    unless_active_is: Option<Version>,
    value_is_needed: bool,
    subject: &mut AuditTarget,
) -> Result<StepResult, StepError> {
    let (id, secret) = resolve::undeleted_secret(machine, secret_ref)?;
    if let Some(client_version) =
        unless_active_is.filter(|&client_version| secret.active == Some(client_version))
        && machine
            .version(id, client_version)?
            .is_some_and(|version| version.is_available(machine.now_ms()))
    {
        subject.is_recorded = false;
        return Ok(StepResult::NotModified {
            version: client_version,
        });
    }
    if audit_log::rejects_secret_reads(machine)? {
        return Err(StepRejection::AuditFull.into());
    }
    let (number, version) = resolve::available_version(machine, (id, &secret), version_ref)?;
    subject.version = Some(number);
    let result = build_result(machine, (id, &secret), (number, &version), value_is_needed)?;
    count_read(machine, (id, secret), (number, version))?;
    Ok(result)
}

/// The result of reading an available version.
pub(super) fn build_result(
    machine: &Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
    (number, version): (Version, &VersionRecord),
    value_is_needed: bool,
) -> Result<StepResult, StepError> {
    let (value, digest) = load_value(machine, (id, number), version, value_is_needed)?;
    Ok(StepResult::Disclosed(Box::new(SecretRead {
        secret: id,
        name: secret.name.clone(),
        version: number,
        active: secret.active == Some(number),
        made_ms: version.made_ms,
        expires_ms: version.expires_ms,
        disclosures_left: reads_left_after(version),
        value: value.sealed,
        digest,
        metadata: version.metadata.clone(),
        sealed_revision: value.sealed_revision,
    })))
}

/// Loads a version's value and digest.
pub(super) fn load_value(
    machine: &Machine<'_, '_>,
    (id, number): (SecretId, Version),
    version: &VersionRecord,
    value_is_needed: bool,
) -> Result<(StoredValue, ValueDigest), StepError> {
    let value = if value_is_needed {
        machine.value(id, number)?
    } else {
        StoredValue::placeholder()
    };
    let missing_digest = "a version with a value has no digest";
    let digest = version
        .digest
        .ok_or_else(|| machine.rows.corruption_error(Table::Version, missing_digest))?;
    Ok((value, digest))
}

/// The reads that a version has left after this one.
pub(super) fn reads_left_after(version: &VersionRecord) -> Option<u32> {
    version.disclosures_left.map(|reads| reads.saturating_sub(1))
}

/// Counts a read of a version that has a read limit. Only the last read, which triggers the end action,
/// counts as a change of the secret.
pub(super) fn count_read(
    machine: &mut Machine<'_, '_>,
    (id, mut secret): (SecretId, SecretRecord),
    (number, mut version): (Version, VersionRecord),
) -> Result<(), StepError> {
    let disclosures_left = reads_left_after(&version);
    if disclosures_left == version.disclosures_left {
        return Ok(());
    }
    version.disclosures_left = disclosures_left;
    if disclosures_left == Some(0) {
        let now_ms = machine.now_ms();
        match version.on_end {
            EndAction::Disable => version.state = VersionState::Disabled,
            EndAction::Delete => version.state = VersionState::Deleted { until_ms: None },
            EndAction::DeleteFor { recoverable_ms } => {
                let until_ms = Some(now_ms.saturating_add(recoverable_ms));
                version.state = VersionState::Deleted { until_ms };
            }
            EndAction::Destroy => {
                versions::destroy(machine, (id, &mut secret), number, &mut version)?;
                version_count::subtract_values(machine, id, 1)?;
            }
        }
        version.changed_ms = now_ms;
        machine.put_changed_secret(id, &mut secret)?;
    }
    machine.put_version(id, number, &version)?;
    Ok(())
}
