//! Soft-deletes, restores and destroys whole secrets.

use super::{
    ChangeAttempt, ChangeResult,
    one_version::has_expired,
    scheduled_deletion::SecretsAtName,
    versions::{audit_action_and_verb, detail},
};
use crate::operations::{
    Caller, OperationError, Operations,
    call::{Call, LogPosition, by_name_key},
    cas_retry::ConflictBackoff,
};
use conclave_audit::{SOFT_DELETE_DETAIL, Subject};
use conclave_cluster::{
    apply::{CHANGED_VERSIONS_MAX, FETCH},
    command::{Operation, Outcome, SecretView, Step, StepRejection, VersionChange, VersionView},
    model::{Action, Version, VersionState},
};
use conclave_types::{grants::Action as Right, name::FullName};
use futures::future::BoxFuture;
use tokio::time::Instant;

/// How many of the highest restored versions are checked for having been active. Each can take a step of the command.
const REACTIVATION_CANDIDATES_MAX: usize = 256;

impl ChangeAttempt<'_> {
    /// Soft-deletes the secret.
    pub(super) async fn soft_delete(&self, recoverable_ms: u64) -> Result<ChangeResult, OperationError> {
        let mut call = self.begin_call(Action::Delete).await?;
        call.require(Right::Delete, None).await?;
        self.operations
            .wait_briefly_for_version(FETCH, self.deadline)
            .await?;
        self.require_not_deleted(&call).await?;
        call.detail = Some(SOFT_DELETE_DETAIL.to_owned());
        let step = call.step(Operation::Delete {
            at: by_name_key(call.keyring.name_key(self.name())),
            recoverable_ms: Some(recoverable_ms),
        });
        self.commit(&call, vec![step]).await
    }

    /// Restores a soft-deleted secret under its old name, with its versions that are scheduled for deletion.
    pub(super) async fn restore(&self) -> Result<ChangeResult, OperationError> {
        let mut call = self.begin_call(Action::Restore).await?;
        call.require(Right::Delete, None).await?;
        let name_key = call.keyring.name_key(self.name());
        if !call.targets_deleted_secret() {
            return Err(call.audit_failure(name_key, OperationError::NotDeleted).await);
        }
        let (secret, applied) = self.read_secret(&mut call).await?;
        let mut steps = vec![call.step(Operation::Restore {
            secret: secret.secret,
            place: name_key,
        })];
        steps.extend(self.restore_versions(&call, &secret, applied).await?);
        self.commit(&call, steps).await
    }

    /// The steps that restore the scheduled versions, and reactivate the highest one that was active when it was deleted.
    async fn restore_versions(
        &self,
        call: &Call<'_>,
        secret: &SecretView,
        applied: LogPosition,
    ) -> Result<Vec<Step>, OperationError> {
        let secret_ref = by_name_key(call.keyring.name_key(self.name()));
        let is_restored = |version: &&VersionView| is_scheduled(version, applied.time_ms);
        let scheduled_versions: Vec<&VersionView> = secret.versions.iter().filter(is_restored).collect();
        let change = VersionChange::Undelete;
        let (action, verb) = audit_action_and_verb(change);
        let mut steps = Vec::new();
        for batch in scheduled_versions.chunks(CHANGED_VERSIONS_MAX) {
            let versions: Vec<Version> = batch.iter().map(|version| version.version).collect();
            let detail = Some(detail(verb, &versions));
            steps.push(call.step_with_detail(
                action,
                detail,
                Operation::ChangeKnownVersions {
                    at: secret_ref,
                    versions,
                    change,
                },
            ));
        }
        let mut active = None;
        for version in scheduled_versions.iter().rev().take(REACTIVATION_CANDIDATES_MAX) {
            // A version that was disabled before its deletion comes back disabled.
            if !matches!(version.state, VersionState::Deleted { .. }) {
                continue;
            }
            let ciphertext = version.metadata.as_ref();
            let mut metadata = call
                .decrypt_version_metadata(secret.secret, ciphertext, applied.index)
                .await??;
            if metadata.was_active {
                metadata.was_active = false;
                steps.push(self.metadata_step(call, secret, version.version, &metadata)?);
                active = active.max(Some(version.version));
            }
        }
        if let Some(version) = active.filter(|_| active > secret.active) {
            call.require(Right::Activate, Some(version)).await?;
            steps.push(call.step_as(
                Action::Activate,
                Operation::Activate {
                    at: secret_ref,
                    version,
                },
            ));
        }
        Ok(steps)
    }
}

/// Whether a version is waiting for its destruction and can still be restored. A version that expired, or that was
/// deleted without a deadline through another API, stays deleted.
fn is_scheduled(version: &VersionView, now_ms: u64) -> bool {
    let (VersionState::Deleted { until_ms } | VersionState::DeletedDisabled { until_ms }) = version.state
    else {
        return false;
    };
    until_ms.is_some_and(|until_ms| until_ms > now_ms && until_ms != u64::MAX)
        && !has_expired(version, now_ms)
}

impl Operations {
    /// Destroys a secret with all its versions, and every secret of that name that is scheduled for deletion. A missing
    /// secret is no error; the attempt is audited all the same. Needs `delete`.
    pub async fn delete(
        &self,
        caller: &Caller,
        name: &FullName,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        self.delete_if_exists(caller, name, deadline).await.map(drop)
    }

    /// As [`Self::delete`], and returns whether anything was destroyed.
    pub async fn delete_if_exists(
        &self,
        caller: &Caller,
        name: &FullName,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        self.delete_if_exists_boxed(caller, name, deadline).await
    }

    fn delete_if_exists_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<bool, OperationError>> {
        Box::pin(async move {
            let mut backoff = ConflictBackoff::default();
            loop {
                match self.delete_once(caller, name, deadline).await {
                    Err(OperationError::Changing) => backoff.wait(deadline).await?,
                    result => return result,
                }
            }
        })
    }

    async fn delete_once(
        &self,
        caller: &Caller,
        name: &FullName,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let mut call = Call::begin(self, caller, Action::Delete, Subject::Secret(name), deadline).await?;
        call.require(Right::Delete, None).await?;
        let name_key = call.keyring.name_key(name);
        let secrets = SecretsAtName::read(&mut call, name_key).await?;
        let steps = secrets.steps(&call, |secret_ref| Operation::Delete {
            at: secret_ref,
            recoverable_ms: None,
        });
        match call.propose_steps(steps).await?.outcome {
            Outcome::Done(_) => Ok(true),
            Outcome::Refused {
                refusal: StepRejection::NotFound,
                ..
            } => Ok(false),
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }
}
