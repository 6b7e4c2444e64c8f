//! Authenticates callers that present a Tailscale API key or OAuth token with the `secrets` scope to another
//! API. The principal is `key:ID`, and the grants of that principal and of the key's tags apply. The
//! connection's identity is ignored.
//!
//! Each command has a precondition that the key is valid, so an acknowledged deletion applies on every node.

use super::{
    AppState,
    caller_limits::{self, CallerAdmissionError},
};
use axum::http::request::Parts;
use conclave_audit::Subject;
use conclave_cluster::model::Action;
use conclave_identity::{CallerAuthError, Identity};
use conclave_proto::tailnet_permissions::{Access, Scope};
use conclave_server::RequestContext;
use conclave_service::{
    leases::{KeyHolder, TailnetPrefix},
    operations::{ApiKind, Caller, OperationError},
};
use hyper::{HeaderMap, header::AUTHORIZATION};

/// Whether a credential has the prefix of Tailscale keys and tokens. No other credential starts with it.
pub fn has_key_prefix(presented: &[u8]) -> bool {
    presented.starts_with(TailnetPrefix::COMMON.as_bytes())
}

/// The bearer token in the `Authorization` header.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    headers.get_all(AUTHORIZATION).iter().find_map(|credential| {
        let (scheme, token) = credential.to_str().ok()?.split_once(' ')?;
        let token = Some(token.trim()).filter(|token| !token.is_empty());
        token.filter(|_| scheme.eq_ignore_ascii_case("bearer"))
    })
}

/// Admits the bearer of the presented key.
pub async fn admit(
    app: &AppState,
    parts: &Parts,
    presented: &[u8],
    api: ApiKind,
    action: Action,
) -> Result<Caller, CallerAdmissionError> {
    let Some(holder) = find(app, parts, presented).await? else {
        // Called only to log and count the failure.
        let _ = caller_limits::admit_as(app, parts, Err(CallerAuthError::TokenUnknown), api, action);
        return Err(CallerAdmissionError::UnknownKey);
    };
    let principal = holder.principal();
    let is_caller = holder.rights.scopes.allow(Scope::Secrets, Access::Write);
    let identity = Identity {
        device: None,
        grants: match is_caller {
            true => app.grants.of_tagged(&principal, &holder.rights.tags),
            false => Default::default(),
        },
        principal: principal.clone(),
    };
    let (grants, tags) = (app.grants.clone(), holder.rights.tags.clone());
    let named = principal.clone();
    let caller = Caller {
        basis: holder.basis().granting(move || grants.of_tagged(&named, &tags)),
        identity: Some(holder.identity.clone()),
        ..caller_limits::admit_as(app, parts, Ok(identity), api, action)?
    };
    if is_caller {
        return caller_limits::resolve_mounts(app, caller).await;
    }
    let subject = Subject::Other("an API that a key without the scope secrets does not open");
    let denied = app
        .operations
        .deny(&caller, action, subject, app.deadline())
        .await;
    Err(match denied {
        OperationError::Denied => CallerAdmissionError::KeyWithoutSecrets,
        // The denial could not be audited.
        error => CallerAdmissionError::Limited(error),
    })
}

/// Looks up a key locally and then, because another node may have just created it, after a read barrier.
/// Failures of the second lookup are rate-limited per address.
pub async fn find(
    app: &AppState,
    parts: &Parts,
    presented: &[u8],
) -> Result<Option<KeyHolder>, CallerAdmissionError> {
    let deadline = app.deadline();
    let known = app.leases.holder_here(presented, deadline).await;
    if let Some(holder) = known.map_err(CallerAdmissionError::Limited)? {
        return Ok(Some(holder));
    }
    let from = RequestContext::of(&parts.extensions).connection.remote.ip();
    app.guesses.allow(from).map_err(CallerAdmissionError::Limited)?;
    let found = app.leases.tailnet_key(presented, from, deadline).await;
    let found = found.map_err(CallerAdmissionError::Limited)?;
    if found.is_none() {
        app.guesses.count(from);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    #[test]
    fn the_bearer_token_is_extracted() {
        let found = |credential: &'static str| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(credential))]);
            bearer(&headers).map(ToOwned::to_owned)
        };
        assert_eq!(found("Bearer a.b.c").as_deref(), Some("a.b.c"));
        assert_eq!(found("bearer  a.b.c ").as_deref(), Some("a.b.c"));
        assert_eq!(found("Basic YTpi"), None);
        assert_eq!(found("Bearer"), None);
        assert_eq!(found("Bearer  "), None);
        assert_eq!(bearer(&HeaderMap::new()), None);
    }
}
