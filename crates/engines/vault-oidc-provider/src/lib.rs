//! Vault's OpenID Connect provider, below `identity/oidc/`: applications sign their users in with Conclave's logins.
//!
//! | module | purpose |
//! |---|---|
//! | `resource` | what the four kinds of configuration share |
//! | `provider`, `client`, `scope`, `assignment` | those kinds, and their routes |
//! | `client_secret` | generates, stores and discloses client secrets |
//! | `import` | writes a client with the ID and secret that it has on another server |
//! | `discovery` | the discovery document and the public keys |
//! | `authorization_request`, `redirect_uri`, `pkce` | validate what an application asks for |
//! | `authorize`, `token`, `userinfo` | the endpoints of the authorization code flow |
//! | `access` | decides whether a user may use a client, at each of those endpoints |
//! | `grant` | the leases of codes and access tokens |
//! | `command` | proposes audited commands |
//! | `oauth_error` | error responses in OAuth's format |
//! | `metric_definitions` | names and descriptions of the metrics |
//!
//! The authorization page is in `console/src/pages/authorize`.
//!
//! May depend on `conclave-vault-identity-tokens`, `conclave-vault` and the crates below it, never on another backend.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod access;
mod assignment;
mod authorization_request;
mod authorize;
mod client;
mod client_secret;
mod command;
mod discovery;
mod grant;
mod import;
pub mod metric_definitions;
mod oauth_error;
mod pkce;
mod provider;
mod redirect_uri;
mod resource;
mod scope;
mod token;
mod userinfo;

use conclave_vault::{backend::Backend, identity, routes::RouteSpec};

/// The OIDC provider, which extends the identity mount.
pub static BACKEND: Backend = identity::extension(routes);

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let routes = [
        provider::routes(),
        client::routes(),
        scope::routes(),
        assignment::routes(),
        import::routes(),
        discovery::routes(),
        authorize::routes(),
        token::routes(),
        userinfo::routes(),
    ];
    routes.into_iter().flatten().collect()
}
