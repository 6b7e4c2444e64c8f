//! Changing what is there: which version is active, which are there at all, what is said of a secret, and where it lies.

mod configure;
mod going_back;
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
    aim::Aim,
    call::{Applied, Call},
    target::Aiming,
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{VersionChange, Which},
    model::{Action, SecretId, Version},
};
use conclave_types::name::FullName;
use tokio::time::Instant;
use versions::Unfit;

/// What is to change of a secret.
#[derive(Clone)]
pub enum Change<'a> {
    /// These versions are hidden, until somebody undoes it. The active one stays the active one.
    Delete(Versions),
    /// That is undone, also where a lifetime had ended: they get a new one.
    Undelete(Vec<Version>),
    /// The values of these versions are destroyed, also in a secret of this name that is scheduled for deletion.
    Destroy(Vec<Version>),
    /// All of these versions change their state, or none does: not if one is not there, or cannot be changed so.
    All(Vec<Version>, VersionChange),
    /// What is said of it, its name, and the rules for its versions: made of what is there. A secret is made, without a
    /// version, where there is none. It is asked again where somebody else changed the secret meanwhile.
    Configure(&'a Configure<'a>),
    /// One version changes its state. Where that hides the active one, the highest below it that can be read becomes active:
    /// so whoever disables the newest goes back to the one before, and comes back with it. A version that is enabled or
    /// restored after it expired gets the limits of a new one, which needs `delete`.
    Switch {
        /// Which one.
        which: Which,
        /// How.
        change: VersionChange,
    },
    /// What is said of one version, and its limits: made of what is there.
    ConfigureVersion {
        /// Which one.
        which: Which,
        /// How.
        configure: &'a ConfigureVersion<'a>,
    },
    /// The whole secret is deleted, and can be restored for so many milliseconds.
    Remove {
        /// For how long.
        recoverable_ms: u64,
    },
    /// That is undone. Versions that are scheduled for deletion are restored with it.
    Restore,
}

/// Versions of a secret. Numbers that none has are left out.
#[derive(Clone)]
pub enum Versions {
    /// The active one.
    Active,
    /// These.
    Numbered(Vec<Version>),
}

/// What was changed, and when.
struct Changed {
    /// The secret, where that is known without looking.
    secret: Option<SecretId>,
    /// Its name since.
    name: FullName,
    /// The version, where it was one.
    version: Option<Version>,
    applied: Applied,
}

impl Operations {
    /// Changes a secret. Versions need `delete`, or `activate` where they are only disabled or enabled; its configuration
    /// needs `put`, and `delete` too where its rules change, for these can make later writes destroy what is there.
    ///
    /// # Errors
    /// [`OperationError::NotFound`] where no secret is there, and none is made. [`OperationError::Deleted`] where it is
    /// deleted recoverably, and was asked for by its id.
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

    /// As [`Self::change`], and answers with all that is said of the secret then.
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
        self.see_changed(caller, &changed, deadline).await
    }

    async fn change_target(
        &self,
        caller: &Caller,
        target: Target<'_>,
        change: Change<'_>,
        deadline: Instant,
    ) -> Result<Changed, OperationError> {
        let mut aiming = Aiming::at(self, caller, target, deadline);
        loop {
            let aim = aiming.next().await?;
            let changed = self.change_once(caller, &aim, change.clone(), deadline).await;
            if !Aiming::missed(&changed) {
                return changed;
            }
        }
    }

    async fn change_once(
        &self,
        caller: &Caller,
        aim: &Aim<'_>,
        change: Change<'_>,
        deadline: Instant,
    ) -> Result<Changed, OperationError> {
        let changing = Changing {
            operations: self,
            caller,
            aim,
            deadline,
        };
        match change {
            Change::Delete(versions) => changing.delete_versions(versions).await,
            Change::Undelete(versions) => changing.change_versions(versions, UNDELETE, Unfit::LeftOut).await,
            Change::Destroy(versions) => {
                let change = VersionChange::Destroy;
                changing.change_versions(versions, change, Unfit::LeftOut).await
            }
            Change::All(versions, change) => changing.change_versions(versions, change, Unfit::Refused).await,
            Change::Configure(configure) => changing.configure(configure).await,
            Change::Switch { which, change } => changing.switch(which, change).await,
            Change::ConfigureVersion { which, configure } => {
                changing.configure_version(which, configure).await
            }
            Change::Remove { recoverable_ms } => changing.remove(recoverable_ms).await,
            Change::Restore => changing.restore().await,
        }
    }

    /// What is said of a secret that was just changed. Whatever is wrong with that: the change is done, and nobody is to
    /// think otherwise.
    async fn see_changed(
        &self,
        caller: &Caller,
        changed: &Changed,
        deadline: Instant,
    ) -> Result<Seen, OperationError> {
        let Changed { name, applied, .. } = changed;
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

/// One try to change a secret.
struct Changing<'c> {
    operations: &'c Operations,
    caller: &'c Caller,
    aim: &'c Aim<'c>,
    deadline: Instant,
}

impl<'c> Changing<'c> {
    /// Begins its call, recorded as this action.
    async fn call(&self, action: Action) -> Result<Call<'c>, OperationError> {
        Call::about(self.operations, self.caller, action, self.aim, self.deadline).await
    }

    /// Goes on unless the secret is deleted.
    async fn require_living(&self, call: &Call<'_>) -> Result<(), OperationError> {
        if !call.is_about_a_deleted_one() {
            return Ok(());
        }
        let place = call.keyring.place(self.name());
        Err(call.record_failure(place, OperationError::Deleted).await)
    }

    fn name(&self) -> &'c FullName {
        &self.aim.name
    }

    /// What was changed, under the name that it had.
    fn changed(&self, applied: Applied) -> Changed {
        Changed {
            secret: self.aim.found.as_ref().map(|found| found.secret()),
            name: self.name().clone(),
            version: None,
            applied,
        }
    }
}
