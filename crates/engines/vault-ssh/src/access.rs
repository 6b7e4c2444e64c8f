//! The requests that the `access` report evaluates for an issuer's key.

use crate::{issuers::Issuers, roles};
use conclave_api::AppState;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_vault::backend::{KeyAccess, KeyRequest};
use conclave_vault_policy::Operation;
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;

/// The requests that sign with, change or delete a key. Its name is its issuer's ID.
pub(crate) fn key_requests<'a>(
    app: &'a AppState,
    mount: &'a Arc<LocatedMount>,
    id: &'a str,
) -> BoxFuture<'a, Result<Vec<KeyRequest>, OperationError>> {
    async move {
        let issuers = Issuers::load(app, mount).await?.0;
        let references = issuers.references_to(id);
        let mut requests = Vec::new();
        let mut add = |access, operation, path: String| {
            requests.push(KeyRequest {
                access,
                operation,
                path,
            });
        };
        for (role, issuer_ref) in roles::issuer_references(app, mount).await? {
            if references.contains(&issuer_ref) {
                for route in ["sign", "issue"] {
                    add(
                        KeyAccess::Use("sign"),
                        Operation::Update,
                        format!("{route}/{role}"),
                    );
                }
            }
        }
        let issuer_paths = || references.iter().map(|reference| format!("issuer/{reference}"));
        // Only a wildcard matches `*`. A caller who can write any role can have the key sign anything.
        for path in issuer_paths().chain(["config/issuers", "roles/*"].map(str::to_owned)) {
            add(KeyAccess::Write, Operation::Update, path);
        }
        for path in issuer_paths().chain(["config/ca".to_owned()]) {
            add(KeyAccess::Delete, Operation::Delete, path);
        }
        Ok(requests)
    }
    .boxed()
}
