//! The requests that the `access` report evaluates for a key.

use crate::keys::{DEFAULT, KeyUsers};
use conclave_api::AppState;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_vault::backend::{KeyAccess, KeyRequest};
use conclave_vault_policy::Operation;
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;

/// The requests that sign with, change or delete a key.
pub(crate) fn key_requests<'a>(
    app: &'a AppState,
    mount: &'a Arc<LocatedMount>,
    name: &'a str,
) -> BoxFuture<'a, Result<Vec<KeyRequest>, OperationError>> {
    async move {
        let (users, _) = KeyUsers::load(app, mount, name).await?;
        let mut requests = Vec::new();
        let mut add = |access, operation, path: String| {
            requests.push(KeyRequest {
                access,
                operation,
                path,
            });
        };
        for role in users.roles.keys() {
            add(
                KeyAccess::Use("sign"),
                Operation::Read,
                format!("oidc/token/{role}"),
            );
        }
        let key_path = format!("oidc/key/{name}");
        // A caller who can write a role chooses the claims that the key signs. Only a wildcard matches `*`.
        let role_paths = users
            .roles
            .keys()
            .map(String::as_str)
            .chain(["*"])
            .map(|role| format!("oidc/role/{role}"));
        for path in role_paths.chain([key_path.clone(), format!("{key_path}/rotate")]) {
            add(KeyAccess::Write, Operation::Update, path);
        }
        if name != DEFAULT {
            add(KeyAccess::Delete, Operation::Delete, key_path);
        }
        Ok(requests)
    }
    .boxed()
}
