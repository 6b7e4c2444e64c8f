//! Changes to an existing secret: the states of its versions, the active version, its metadata and its name.

mod checked;
mod configure;
mod delete;
mod fallback;
mod one_version;
mod scheduled_deletion;
mod versions;

pub use checked::{CheckedChange, state_of};
pub use configure::{ConfigureSecretFn, SecretConfiguration};
pub use one_version::{ConfigureVersionFn, VersionConfiguration};
pub use versions::{UNDELETE, USER_DELETION};
pub(super) use versions::{audit_action_and_verb, detail};

use super::{
    Caller, CasCondition, OperationError, Operations, SecretDetails, SecretFacts, Target,
    call::{Call, LogPosition},
    resolved_target::ResolvedTarget,
    target::TargetResolver,
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{VersionChange, VersionRef},
    model::{Action, SecretId, Version},
};
use conclave_types::name::FullName;
use futures::future::BoxFuture;
use tokio::time::Instant;
use versions::InvalidVersionPolicy;

/// A change to a secret.
#[derive(Clone)]
pub enum Change<'a> {
    /// Soft-deletes these versions. The active version stays active.
    Delete(VersionSelection),
    /// Undeletes these versions, including expired ones. They get a new TTL.
    Undelete(Vec<Version>),
    /// Destroys these versions, also in a secret of this name that is scheduled for deletion.
    Destroy(Vec<Version>),
    /// Changes the state of all these versions atomically. Fails if one is missing or cannot be changed.
    All(Vec<Version>, VersionChange),
    /// As [`Self::All`], if the active version meets the condition.
    AllIf(Vec<Version>, VersionChange, CasCondition),
    /// Updates the metadata, name and version settings, or creates the secret without a version. The function
    /// is called again after a conflict.
    Configure(&'a ConfigureSecretFn<'a>),
    /// Changes the state of one version. If that hides the active version, the highest readable one below it
    /// becomes active until the hidden one is back. An expired version that is enabled or restored gets the
    /// limits of a new one, which requires `delete`.
    Switch {
        /// The version.
        which: VersionRef,
        /// The state change.
        change: VersionChange,
    },
    /// Updates one version's metadata and limits.
    ConfigureVersion {
        /// The version.
        which: VersionRef,
        /// Computes the new configuration from the current one.
        configure: &'a ConfigureVersionFn<'a>,
    },
    /// Soft-deletes the whole secret.
    Remove {
        /// How long it can be restored, in milliseconds.
        recoverable_ms: u64,
    },
    /// Restores a soft-deleted secret, with its versions that are scheduled for deletion.
    Restore,
}

/// A selection of versions. Unknown numbers are ignored.
#[derive(Clone)]
pub enum VersionSelection {
    /// The active version.
    Active,
    /// The versions with these numbers.
    Numbered(Vec<Version>),
}

/// The result of a change.
struct ChangeResult {
    /// The secret's ID, if it is known without a lookup.
    secret: Option<SecretId>,
    /// Its name after the change.
    name: FullName,
    /// The changed version, if there was exactly one.
    version: Option<Version>,
    applied: LogPosition,
}

impl Operations {
    /// Changes a secret. Changing versions requires `delete`, or `activate` if they are only disabled or
    /// enabled. Changing the configuration requires `put`, and `delete` too for version settings, which can
    /// make later writes destroy values.
    ///
    /// # Errors
    /// [`OperationError::NotFound`] if the secret does not exist and the change does not create it.
    /// [`OperationError::Deleted`] if it was named by ID and is soft-deleted.
    pub async fn change<'t>(
        &self,
        caller: &Caller,
        target: impl Into<Target<'t>>,
        change: Change<'_>,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let change_result = self.change_target(caller, target.into(), change, deadline);
        change_result.await.map(drop)
    }

    /// As [`Self::change`], and returns the secret as it is afterwards.
    pub async fn change_and_see<'t>(
        &self,
        caller: &Caller,
        target: impl Into<Target<'t>>,
        change: Change<'_>,
        deadline: Instant,
    ) -> Result<SecretDetails, OperationError> {
        let change_result = self
            .change_target(caller, target.into(), change, deadline)
            .await?;
        self.read_after_change(caller, &change_result, deadline).await
    }

    fn change_target<'a>(
        &'a self,
        caller: &'a Caller,
        target: Target<'a>,
        change: Change<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<ChangeResult, OperationError>> {
        Box::pin(async move {
            let mut resolver = TargetResolver::new(self, caller, target, deadline);
            loop {
                let target = resolver.next().await?;
                let change_result = self.change_once(caller, &target, change.clone(), deadline).await;
                if !TargetResolver::must_retry(&change_result) {
                    return change_result;
                }
            }
        })
    }

    async fn change_once(
        &self,
        caller: &Caller,
        target: &ResolvedTarget<'_>,
        change: Change<'_>,
        deadline: Instant,
    ) -> Result<ChangeResult, OperationError> {
        let attempt = ChangeAttempt {
            operations: self,
            caller,
            target,
            deadline,
        };
        match change {
            Change::Delete(versions) => attempt.delete_versions(versions).await,
            Change::Undelete(versions) => {
                attempt
                    .change_versions(versions, UNDELETE, InvalidVersionPolicy::LeftOut)
                    .await
            }
            Change::Destroy(versions) => {
                let change = VersionChange::Destroy;
                attempt
                    .change_versions(versions, change, InvalidVersionPolicy::LeftOut)
                    .await
            }
            Change::All(versions, change) => {
                attempt
                    .change_versions(versions, change, InvalidVersionPolicy::Refused)
                    .await
            }
            Change::AllIf(versions, change, cas) => {
                attempt
                    .change_versions_if(versions, change, InvalidVersionPolicy::Refused, cas)
                    .await
            }
            Change::Configure(configure) => attempt.configure(configure).await,
            Change::Switch { which, change } => attempt.change_version_state(which, change).await,
            Change::ConfigureVersion { which, configure } => {
                attempt.configure_version(which, configure).await
            }
            Change::Remove { recoverable_ms } => attempt.soft_delete(recoverable_ms).await,
            Change::Restore => attempt.restore().await,
        }
    }

    /// Reads a secret that was just changed. The change is committed, so no error here may suggest that it
    /// failed.
    fn read_after_change<'a>(
        &'a self,
        caller: &'a Caller,
        change_result: &'a ChangeResult,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<SecretDetails, OperationError>> {
        Box::pin(async move {
            let ChangeResult { name, applied, .. } = change_result;
            let call = Call::begin(self, caller, Action::Info, Subject::Secret(name), deadline).await?;
            let wait_result = call.wait_applied(applied.index).await;
            wait_result.map_err(|_| OperationError::OutcomeUnknown)?;
            let view = self.cluster.view();
            let secret = match change_result.secret {
                Some(secret) => Some(secret),
                None => view.secret_at(&call.keyring.name_key(name))?,
            };
            let secret_view = secret.map(|secret| view.secret_view_at(&secret, applied.time_ms));
            match secret_view.transpose()?.flatten() {
                Some(secret_view) => Ok(SecretDetails {
                    changed: change_result.version,
                    ..call.secret_details(name, &secret_view, *applied).await?
                }),
                None => Ok(SecretDetails {
                    secret: SecretFacts::destroyed(
                        name,
                        secret.unwrap_or(SecretId([0; 16])),
                        None,
                        applied.time_ms,
                    ),
                    versions: Vec::new(),
                    changed: change_result.version,
                }),
            }
        })
    }
}

/// One attempt to change a secret.
struct ChangeAttempt<'c> {
    operations: &'c Operations,
    caller: &'c Caller,
    target: &'c ResolvedTarget<'c>,
    deadline: Instant,
}

impl<'c> ChangeAttempt<'c> {
    /// Begins the call, audited as `action`.
    async fn begin_call(&self, action: Action) -> Result<Call<'c>, OperationError> {
        Call::begin_for_target(self.operations, self.caller, action, self.target, self.deadline).await
    }

    /// Fails if the secret is soft-deleted.
    async fn require_not_deleted(&self, call: &Call<'_>) -> Result<(), OperationError> {
        if !call.targets_deleted_secret() {
            return Ok(());
        }
        let name_key = call.keyring.name_key(self.name());
        Err(call.audit_failure(name_key, OperationError::Deleted).await)
    }

    fn name(&self) -> &'c FullName {
        &self.target.name
    }

    /// The result of a change that keeps the secret's name.
    fn result_at(&self, applied: LogPosition) -> ChangeResult {
        ChangeResult {
            secret: self
                .target
                .secret_by_id
                .as_ref()
                .map(|secret_by_id| secret_by_id.secret()),
            name: self.name().clone(),
            version: None,
            applied,
        }
    }
}
