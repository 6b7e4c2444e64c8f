//! Retains a deleted connection while it has users, which could not be dropped without it.
//!
//! A deletion first copies the connection to a key that is named after its permanent reference. So the name is free
//! immediately, and an interrupted deletion leaves only a copy that nothing prefers to the original.

use super::{
    Connection,
    connection::{RETAINED, key_name},
    pools::Pools,
};
use crate::scope::Scope;
use conclave_effects::EffectFilter;
use conclave_jobs::JobSchedule;
use conclave_vault::{
    errors::VaultError,
    key_errors::is_changing,
    mount_jobs::{MountJob, MountRun},
};
use futures::{FutureExt, future::BoxFuture};
use std::time::Duration;

/// How long a copy is retained in any case. It covers the time until the original is deleted, in which users can still be issued.
const RETENTION_MIN_MS: u64 = 5 * 60 * 1_000;

/// Closes this node's unused pools, and deletes the retained connections that have no users.
pub(crate) const JOB: MountJob = MountJob {
    name: "database-connections",
    schedule: JobSchedule {
        interval: Duration::from_secs(30),
        takeover_delay: Duration::from_secs(60),
    },
    run: tidy,
};

/// # Errors
/// `Changing` if the connection has changed since it was found.
pub(super) async fn delete(scope: Scope<'_>, connection: &Connection) -> Result<(), VaultError> {
    let secrets = connection.secrets(scope, "retain").await?;
    let copy_name = key_name(scope.mount, RETAINED, &connection.reference())?;
    let earlier_copy = Connection::find_key(scope, &copy_name).await?;
    let description = "database connection retained until its users are dropped";
    let contents = (&*connection.settings, &*secrets);
    Connection::create(scope, &copy_name, description, contents, earlier_copy.as_ref()).await?;
    delete_key(scope, connection).await
}

pub(super) async fn has_users(scope: Scope<'_>, connection: &Connection) -> Result<bool, VaultError> {
    let filter = EffectFilter {
        connection: Some(connection.reference()),
        ..EffectFilter::default()
    };
    Ok(conclave_effects::count(scope.app, scope.mount, &filter).await? > 0)
}

async fn delete_key(scope: Scope<'_>, connection: &Connection) -> Result<(), VaultError> {
    let app = scope.app;
    app.operations
        .delete_key(scope.caller, &connection.key, app.deadline())
        .await?;
    app.mount_states.get::<Pools>(scope.mount).close(connection);
    Ok(())
}

fn tidy(run: &MountRun) -> BoxFuture<'_, Result<(), VaultError>> {
    async move {
        let scope = Scope::from(run);
        let connections = Connection::list_with_retained(scope).await?;
        run.app
            .mount_states
            .get::<Pools>(scope.mount)
            .retain(&connections);
        if !connections.iter().any(Connection::is_retained) {
            run.set_idle_until(None);
        }
        for connection in connections.iter().filter(|connection| connection.is_retained()) {
            if !run.is_due(connection.key.record.created_ms + RETENTION_MIN_MS) {
                continue;
            }
            if !has_users(scope, connection).await? {
                let result = delete_key(scope, connection).await;
                // Another node was faster.
                if !is_changing(&result) {
                    result?;
                }
            }
        }
        Ok(())
    }
    .boxed()
}
