//! Rotates the password of a connection's own user.
//!
//! The connection always has the next password staged, so a backup or standby that misses one rotation can still log in. It also
//! retains the previous passwords, for a database that is restored or fails over to a lagging replica.

use super::{
    LOG_TARGET,
    metric_definitions::{RotationKind, count_repair, count_rotation},
    progress::{CLAIM_MS, FailedAttempt, Progress},
    role,
    role_write::LAST_ROTATION,
    sharing::{self, Account, shares_host},
    timing::{PERIOD, SCHEDULE, Timing, WINDOW},
    worker::{
        self, CLAIM_POLL_INTERVAL, Delivery, Trigger, Worker, claimed_error, now_ms, stores_new_fields,
        target_error,
    },
};
use crate::{
    connections::{Connection, ConnectionSecrets, ConnectionSettings},
    scope::Scope,
};
use conclave_database_driver::{Failure, LoginTest, PasswordChange, Target};
use conclave_effects::pause;
use conclave_service::operations::OperationError;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Flag, Millis, Text},
        field, setting,
    },
    key_errors::retry_on_change,
    times::format_time,
};
use futures::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{mem, time::Duration};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

const OPERATION: &str = "rotate-root";
const NEEDS_PASSWORD_FIELD: &str = "root rotation needs a connection that logs in with its username and password fields; \
                                    put {{username}} and {{password}} into connection_url";

/// The part of a connection's settings that concerns rotation. New fields must have defaults.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RootRotation {
    timing: Timing,
    is_disabled: bool,
    pub(super) is_held: bool,
    /// The default of its static roles' `skip_import_rotation`.
    pub(super) roles_skip_first_rotation: bool,
    pub(super) progress: Progress,
    /// Whether the staged password is from before a change of hosts. Stored from state machine version 15.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_staged_exposed: bool,
}

pub(crate) const ROOT_SETTINGS: Table<RootRotation> = Table::new(&[
    setting!(
        PERIOD,
        Millis,
        RootRotation.timing.period_ms,
        "How often the connection's own password is rotated. 0: never."
    ),
    setting!(
        SCHEDULE,
        Text,
        RootRotation.timing.schedule,
        "When the connection's own password is rotated, as a cron expression with five fields, in UTC."
    ),
    setting!(
        WINDOW,
        Millis,
        RootRotation.timing.window_ms,
        "How long after a scheduled time the rotation may start."
    ),
    setting!(
        "disable_automated_rotation",
        Flag,
        RootRotation.is_disabled,
        "Suspends the period or schedule."
    ),
    Setting::new(
        field(
            "rotation_policy",
            Kind::Text,
            "A failed rotation is retried until it succeeds.",
        )
        .rejected(),
        |_, _, _| Ok(()),
        |_| json!(""),
    ),
    setting!(
        "skip_static_role_import_rotation",
        Flag,
        RootRotation.roles_skip_first_rotation,
        "The default of skip_import_rotation for new static roles."
    ),
    setting!(
        "hold_rotation",
        Flag,
        RootRotation.is_held,
        "Prevents every change of the connection's own password, while another system uses it."
    ),
]);

impl RootRotation {
    pub(crate) fn has_rotated(&self) -> bool {
        self.progress.rotated_ms.is_some()
    }

    /// When the password in use was generated. `None`: a user may know it.
    fn generated_ms(&self) -> Option<u64> {
        self.progress
            .rotated_ms
            .filter(|_| self.progress.required_ms.is_none())
    }

    /// The fields of a read that are not settings.
    pub(crate) fn render_state(&self) -> impl Iterator<Item = (&'static str, Value)> {
        let last_rotation = self
            .generated_ms()
            .map(|time_ms| (LAST_ROTATION, json!(format_time(time_ms))));
        let last_error = self
            .progress
            .failure
            .as_ref()
            .map(|failure| ("last_error", json!(failure.message)));
        last_rotation.into_iter().chain(last_error)
    }

    /// Discards the staged password after a change of hosts, because a refused login sends it to the server. If the database may
    /// have it, it is retained until that is known. `is_active_accepted` is `None` without a test.
    pub(crate) async fn follow_new_hosts(
        &mut self,
        scope: Scope<'_>,
        secrets: &mut ConnectionSecrets,
        is_active_accepted: Option<bool>,
    ) {
        // A cluster that was never paused is not a copy, so it has missed no rotation.
        let is_original = pause::check(scope.app)
            .await
            .is_ok_and(|active| active.resumed_ms == 0);
        let is_unused = self.progress.started_ms.is_none() && is_active_accepted.unwrap_or(is_original);
        if is_unused {
            secrets.staged_password = None;
        }
        self.is_staged_exposed = !is_unused && stores_new_fields(scope);
    }

    pub(super) fn due_ms(&self, now_ms: u64) -> Option<u64> {
        self.progress
            .due_ms(self.active_timing(), now_ms)
            .filter(|_| !self.is_held)
    }

    pub(super) fn active_timing(&self) -> Option<&Timing> {
        Some(&self.timing).filter(|timing| timing.is_set() && !self.is_disabled)
    }
}

/// Stores and validates the rotation fields of a write of `config/NAME`. The other settings must be complete.
pub(crate) async fn configure_connection(
    scope: Scope<'_>,
    name: &str,
    settings: &mut ConnectionSettings,
    fields: &Fields,
    has_new_credentials: bool,
) -> Result<(), VaultError> {
    let (now_ms, previous) = (now_ms(scope).await?, settings.rotation.clone());
    let rotation = &mut settings.rotation;
    ROOT_SETTINGS.update(rotation, fields)?;
    rotation.timing.complete_write(fields, now_ms)?;
    if rotation.active_timing().is_some() && !settings.uses_password_field && !rotation.is_held {
        return Err(invalid(NEEDS_PASSWORD_FIELD));
    }
    if has_new_credentials {
        // The write replaces the staged password, which a worker may be setting.
        if rotation.progress.is_claimed(now_ms) {
            return Err(claimed_error());
        }
        (rotation.progress, rotation.is_staged_exposed) = (Progress::default(), false);
    }
    // The write may have removed the cause of a postponement, or the schedule.
    if rotation.progress.required_ms > Some(now_ms) {
        let is_cancelled = previous.active_timing().is_some() && rotation.active_timing().is_none();
        rotation.progress.required_ms = (!is_cancelled).then_some(now_ms);
    }
    if has_new_credentials
        || previous.active_timing().is_none()
        || previous.timing.schedule != rotation.timing.schedule
    {
        rotation.progress.counted_from_ms = now_ms;
    }
    if rotation.due_ms(now_ms).is_none_or(|due_ms| due_ms > now_ms) {
        rotation.progress.failure = None;
    }
    let (owners, _) = role::owners(scope, &settings.username).await?;
    for owner in &owners {
        let connection = Connection::find(scope, &owner.db_name).await?;
        if owner.db_name == name || connection.is_some_and(|other| shares_host(&other.settings, settings)) {
            let reason = format!("the static role {:?} manages this account", owner.role);
            return Err(VaultError::field("username", reason));
        }
    }
    Ok(())
}

/// Fails while a worker may be changing the connection's password, which a deletion would lose.
pub(crate) async fn check_connection_deletion(
    scope: Scope<'_>,
    connection: &Connection,
) -> Result<(), VaultError> {
    match connection
        .settings
        .rotation
        .progress
        .is_claimed(now_ms(scope).await?)
    {
        true => Err(claimed_error()),
        false => Ok(()),
    }
}

pub(super) fn rotate<'a>(
    scope: Scope<'a>,
    name: &'a str,
    trigger: Trigger,
) -> BoxFuture<'a, Result<(), VaultError>> {
    retry_on_change(scope.app, move || rotate_if_wanted(scope, name, trigger)).boxed()
}

async fn rotate_if_wanted(scope: Scope<'_>, name: &str, trigger: Trigger) -> Result<(), VaultError> {
    let deadline = Instant::now() + Duration::from_millis(CLAIM_MS);
    let connection = loop {
        let now_ms = now_ms(scope).await?;
        let connection = Connection::require(scope, name).await?;
        let rotation = &connection.settings.rotation;
        match trigger {
            Trigger::Job if rotation.due_ms(now_ms).is_none_or(|due_ms| due_ms > now_ms) => return Ok(()),
            Trigger::Request if rotation.progress.is_claimed(now_ms) && Instant::now() < deadline => {
                sleep(CLAIM_POLL_INTERVAL).await;
            }
            _ => break connection,
        }
    };
    if connection.settings.rotation.is_held {
        return Err(invalid(
            "the connection's rotation is held; write hold_rotation=false first",
        ));
    }
    pause::check(scope.app).await?;
    let result = attempt(scope, &connection, trigger).await;
    if let Err(error) = &result
        && worker::is_lasting(error)
    {
        count_rotation(RotationKind::Root, false);
        if trigger == Trigger::Job {
            let (message, rotated_ms) = (error.message(), connection.settings.rotation.progress.rotated_ms);
            let fail = |progress: &mut Progress, now_ms| {
                if progress.rotated_ms == rotated_ms {
                    progress.fail(&message, now_ms);
                }
            };
            amend(scope, &connection, &fail).await?;
        }
    }
    result
}

async fn attempt(scope: Scope<'_>, connection: &Connection, trigger: Trigger) -> Result<(), VaultError> {
    if !connection.settings.uses_password_field {
        return Err(invalid(NEEDS_PASSWORD_FIELD));
    }
    let mut secrets = ConnectionSecrets::clone(&*connection.secrets(scope, OPERATION).await?);
    let (target, username) = (
        connection.connect_with(scope, &secrets)?,
        &connection.settings.username,
    );
    let was_started = connection.settings.rotation.progress.started_ms.is_some();
    let login = target.verify().await;
    if let Some(staged_password) = &secrets.staged_password
        && (was_started || login.is_err())
        && has_own_password(scope, connection, &secrets, staged_password).await == Some(true)
    {
        // The attempt that set it may not have saved it. If that fails again, `recover` deals with a restart.
        let _ = connection.open(scope, OPERATION).await?.persist().await;
        activate(scope, connection, staged_password, None).await?;
        // Otherwise this cluster was restored from before an earlier rotation, and the requested one is still to do.
        return match was_started {
            true => Ok(()),
            false => Err(OperationError::Changing.into()),
        };
    }
    login.map_err(|failure| target_error(&failure))?;
    // One that has started is finished regardless.
    if !was_started {
        let account = Account {
            connection,
            target: &*target,
            username,
            password: Some(&secrets.password),
        };
        sharing::check_unshared(scope, account).boxed().await?;
        check_saved(&*target).await?;
    }

    let claimed_at = Instant::now();
    let (staged_password, claim) = stage(scope, connection, &mut secrets).await?;
    let statements = &connection.settings.root_rotation_statements;
    let change = PasswordChange {
        name: username,
        password: &staged_password,
        statements,
    };
    let (rollback, mut is_postponed) = (
        PasswordChange {
            password: &secrets.password,
            ..change
        },
        false,
    );
    let (error, is_unknown) = match worker::deliver(&*target, change, claimed_at, was_started).await {
        Delivery::Set => {
            let test = target.test_login(username, &staged_password).await;
            if test == LoginTest::Accepted {
                return activate(scope, connection, &staged_password, Some(claim)).await;
            }
            let is_unchanged = worker::roll_back(&*target, rollback, claimed_at).await;
            is_postponed = is_unchanged && trigger == Trigger::Job;
            let consequence = match is_unchanged {
                true => "the previous one stays in use",
                false => "both are stored, and the rotation is retried",
            };
            let message = format!(
                "the new password did not log in ({test}), so {consequence}; check root_rotation_statements, and that no \
                 pooler has its own copy of this user's password, as in PgBouncer's auth_file"
            );
            (VaultError::FinalDependencyFailure(message), !is_unchanged)
        }
        Delivery::NotSet(error) => (error, false),
        Delivery::Unknown(error) => {
            // A pooler may have closed its last usable connection by the time of the retry.
            if target.verify().await.is_ok() {
                worker::roll_back(&*target, rollback, claimed_at).await;
            }
            (error, true)
        }
    };
    let attempt = FailedAttempt {
        message: error.message(),
        is_unknown,
        was_started,
        is_postponed,
    };
    let release = |progress: &mut Progress, now_ms| progress.end_attempt(claim, &attempt, now_ms);
    amend(scope, connection, &release).await?;
    Err(error)
}

/// Fails if a restart of the server would undo a rotation.
async fn check_saved(target: &dyn Target) -> Result<(), VaultError> {
    target.persist().await.map_err(|failure| match failure {
        Failure::Rejected(reason) => invalid(format!("the password is not rotated: {reason}")),
        failure => target_error(&failure),
    })
}

/// Claims the connection. Returns the password to set, and the claim.
async fn stage(
    scope: Scope<'_>,
    connection: &Connection,
    secrets: &mut ConnectionSecrets,
) -> Result<(Zeroizing<String>, u64), VaultError> {
    let (mut settings, now_ms) = (
        ConnectionSettings::clone(&connection.settings),
        now_ms(scope).await?,
    );
    let (app, progress) = (scope.app, &mut settings.rotation.progress);
    if progress.is_claimed(now_ms) {
        return Err(claimed_error());
    }
    let mut staged_password = secrets.staged_password.clone();
    if progress.started_ms.is_none() {
        // The policy may have changed since the password was staged.
        let (home, policy) = (&scope.mount.namespace.home, &settings.password_policy);
        let rules = conclave_password_policy::find(&app.operations, home, policy, app.deadline()).await?;
        let is_exposed = mem::take(&mut settings.rotation.is_staged_exposed);
        staged_password = staged_password.filter(|password| !is_exposed && rules.permits(password));
    }
    let is_new = staged_password.is_none();
    let staged_password = match staged_password {
        Some(password) => password,
        None => connection.generate_password(scope).await?,
    };
    secrets.staged_password = Some(staged_password.clone());
    progress.started_ms.get_or_insert(now_ms);
    let claim = progress.claim(now_ms);
    let new_secrets = Some(&*secrets).filter(|_| is_new);
    connection
        .change(scope, "root rotation started", Some(&settings), new_secrets)
        .await?;
    Ok((staged_password, claim))
}

/// Makes the staged password, which the database has, the active one, and stages the next.
async fn activate(
    scope: Scope<'_>,
    earlier: &Connection,
    password: &Zeroizing<String>,
    claim: Option<u64>,
) -> Result<(), VaultError> {
    let node = Worker::node(scope);
    let scope = node.scope();
    let attempt = || async {
        let now_ms = now_ms(scope).await?;
        let connection = find_again(scope, earlier).await?;
        let mut settings = ConnectionSettings::clone(&connection.settings);
        let mut secrets = ConnectionSecrets::clone(&*connection.secrets(scope, OPERATION).await?);
        let is_released = claim.is_some_and(|claim| settings.rotation.progress.release(claim));
        if secrets.staged_password.as_ref() != Some(password) {
            // Another worker was faster.
            if is_released {
                connection
                    .change(scope, "root rotation finished", Some(&settings), None)
                    .await?;
            }
            return Ok(());
        }
        settings.rotation.progress.finish(now_ms);
        if mem::take(&mut settings.rotation.is_staged_exposed) {
            settings.rotation.progress.required_ms = Some(now_ms);
        }
        let previous_password = mem::replace(&mut secrets.password, password.clone());
        secrets.add_previous(previous_password, stores_new_fields(scope));
        // A missing policy must not prevent the activation. The next rotation then reports it.
        secrets.staged_password = connection.generate_password(scope).await.ok();
        connection
            .change(scope, "root password rotated", Some(&settings), Some(&secrets))
            .await?;
        count_rotation(RotationKind::Root, true);
        Ok(())
    };
    retry_on_change(scope.app, attempt).await
}

/// Regains access to a database that refuses the connection's password, if it has a previous one. The connection returns to
/// that, with the refused one staged, and then rotates as usual.
pub(super) async fn recover(scope: Scope<'_>, connection: &Connection) -> Result<(), VaultError> {
    let (mut settings, now_ms) = (
        ConnectionSettings::clone(&connection.settings),
        now_ms(scope).await?,
    );
    let progress = &mut settings.rotation.progress;
    if settings.rotation.is_held || progress.rotated_ms.is_none() || progress.is_claimed(now_ms) {
        return Ok(());
    }
    let mut secrets = ConnectionSecrets::clone(&*connection.secrets(scope, OPERATION).await?);
    let Some(index) = find_previous(scope, connection, &secrets).await else {
        return Ok(());
    };
    let previous_password = secrets.previous_passwords.remove(index);
    let refused_password = mem::replace(&mut secrets.password, previous_password);
    let staged_password = secrets.staged_password.replace(refused_password);
    // The server that was the primary until now may have it.
    if let Some(password) = staged_password.filter(|_| progress.started_ms.is_some()) {
        secrets.add_previous(password, stores_new_fields(scope));
    }
    (progress.started_ms, progress.required_ms) = (None, Some(now_ms));
    settings.rotation.is_staged_exposed = false;
    let description = "the database has the previous root password again";
    connection
        .change(scope, description, Some(&settings), Some(&secrets))
        .await?;
    count_repair();
    tracing::warn!(target: LOG_TARGET, "a database has a connection's previous password; rotating it again");
    Ok(())
}

/// The index of the previous password that the database has in place of the active one.
async fn find_previous(
    scope: Scope<'_>,
    connection: &Connection,
    secrets: &ConnectionSecrets,
) -> Option<usize> {
    for (index, password) in secrets.previous_passwords.iter().enumerate() {
        // During an outage, one candidate is enough.
        if has_own_password(scope, connection, secrets, password).await? {
            let target = connection.connect_with(scope, secrets).ok()?;
            return target.verify().await.is_err().then_some(index);
        }
    }
    None
}

/// Like [`worker::has_password`], for the connection's own user. It connects with the password under test, because only a login
/// finds the primary, and without the primary a test needs every host to respond.
async fn has_own_password(
    scope: Scope<'_>,
    connection: &Connection,
    secrets: &ConnectionSecrets,
    password: &Zeroizing<String>,
) -> Option<bool> {
    let mut secrets = secrets.clone();
    secrets.password.clone_from(password);
    let target = connection.connect_with(scope, &secrets).ok()?;
    if matches!(target.verify().await, Err(Failure::LoginRefused(_))) {
        return Some(false);
    }
    worker::has_password(&*target, target.username(), password).await
}

/// Changes the stored progress, as the node.
async fn amend(
    scope: Scope<'_>,
    earlier: &Connection,
    change: &(dyn Fn(&mut Progress, u64) + Sync),
) -> Result<(), VaultError> {
    let node = Worker::node(scope);
    let scope = node.scope();
    let attempt = || async {
        let now_ms = now_ms(scope).await?;
        let connection = find_again(scope, earlier).await?;
        let mut settings = ConnectionSettings::clone(&connection.settings);
        change(&mut settings.rotation.progress, now_ms);
        if settings.rotation.progress == connection.settings.rotation.progress {
            return Ok(());
        }
        connection
            .change(scope, "root rotation failed", Some(&settings), None)
            .await
    };
    retry_on_change(scope.app, attempt).await
}

async fn find_again(scope: Scope<'_>, earlier: &Connection) -> Result<Connection, VaultError> {
    let connection = Connection::find(scope, &earlier.name).await?;
    let connection = connection.filter(|connection| connection.settings.id == earlier.settings.id);
    connection.ok_or_else(|| invalid("the connection was deleted during its rotation"))
}
