//! What a user or a role has to say when a token is renewed that was made by it: it may have changed since, or be gone.

use super::{
    super::tokens::{Terms, role_parameters},
    Shown, TokenParameters, approle, cert,
    issue::policies,
    jwt, kubernetes, userpass,
};
use conclave_api::Edge;
use conclave_service::{
    leases::{Role, Token},
    operations::OperationError,
};
use conclave_types::name::NamespacePath;
use std::time::Duration;
use tokio::time::Instant;

/// The limits that a user or role now sets for one of its tokens, without those of the mount. `None`: that is gone, or a user who has other policies
/// now, and the token is not renewed. `shown`: the connection of whoever asks.
pub(crate) async fn renewed_by(
    edge: &Edge,
    home: &NamespacePath,
    token: &Token,
    role: &Role,
    shown: &Shown,
    deadline: Instant,
) -> Result<Option<Terms>, OperationError> {
    let record = format!("{}/{}", role.accessor, role.name);
    let parameters = match role.method.as_str() {
        "userpass" => userpass::parameters(edge, home, record, deadline).await?,
        "token" => role_parameters(edge, home, record, deadline).await?,
        "approle" => approle::parameters(edge, home, record, deadline).await?,
        "jwt" | "oidc" => jwt::parameters(edge, home, record, deadline).await?,
        "kubernetes" => kubernetes::parameters(edge, home, record, deadline).await?,
        "cert" => cert::parameters(edge, home, (token, role), shown, deadline).await?,
        // Made by a later build: what was said when it was made still holds.
        _ => Some(TokenParameters {
            ttl_ms: token.ttl_ms,
            max_ttl_ms: token.max_ms,
            period_ms: token.period_ms,
            ..TokenParameters::default()
        }),
    };
    // Whoever lost a right by an administrator's hand does not keep it by renewing.
    let gives_the_same = |parameters: &TokenParameters| {
        !matches!(role.method.as_str(), "userpass" | "cert")
            || policies(parameters).is_ok_and(|policies| policies == token.policies)
    };
    let parameters = parameters.filter(gives_the_same);
    let ms = Duration::from_millis;
    Ok(parameters.map(|parameters| Terms {
        // A token role has no TTL of its own. For a login, 0 selects the mount's default.
        ttl: ms(match (role.method.as_str(), parameters.ttl_ms) {
            ("token", 0) => token.ttl_ms,
            (_, ttl_ms) => ttl_ms,
        }),
        period: ms(parameters.period_ms),
        explicit_max: ms(match role.method.as_str() {
            "token" => parameters.explicit_max_ttl_ms,
            _ => token.explicit_max_ms,
        }),
        max: ms(parameters.max_ttl_ms),
        ..Terms::default()
    }))
}
