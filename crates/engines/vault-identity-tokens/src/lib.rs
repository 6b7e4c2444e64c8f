//! Vault's identity tokens: JWTs about the caller's entity, signed with keys that rotate. The routes are below `identity/oidc`.
//!
//! | module | purpose |
//! |---|---|
//! | `algorithm` | the signature algorithms of JWS |
//! | `issuer` | the `iss` claim, and the route that sets it |
//! | `keys` | named keys: storage, rotation, signing and public keys |
//! | `template` | the templates of additional claims |
//! | `roles` | roles, and the routes that manage them |
//! | `token` | the route that issues a token |
//! | `introspection` | the route that verifies one |
//! | `discovery` | the public documents with which others verify one |
//! | `access` | the requests of the `access` report |
//! | `metric_definitions` | the metrics of rotation |
//!
//! The OIDC provider signs its ID tokens with the same keys, issuer and templates.
//!
//! May depend on `conclave-vault` and the crates below it, never on another secrets engine or auth method.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

/// Stores a type in the registry as JSON.
macro_rules! json_record {
    ($record:ty, $kind:literal, are_many: $are_many:literal $(, $view:item)?) => {
        impl conclave_catalog::registry::Record for $record {
            const KIND: &'static str = $kind;
            const ARE_MANY: bool = $are_many;

            $($view)?

            fn write(&self) -> zeroize::Zeroizing<Vec<u8>> {
                conclave_types::plaintext::json(self)
            }

            fn read(bytes: &[u8]) -> Option<Self> {
                serde_json::from_slice(bytes).ok()
            }
        }
    };
}

mod access;
mod algorithm;
mod discovery;
mod introspection;
pub mod issuer;
pub mod keys;
mod metric_definitions;
mod roles;
mod template;
mod token;

pub use algorithm::Algorithm;
pub use metric_definitions::register as register_metrics;
pub use template::ClaimsTemplate;

use conclave_api::AppState;
use conclave_service::operations::OperationError;
use conclave_vault::{
    backend::Backend, errors::VaultError, identity, logins::names::is_valid_name, paths::PathParameter,
    routes::RouteSpec,
};

/// The routes and the job that identity tokens add to the `identity` mount.
pub static BACKEND: Backend = Backend {
    jobs: &[keys::ROTATION_JOB],
    stored_key_requests: Some(access::key_requests),
    ..identity::extension(routes)
};

const NAME_BYTES_MAX: usize = 256;

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let groups = [
        issuer::routes(),
        keys::routes(),
        roles::routes(),
        token::routes(),
        introspection::routes(),
        discovery::routes(),
    ];
    groups.into_iter().flatten().collect()
}

/// Whether a key or role can have this name. Names are case-sensitive.
fn is_name(name: &str) -> bool {
    is_valid_name(name) && name.len() <= NAME_BYTES_MAX
}

fn name_from_path(name: &PathParameter) -> Result<&str, VaultError> {
    const RULE: &str =
        "it can have up to 256 letters, digits and underscores, with hyphens and dots between them";
    let name = Some(name.as_str()).filter(|name| is_name(name));
    name.ok_or_else(|| VaultError::field("name", RULE))
}

/// Takes a read barrier, and returns the state time.
async fn current_time_ms(app: &AppState) -> Result<u64, OperationError> {
    Ok(app.cluster.read_barrier(app.deadline()).await?.now_ms())
}
