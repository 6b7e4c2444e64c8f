//! The AWS auth method. A workload signs a `GetCallerIdentity` request, and STS reports whose signature it is.
//!
//! | module | purpose |
//! |---|---|
//! | `config` | `config/client`: the server ID, the endpoints and the mount's own key |
//! | `accounts` | `config/sts`: the roles for reading other accounts |
//! | `identity` | `config/identity`: aliases and metadata |
//! | `role`, `role_routes` | roles |
//! | `arn` | the ARNs of users and roles |
//! | `signed_request`, `signature`, `headers` | validate what a login submits |
//! | `sts` | where that request goes, and who signed it |
//! | `iam` | looks up unique IDs and paths |
//! | `binding` | whether a role admits a principal |
//! | `login`, `renewal` | issue and renew tokens |
//! | `ec2` | rejects the `ec2` type |
//!
//! May depend on `conclave-aws-client`, `conclave-vault` and the crates below them, never on another secrets engine or auth
//! method.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod accounts;
mod arn;
mod binding;
mod config;
mod ec2;
mod headers;
mod iam;
mod identity;
mod login;
mod metric_definitions;
mod renewal;
mod role;
mod role_routes;
mod signature;
mod signed_request;
mod sts;

pub use metric_definitions::register as register_metrics;

use conclave_cluster::apply::KEY_USES;
use conclave_service::mounts::{Engine, EngineType};
use conclave_vault::{
    backend::{AuthMethod, Backend},
    routes::RouteSpec,
};
use role::Role;

static TYPE: EngineType = EngineType {
    name: "auth-aws",
    is_login: true,
    has_keys: true,
    min_rules_version: KEY_USES,
    clean_up: None,
};

/// The `aws` auth method.
pub static BACKEND: Backend = Backend {
    key_requests: config::key_requests,
    auth: Some(AuthMethod {
        login_role: Some(login::requested_role),
        provider_login_role: Some(login::principal_name),
        roles: Some(|listing| listing.with_parameters(|role: &Role| &role.parameters)),
        renewal_requires_same_policies: false,
        ..AuthMethod::with_recheck(renewal::recheck)
    }),
    ..Backend::new(Engine::Registered(&TYPE), "auth-aws", routes)
};

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let groups = [
        config::routes(),
        accounts::routes(),
        role_routes::routes(),
        vec![identity::route(), login::route()],
        ec2::routes(),
    ];
    groups.into_iter().flatten().collect()
}
