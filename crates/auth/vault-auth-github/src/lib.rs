//! The GitHub auth method. A member of one organization logs in with a personal access token.
//!
//! | module | purpose |
//! |---|---|
//! | `config` | the organization, and the address of the API |
//! | `mappings` | the policies of teams and users |
//! | `client` | requests to GitHub's REST API |
//! | `login` | the login route, and the same check at renewals |
//! | `metric_definitions` | names and descriptions of the metrics |
//!
//! May depend on `conclave-vault`, `conclave-connector` and the crates below them, never on another secrets engine or auth
//! method.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod client;
mod config;
mod login;
mod mappings;
mod metric_definitions;

pub use metric_definitions::register as register_metrics;

use conclave_cluster::apply::KEY_USES;
use conclave_service::mounts::{Engine, EngineType};
use conclave_vault::{
    backend::{AuthMethod, Backend},
    routes::RouteSpec,
};
use config::Config;
use mappings::{Mapping, Teams, Users};

static TYPE: EngineType = EngineType {
    name: "github",
    is_login: true,
    has_keys: false,
    min_rules_version: KEY_USES,
    clean_up: None,
};

/// The GitHub auth method.
pub static BACKEND: Backend = Backend {
    auth: Some(AuthMethod {
        roles: Some(|listing| {
            listing.with_mappings(
                |config: &Config| &config.parameters,
                ("map/users/", Mapping::<Users>::policies),
                ("map/teams/", Mapping::<Teams>::policies),
            )
        }),
        ..AuthMethod::with_recheck(login::recheck)
    }),
    ..Backend::new(Engine::Registered(&TYPE), "github", routes)
};

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let mut routes = vec![config::route(), login::route()];
    routes.extend(mappings::routes::<Teams>());
    routes.extend(mappings::routes::<Users>());
    routes
}
