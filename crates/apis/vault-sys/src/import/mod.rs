//! `sys/import`: what `conclave import vault --all` needs beyond Vault's API.
//!
//! Every route requires a root token. They issue tokens, write identities, and read and delete secrets, which a policy for
//! `sys/*` that was written for Vault does not mean to allow.
//!
//! | module | purpose |
//! |---|---|
//! | `records` | stores what an import created |
//! | `read` | reads many secrets back, for the comparison |
//! | `mount_ids` | the accessor and UUID of an imported mount |
//! | `prune` | deletes an imported secret recoverably |
//!
//! The handlers for entities, groups and tokens are in `conclave-vault`, next to their records.

pub(super) mod mount_ids;
mod prune;
mod read;
mod records;

use conclave_service::mounts::{Engine, LocatedMount};
use conclave_vault::{
    call::Call,
    errors::VaultError,
    identity,
    routes::{RouteOptions, RouteSpec},
    tokens,
};
use std::sync::Arc;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let routes = [
        ("/sys/import/entity", identity::import::entity_route()),
        (
            "/sys/import/earlier-names",
            identity::import::earlier_names_route(),
        ),
        ("/sys/import/group", identity::import::group_route()),
        ("/sys/import/token", tokens::import::route()),
        ("/sys/import/records/{source}", records::route()),
        ("/sys/import/read-secrets", read::route()),
        ("/sys/import/prune-secret", prune::route()),
    ];
    let require_root =
        |(path, route): (_, RouteSpec)| (path, route.with_options(RouteOptions::REQUIRES_ROOT));
    routes.into_iter().map(require_root).collect()
}

/// The KV mount that the field `mount` names, in the request's namespace.
async fn find_kv_mount(call: &Call, mount: &str) -> Result<Arc<LocatedMount>, VaultError> {
    let path = format!("{}/", mount.trim_matches('/'));
    let mounts = call
        .app
        .mounts
        .all(&call.address.namespace, call.deadline())
        .await?;
    let located_mount = mounts.iter().find(|located_mount| {
        located_mount.path == path && matches!(located_mount.mount.engine, Engine::KvV1 | Engine::KvV2)
    });
    let not_kv = || VaultError::field("mount", "there is no KV mount at this path");
    located_mount.cloned().ok_or_else(not_kv)
}
