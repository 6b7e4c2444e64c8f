//! Checks that the database accepts a static role's active password, and sets it again if not.
//!
//! A database loses a password when it is restored or fails over, when a suspended worker writes late, or when someone changes it.

use super::{
    LOG_TARGET,
    metric_definitions::count_repair,
    passwords::Login,
    role::{self, StaticRole},
    static_rotation::{CurrentRole, amend, record_failure},
    worker::{self, Delivery, claimed_error, now_ms},
};
use crate::scope::Scope;
use conclave_cluster::{command::VersionRef, model::Action};
use conclave_database_driver::{Failure, PasswordChange, Target};
use conclave_effects::pause;
use conclave_vault::{errors::VaultError, key_errors::retry_on_change};
use futures::{FutureExt, future::BoxFuture};
use tokio::time::Instant;

pub(super) fn verify<'a>(scope: Scope<'a>, name: &'a str) -> BoxFuture<'a, Result<(), VaultError>> {
    retry_on_change(scope.app, move || verify_once(scope, name)).boxed()
}

async fn verify_once(scope: Scope<'_>, name: &str) -> Result<(), VaultError> {
    let Some(current) = CurrentRole::find(scope, name).await? else {
        return Ok(());
    };
    let role = &current.role;
    if role.settings.is_held || role.active_username.is_none() || role.is_unverifiable {
        return Ok(());
    }
    // With one account, a rotation that has started replaces the active password.
    if current.is_claimed() || role.progress.started_ms.is_some() {
        return Err(claimed_error());
    }
    let resumed_ms = pause::check(scope.app).await?.resumed_ms;
    let (_, target) = current.open(scope, "verify").await?;
    let (purpose, unchanged) = ((Action::Use, "to verify the password"), [current.unchanged]);
    let login = current
        .passwords()
        .read(scope, VersionRef::Active, purpose, &unchanged)
        .await?
        .login;
    let is_due = role
        .due_ms(current.now_ms)
        .is_some_and(|due_ms| due_ms <= current.now_ms);
    match target.accepts(&login.username, &login.password).await {
        // Only a rotation ends the failure of one that is still due.
        Ok(true) if role.progress.failure.is_none() || is_due => Ok(()),
        Ok(true) => amend(scope, &current, &|role, _| role.progress.failure = None).await,
        // The password may have been replaced on purpose, by Vault or after the backup, so it must not return.
        Ok(false) if role.is_imported || role.progress.rotated_ms < Some(resumed_ms) => {
            require_rotation(scope, &current).await
        }
        Ok(false) => {
            let result = repair(scope, &current, &*target, &login).await;
            if let Err(error) = &result
                && worker::is_lasting(error)
            {
                record_failure(scope, &current, error).await?;
            }
            result
        }
        // The account may not log in from this node, which is no reason to retry soon.
        Err(Failure::Rejected(_)) if role.progress.failure.is_none() => Ok(()),
        Err(failure) => Err(worker::target_error(&failure)),
    }
}

async fn require_rotation(scope: Scope<'_>, current: &CurrentRole<'_>) -> Result<(), VaultError> {
    let mut role = StaticRole::clone(&current.role);
    role.progress.required_ms.get_or_insert(current.now_ms);
    let mut command = current.command(scope).await?;
    role::replace(&mut command, current.name, Some(&current.role), Some(&role))?;
    command.commit().await?;
    Ok(())
}

/// Sets the active password again, so that the clients that have it work.
async fn repair(
    scope: Scope<'_>,
    current: &CurrentRole<'_>,
    target: &dyn Target,
    login: &Login,
) -> Result<(), VaultError> {
    let (mut role, claimed_at) = (StaticRole::clone(&current.role), Instant::now());
    let claim = role.progress.claim(now_ms(scope).await?);
    let mut command = current.command(scope).await?;
    current.passwords().note(
        &mut command,
        "the database refused the active password, which is set again",
    )?;
    role::store(&mut command, current.name, &role)?;
    command.commit().await?;

    let change = PasswordChange {
        name: &login.username,
        password: &login.password,
        statements: &role.settings.statements,
    };
    if let Delivery::NotSet(error) | Delivery::Unknown(error) =
        worker::deliver(target, change, claimed_at, false).await
    {
        amend(scope, current, &|role, _| _ = role.progress.release(claim)).await?;
        return Err(error);
    }
    let is_unverifiable = target.accepts(&login.username, &login.password).await == Ok(false);
    if !is_unverifiable {
        count_repair();
        tracing::warn!(target: LOG_TARGET, "a database had lost the password of a static role; it was set again");
    }
    let release = |role: &mut StaticRole, _| {
        if role.progress.release(claim) {
            (role.progress.failure, role.is_unverifiable) = (None, is_unverifiable);
        }
    };
    amend(scope, current, &release).await
}
