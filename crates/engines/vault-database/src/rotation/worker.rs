//! What the rotations of static roles and of connections share: who runs one, and how a password is sent to the database.

use super::progress::START_TIMEOUT;
use crate::scope::Scope;
use conclave_api::AppState;
use conclave_cluster::apply::CLUSTER_SETTINGS;
use conclave_database_driver::{Failure, LoginRefusal, LoginTest, PasswordChange, Target};
use conclave_service::{
    mounts::{LocatedMount, random_uuid},
    operations::{Caller, OperationError},
};
use conclave_vault::errors::VaultError;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tracing::Instrument;

/// How often a request checks whether another worker has released its claim.
pub(super) const CLAIM_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why a rotation runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    /// It waits for another worker, and rotates whether or not that is due. A failure that changed nothing is not retried.
    Request,
    Job,
}

/// An owned [`Scope`], for a task.
#[derive(Clone)]
pub(super) struct Worker {
    app: Arc<AppState>,
    caller: Caller,
    mount: Arc<LocatedMount>,
}

impl Worker {
    pub(super) fn new(scope: Scope<'_>) -> Self {
        Self {
            app: scope.app.clone(),
            caller: scope.caller.clone(),
            mount: scope.mount.clone(),
        }
    }

    /// The node itself. It records what happened at the database, even if the caller's token has ended or the mount has moved.
    pub(super) fn node(scope: Scope<'_>) -> Self {
        Self {
            caller: scope.app.operations.job_caller(),
            ..Self::new(scope)
        }
    }

    pub(super) fn scope(&self) -> Scope<'_> {
        Scope {
            app: &self.app,
            caller: &self.caller,
            mount: &self.mount,
        }
    }
}

/// Runs a request's rotation in its own task. A client that disconnects would otherwise interrupt it between two steps.
pub(super) async fn uninterrupted(
    work: impl Future<Output = Result<(), VaultError>> + Send + 'static,
) -> Result<(), VaultError> {
    match tokio::spawn(work.in_current_span()).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(OperationError::Stopping.into()),
    }
}

/// The state time. Afterwards this node's state is current.
pub(super) async fn now_ms(scope: Scope<'_>) -> Result<u64, OperationError> {
    Ok(scope
        .app
        .cluster
        .read_barrier(scope.app.deadline())
        .await?
        .now_ms())
}

/// Whether every node understands the stored fields that release 0.4 lacks.
pub(super) fn stores_new_fields(scope: Scope<'_>) -> bool {
    scope.app.cluster.state_machine_version() >= CLUSTER_SETTINGS
}

/// Whether the database has a password after an attempt to set it.
pub(super) enum Delivery {
    Set,
    NotSet(VaultError),
    Unknown(VaultError),
}

/// Sets a password under a claim that was decided at `claimed_at`. `was_started`: an earlier attempt may have set it.
pub(super) async fn deliver(
    target: &dyn Target,
    change: PasswordChange<'_>,
    claimed_at: Instant,
    was_started: bool,
) -> Delivery {
    let result = match claimed_at.elapsed() < START_TIMEOUT {
        true => target.set_password(change).await,
        false => Err(Failure::Unreachable(
            "this node took too long to begin".to_owned(),
        )),
    };
    let Err(failure) = result else {
        return Delivery::Set;
    };
    let is_certain = !was_started && !matches!(failure, Failure::OutcomeUnknown(_));
    let is_refused = matches!(failure, Failure::Rejected(_) | Failure::NoAccount);
    if is_certain && !is_refused {
        return Delivery::NotSet(target_error(&failure));
    }
    // A database can also refuse a password because it already has it.
    match has_password(target, change.name, change.password).await {
        Some(true) => Delivery::Set,
        _ if failure == Failure::NoAccount => Delivery::NotSet(VaultError::FailedDependency(format!(
            "{failure}: {:?}",
            change.name
        ))),
        Some(false) if is_refused => Delivery::NotSet(target_error(&failure)),
        _ if is_certain => Delivery::NotSet(target_error(&failure)),
        // A client's retry could follow the job's, and so rotate twice.
        _ => Delivery::Unknown(VaultError::FinalDependencyFailure(format!(
            "{failure}; the new password is stored, and the rotation is retried until it finishes"
        ))),
    }
}

/// Sets the active password again after a new one has not logged in, and returns whether it then logs in.
///
/// A login with the active one would not show that this is unnecessary: a pooler with its own list of passwords accepts it for as
/// long as it has open connections, and those are the only way back.
pub(super) async fn roll_back(target: &dyn Target, change: PasswordChange<'_>, claimed_at: Instant) -> bool {
    claimed_at.elapsed() < START_TIMEOUT
        && target.restore_password(change).await.is_ok()
        && target.test_login(change.name, change.password).await == LoginTest::Accepted
}

/// Whether an account has this password. `None`: the database cannot tell, or accepts any password from this node.
pub(super) async fn has_password(target: &dyn Target, username: &str, password: &str) -> Option<bool> {
    match target.test_login(username, password).await {
        LoginTest::Accepted => {
            let wrong_password = target.test_login(username, &random_uuid()).await;
            matches!(wrong_password, LoginTest::Refused(_)).then_some(true)
        }
        LoginTest::Refused(LoginRefusal::Password) => Some(false),
        _ => None,
    }
}

pub(super) fn target_error(failure: &Failure) -> VaultError {
    VaultError::FailedDependency(failure.to_string())
}

/// Whether an error is about the database or the settings, and so worth storing. Others are about this node or the cluster.
pub(super) fn is_lasting(error: &VaultError) -> bool {
    matches!(
        error,
        VaultError::FailedDependency(_)
            | VaultError::FinalDependencyFailure(_)
            | VaultError::Field { .. }
            | VaultError::Operation(OperationError::Invalid(_) | OperationError::Rejected(..))
    )
}

pub(super) fn claimed_error() -> VaultError {
    OperationError::PreconditionFailed("the password is being changed; try again".to_owned()).into()
}
