//! Changes to an existing secret: the states of its versions, the active version, its metadata and its name.

mod configure;
mod fallback;
mod one_version;
mod scheduled;
mod versions;
mod whole;

pub use configure::{Configuration, Configure};
pub use one_version::{ConfigureVersion, VersionConfiguration};
pub use versions::UNDELETE;
pub(super) use versions::{BY_HAND, detail, words};

use super::{
    Caller, OperationError, Operations, SecretFacts, Seen, Target,
    call::{Call, LogPosition},
    resolved_target::ResolvedTarget,
    target::TargetResolver,
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{VersionChange, Which},
    model::{Action, SecretId, Version},
};
use conclave_types::name::FullName;
use tokio::time::Instant;
use versions::UnfitVersions;

/// A change to a secret.
#[derive(Clone)]
pub enum Change<'a> {
    /// Soft-deletes these versions. The active version stays active.
    Delete(Versions),
    /// Undeletes these versions, including expired ones. They get a new TTL.
    Undelete(Vec<Version>),
    /// Destroys these versions, also in a secret of this name that is scheduled for deletion.
    Destroy(Vec<Version>),
    /// Changes the state of all these versions atomically. Fails if one is missing or cannot be changed.
    All(Vec<Version>, VersionChange),
    /// Updates the metadata, name and version settings, or creates the secret without a version. The function
    /// is called again after a conflict.
    Configure(&'a Configure<'a>),
    /// Changes the state of one version. If that hides the active version, the highest readable one below it
    /// becomes active until the hidden one is back. An expired version that is enabled or restored gets the
    /// limits of a new one, which requires `delete`.
    Switch {
        /// The version.
        which: Which,
        /// The state change.
        change: VersionChange,
    },
    /// Updates one version's metadata and limits.
    ConfigureVersion {
        /// The version.
        which: Which,
        /// Computes the new configuration from the current one.
        configure: &'a ConfigureVersion<'a>,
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
pub enum Versions {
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
        let changing = self.change_target(caller, target.into(), change, deadline);
        changing.await.map(drop)
    }

    /// As [`Self::change`], and returns the secret as it is afterwards.
    pub async fn change_and_see<'t>(
        &self,
        caller: &Caller,
        target: impl Into<Target<'t>>,
        change: Change<'_>,
        deadline: Instant,
    ) -> Result<Seen, OperationError> {
        let changed = self
            .change_target(caller, target.into(), change, deadline)
            .await?;
        self.read_changed(caller, &changed, deadline).await
    }

    async fn change_target(
        &self,
        caller: &Caller,
        target: Target<'_>,
        change: Change<'_>,
        deadline: Instant,
    ) -> Result<ChangeResult, OperationError> {
        let mut aiming = TargetResolver::at(self, caller, target, deadline);
        loop {
            let aim = aiming.next().await?;
            let changed = self.change_once(caller, &aim, change.clone(), deadline).await;
            if !TargetResolver::missed(&changed) {
                return changed;
            }
        }
    }

    async fn change_once(
        &self,
        caller: &Caller,
        aim: &ResolvedTarget<'_>,
        change: Change<'_>,
        deadline: Instant,
    ) -> Result<ChangeResult, OperationError> {
        let changing = ChangeAttempt {
            operations: self,
            caller,
            aim,
            deadline,
        };
        match change {
            Change::Delete(versions) => changing.delete_versions(versions).await,
            Change::Undelete(versions) => {
                changing
                    .change_versions(versions, UNDELETE, UnfitVersions::LeftOut)
                    .await
            }
            Change::Destroy(versions) => {
                let change = VersionChange::Destroy;
                changing
                    .change_versions(versions, change, UnfitVersions::LeftOut)
                    .await
            }
            Change::All(versions, change) => {
                changing
                    .change_versions(versions, change, UnfitVersions::Refused)
                    .await
            }
            Change::Configure(configure) => changing.configure(configure).await,
            Change::Switch { which, change } => changing.switch(which, change).await,
            Change::ConfigureVersion { which, configure } => {
                changing.configure_version(which, configure).await
            }
            Change::Remove { recoverable_ms } => changing.remove(recoverable_ms).await,
            Change::Restore => changing.restore().await,
        }
    }

    /// Reads a secret that was just changed. The change is committed, so no error here may suggest that it
    /// failed.
    async fn read_changed(
        &self,
        caller: &Caller,
        changed: &ChangeResult,
        deadline: Instant,
    ) -> Result<Seen, OperationError> {
        let ChangeResult { name, applied, .. } = changed;
        let call = Call::begin(self, caller, Action::Info, Subject::Secret(name), deadline).await?;
        let waited = call.wait_applied(applied.index).await;
        waited.map_err(|_| OperationError::OutcomeUnknown)?;
        let view = self.cluster.view();
        let secret = match changed.secret {
            Some(secret) => Some(secret),
            None => view
                .place(&call.keyring.place(name))?
                .and_then(|place| place.secret),
        };
        let seen = secret.map(|secret| view.secret_view_at(&secret, applied.time_ms));
        match seen.transpose()?.flatten() {
            Some(seen) => Ok(Seen {
                changed: changed.version,
                ..call.seen(name, &seen, *applied).await?
            }),
            None => Ok(Seen {
                secret: SecretFacts::gone(name, secret.unwrap_or(SecretId([0; 16])), None, applied.time_ms),
                versions: Vec::new(),
                changed: changed.version,
            }),
        }
    }
}

/// One attempt to change a secret.
struct ChangeAttempt<'c> {
    operations: &'c Operations,
    caller: &'c Caller,
    aim: &'c ResolvedTarget<'c>,
    deadline: Instant,
}

impl<'c> ChangeAttempt<'c> {
    /// Begins the call, audited as `action`.
    async fn call(&self, action: Action) -> Result<Call<'c>, OperationError> {
        Call::about(self.operations, self.caller, action, self.aim, self.deadline).await
    }

    /// Fails if the secret is soft-deleted.
    async fn require_not_deleted(&self, call: &Call<'_>) -> Result<(), OperationError> {
        if !call.targets_deleted_secret() {
            return Ok(());
        }
        let place = call.keyring.place(self.name());
        Err(call.record_failure(place, OperationError::Deleted).await)
    }

    fn name(&self) -> &'c FullName {
        &self.aim.name
    }

    /// The result of a change that keeps the secret's name.
    fn changed(&self, applied: LogPosition) -> ChangeResult {
        ChangeResult {
            secret: self.aim.found.as_ref().map(|found| found.secret()),
            name: self.name().clone(),
            version: None,
            applied,
        }
    }
}
