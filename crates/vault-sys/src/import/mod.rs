//! `sys/import`: what `conclave import vault --all` needs beyond Vault's API. Every route requires `sudo`.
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
    let with_sudo = |(path, route): (_, RouteSpec)| (path, route.with_options(RouteOptions::REQUIRES_SUDO));
    routes.into_iter().map(with_sudo).collect()
}
