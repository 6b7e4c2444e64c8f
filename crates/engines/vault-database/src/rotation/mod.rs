//! Rotates the passwords of static roles, and of connections' own users.
//!
//! **A password is stored before the database gets it.** One command stages it and gives the worker a claim, which outlasts any
//! statement of that worker. The next command activates it. A worker that finds a staged password uses that one, so whatever fails
//! in between, the account's password is the active or the staged one.
//!
//! **Only a password that has logged in is activated,** unless Conclave has never been able to log in with that static role.
//!
//! | module | purpose |
//! |---|---|
//! | `routes` | the routes |
//! | `role`, `role_write` | a static role's records, and the requests that change them |
//! | `passwords` | a role's passwords, as versions of a secret |
//! | `publication` | `publish_to` |
//! | `command` | builds the commands that change these together |
//! | `timing`, `progress` | when a rotation is due, and how far it is |
//! | `worker` | sends a password to the database, and finds out whether it arrived |
//! | `static_rotation`, `root` | the two kinds of rotation |
//! | `sharing` | finds an account's other users |
//! | `read_check` | decides whether a password is served as verified |
//! | `verification`, `probe` | notice and repair a password that the database has lost |
//! | `job`, `slot` | start the work that is due |
//! | `status`, `metric_definitions` | report failures |

mod command;
mod job;
mod metric_definitions;
mod passwords;
mod probe;
mod progress;
mod publication;
mod read_check;
mod role;
mod role_write;
mod root;
mod routes;
mod sharing;
mod slot;
mod static_rotation;
mod status;
mod timing;
mod verification;
mod worker;

pub(crate) use job::JOB;
pub use metric_definitions::register as register_metrics;
pub(crate) use root::{ROOT_SETTINGS, RootRotation, check_connection_deletion, configure_connection};
pub(crate) use routes::routes;
pub(crate) use sharing::shares_host;
pub use status::STATUS_SOURCE;

use crate::scope::Scope;
use command::Command;
use conclave_api::AppState;
use conclave_service::{
    mounts::Mount,
    operations::{Caller, OperationError, Operations},
};
use conclave_types::name::{FullName, NamespacePath, StoreName, StorePath};
use conclave_vault::{
    backend::{KeyAccess, KeyRequest},
    errors::VaultError,
};
use conclave_vault_policy::Operation;
use futures::{FutureExt, future::BoxFuture};
use std::time::Duration;
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::api::vault::database::rotation";
/// A connection's `allowed_roles` names both kinds of role.
const NAME_TAKEN: &str = "Role and Static Role names must be unique";
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// The secret that a path within the mount reveals, under which denials and unwraps are audited.
pub(crate) fn secret_name(path: &str) -> Option<&str> {
    let role_name = path.strip_prefix(passwords::SECRET_PREFIX)?;
    crate::names::is_valid(role_name).then_some(path)
}

/// The requests that reveal, change or delete the passwords in the secret with this name, for the `access` report.
pub(crate) fn password_requests(secret_name: &str) -> Vec<KeyRequest> {
    let Some(role_name) = secret_name.strip_prefix(passwords::SECRET_PREFIX) else {
        return Vec::new();
    };
    let requests = [
        (KeyAccess::Export, Operation::Read, "static-creds"),
        (KeyAccess::Write, Operation::Update, "static-roles"),
        (KeyAccess::Write, Operation::Update, "rotate-role"),
        (KeyAccess::Delete, Operation::Delete, "static-roles"),
    ];
    requests
        .map(|(access, operation, route)| KeyRequest {
            access,
            operation,
            path: format!("{route}/{role_name}"),
        })
        .into()
}

/// The KV secret to which a static role publishes the password with this name, for the `access` report.
pub fn published_copy<'a>(
    app: &'a AppState,
    password: &'a FullName,
) -> BoxFuture<'a, Result<Option<FullName>, OperationError>> {
    async move {
        let Some(name) = password.name.as_str().strip_prefix(passwords::SECRET_PREFIX) else {
            return Ok(None);
        };
        let lookup = role::find_in(&app.operations, &password.store_path(), name, app.deadline()).await?;
        let publication = lookup.role.as_ref().and_then(|role| role.publication.as_ref());
        publication
            .map(|publication| publication.full_name(&password.namespace))
            .transpose()
    }
    .boxed()
}

/// Fails if a static role has this name.
pub(crate) async fn check_name_is_free(scope: Scope<'_>, name: &str) -> Result<(), VaultError> {
    worker::now_ms(scope).await?;
    match role::find(scope, name).await?.role {
        Some(_) => Err(conclave_vault::errors::invalid(NAME_TAKEN)),
        None => Ok(()),
    }
}

/// The accounts of all static roles of the mount.
pub(crate) async fn static_usernames(scope: Scope<'_>) -> Result<Vec<String>, VaultError> {
    let roles = role::list(&scope.app.operations, &scope.mount.store(), scope.app.deadline()).await?;
    Ok(roles
        .iter()
        .flat_map(|(_, role)| role.usernames())
        .map(str::to_owned)
        .collect())
}

/// Whether a static role names this connection. It need not exist.
pub(crate) async fn has_static_roles(scope: Scope<'_>, connection_name: &str) -> Result<bool, VaultError> {
    let roles = role::list(&scope.app.operations, &scope.mount.store(), scope.app.deadline()).await?;
    Ok(roles
        .iter()
        .any(|(_, role)| role.settings.db_name == connection_name))
}

/// Releases the secrets that the roles of a removed mount published.
pub(crate) async fn clean_up(
    operations: &Operations,
    caller: &Caller,
    home: &NamespacePath,
    mount: &Mount,
) -> Result<(), OperationError> {
    let store = StoreName::new(mount.accessor.as_str())
        .map_err(|error| OperationError::Damaged(error.to_string()))?;
    let store = StorePath {
        namespace: home.clone(),
        store,
    };
    let deadline = || Instant::now() + CLEAN_UP_TIMEOUT;
    for (name, stored_role) in role::list(operations, &store, deadline()).await? {
        let Some(publication) = &stored_role.publication else {
            continue;
        };
        let mut command = Command::begin_in(operations, caller, store.clone(), deadline()).await?;
        role::replace(&mut command, &name, Some(&stored_role), None)?;
        publication.release(&mut command, stored_role.secret).await?;
        command.commit().await?;
    }
    Ok(())
}
