//! `sys/import`: what `conclave import vault --all` needs beyond Vault's API.
//!
//! Every route requires a root token. They issue tokens, write identities and delete secrets, which a policy for `sys/*`
//! that was written for Vault does not mean to allow.
//!
//! | module | purpose |
//! |---|---|
//! | `records` | stores what an import created |
//! | `prune` | deletes an imported secret recoverably |
//!
//! The handlers for entities, groups and tokens are in `conclave-vault`, next to their records.

mod prune;
mod records;

use conclave_vault::{
    identity,
    routes::{RouteOptions, RouteSpec},
    tokens,
};

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let routes = [
        ("/sys/import/entity", identity::import::entity_route()),
        ("/sys/import/group", identity::import::group_route()),
        ("/sys/import/token", tokens::import::route()),
        ("/sys/import/records/{source}", records::route()),
        ("/sys/import/prune-secret", prune::route()),
    ];
    let require_root =
        |(path, route): (_, RouteSpec)| (path, route.with_options(RouteOptions::REQUIRES_ROOT));
    routes.into_iter().map(require_root).collect()
}
