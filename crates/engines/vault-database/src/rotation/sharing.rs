//! Finds the other users of an account in the whole cluster, whom a change of its password would lock out.

use super::{role, worker::Worker};
use crate::{
    connections::{Connection, ConnectionSettings},
    scope::Scope,
};
use conclave_database_driver::{Failure, Target};
use conclave_service::mounts::LocatedMount;
use conclave_vault::errors::{VaultError, invalid};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

const OPERATION: &str = "compare-servers";
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_SERVERS_MAX: usize = 32;

/// The account whose password is about to change.
#[derive(Clone, Copy)]
pub(super) struct Account<'a> {
    pub connection: &'a Connection,
    pub target: &'a dyn Target,
    pub username: &'a str,
    /// A connection's current password. `None` for the account of a static role.
    pub password: Option<&'a str>,
}

/// A connection or static role with the account's name, on any server.
struct Namesake {
    mount: Arc<LocatedMount>,
    connection: Connection,
    static_role: Option<String>,
}

/// Fails if another connection logs in as the account, or another static role manages it.
pub(super) async fn check_unshared(scope: Scope<'_>, account: Account<'_>) -> Result<(), VaultError> {
    // The caller has no access to the other mounts, and must not appear in their audit entries.
    let node = Worker::node(scope);
    let scope = node.scope();
    let namesakes = namesakes(scope, account).await?;
    let checks = Vec::from_iter(
        namesakes
            .iter()
            .map(|namesake| namesake.check(scope, account).boxed()),
    );
    let mut results = stream::iter(checks)
        .buffer_unordered(CONCURRENT_SERVERS_MAX)
        .boxed();
    while let Some(result) = results.next().await {
        result?;
    }
    Ok(())
}

/// Fails if anything else uses an account that a static role is about to take over.
pub(super) fn check_static_account<'a>(
    scope: Scope<'a>,
    connection: &'a Connection,
    target: &'a dyn Target,
    username: &'a str,
) -> BoxFuture<'a, Result<(), VaultError>> {
    check_unshared(
        scope,
        Account {
            connection,
            target,
            username,
            password: None,
        },
    )
    .boxed()
}

pub(super) fn shares_server(first: &Connection, second: &Connection) -> bool {
    first.name == second.name || shares_host(&first.settings, &second.settings)
}

pub(crate) fn shares_host(first: &ConnectionSettings, second: &ConnectionSettings) -> bool {
    first.hosts.iter().any(|host| second.hosts.contains(host))
}

async fn namesakes(scope: Scope<'_>, account: Account<'_>) -> Result<Vec<Namesake>, VaultError> {
    let (own, engine) = (&account.connection.settings, scope.mount.mount.engine);
    let mut namesakes = Vec::new();
    for mount in &conclave_effects::mounts_in_use(scope.app, engine).await? {
        let scope = Scope { mount, ..scope };
        let mut add = |connection, static_role| {
            namesakes.push(Namesake {
                mount: mount.clone(),
                connection,
                static_role,
            });
        };
        for other in Connection::list_with_retained(scope).await? {
            if other.settings.id != own.id
                && other.settings.username == account.username
                && other.is_in_use(scope).await?
            {
                add(other, None);
            }
        }
        for owner in role::owners(scope, account.username).await?.0 {
            // A connection has one role for each account, so that one is the role that is being checked.
            if let Some(connection) = Connection::find(scope, &owner.db_name).await?
                && (account.username == own.username || connection.settings.id != own.id)
            {
                add(connection, Some(owner.role));
            }
        }
    }
    Ok(namesakes)
}

impl Namesake {
    async fn check(&self, scope: Scope<'_>, account: Account<'_>) -> Result<(), VaultError> {
        let problem = match self.has_account(scope, account).await? {
            Some(false) => return Ok(()),
            Some(true) => "uses the same account of this server, and would be locked out",
            None => {
                "may use the same account, and would be locked out if so: its server could not be compared with this one"
            }
        };
        let kind = match self.static_role {
            Some(_) => "static role",
            None if self.connection.is_retained() => "deleted connection",
            None => "connection",
        };
        let name = self.static_role.as_ref().unwrap_or(&self.connection.name);
        let is_visible = self.mount.namespace.home == scope.mount.namespace.home;
        let remedy = match is_visible && self.connection.is_retained() {
            true => "revoke its leases first",
            false => "give each its own user",
        };
        let user = if is_visible {
            format!("the {kind} {name:?} of {}", self.mount.path)
        } else {
            "a mount of another namespace".to_owned()
        };
        Err(invalid(format!("{user} {problem}; {remedy}")))
    }

    /// `None`: there is reason to think so, but no proof.
    async fn has_account(&self, scope: Scope<'_>, account: Account<'_>) -> Result<Option<bool>, VaultError> {
        let has_same_host = shares_host(&self.connection.settings, &account.connection.settings);
        let is_same_namespace = self.mount.namespace.home == scope.mount.namespace.home;
        let scope = Scope {
            mount: &self.mount,
            ..scope
        };
        if self.static_role.is_some() && account.password.is_none() {
            // Applications on many servers have one user name, also behind one pooler. An outage of one must not stop the others.
            let is_same_run = self.is_same_run(scope, account).await;
            return Ok(Some(is_same_run.unwrap_or(has_same_host && is_same_namespace)));
        }
        if has_same_host && is_same_namespace {
            return Ok(Some(true));
        }
        let secrets = self.connection.secrets(scope, OPERATION).await?;
        let mut server = None;
        if let Ok(target) = self.connection.open(scope, OPERATION).await {
            server = timeout(SERVER_TIMEOUT, target.server()).await.ok();
        }
        match server {
            // Anyone can name a host and a user, which must not stop another namespace's rotations.
            Some(Err(Failure::LoginRefused(_))) => return Ok(Some(false)),
            Some(Ok(_)) if has_same_host => return Ok(Some(true)),
            // Runs are compared, because a clone of a database has the identity of the original.
            Some(Ok(other)) => {
                let own = account.target.server().await.unwrap_or_default();
                if let (Some(own_run), Some(other_run)) = (own.run, other.run) {
                    return Ok(Some(own_run == other_run));
                }
            }
            _ => {}
        }
        // Many servers have an administrator with one name. An outage of one must not stop the rotations of all.
        let has_password = account
            .password
            .is_some_and(|password| secrets.contains(password));
        let is_nearby_role = self.static_role.is_some() && (has_same_host || is_same_namespace);
        Ok((!has_password && !is_nearby_role).then_some(false))
    }

    /// Whether both connections reach one run of one server. `None` if either does not report its run.
    async fn is_same_run(&self, scope: Scope<'_>, account: Account<'_>) -> Option<bool> {
        let target = self.connection.open(scope, OPERATION).await.ok()?;
        let other_run = timeout(SERVER_TIMEOUT, target.server()).await.ok()?.ok()?.run?;
        let own_run = account.target.server().await.ok()?.run?;
        Some(own_run == other_run)
    }
}
