//! The LDAP auth method: a login with the name and password of a user of a directory.
//!
//! | module | purpose |
//! |---|---|
//! | `config` | the servers, TLS, and how users and groups are found |
//! | `mappings` | the policies of users and groups |
//! | `login`, `renewal`, `check` | the requests that reach the directory |
//! | `permissions` | the policies and groups that a user gets |
//! | `directory` | failover, and the binds and searches of a login |
//! | `names` | the spellings of names, and DNs |
//! | `protocol` | the LDAP client |
//!
//! May depend on `conclave-vault`, `conclave-connector`, `conclave-name-template` and the crates below them, never on another
//! secrets engine or auth method.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod check;
mod config;
mod directory;
mod login;
mod mappings;
mod metric_definitions;
mod names;
mod permissions;
mod protocol;
mod renewal;

pub use metric_definitions::register_metrics;

use conclave_cluster::apply::KEY_USES;
use conclave_service::mounts::{Engine, EngineType};
use conclave_vault::{
    backend::{AuthMethod, Backend},
    logins::{RoleListing, RolesFuture},
    routes::RouteSpec,
};
use config::Config;
use mappings::{GroupMapping, UserMapping};

// Vault also has a secrets engine named `ldap`.
static TYPE: EngineType = EngineType {
    name: "auth-ldap",
    is_login: true,
    has_keys: false,
    min_rules_version: KEY_USES,
    clean_up: None,
};

/// The LDAP auth method.
pub static BACKEND: Backend = Backend {
    auth: Some(AuthMethod {
        roles: Some(list_mappings),
        ..AuthMethod::with_recheck(renewal::recheck)
    }),
    ..Backend::new(Engine::Registered(&TYPE), "auth-ldap", routes)
};

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let mut routes = config::routes();
    routes.extend(mappings::routes());
    routes.extend([login::route(), check::route()]);
    routes
}

fn list_mappings(listing: RoleListing<'_>) -> RolesFuture<'_> {
    listing.with_mappings(
        |config: &Config| &config.parameters,
        ("users/", |user: &UserMapping| user.policies.clone()),
        ("groups/", |group: &GroupMapping| group.policies.clone()),
    )
}
