//! Checks a token's user or role when the token is renewed. It may have been changed or deleted since the
//! login.

use super::{TokenParameters, issue::policies, login_preconditions};
use crate::{
    backend::{AuthMethod, Backends},
    tokens::TtlSettings,
};
use conclave_api::AppState;
use conclave_catalog::registry::Record;
use conclave_identity::ConnectionIdentity;
use conclave_service::{
    leases::{IssuingRole, Token},
    operations::OperationError,
};
use conclave_types::name::NamespacePath;
use futures::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A request to renew a token that a user or role issued.
#[derive(Clone, Copy)]
pub struct Renewal<'a> {
    pub app: &'a AppState,
    /// The storage path of the token's namespace.
    pub home: &'a NamespacePath,
    pub token: &'a Token,
    /// The user or role that issued the token.
    pub role: &'a IssuingRole,
    /// The connection of the caller.
    pub connection: &'a Arc<ConnectionIdentity>,
    pub deadline: Instant,
}

/// Yields the current token parameters of a user or role. `None`: it no longer exists.
pub type RenewalFuture<'a> = BoxFuture<'a, Result<Option<TokenParameters>, OperationError>>;

impl<'a> Renewal<'a> {
    /// Reads the user or role, which is a record of type `R`, and returns its token parameters.
    pub fn parameters_of<R: Record>(self, parameters: fn(&R) -> &TokenParameters) -> RenewalFuture<'a> {
        Box::pin(async move {
            let name = format!("{}/{}", self.role.accessor, self.role.name);
            let login_record =
                login_preconditions::find_after_barrier::<R>(self.app, self.home, name, self.deadline)
                    .await?;
            Ok(login_record.map(|login_record| parameters(&login_record.record).clone()))
        })
    }
}

/// The limits that a user or role currently sets for one of its tokens, without those of the mount. `None`
/// forbids the renewal: the record was deleted, or its policies changed and the method requires the same
/// ones.
pub async fn renewal_limits(
    backends: Backends,
    renewal: Renewal<'_>,
) -> Result<Option<TtlSettings>, OperationError> {
    let Renewal { token, role, .. } = renewal;
    let method = backends
        .by_name(&role.method, true)
        .and_then(|backend| backend.auth);
    let parameters = match method {
        Some(method) => (method.renew)(renewal).await?,
        // A newer release issued the token with a method that this node does not have. Its original limits
        // still apply.
        None => Some(TokenParameters {
            ttl_ms: token.ttl_ms,
            max_ttl_ms: token.max_ms,
            period_ms: token.period_ms,
            ..TokenParameters::default()
        }),
    };
    Ok(limits_from(method, token, role, parameters))
}

/// Like [`renewal_limits`], given the current parameters of the user or role.
pub(crate) fn limits_from(
    method: Option<AuthMethod>,
    token: &Token,
    role: &IssuingRole,
    parameters: Option<TokenParameters>,
) -> Option<TtlSettings> {
    // A user must not keep a removed policy by renewing.
    let gives_the_same = |parameters: &TokenParameters| {
        !method.is_some_and(|method| method.renewal_requires_same_policies)
            || policies(parameters).is_ok_and(|policies| policies == token.policies)
    };
    let parameters = parameters.filter(gives_the_same);
    let ms = Duration::from_millis;
    parameters.map(|parameters| TtlSettings {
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
        ..TtlSettings::default()
    })
}
