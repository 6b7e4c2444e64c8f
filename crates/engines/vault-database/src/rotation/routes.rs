//! The routes `static-roles`, `static-creds`, `rotate-role`, `rotate-root` and `start-rotation`.

use super::{
    command::Command,
    passwords::Passwords,
    publication,
    read_check::{ReadChecks, stored_doubt},
    role::{self, StaticRole},
    role_write::{self, LAST_ROTATION, SETTINGS},
    root,
    static_rotation::{self, allowed_connection},
    worker::{CLAIM_POLL_INTERVAL, Trigger, Worker, now_ms, uninterrupted},
};
use crate::{
    connections::{Connection, ConnectionSettings},
    names,
    scope::Scope,
};
use conclave_api::{ApiResponse, AppState};
use conclave_cluster::{
    command::{Precondition, VersionRef},
    model::Action::{Delete, Get, Info, List, Put},
};
use conclave_service::operations::OperationError;
use conclave_vault::{
    address::RequestTarget,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Fields, SNAPSHOT_FIELDS},
    key_errors::retry_on_change,
    logins::records,
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
    times::format_time,
};
use futures::{FutureExt, future::BoxFuture};
use serde::Serialize;
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// How long a read waits for a rotation that is about to make the active password invalid.
const ROTATION_WAIT: Duration = Duration::from_secs(1);
const REFUSED_WARNING: &str = "the database refuses the role's password, although it was set without an error; check \
                               rotation_statements, and whether the account has expired. If it may not log in from \
                               Conclave's nodes, the password works elsewhere but is not verified";

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list = || {
        RouteSpec::new("The mount's static roles.")
            .list(List, records::list::<StaticRole>)
            .fields(&SNAPSHOT_FIELDS[..1])
    };
    let role = RouteSpec::new("A static role, which rotates the password of an existing account.")
        .read(Info, read)
        .write(Put, write)
        .delete(Delete, delete)
        .with_options(RouteOptions::with_existence_check(exists))
        .fields(&[&role_write::fields()[..], &SNAPSHOT_FIELDS].concat());
    vec![
        ("/database/static-roles", list()),
        ("/database/static-roles/", list()),
        ("/database/static-roles/{name}", role),
        (
            "/database/static-creds/{name}",
            RouteSpec::new("A static role's account and password.")
                .read(Get, read_credentials)
                .fields(&SNAPSHOT_FIELDS[..1]),
        ),
        (
            "/database/rotate-role/{name}",
            RouteSpec::new("Rotates a static role's password now.").write(Put, rotate_role),
        ),
        (
            "/database/rotate-root/{name}",
            RouteSpec::new("Rotates the password of a connection's own user now.").write(Put, rotate_root),
        ),
        (
            "/database/start-rotation",
            RouteSpec::new("Clears hold_rotation on all static roles and connections of the mount.")
                .write(Put, start_rotation)
                .with_options(RouteOptions::REQUIRES_SUDO),
        ),
    ]
}

fn exists<'a>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    async move {
        let (Some(mount), Some(name)) = (&target.mounted, names::from_target(target)) else {
            return Ok(false);
        };
        app.cluster.read_barrier(deadline).await?;
        Ok(role::find_in(&app.operations, &mount.store(), name, deadline)
            .await?
            .role
            .is_some())
    }
    .boxed()
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<StaticRole>(&call, names::from_path(&name)?).await?;
    let (now_ms, progress) = (now_ms(Scope::from(&call)).await?, &role.progress);
    let (mut data, mut warnings) = (SETTINGS.render(&role.settings), Vec::new());
    let doubt = stored_doubt(Scope::from(&call), &role).await;
    data.extend(doubt.map(|doubt| ("unverified_reason", json!(doubt))));
    let state = match progress {
        _ if role.settings.is_held => "held",
        _ if progress.failure.is_some() => "failing",
        _ if progress.started_ms.is_some() => "rotating",
        _ => "ok",
    };
    data.extend(
        progress
            .rotated_ms
            .map(|rotated_ms| (LAST_ROTATION, json!(format_time(rotated_ms)))),
    );
    data.extend([
        ("next_vault_rotation", json!(role.due_ms(now_ms).map(format_time))),
        ("rotation_state", json!(state)),
        (
            "last_error",
            json!(progress.failure.as_ref().map(|failure| &failure.message)),
        ),
    ]);
    warnings.extend(role.is_unverifiable.then(|| REFUSED_WARNING.to_owned()));
    if let Some(publication) = &role.publication {
        let mounts = call
            .app
            .mounts
            .by_accessor(&call.address.namespace, call.deadline())
            .await?;
        let path = publication.current_path(&mounts);
        if path.is_none() {
            warnings.push("the mount of publish_to is disabled; restore it, or change publish_to".to_owned());
        } else if !publication
            .is_owned(&mut Command::begin(Scope::from(&call)).await?, role.secret)
            .await?
        {
            warnings.push(
                "another role took over publish_to while this mount was disabled; write it again".to_owned(),
            );
        }
        data.insert(
            publication::FIELD,
            json!(path.as_deref().unwrap_or(publication.written_path())),
        );
    }
    Ok(envelope::ok_with_warnings(&call.caller, &data, &warnings))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (names::from_path(&name)?, Fields::read(&body)?);
    let previous_alternate = alternate_username(&call, name).await;
    role_write::write(&call, name, &fields).boxed().await?;
    let mut warnings = fields.warnings(&role_write::fields());
    warnings.extend(refused_warning(&call, name).await);
    if let Some(previous) = previous_alternate.filter(|username| !username.is_empty())
        && let Some(current) = alternate_username(&call, name).await
        && current != previous
    {
        warnings.push(format!(
            "{previous:?} is no longer rotated, and keeps its password; change that at the database, or drop the user"
        ));
    }
    Ok(envelope::no_content(&call.caller, &warnings))
}

/// The change is done, so a failure to look the role up must not fail the request.
async fn refused_warning(call: &Call, name: &str) -> Option<String> {
    let role = role::find(Scope::from(call), name).await.ok()?.role?;
    role.is_unverifiable.then(|| REFUSED_WARNING.to_owned())
}

async fn alternate_username(call: &Call, name: &str) -> Option<String> {
    let role = role::find(Scope::from(call), name).await.ok()?.role?;
    Some(role.settings.alternate_username.clone())
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let name = names::from_path(&name)?;
    let warnings = retry_on_change(&call.app, || role_write::delete(Scope::from(&call), name))
        .boxed()
        .await?;
    Ok(envelope::no_content(&call.caller, &warnings))
}

/// The response of `static-creds`.
#[derive(Serialize)]
struct StaticCredentials<'a> {
    username: &'a str,
    password: &'a str,
    ttl: u64,
    last_vault_rotation: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    rotation_period: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rotation_schedule: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rotation_window: Option<u64>,
    verified: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    unverified_reason: Option<&'a str>,
}

async fn read_credentials(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let (name, wait_until) = (names::from_path(&name)?, Instant::now() + ROTATION_WAIT);
    retry_on_change(&call.app, || disclose(&call, name, wait_until))
        .boxed()
        .await
}

async fn disclose(call: &Call, name: &str, wait_until: Instant) -> Result<ApiResponse, VaultError> {
    let scope = Scope::from(call);
    let mut is_current = false;
    let (role, preconditions) = loop {
        match readable_role(scope, name).await {
            Ok((role, _)) if is_being_replaced(&role) && Instant::now() < wait_until => {
                sleep(CLAIM_POLL_INTERVAL).await
            }
            // The error is audited, and may come from outdated state. Otherwise the preconditions detect that.
            Err(_) if !is_current => {
                call.audit_lookup(&format!("database static role {name}")).await?;
                is_current = true;
            }
            result => break result?,
        }
    };
    let passwords = Passwords {
        role_name: name,
        secret: role.secret,
    };
    let read = passwords
        .read(
            scope,
            VersionRef::Active,
            (Get, "password of a static role"),
            &preconditions,
        )
        .await?;
    if let Some(usage) = call.app.operations.usage() {
        usage.record_read(&call.caller, role.secret, read.version, read.time_ms);
    }
    let checks = call.mount_state::<ReadChecks>();
    let doubt = checks
        .doubt(scope, (name, &*role), preconditions, &read.login)
        .await;
    let (timing, progress) = (&role.settings.timing, &role.progress);
    // While the role is held, this is when the other system rotates it.
    let due_ms = progress.due_ms(Some(timing), read.time_ms).unwrap_or(0);
    let seconds = |duration_ms: u64| (duration_ms > 0).then_some(duration_ms / 1000);
    let credentials = StaticCredentials {
        username: &read.login.username,
        password: &read.login.password,
        // Rounded up, because Vault Agent reads again one second after it.
        ttl: due_ms.saturating_sub(read.time_ms).div_ceil(1000),
        last_vault_rotation: format_time(progress.rotated_ms.unwrap_or(progress.counted_from_ms)),
        rotation_period: seconds(timing.period_ms),
        rotation_schedule: Some(timing.schedule.as_str()).filter(|schedule| !schedule.is_empty()),
        rotation_window: seconds(timing.window_ms),
        verified: doubt.is_none(),
        unverified_reason: doubt,
    };
    Ok(envelope::ok(&call.caller, &credentials))
}

/// A role that has a password and may use its connection, with the preconditions that both are unchanged.
async fn readable_role(
    scope: Scope<'_>,
    name: &str,
) -> Result<(Arc<StaticRole>, [Precondition; 2]), VaultError> {
    let lookup = role::find(scope, name).await?;
    let role = lookup
        .role
        .ok_or_else(|| invalid(format!("unknown role: {name}")))?;
    let connection = allowed_connection(scope, name, &role.settings.db_name).await?;
    if role.active_username.is_none() {
        return Err(invalid(
            "the static role has no password until its first rotation",
        ));
    }
    Ok((role, [lookup.unchanged, connection.key.unchanged]))
}

fn is_being_replaced(role: &StaticRole) -> bool {
    role.is_replacing_active_password() && role.progress.failure.is_none()
}

async fn rotate_role(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let name = names::from_path(&name)?;
    call.audit_lookup(&format!("database static role {name}, to rotate it"))
        .await?;
    let (worker, role_name) = (Worker::new(Scope::from(&call)), name.to_owned());
    uninterrupted(async move { static_rotation::rotate(worker.scope(), &role_name, Trigger::Request).await })
        .await?;
    let warnings = Vec::from_iter(refused_warning(&call, name).await);
    Ok(envelope::no_content(&call.caller, &warnings))
}

async fn rotate_root(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let (name, worker) = (
        names::from_path(&name)?.to_owned(),
        Worker::new(Scope::from(&call)),
    );
    call.audit_lookup(&format!("database connection {name}, to rotate its password"))
        .await?;
    uninterrupted(async move { root::rotate(worker.scope(), &name, Trigger::Request).await }).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// Each hold ends in its own command, so after an error the request can be repeated.
async fn start_rotation(call: Call) -> Result<ApiResponse, VaultError> {
    let scope = Scope::from(&call);
    call.audit_lookup("all database static roles and connections, to end their holds")
        .await?;
    let (mut roles, mut connections) = (Vec::new(), Vec::new());
    for Connection { name, .. } in Connection::list(scope).await? {
        if retry_on_change(&call.app, || end_connection_hold(scope, &name))
            .boxed()
            .await?
        {
            connections.push(name);
        }
    }
    for (name, role) in role::list(&call.app.operations, &scope.mount.store(), call.deadline()).await? {
        if role.settings.is_held
            && retry_on_change(&call.app, || role_write::end_hold(scope, &name))
                .boxed()
                .await?
        {
            roles.push(name);
        }
    }
    roles.sort();
    Ok(envelope::ok(
        &call.caller,
        &json!({"static_roles": roles, "connections": connections}),
    ))
}

async fn end_connection_hold(scope: Scope<'_>, name: &str) -> Result<bool, VaultError> {
    let connection = Connection::find(scope, name).await?;
    let Some(connection) = connection.filter(|connection| connection.settings.rotation.is_held) else {
        return Ok(false);
    };
    let mut settings = ConnectionSettings::clone(&connection.settings);
    settings.rotation.is_held = false;
    connection
        .change(scope, "root rotation is no longer held", Some(&settings), None)
        .await?;
    Ok(true)
}
