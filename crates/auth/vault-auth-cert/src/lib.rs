//! The TLS certificate auth method. A client gets a token if a role trusts its certificate.
//!
//! The handshake accepts such certificates without deriving a principal from them (`conclave-identity`). The
//! role decides at login, as it is at that time.
//!
//! | module | purpose |
//! |---|---|
//! | `certificate` | the names and extensions of a client certificate |
//! | `role`, `roles` | trusted certificates and their constraints, and the routes for them |
//! | `crls` | certificate revocation lists |
//! | `revocations` | those lists together with the revocations of PKI mounts |
//! | `config` | mount-wide settings |
//! | `mount_record` | requires that settings and CRLs are unchanged when the token is issued |
//! | `client_chain` | the certificates that a client presented |
//! | `login`, `renewal` | the checks at login and at token renewal |
//!
//! May depend on `conclave-vault` and the crates below it, never on another secrets engine or auth method.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod certificate;
mod client_chain;
mod config;
mod crls;
mod login;
mod mount_record;
mod renewal;
mod revocations;
mod role;
mod roles;

use conclave_service::mounts::Engine;
use conclave_vault::{
    backend::{AuthMethod, Backend},
    routes::RouteSpec,
};

/// The TLS certificate auth method.
pub static BACKEND: Backend = Backend {
    auth: Some(AuthMethod {
        renewal_requires_same_policies: true,
        roles: Some(|listing| listing.with_parameters(|role: &role::Role| &role.parameters)),
        ..AuthMethod::new(|request| Box::pin(renewal::current_parameters(request)))
    }),
    ..Backend::new(Engine::Cert, "cert", routes)
};

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let mut routes = roles::routes();
    routes.extend(crls::routes());
    routes.extend([config::route(), login::route()]);
    routes
}
