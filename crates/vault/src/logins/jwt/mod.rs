//! Logins by JWTs that others sign, and by their issuers themselves, to whom people go with a browser (OpenID Connect).
//!
//! | file       | idea                                                                  |
//! |------------|------------------------------------------------------------------------|
//! | `config`   | whose JWTs count                                                       |
//! | `role`     | what a JWT has to say, and what its holder gets for it                 |
//! | `role_codecs` | the types of a role's fields                                        |
//! | `template` | names of policies that are filled in from claims                       |
//! | `who`      | whom a JWT makes its holder                                            |
//! | `login`    | a JWT that somebody has already                                        |
//! | `oidc`     | one that its issuer gives to whoever logs in there                     |

mod config;
mod login;
mod oidc;
mod role;
mod role_codecs;
mod template;
mod who;

use super::{
    super::{address::Address, routes::At},
    TokenParameters, method_roles, standing,
};
use conclave_api::Edge;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use role::Role;
use tokio::time::Instant;

/// What lies at such a mount.
pub(crate) fn routes() -> Vec<(&'static str, At)> {
    let mut routes = method_roles::routes::<Role>(["/jwt/role", "/jwt/role/", "/jwt/role/{name}"]);
    routes.extend([config::route(), login::route()]);
    routes.extend(oidc::routes());
    routes
}

/// As which role one logs in who says none.
pub(crate) async fn default_role(
    edge: &Edge,
    address: &Address,
    deadline: Instant,
) -> Result<Option<String>, OperationError> {
    let config = config::Config::of(edge, address, deadline).await?;
    Ok(config
        .map(|config| config.default_role.clone())
        .filter(|role| !role.is_empty()))
}

/// What a role says of its tokens now. `None`: there is none any more.
pub(super) async fn parameters(
    edge: &Edge,
    home: &NamespacePath,
    record: String,
    deadline: Instant,
) -> Result<Option<TokenParameters>, OperationError> {
    let role = standing::find_now::<Role>(edge, home, record, deadline).await?;
    Ok(role.map(|role| role.record.parameters.clone()))
}
