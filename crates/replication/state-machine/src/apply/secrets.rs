//! Operations on whole secrets: create, delete, restore, move and configure.

use super::{
    audit_target::AuditTarget,
    deferred_delete,
    machine::{Machine, StepError},
    resolve, version_count, version_limit, version_numbers,
};
use crate::{
    command::{Create, SecretRef, StepRejection, StepResult},
    model::{Ciphertext, Deletion, NameKey, NumberRanges, SecretId, SecretRecord, SecretSettings},
    state::Table,
};

/// Creates a secret without a version.
pub(super) fn create(
    machine: &mut Machine<'_, '_>,
    name_key: NameKey,
    id: SecretId,
    create: &Create,
    subject: &mut AuditTarget,
) -> Result<StepResult, StepError> {
    if machine.name_key_record(name_key)?.secret.is_some() || machine.is_known(id)? {
        return Err(StepRejection::AlreadyExists.into());
    }
    let mut secret = new_secret_record(machine, name_key, id, create)?;
    secret.sealed_revision = 1;
    machine.put_changed_secret(id, &mut secret)?;
    subject.secret = Some(id);
    Ok(StepResult::Done)
}

/// Assigns a free name key to a new secret. The caller completes and writes the record, which brings its
/// revisions to 1.
///
/// Rejected if the ID was ever used: the secret that the value was encrypted for has been moved or deleted.
pub(super) fn new_secret_record(
    machine: &mut Machine<'_, '_>,
    name_key: NameKey,
    id: SecretId,
    create: &Create,
) -> Result<SecretRecord, StepError> {
    if machine.is_known(id)? {
        return Err(StepRejection::NotFound.into());
    }
    let mut record = machine.name_key_record(name_key)?;
    version_numbers::attach(&mut record, id);
    machine.put_name_key_record(name_key, record)?;
    Ok(SecretRecord {
        place: Some(name_key),
        name: create.name.clone(),
        metadata: create.metadata.clone(),
        settings: create.settings.clone(),
        made_ms: machine.now_ms(),
        changed_ms: machine.now_ms(),
        active: None,
        used: NumberRanges::default(),
        revision: 0,
        sealed_revision: 0,
        deleted: None,
    })
}

/// Destroys a secret, or soft-deletes it for `recoverable_ms`.
pub(super) fn delete(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    recoverable_ms: Option<u64>,
) -> Result<StepResult, StepError> {
    let (id, secret) = resolve::secret(machine, secret_ref)?;
    if secret.settings.protected {
        return Err(StepRejection::Protected.into());
    }
    match recoverable_ms {
        None => destroy(machine, id, &secret)?,
        Some(recoverable_ms) => soft_delete(machine, id, secret, recoverable_ms)?,
    }
    Ok(StepResult::Done)
}

/// Restores a soft-deleted secret under its former name key.
pub(super) fn restore(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    name_key: NameKey,
) -> Result<StepResult, StepError> {
    let mut secret = machine.secret(id)?.ok_or(StepRejection::NotFound)?;
    let deletion = secret.deleted.ok_or(StepRejection::AlreadyExists)?;
    let mut record = machine.name_key_record(name_key)?;
    if deletion.place != name_key || deletion.until_ms <= machine.now_ms() {
        return Err(StepRejection::NotRestorable.into());
    }
    if record.secret.is_some() {
        return Err(StepRejection::AlreadyExists.into());
    }
    if !version_numbers::may_attach(&record, id, &secret) {
        return Err(StepRejection::NumbersOverlap.into());
    }
    version_numbers::attach(&mut record, id);
    machine.put_name_key_record(name_key, record)?;
    secret.place = Some(name_key);
    secret.deleted = None;
    machine.put_changed_secret(id, &mut secret)?;
    Ok(StepResult::Done)
}

/// Moves a secret to the name key `to`, which may be its current one, and replaces its encrypted name.
pub(super) fn move_secret(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    to: NameKey,
    name: &Ciphertext,
) -> Result<StepResult, StepError> {
    let (id, mut secret) = resolve::undeleted_secret(machine, secret_ref)?;
    if let Some(from) = secret.place.filter(|&from| from != to) {
        let mut target = machine.name_key_record(to)?;
        if target.secret.is_some() {
            return Err(StepRejection::AlreadyExists.into());
        }
        let overlaps = !version_numbers::may_attach(&target, id, &secret);
        #[cfg(feature = "planted-faults")]
        let overlaps = overlaps && !conclave_raft::planted::is_planted("overlapping-renames");
        if overlaps {
            return Err(StepRejection::NumbersOverlap.into());
        }
        let mut source = machine.name_key_record(from)?;
        version_numbers::detach(&mut source, id, &secret);
        machine.put_name_key_record(from, source)?;
        version_numbers::attach(&mut target, id);
        machine.put_name_key_record(to, target)?;
        secret.place = Some(to);
    }
    secret.name = name.clone();
    secret.sealed_revision += 1;
    machine.put_changed_secret(id, &mut secret)?;
    Ok(StepResult::Done)
}

/// Replaces a secret's metadata and settings; `None` leaves one unchanged.
pub(super) fn configure(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    metadata: Option<&Ciphertext>,
    settings: Option<&SecretSettings>,
) -> Result<StepResult, StepError> {
    let (id, mut secret) = resolve::undeleted_secret(machine, secret_ref)?;
    if let Some(metadata) = metadata {
        secret.metadata = Some(metadata.clone());
        secret.sealed_revision += 1;
    }
    if let Some(settings) = settings {
        if settings.keep_versions != secret.settings.keep_versions {
            version_limit::clear_trimmed_mark(machine, id)?;
        }
        secret.settings = settings.clone();
    }
    machine.put_changed_secret(id, &mut secret)?;
    Ok(StepResult::Done)
}

fn destroy(machine: &mut Machine<'_, '_>, id: SecretId, secret: &SecretRecord) -> Result<(), StepError> {
    for (number, has_value) in machine.versions(id)? {
        if has_value {
            deferred_delete::schedule_deletion(machine, id, number)?;
        }
        machine.delete_version(id, number)?;
    }
    version_count::delete_count(machine, id, secret)?;
    version_limit::clear_trimmed_mark(machine, id)?;
    let name_key = secret.place.or(secret.deleted.map(|deletion| deletion.place));
    if let Some(name_key) = name_key {
        let mut record = machine.name_key_record(name_key)?;
        version_numbers::add_tombstone(&mut record, id, secret);
        machine.put_name_key_record(name_key, record)?;
    }
    machine.delete_secret(id);
    machine.rows.put_key(Table::SpentSecret, &id.0);
    Ok(())
}

fn soft_delete(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    mut secret: SecretRecord,
    recoverable_ms: u64,
) -> Result<(), StepError> {
    // A secret without a name key is already soft-deleted.
    let name_key = secret.place.ok_or(StepRejection::NotFound)?;
    let now_ms = machine.now_ms();
    let mut record = machine.name_key_record(name_key)?;
    version_numbers::detach(&mut record, id, &secret);
    machine.put_name_key_record(name_key, record)?;
    secret.place = None;
    secret.deleted = Some(Deletion {
        place: name_key,
        deleted_ms: now_ms,
        until_ms: now_ms.saturating_add(recoverable_ms),
    });
    machine.put_changed_secret(id, &mut secret)?;
    Ok(())
}
