//! The requests that the `access` report evaluates for a connection's key.

use crate::{connections::CURRENT, roles::Role, rotation};
use conclave_api::AppState;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_vault::{
    backend::{KeyAccess, KeyRequest},
    listing::LISTED_MAX,
};
use conclave_vault_policy::Operation;
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;

/// The requests that use, change or delete the administrator's credentials in the key with this name.
pub(crate) fn key_requests<'a>(
    app: &'a AppState,
    mount: &'a Arc<LocatedMount>,
    key_name: &'a str,
) -> BoxFuture<'a, Result<Vec<KeyRequest>, OperationError>> {
    async move {
        // Otherwise it is a static role's password, or a retained connection, which no request reaches.
        let Some(connection) = key_name.strip_prefix(CURRENT) else {
            return Ok(rotation::password_requests(key_name));
        };
        let db_name = connection.to_owned();
        let pick = move |name: &str, role: Arc<Role>| {
            let (_, name) = name.split_once('/')?;
            (role.db_name == db_name).then(|| format!("creds/{name}"))
        };
        let (home, accessor) = (&mount.namespace.home, &mount.mount.accessor);
        let page = app
            .operations
            .registry()
            .page(home, accessor, None, LISTED_MAX, pick, app.deadline());
        let page = page.await?;
        if page.has_more {
            return Err(OperationError::Invalid(format!(
                "the mount has more than {LISTED_MAX} roles"
            )));
        }
        let request = |access, operation, path: String| KeyRequest {
            access,
            operation,
            path,
        };
        let uses = page
            .picked
            .into_iter()
            .map(|path| request(KeyAccess::Use("issue"), Operation::Read, path));
        // Only a wildcard matches `*`. A caller who can write any role can run any statement as the administrator.
        let writes = [
            key_name.to_owned(),
            format!("rotate-root/{connection}"),
            "roles/*".to_owned(),
            "static-roles/*".to_owned(),
        ];
        let writes = writes.map(|path| request(KeyAccess::Write, Operation::Update, path));
        let deletion = request(KeyAccess::Delete, Operation::Delete, key_name.to_owned());
        Ok(uses.chain(writes).chain([deletion]).collect())
    }
    .boxed()
}
