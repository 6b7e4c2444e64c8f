//! Checks that the database accepts a static role's active password, and sets it again if not. Rotates the role if its other
//! account has lost its password.
//!
//! A database loses a password when it is restored or fails over, when a suspended worker writes late, or when someone changes it.

use super::{
    LOG_TARGET,
    command::Command,
    metric_definitions::count_repair,
    passwords::Login,
    role::{self, StaticRole},
    static_rotation::{CurrentRole, amend, record_failure},
    worker::{self, Delivery, claimed_error, now_ms},
};
use crate::scope::Scope;
use conclave_cluster::{command::VersionRef, model::Action};
use conclave_database_driver::{Failure, LoginRefusal, LoginTest, PasswordChange, Target};
use conclave_effects::pause;
use conclave_vault::{errors::VaultError, key_errors::retry_on_change};
use futures::{FutureExt, future::BoxFuture};
use tokio::time::Instant;

pub(super) fn verify<'a>(scope: Scope<'a>, name: &'a str) -> BoxFuture<'a, Result<(), VaultError>> {
    async move {
        retry_on_change(scope.app, move || verify_once(scope, name)).await?;
        retry_on_change(scope.app, move || verify_other_account(scope, name)).await
    }
    .boxed()
}

/// Requires a rotation if the account that is not served has lost its password, because it may have a leaked one again.
///
/// The lost one is not set again: it may be imported, or from before a restore of the cluster, and have been replaced on purpose.
async fn verify_other_account(scope: Scope<'_>, name: &str) -> Result<(), VaultError> {
    let Some(current) = CurrentRole::find(scope, name).await? else {
        return Ok(());
    };
    let (role, username) = (&current.role, current.role.next_username());
    if role.settings.alternate_username.is_empty()
        || role.settings.is_held
        || role.is_unverifiable
        || role.awaits_rotation(current.now_ms)
    {
        return Ok(());
    }
    let command = Command::begin(scope).await?;
    let Some(version) = current.passwords().last_served(&command, username)? else {
        return Ok(());
    };
    drop(command);
    let (_, target) = current.open(scope, "verify").await?;
    let (purpose, unchanged) = ((Action::Use, "to verify the password"), [current.unchanged]);
    // The highest version is the account's if a rotation to it was abandoned.
    for which in [VersionRef::Number(version), VersionRef::Highest] {
        let login = current
            .passwords()
            .read(scope, which, purpose, &unchanged)
            .await?
            .login;
        if login.username == username
            && target.test_login(username, &login.password).await
                != LoginTest::Refused(LoginRefusal::Password)
        {
            return Ok(());
        }
    }
    require_rotation(scope, &current).await?;
    tracing::warn!(target: LOG_TARGET, "a database has lost the password of a static role's other user; rotating the role");
    Ok(())
}

async fn verify_once(scope: Scope<'_>, name: &str) -> Result<(), VaultError> {
    let Some(current) = CurrentRole::find(scope, name).await? else {
        return Ok(());
    };
    let role = &current.role;
    if role.settings.is_held || role.active_username.is_none() {
        return Ok(());
    }
    if current.is_claimed() || role.is_replacing_active_password() {
        return Err(claimed_error());
    }
    let resumed_ms = pause::check(scope.app).await?.resumed_ms;
    let (_, target) = current.open(scope, "verify").await?;
    let login = current.read_active(scope).await?;
    let test = target.test_login(&login.username, &login.password).await;
    let result = match &test {
        LoginTest::Accepted => {
            let change = |stored: &mut StaticRole, now_ms| {
                if stored.progress.rotated_ms == role.progress.rotated_ms {
                    stored.note_login(scope);
                    end_failure(stored, now_ms);
                }
            };
            amend(scope, &current, &change).await
        }
        _ if role.is_unverifiable => Ok(()),
        // The password may have been replaced on purpose, by Vault or after the backup, so it must not return.
        LoginTest::Refused(LoginRefusal::Password)
            if role.is_imported || role.progress.rotated_ms < Some(resumed_ms) =>
        {
            require_rotation(scope, &current).await
        }
        LoginTest::Refused(LoginRefusal::Password) => repair(scope, &current, &*target, &login).await,
        LoginTest::Refused(LoginRefusal::Account) => Err(login_error(&login, &test)),
        // The account may not log in from this node, which is no reason to retry soon.
        LoginTest::Unknown(Failure::Rejected(_))
            if !role.has_logged_in && role.progress.failure.is_none() =>
        {
            Ok(())
        }
        LoginTest::Unknown(failure) => {
            // An outage is not a failure of the role.
            if !role.has_logged_in || target.verify().await.is_err() {
                return Err(worker::target_error(failure));
            }
            Err(login_error(&login, &test))
        }
    };
    if let Err(error) = &result
        && worker::is_lasting(error)
    {
        record_failure(scope, &current, error).await?;
    }
    result
}

fn end_failure(role: &mut StaticRole, now_ms: u64) {
    if !role.awaits_rotation(now_ms) {
        role.progress.failure = None;
    }
}

fn login_error(login: &Login, test: &LoginTest) -> VaultError {
    VaultError::FailedDependency(format!(
        "the password of {:?} does not log in: {test}",
        login.username
    ))
}

async fn require_rotation(scope: Scope<'_>, current: &CurrentRole<'_>) -> Result<(), VaultError> {
    let mut role = StaticRole::clone(&current.role);
    if role
        .progress
        .required_ms
        .replace(current.now_ms)
        .is_some_and(|required_ms| required_ms <= current.now_ms)
    {
        return Ok(());
    }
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
    let result = match worker::deliver(target, change, claimed_at, false).await {
        Delivery::NotSet(error) | Delivery::Unknown(error) => Err(error),
        Delivery::Set => Ok(target.test_login(&login.username, &login.password).await),
    };
    let test = result.as_ref().ok();
    let is_unverifiable = matches!(test, Some(LoginTest::Refused(_))) && !role.has_logged_in;
    let is_repaired = test == Some(&LoginTest::Accepted);
    if is_repaired {
        count_repair();
        tracing::warn!(target: LOG_TARGET, "a database had lost the password of a static role; it was set again");
    }
    let release = |role: &mut StaticRole, now_ms| {
        if role.progress.release(claim) && (is_repaired || is_unverifiable) {
            end_failure(role, now_ms);
            match is_repaired {
                true => role.note_login(scope),
                false => role.is_unverifiable = true,
            }
        }
    };
    amend(scope, current, &release).await?;
    match is_repaired || is_unverifiable {
        true => Ok(()),
        false => Err(login_error(login, &result?)),
    }
}
