//! The `Fetch` operation: reads the metadata of a secret and of one version, and the value if it is
//! available.

use super::{
    audit_log,
    audit_target::AuditTarget,
    machine::{Machine, StepError},
    resolve, secret_read,
};
use crate::{
    command::{FetchResult, FetchedValue, SecretRef, StepRejection, StepResult, VersionRef},
    model::{OutcomeKind, SecretId, SecretRecord, Version, VersionRecord, VersionState},
};

/// Succeeds for a version in any state. If no value is returned, the audit entry has the same outcome as a
/// rejected read.
pub(super) fn fetch(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    version_ref: VersionRef,
    value_is_needed: bool,
    subject: &mut AuditTarget,
) -> Result<StepResult, StepError> {
    let now_ms = machine.now_ms();
    let (id, secret) = resolve::undeleted_secret(machine, secret_ref)?;
    let (number, version) = resolve::requested_version(machine, (id, &secret), version_ref)?;
    subject.version = Some(number);
    let is_available = version.is_available(now_ms);
    if is_available && audit_log::rejects_secret_reads(machine)? {
        return Err(StepRejection::AuditFull.into());
    }
    let result = build_result(machine, (id, &secret), (number, &version), value_is_needed)?;
    if is_available {
        secret_read::count_read(machine, (id, secret), (number, version))?;
    } else {
        subject.outcome = match version.state_at(now_ms) {
            VersionState::Destroyed => OutcomeKind::NotFound,
            _ => OutcomeKind::Refused,
        };
    }
    Ok(result)
}

/// The result of fetching a version.
pub(super) fn build_result(
    machine: &Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
    (number, version): (Version, &VersionRecord),
    value_is_needed: bool,
) -> Result<StepResult, StepError> {
    let now_ms = machine.now_ms();
    let mut fetch_result = FetchResult {
        secret: id,
        name: secret.name.clone(),
        metadata: secret.metadata.clone(),
        settings: secret.settings.clone(),
        made_ms: secret.made_ms,
        changed_ms: secret.changed_ms,
        active: secret.active,
        highest: secret.used.highest(),
        revision: secret.revision,
        sealed_revision: secret.sealed_revision,
        version: version.clone().view(number, now_ms),
        value: None,
    };
    if version.is_available(now_ms) {
        let (value, digest) = secret_read::load_value(machine, (id, number), version, value_is_needed)?;
        fetch_result.version.disclosures_left = secret_read::reads_left_after(version);
        fetch_result.value = Some(FetchedValue {
            sealed: value.sealed,
            digest,
            sealed_revision: value.sealed_revision,
        });
    }
    Ok(StepResult::Fetched(Box::new(fetch_result)))
}
