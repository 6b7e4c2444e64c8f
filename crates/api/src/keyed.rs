//! Callers who present a key or a token of Tailscale's API that has the scope `secrets`: by every API they are `key:ID`, and
//! what is granted to that name and to the key's tags decides. Who they are by their connection does not count then.
//!
//! Each of their commands is done only while the key lives: one whose deletion was answered is refused by every node.

use super::{
    Edge,
    identified::{self, NotAdmitted},
};
use axum::http::request::Parts;
use conclave_audit::Subject;
use conclave_cluster::model::Action;
use conclave_identity::{Identity, Unidentified};
use conclave_proto::tailnet_rights::{Access, Scope};
use conclave_server::Arrival;
use conclave_service::{
    leases::{KeyHolder, TailnetPrefix},
    operations::{Caller, Dialect, OperationError},
};
use hyper::{HeaderMap, header::AUTHORIZATION};

/// Whether this is to be a key or a token of Tailscale's API. Nothing else begins so by which a caller is known.
pub fn is_one(presented: &[u8]) -> bool {
    presented.starts_with(TailnetPrefix::COMMON.as_bytes())
}

/// What a request's bearer presents.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    headers.get_all(AUTHORIZATION).iter().find_map(|credential| {
        let (scheme, token) = credential.to_str().ok()?.split_once(' ')?;
        let token = Some(token.trim()).filter(|token| !token.is_empty());
        token.filter(|_| scheme.eq_ignore_ascii_case("bearer"))
    })
}

/// Admits whoever holds the key that is presented.
pub async fn admit(
    edge: &Edge,
    parts: &Parts,
    presented: &[u8],
    api: Dialect,
    action: Action,
) -> Result<Caller, NotAdmitted> {
    let Some(holder) = find(edge, parts, presented).await? else {
        // It is logged and counted there.
        let _ = identified::admit_as(edge, parts, Err(Unidentified::TokenUnknown), api, action);
        return Err(NotAdmitted::UnknownKey);
    };
    let principal = holder.principal();
    let is_caller = holder.rights.scopes.allow(Scope::Secrets, Access::Write);
    let identity = Identity {
        device: None,
        grants: match is_caller {
            true => edge.grants.of_tagged(&principal, &holder.rights.tags),
            false => Default::default(),
        },
        principal: principal.clone(),
    };
    let (grants, tags) = (edge.grants.clone(), holder.rights.tags.clone());
    let named = principal.clone();
    let caller = Caller {
        basis: holder.basis().granting(move || grants.of_tagged(&named, &tags)),
        ..identified::admit_as(edge, parts, Ok(identity), api, action)?
    };
    if is_caller {
        return identified::resolve_mounts(edge, caller).await;
    }
    let subject = Subject::Other("an API that a key without the scope secrets does not open");
    let denied = edge
        .operations
        .deny(&caller, action, subject, edge.deadline())
        .await;
    Err(match denied {
        OperationError::Denied => NotAdmitted::KeyWithoutSecrets,
        // It could not be recorded.
        error => NotAdmitted::Limited(error),
    })
}

/// Another node may have made the key just now. To ask is work, and whoever guesses has it done only so often.
pub async fn find(edge: &Edge, parts: &Parts, presented: &[u8]) -> Result<Option<KeyHolder>, NotAdmitted> {
    let deadline = edge.deadline();
    let known = edge.leases.holder_here(presented, deadline).await;
    if let Some(holder) = known.map_err(NotAdmitted::Limited)? {
        return Ok(Some(holder));
    }
    let from = Arrival::of(&parts.extensions).connection.remote.ip();
    edge.guesses.allow(from).map_err(NotAdmitted::Limited)?;
    let found = edge.leases.tailnet_key(presented, from, deadline).await;
    let found = found.map_err(NotAdmitted::Limited)?;
    if found.is_none() {
        edge.guesses.count(from);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    #[test]
    fn a_bearer_presents_a_token() {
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
