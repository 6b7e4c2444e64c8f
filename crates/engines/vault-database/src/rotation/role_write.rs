//! Validates and stores a write of `static-roles/NAME`, and deletes a role.

use super::{
    NAME_TAKEN,
    command::Command,
    passwords::{Login, Passwords},
    progress::Progress,
    publication::{self, Destination},
    role::{self, RoleSettings, StaticRole},
    sharing::{check_static_account, shares_server},
    static_rotation::{self, CurrentRole, allowed_connection},
    timing::{PERIOD, SCHEDULE, WINDOW},
    worker::{Trigger, Worker, claimed_error, now_ms, target_error, uninterrupted},
};
use crate::{
    connections::Connection, credential_config::CredentialConfig, names, roles::Role, scope::Scope,
    statements::Statements,
};
use conclave_cluster::{
    command::{Activation, Precondition, VersionRef},
    model::{Action, SecretId},
};
use conclave_database_driver::StatementKind;
use conclave_effects::pause;
use conclave_service::{mounts::MountMap, operations::OperationError};
use conclave_types::{calendar, random::random_bytes};
use conclave_vault::{
    call::Call,
    errors::{VaultError, invalid, not_ready},
    fields::{
        Field, Fields, Kind, Setting, Table,
        codec::{Flag, Millis, Text},
        field, setting,
    },
    key_errors::retry_on_change,
    logins::names::record_name,
};
use serde_json::json;
use std::sync::Arc;

const ALTERNATE: &str = "alternate_username";
const PASSWORD: &str = "password";
pub(super) const LAST_ROTATION: &str = "last_vault_rotation";
const PASSWORD_BYTES_MAX: usize = 1024;
/// How long the job leaves a new role's first rotation to the request that creates it.
const FIRST_ROTATION_DELAY_MS: u64 = 2_000;

pub(super) const SETTINGS: Table<RoleSettings> = Table::new(&[
    setting!("db_name", Text, RoleSettings.db_name, "The connection that has the account. It cannot be changed.").required(),
    setting!("username", Text, RoleSettings.username, "The existing account whose password is rotated. It cannot be changed.")
        .required(),
    setting!(
        ALTERNATE,
        Text,
        RoleSettings.alternate_username,
        "A second account. Rotations alternate between the two, so the previous password stays valid until the next rotation."
    )
    .omitted_if_empty(),
    setting!(PERIOD, Millis, RoleSettings.timing.period_ms, "How often the password is rotated. At least 5 seconds.")
        .omitted_if_empty(),
    setting!(
        SCHEDULE,
        Text,
        RoleSettings.timing.schedule,
        "When the password is rotated, as a cron expression with five fields, in UTC."
    )
    .omitted_if_empty(),
    setting!(
        WINDOW,
        Millis,
        RoleSettings.timing.window_ms,
        "How long after a scheduled time the rotation may start. At least an hour."
    )
    .omitted_if_empty(),
    setting!(
        "rotation_statements",
        Statements,
        RoleSettings.statements,
        "The statements that set the password, with {{name}} and {{password}}, in place of the plugin's."
    ),
    Setting::new(
        field("credential_type", Kind::Text, "Accounts authenticate with passwords.").rejected_unless(&["password"]),
        |_, _, _| Ok(()),
        |_| json!("password"),
    ),
    setting!(
        "credential_config",
        CredentialConfig,
        RoleSettings.password_policy,
        "Its only key, password_policy, overrides the connection's policy."
    )
    .omitted_if_empty(),
    setting!(
        "skip_import_rotation",
        Flag,
        RoleSettings.skips_first_rotation,
        "Leaves the account's password as it is until the first rotation is due."
    ),
    setting!(
        "hold_rotation",
        Flag,
        RoleSettings.is_held,
        "Prevents every change at the database, while another system still manages the account."
    ),
    // `imported_login` reads it.
    Setting::new(field(PASSWORD, Kind::Text, "The account's current password, with hold_rotation or skip_import_rotation."), |_, _, _| Ok(()), |_| json!(null)).write_only(),
    Setting::unstored(field("self_managed_password", Kind::Text, "Passwords are set by the connection's own user.").rejected()),
    Setting::unstored(field("name", Kind::Text, "The path names the role.").informational()),
]);

pub(super) fn fields() -> Vec<Field> {
    let mut fields = SETTINGS.fields();
    fields.extend([
        field(
            publication::FIELD,
            Kind::Text,
            "A KV secret, as MOUNT/NAME, to which each active password is written.",
        ),
        field(
            LAST_ROTATION,
            Kind::Text,
            "When that password was set, in RFC 3339. The next rotation counts from it.",
        ),
    ]);
    fields
}

/// Creates or updates a role, and rotates one that needs its first password.
pub(super) async fn write(call: &Call, name: &str, fields: &Fields) -> Result<(), VaultError> {
    let (role, is_new) = retry_on_change(&call.app, || store(call, name, fields)).await?;
    if !needs_first_password(&role) {
        return Ok(());
    }
    let (worker, name) = (Worker::new(Scope::from(call)), name.to_owned());
    uninterrupted(async move {
        let result = static_rotation::rotate(worker.scope(), &name, Trigger::Request).await;
        if result.is_err() && is_new {
            let node = Worker::node(worker.scope());
            retry_on_change(node.scope().app, || discard(node.scope(), &name, role.secret)).await?;
        }
        result
    })
    .await
}

fn needs_first_password(role: &StaticRole) -> bool {
    role.active_username.is_none() && !role.settings.is_held && !role.settings.skips_first_rotation
}

/// Removes a new role whose first rotation failed, unless the database may have its password.
async fn discard(scope: Scope<'_>, name: &str, secret: SecretId) -> Result<(), VaultError> {
    let is_unused = |role: &StaticRole| {
        role.secret == secret && role.active_username.is_none() && role.progress.started_ms.is_none()
    };
    match CurrentRole::find(scope, name).await? {
        Some(current) if is_unused(&current.role) => remove(scope, &current).await,
        _ => Ok(()),
    }
}

/// Deletes a role, after any change of its password that is under way. Returns warnings.
pub(super) async fn delete(scope: Scope<'_>, name: &str) -> Result<Vec<String>, VaultError> {
    let Some(current) = CurrentRole::find_unclaimed(scope, name).await? else {
        let (operations, description) = (
            &scope.app.operations,
            format!("database static role {name}, which does not exist"),
        );
        operations
            .look_at_records(scope.caller, &description, scope.app.deadline())
            .await?;
        return Ok(Vec::new());
    };
    remove(scope, &current).await?;
    let warning = format!(
        "the role's last rotation had not finished, so the password of {:?} is unknown; set a new one at the database",
        current.role.next_username()
    );
    Ok(Vec::from_iter(current.role.progress.started_ms.map(|_| warning)))
}

async fn remove(scope: Scope<'_>, current: &CurrentRole<'_>) -> Result<(), VaultError> {
    let mut command = current.command(scope).await?;
    current.passwords().destroy(&mut command)?;
    role::replace(&mut command, current.name, Some(&current.role), None)?;
    if let Some(publication) = &current.role.publication {
        publication.release(&mut command, current.role.secret).await?;
    }
    command.commit().await?;
    Ok(())
}

/// Ends a role's hold. Returns false if it had none.
pub(super) async fn end_hold(scope: Scope<'_>, name: &str) -> Result<bool, VaultError> {
    let Some(current) = CurrentRole::find(scope, name)
        .await?
        .filter(|current| current.role.settings.is_held)
    else {
        return Ok(false);
    };
    let mut role = StaticRole::clone(&current.role);
    role.settings.is_held = false;
    if needs_first_password(&role) {
        role.progress.required_ms = Some(current.now_ms);
    }
    let mut command = current.command(scope).await?;
    role::replace(&mut command, name, Some(&current.role), Some(&role))?;
    command.commit().await?;
    Ok(true)
}

/// Stores the role in one command. Returns it, and whether it is new.
async fn store(call: &Call, name: &str, fields: &Fields) -> Result<(StaticRole, bool), VaultError> {
    let scope = Scope::from(call);
    let now_ms = now_ms(scope).await?;
    let lookup = role::find(scope, name).await?;
    let previous = lookup.role.as_deref();
    if previous.is_none() && !call.bearer.may_create() {
        return Err(OperationError::Denied.into());
    }
    let mut role = updated_role(previous, fields, now_ms)?;
    let connection = allowed_connection(scope, name, &role.settings.db_name).await?;
    if previous.is_none() && fields.flag("skip_import_rotation")?.is_none() {
        role.settings.skips_first_rotation = connection.settings.rotation.roles_skip_first_rotation;
    }
    let check = connection
        .driver()?
        .check_statements(StatementKind::Rotation, &role.settings.statements);
    check.map_err(|error| VaultError::field("rotation_statements", error))?;
    let imported_login = imported_login(previous, &mut role, fields, now_ms)?;
    if needs_first_password(&role) {
        pause::check(&call.app).await?;
        role.progress
            .required_ms
            .get_or_insert(now_ms + FIRST_ROTATION_DELAY_MS);
    }
    let owners_unchanged = check_new_accounts(call, &connection, previous, &role).await?;

    let passwords = Passwords {
        role_name: name,
        secret: role.secret,
    };
    let mut command = Command::begin(scope).await?;
    for precondition in owners_unchanged
        .into_iter()
        .chain([lookup.unchanged, connection.key.unchanged])
    {
        command.require(precondition);
    }
    if previous.is_none() {
        if command
            .lookup::<Role>(&record_name(&call.address, name))
            .await?
            .is_some()
        {
            return Err(invalid(NAME_TAKEN));
        }
        passwords.create(&mut command)?;
    }
    let destination = check_destination(call, &mut command, &role, fields).await?;
    let has_password = previous.is_some_and(|previous| previous.active_username.is_some());
    let is_moved = matches!(destination, DestinationChange::To(..));
    let mut active_login = None;
    if has_password && (is_moved || imported_login.is_some()) {
        let purpose = if is_moved {
            (Action::Get, "to publish it")
        } else {
            (Action::Use, "to compare it with an imported one")
        };
        active_login = Some(
            passwords
                .read(scope, VersionRef::Active, purpose, &[lookup.unchanged])
                .await?
                .login,
        );
    }
    let is_staged = previous.is_some_and(|previous| previous.progress.started_ms.is_some());
    let new_login = imported_login.filter(|login| is_staged || active_login.as_ref() != Some(login));
    if let Some(login) = &new_login {
        let previous_username = previous.and_then(|previous| previous.active_username.as_deref());
        passwords.switch_account(&mut command, previous_username, &login.username)?;
        passwords.add(&mut command, login, Activation::Always, "password imported")?;
    }
    if !matches!(destination, DestinationChange::None)
        && let Some(publication) = role.publication.take()
    {
        publication.release(&mut command, role.secret).await?;
    }
    if let DestinationChange::To(destination, mounts) = &destination {
        let login = new_login.as_ref().or(active_login.as_ref());
        role.publication = Some(destination.acquire(&mut command, mounts, role.secret, login)?);
    } else if let (Some(publication), Some(login)) = (&role.publication, &new_login) {
        publication.publish(&mut command, role.secret, login).await?;
    }
    role::replace(&mut command, name, previous, Some(&role))?;
    command.commit().await?;
    Ok((role, previous.is_none()))
}

/// The role with the request's settings.
fn updated_role(
    previous: Option<&StaticRole>,
    fields: &Fields,
    now_ms: u64,
) -> Result<StaticRole, VaultError> {
    let mut role = previous.cloned().unwrap_or_else(|| StaticRole {
        secret: SecretId(random_bytes()),
        settings: RoleSettings::default(),
        progress: Progress {
            counted_from_ms: now_ms,
            ..Progress::default()
        },
        active_username: None,
        staged_count: 0,
        is_imported: false,
        is_unverifiable: false,
        has_logged_in: false,
        publication: None,
    });
    let settings = &mut role.settings;
    SETTINGS.update(settings, fields)?;
    settings.timing.complete_write(fields, now_ms)?;
    if settings.db_name.is_empty() {
        return Err(VaultError::field("db_name", "database name is a required field"));
    }
    names::check("db_name", &settings.db_name)?;
    if settings.username.is_empty() {
        return Err(VaultError::field(
            "username",
            "username is a required field to create a static account",
        ));
    }
    if settings.alternate_username == settings.username {
        return Err(VaultError::field(ALTERNATE, "it must differ from username"));
    }
    if !settings.timing.is_set() {
        return Err(invalid(format!(
            "one of {SCHEDULE} or {PERIOD} must be provided to create a static account"
        )));
    }
    if let Some(previous) = previous {
        check_same_accounts(previous, settings, now_ms)?;
        // The write may have removed the cause of a postponement.
        role.progress.required_ms = role.progress.required_ms.min(Some(now_ms));
        if settings.alternate_username != previous.settings.alternate_username {
            // The staged password is for the account that the role gives up, so the rotation starts again.
            role.progress.required_ms = role.progress.started_ms.take().or(role.progress.required_ms);
        }
        if settings.timing.schedule != previous.settings.timing.schedule
            && !settings.timing.schedule.is_empty()
        {
            role.progress.counted_from_ms = now_ms;
        }
    }
    Ok(role)
}

fn check_same_accounts(
    previous: &StaticRole,
    settings: &RoleSettings,
    now_ms: u64,
) -> Result<(), VaultError> {
    let old = &previous.settings;
    if settings.username != old.username {
        return Err(VaultError::field(
            "username",
            "cannot update static account username",
        ));
    }
    if settings.db_name != old.db_name {
        return Err(VaultError::field(
            "db_name",
            "it cannot be changed; delete the role and create it again",
        ));
    }
    if settings.alternate_username == old.alternate_username {
        return Ok(());
    }
    let is_abandonable =
        previous.next_username() == old.alternate_username && !previous.progress.is_claimed(now_ms);
    if previous.progress.started_ms.is_some() && !is_abandonable {
        return Err(VaultError::field(
            ALTERNATE,
            "it cannot be changed until the current rotation has finished",
        ));
    }
    if previous.active_username.as_ref() == Some(&old.alternate_username) {
        return Err(VaultError::field(
            ALTERNATE,
            "clients use this account now; rotate the role first",
        ));
    }
    Ok(())
}

/// The password that the request supplies. The role is updated to have it.
fn imported_login(
    previous: Option<&StaticRole>,
    role: &mut StaticRole,
    fields: &Fields,
    now_ms: u64,
) -> Result<Option<Login>, VaultError> {
    let last_rotation = fields.string(LAST_ROTATION)?.filter(|text| !text.is_empty());
    let rotated_ms = last_rotation.map(|text| {
        let time = text.parse::<jiff::Timestamp>();
        let time = time.map_err(|_| VaultError::field(LAST_ROTATION, "it must be a time in RFC 3339"))?;
        Ok::<_, VaultError>(
            calendar::to_state_ms(u64::try_from(time.as_millisecond()).unwrap_or(0)).min(now_ms),
        )
    });
    let rotated_ms = rotated_ms.transpose()?;
    let Some(password) = fields.string(PASSWORD)?.filter(|password| !password.is_empty()) else {
        // A client may write back what it has read.
        return match rotated_ms.is_none() || rotated_ms == role.progress.rotated_ms {
            true => Ok(None),
            false => Err(VaultError::field(
                LAST_ROTATION,
                "it can be set only together with password",
            )),
        };
    };
    let may_import = match previous {
        Some(previous) => previous.settings.is_held,
        None => role.settings.is_held || role.settings.skips_first_rotation,
    };
    if !may_import {
        let rule = "it can be set only while the role has hold_rotation, or for a new role with skip_import_rotation";
        return Err(VaultError::field(PASSWORD, rule));
    }
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(VaultError::field(
            PASSWORD,
            format!("it can have at most {PASSWORD_BYTES_MAX} bytes"),
        ));
    }
    if role.progress.is_claimed(now_ms) {
        return Err(claimed_error());
    }
    role.progress = Progress {
        rotated_ms,
        counted_from_ms: rotated_ms.unwrap_or(now_ms),
        ..Progress::default()
    };
    (role.is_imported, role.is_unverifiable) = (true, false);
    let username = role.settings.username.clone();
    role.active_username = Some(username.clone());
    Ok(Some(Login {
        username,
        password: password.to_string(),
    }))
}

/// Checks that the accounts that the write adds exist, and that nothing else in the mount changes their passwords. Returns the
/// preconditions under which that stays so.
async fn check_new_accounts(
    call: &Call,
    connection: &Connection,
    previous: Option<&StaticRole>,
    role: &StaticRole,
) -> Result<Vec<Precondition>, VaultError> {
    let scope = Scope::from(call);
    let accounts = [
        ("username", &role.settings.username),
        (ALTERNATE, &role.settings.alternate_username),
    ];
    let mut preconditions = Vec::new();
    for (field_name, username) in accounts {
        if username.is_empty()
            || previous.is_some_and(|previous| previous.usernames().any(|old| old == username))
        {
            continue;
        }
        let error = |reason: String| VaultError::field(field_name, reason);
        connection
            .driver()?
            .check_name(username)
            .map_err(|invalid| error(invalid.to_string()))?;
        let mut neighbors = Connection::list(scope).await?;
        neighbors.retain(|other| shares_server(other, connection));
        if let Some(other) = neighbors
            .iter()
            .find(|other| other.settings.username == *username)
        {
            return Err(error(format!(
                "it is the own user of the connection {:?}; use rotate-root",
                other.name
            )));
        }
        let (owners, unchanged) = role::owners(scope, username).await?;
        if let Some(owner) = owners
            .iter()
            .find(|owner| neighbors.iter().any(|other| other.name == owner.db_name))
        {
            return Err(error(format!(
                "the static role {:?} already manages this account",
                owner.role
            )));
        }
        preconditions.push(unchanged);
        if !role.settings.is_held {
            let target = connection.open(scope, "configure").await?;
            if !target
                .exists(username)
                .await
                .map_err(|failure| target_error(&failure))?
            {
                return Err(not_ready(format!(
                    "{field_name}: the database has no account with this name; create it first"
                )));
            }
            check_static_account(scope, connection, &*target, username).await?;
            if crate::leftovers::is_leased(call, &*target, username).await? {
                return Err(error(
                    "it belongs to a lease, and is dropped when that ends".to_owned(),
                ));
            }
        }
    }
    Ok(preconditions)
}

/// What a write does to `publish_to`.
enum DestinationChange {
    None,
    Cleared,
    /// With the namespace's mounts by accessor.
    To(Destination, Arc<MountMap>),
}

/// Resolves and authorizes the secret that the role publishes to after the write.
async fn check_destination(
    call: &Call,
    command: &mut Command<'_>,
    role: &StaticRole,
    fields: &Fields,
) -> Result<DestinationChange, VaultError> {
    let (namespace, deadline) = (&call.address.namespace, call.deadline());
    let mounts = call.app.mounts.by_accessor(namespace, deadline).await?;
    let requested_path = fields.string(publication::FIELD)?.map(|path| path.to_string());
    let is_requested = requested_path.is_some();
    let current_path = || role.publication.as_ref()?.current_path(&mounts);
    let destination = match requested_path.or_else(current_path).as_deref() {
        None => return Ok(DestinationChange::None),
        Some("") => return Ok(DestinationChange::Cleared),
        Some(path) => {
            let candidates = match &role.publication {
                // A second lookup could find another mount at this path.
                Some(publication) if !is_requested => Vec::from_iter(publication.mount(&mounts).cloned()),
                _ => {
                    let paths = vec![path.to_owned()];
                    call.app.mounts.overlapping(namespace, paths, deadline).await?
                }
            };
            Destination::resolve(&candidates, path)?
        }
    };
    destination.authorize(call, command)?;
    let is_same = match &role.publication {
        Some(publication) if destination.is(publication) => {
            !is_requested || publication.is_owned(command, role.secret).await?
        }
        _ => false,
    };
    Ok(if is_same {
        DestinationChange::None
    } else {
        DestinationChange::To(destination, mounts)
    })
}
