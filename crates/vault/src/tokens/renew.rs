//! The handlers that renew tokens, up to their maximum TTL.

use super::{
    MountTtls, TtlSettings,
    named::{find, required},
    views::{Auth, identity_policies},
};
use crate::{
    authenticate,
    body::Body,
    call::Call,
    envelope,
    errors::{Refusal, invalid},
    fields::Fields,
    logins::{Renewal, renewed_by},
};
use conclave_api::Answer;
use conclave_service::{
    leases::{By, Lease, Token},
    mounts::Namespace,
    operations::OperationError,
};
use conclave_types::name::NamespacePath;
use hyper::HeaderMap;
use std::time::Duration;

pub(crate) async fn own(call: Call, headers: HeaderMap, body: Body) -> Result<Answer, Refusal> {
    let presented = authenticate::token(&headers).unwrap_or_default();
    let presented = str::from_utf8(presented).unwrap_or_default();
    let fields = Fields::read(&body)?;
    // The root token of a development cluster does not expire.
    let token = call.bearer.token.clone().ok_or_else(not_renewable)?;
    renew(&call, &fields, &call.bearer.namespace, token, presented).await
}

pub(crate) async fn by_token(call: Call, body: Body) -> Result<Answer, Refusal> {
    let fields = Fields::read(&body)?;
    let token = required(&fields, "token", "missing token ID")?;
    let found = find(&call.edge, &call.address, By::Bearer(token.as_bytes())).await?;
    let found = found.ok_or_else(|| invalid("token not found"))?;
    renew(&call, &fields, &call.address.namespace, found, token.as_str()).await
}

/// Like [`by_token`], but the response does not include the token itself.
pub(crate) async fn by_accessor(call: Call, body: Body) -> Result<Answer, Refusal> {
    let fields = Fields::read(&body)?;
    let accessor = required(&fields, "accessor", "missing accessor")?;
    let found = find(&call.edge, &call.address, By::Handle(&accessor)).await?;
    let found = found.ok_or_else(|| invalid("invalid accessor"))?;
    renew(&call, &fields, &call.address.namespace, found, "").await
}

async fn renew(
    call: &Call,
    fields: &Fields,
    namespace: &Namespace,
    token: Lease<Token>,
    presented: &str,
) -> Result<Answer, Refusal> {
    let (edge, caller) = (&*call.edge, &call.caller);
    let increment = fields.lifetime("increment")?;
    if !token.content.is_renewable {
        return Err(not_renewable());
    }
    let home = &namespace.home;
    let accessor = token.content.role.as_ref().map(|role| role.accessor.as_str());
    let (mount, now_ms) = MountTtls::current(edge, namespace, accessor).await?;
    let terms = TtlSettings {
        mount,
        ..current_terms(call, home, &token).await?
    };
    let age = Duration::from_millis(now_ms.max(token.seen_ms).saturating_sub(token.made_ms));
    let lifetime = terms.renewed(increment, age);
    let lifetime = lifetime.map_err(|_| invalid("past the max TTL, cannot renew"))?;
    let ttl_ms = lifetime.ttl.map_or(0, |ttl| ttl.as_millis() as u64);
    let (leases, deadline) = (&edge.leases, edge.deadline());
    let renewed = if token.content.renewal_ttl_ms == Some(ttl_ms) {
        leases.renew(caller, token, ttl_ms, deadline).await
    } else {
        let content = Token {
            renewal_ttl_ms: Some(ttl_ms),
            ..Token::clone(&token.content)
        };
        leases
            .renew_with_content(caller, token, ttl_ms, content, deadline)
            .await
    };
    let renewed = match renewed {
        // The token was revoked concurrently.
        Err(OperationError::NotFound) => return Err(invalid("token not found")),
        renewed => renewed?,
    };
    let of_identity = identity_policies(edge, home, &renewed.content)
        .await
        .unwrap_or_default();
    let auth = Auth::new(&renewed, presented, &of_identity);
    Ok(envelope::of_token(caller, &auth, &lifetime.warnings))
}

/// The limits that the token and its role set for a renewal. The role may have changed since the token was created.
async fn current_terms(
    call: &Call,
    home: &NamespacePath,
    token: &Lease<Token>,
) -> Result<TtlSettings, Refusal> {
    let content = &*token.content;
    let mut terms = match &content.role {
        None => TtlSettings {
            ttl: Duration::from_millis(content.ttl_ms),
            period: Duration::from_millis(content.period_ms),
            explicit_max: Duration::from_millis(content.explicit_max_ms),
            ..TtlSettings::default()
        },
        Some(role) => {
            let renewal = Renewal {
                edge: &call.edge,
                home,
                token: content,
                role,
                connection: &call.arrival.connection,
                deadline: call.deadline(),
            };
            renewed_by(call.address.backends, renewal).await?.ok_or_else(|| {
                invalid(format!(
                    "the user or role {:?} that issued the token was deleted or its policies have \
                     changed, not renewing; log in again",
                    role.name
                ))
            })?
        }
    };
    // The state machine enforces the maximum that applied at creation, so raising a limit extends no existing token.
    if let Some(last_ms) = token.last_ms {
        let first_max = Duration::from_millis(last_ms.saturating_sub(token.made_ms));
        if terms.explicit_max.is_zero() || first_max < terms.explicit_max {
            terms.explicit_max = first_max;
        }
    }
    Ok(terms)
}

fn not_renewable() -> Refusal {
    invalid("lease is not renewable")
}
