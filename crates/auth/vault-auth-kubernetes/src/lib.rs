//! The Kubernetes auth method. A pod logs in with its service account's JWT.
//!
//! | module | purpose |
//! |---|---|
//! | `config` | the cluster's API server and signing keys |
//! | `role` | the allowed service accounts and namespaces |
//! | `selector` | selects namespaces by label |
//! | `account` | the service account in a JWT |
//! | `cluster` | requests to the API server |
//! | `login` | the login route |
//!
//! May depend on `conclave-vault` and the crates below it, never on another secrets engine or auth method.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod account;
mod cluster;
mod config;
mod login;
mod role;
mod selector;

use conclave_api::AppState;
use conclave_service::{mounts::Engine, operations::OperationError};
use conclave_vault::{
    address::MountAddress,
    backend::{AuthMethod, Backend},
    fields::Fields,
    logins::{login_field, method_roles},
    routes::RouteSpec,
};
use futures::future::BoxFuture;
use role::Role;

/// The Kubernetes auth method.
pub static BACKEND: Backend = Backend {
    auth: Some(AuthMethod {
        login_role: Some(login_role),
        roles: Some(|listing| listing.with_parameters(|role: &Role| &role.parameters)),
        ..AuthMethod::new(|renewal| renewal.parameters_of(|role: &Role| &role.parameters))
    }),
    ..Backend::new(Engine::Kubernetes, "kubernetes", routes)
};

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let paths = ["/kubernetes/role", "/kubernetes/role/", "/kubernetes/role/{name}"];
    let mut routes = method_roles::routes::<Role>(paths);
    routes.extend([config::route(), login::route()]);
    routes
}

/// The role that a login names.
fn login_role<'a>(
    _: &'a AppState,
    _: &'a MountAddress,
    fields: &'a Fields,
) -> BoxFuture<'a, Result<Option<String>, OperationError>> {
    Box::pin(async move { Ok(login_field(fields, "role")) })
}
