//! The requests that the `access` report evaluates for the mount's key.

use crate::roles::Role;
use conclave_api::AppState;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_vault::{
    backend::{KeyAccess, KeyRequest},
    listing::LISTED_MAX,
};
use conclave_vault_policy::Operation;
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;

/// The requests that use or change the key. A mount has only one, so its name is not needed.
pub(crate) fn key_requests<'a>(
    app: &'a AppState,
    mount: &'a Arc<LocatedMount>,
    _key_name: &'a str,
) -> BoxFuture<'a, Result<Vec<KeyRequest>, OperationError>> {
    async move {
        let pick = |name: &str, _: Arc<Role>| Some(name.split_once('/')?.1.to_owned());
        let (registry, home) = (app.operations.registry(), &mount.namespace.home);
        let page = registry
            .page(
                home,
                &mount.mount.accessor,
                None,
                LISTED_MAX,
                pick,
                app.deadline(),
            )
            .await?;
        if page.has_more {
            return Err(OperationError::Invalid(format!(
                "the mount has more than {LISTED_MAX} roles"
            )));
        }
        let mut requests = Vec::new();
        for role in page.picked {
            for (route, operation) in ["creds", "sts"]
                .into_iter()
                .flat_map(|route| [(route, Operation::Read), (route, Operation::Update)])
            {
                requests.push(KeyRequest {
                    access: KeyAccess::Use("issue"),
                    operation,
                    path: format!("{route}/{role}"),
                });
            }
        }
        // Only a wildcard matches `*`. A caller who can write any role can give it all the permissions that the key can grant.
        for path in ["config/root", "config/rotate-root", "roles/*"] {
            requests.push(KeyRequest {
                access: KeyAccess::Write,
                operation: Operation::Update,
                path: path.to_owned(),
            });
        }
        Ok(requests)
    }
    .boxed()
}
