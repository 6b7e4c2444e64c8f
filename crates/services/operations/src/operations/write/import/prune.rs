//! Deletes the copy of a secret that no longer exists at its source.

use super::{
    audit_comparison,
    compare::{CopiedFields, LocalSecret, LocalVersion, UNFINISHED},
    source_marker,
    steps::{AUTHOR_OPERATION, VERSIONS_MAX, change_step},
};
use crate::operations::{
    Caller, OperationError, Operations,
    call::{Call, by_name_key},
    change::USER_DELETION,
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::CHANGED_VERSIONS_MAX,
    command::{Operation, Outcome, Precondition, Step},
    model::{Action, NameKey, Version, VersionState},
};
use conclave_types::{grants::Action as Right, name::FullName};
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::Instant;

/// How an imported secret is deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PruneMethod {
    /// It is only examined.
    DryRun,
    /// Its versions are soft-deleted, and can be undeleted at any time.
    DeleteVersions,
    /// It can be restored for this long. This is for mounts without versions.
    ScheduleDeletion(Duration),
}

/// Whether a secret may be pruned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PruneVerdict {
    /// An import from the source created it, and it is unchanged. It was deleted, except in a dry run.
    Prunable,
    /// It has no readable version.
    Deleted,
    /// It was imported from the source, but written, configured, restored or completely disabled here since.
    Changed,
    /// No import from the source created any of its versions.
    NotImported,
}

impl Operations {
    /// Deletes a secret recoverably if its verdict is [`PruneVerdict::Prunable`]. Requires `delete`.
    pub fn prune_imported<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        source: &'a str,
        method: PruneMethod,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<PruneVerdict, OperationError>> {
        Box::pin(async move {
            let mut call = Call::begin(self, caller, Action::Delete, Subject::Secret(name), deadline).await?;
            call.require(Right::Delete, None).await?;
            let name_key = call.keyring.name_key(name);
            let _guard = self.changes.lock_name_key(&name_key, deadline).await?;
            let local = self.local_state(&call, name, name_key).await?.secret;
            let decision = local.as_ref().map(|local| verdict(local, &source_marker(source)));
            let decision = decision.unwrap_or(PruneVerdict::Deleted);
            let is_to_delete = decision == PruneVerdict::Prunable && method != PruneMethod::DryRun;
            let Some(local) = local.filter(|_| is_to_delete) else {
                audit_comparison(&call, name_key).await?;
                return Ok(decision);
            };
            call.precondition = Some(Precondition::Unchanged {
                secret: local.secret,
                revision: local.revision,
            });
            call.detail = Some("pruned by an import".to_owned());
            let mut steps = mark_steps(&call, name_key, &local)?;
            if let PruneMethod::ScheduleDeletion(period) = method {
                steps.push(call.step(Operation::Delete {
                    at: by_name_key(name_key),
                    recoverable_ms: Some(period.as_millis() as u64),
                }));
            } else {
                let versions: Vec<Version> = undeleted(&local).map(|(number, _)| *number).collect();
                for versions in versions.chunks(CHANGED_VERSIONS_MAX) {
                    steps.push(change_step(
                        &call,
                        name_key,
                        versions.to_vec(),
                        USER_DELETION,
                        "pruned",
                    ));
                }
            }
            match call.propose_steps(steps).await?.outcome {
                Outcome::Done(_) => Ok(decision),
                Outcome::Refused { refusal, .. } => Err(refusal.into()),
            }
        })
    }
}

/// The steps that mark the newest enabled versions as unreadable at the source. If one is readable here later, a user
/// has restored it, and it is not pruned again. The mark lets an import enable a version, so a disabled one gets none.
fn mark_steps(call: &Call<'_>, name_key: NameKey, secret: &LocalSecret) -> Result<Vec<Step>, OperationError> {
    let mut steps = Vec::new();
    for (number, version) in enabled(secret).rev().take(VERSIONS_MAX) {
        let mut metadata = version.metadata.clone();
        metadata.hidden_there = true;
        let operation = Operation::ConfigureVersion {
            at: by_name_key(name_key),
            version: *number,
            metadata: Some(metadata.seal(&call.keyring, secret.secret)?),
            lifetime_ms: None,
            disclosures_left: None,
            on_end: None,
        };
        steps.push(call.step_as(Action::Configure, operation));
    }
    Ok(steps)
}

fn verdict(secret: &LocalSecret, marker: &str) -> PruneVerdict {
    // An import also marks a version that already had the source's value, but is not its author.
    let is_imported = |version: &LocalVersion| {
        let author = version.metadata.created_by.as_ref();
        version.metadata.imported.starts_with(marker)
            && author.is_none_or(|author| author.operation == AUTHOR_OPERATION)
    };
    let is_unchanged =
        |(_, version): (&Version, &LocalVersion)| is_imported(version) && !version.metadata.hidden_there;
    let fingerprint = CopiedFields::new(&secret.metadata, &secret.settings).fingerprint();
    let has_imported_metadata = [&*fingerprint, UNFINISHED].contains(&&*secret.metadata.imported);
    let is_destroyed = |version: &LocalVersion| version.state == VersionState::Destroyed;
    // Only a version with a value has a source marker, and an import also creates secrets without any value.
    if has_imported_metadata && secret.versions.values().all(is_destroyed) {
        PruneVerdict::Deleted
    } else if !secret.versions.values().any(is_imported) {
        PruneVerdict::NotImported
    } else if undeleted(secret).next().is_none() {
        PruneVerdict::Deleted
    } else if enabled(secret).next().is_none() {
        // No version could take the mark, so each run would delete the secret again after a user has restored it.
        PruneVerdict::Changed
    } else if undeleted(secret).all(is_unchanged) && has_imported_metadata {
        PruneVerdict::Prunable
    } else {
        PruneVerdict::Changed
    }
}

fn enabled(secret: &LocalSecret) -> impl DoubleEndedIterator<Item = (&Version, &LocalVersion)> {
    undeleted(secret).filter(|(_, version)| version.state == VersionState::Enabled)
}

fn undeleted(secret: &LocalSecret) -> impl DoubleEndedIterator<Item = (&Version, &LocalVersion)> {
    let versions = secret.versions.iter();
    versions.filter(|(_, version)| matches!(version.state, VersionState::Enabled | VersionState::Disabled))
}
