//! Who calls: whoever presents an API key or an OAuth token, as the user of basic authentication or as a bearer, and nobody
//! without one. A certificate counts for nothing here.

use super::errors::Refusal;
use axum::extract::{FromRequestParts, RawPathParams};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_api::{
    Edge, admission,
    keyed::{self, bearer},
};
use conclave_audit::Subject;
use conclave_cluster::model::Action;
use conclave_identity::{Identity, Unidentified};
use conclave_proto::tailnet_rights::{Access, Scope, Scopes};
use conclave_server::Arrival;
use conclave_service::{
    leases::KeyHolder,
    operations::{Caller, Dialect, OperationError},
};
use conclave_types::grants::Grants;
use hyper::{HeaderMap, header::AUTHORIZATION, http::request::Parts};
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A call whose caller is known and within his limits. To be had before the body is read. What he may do, each handler asks
/// ([`Self::require`]).
pub(super) struct Call {
    pub(super) edge: Arc<Edge>,
    pub(super) caller: Caller,
    pub(super) holder: KeyHolder,
    /// As what the audit knows what is asked.
    action: Action,
    /// The names of what stands in the path, each with that.
    path: Vec<(String, String)>,
}

impl FromRequestParts<Arc<Edge>> for Call {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, edge: &Arc<Edge>) -> Result<Self, Refusal> {
        let deadline = edge.deadline();
        // Without its keys a node knows nobody, and must not say that there is none.
        let keyring = edge.sealer.keyring_by(deadline).await;
        keyring.map_err(OperationError::from)?;
        let action = asked(parts);
        let unknown = |reason: Unidentified| {
            // It is logged and counted there.
            let _ = admission::admit_as(edge, parts, Err(reason), Dialect::Tailscale, action);
            Refusal::UnknownCaller
        };
        let presented = presented(&parts.headers).ok_or_else(|| unknown(Unidentified::TokenMissing))?;
        let holder = identify(edge, parts, presented.as_bytes(), deadline).await?;
        let holder = holder.ok_or_else(|| unknown(Unidentified::TokenUnknown))?;
        let identity = Identity {
            principal: holder.principal(),
            device: None,
            // What he may do, his scopes decide.
            grants: Arc::new(Grants::all()),
        };
        let caller = Caller {
            basis: holder.basis(),
            ..admission::admit_as(edge, parts, Ok(identity), Dialect::Tailscale, action)?
        };
        let path = RawPathParams::from_request_parts(parts, edge).await;
        let path = path.map_err(|_| Refusal::NoSuchPath)?;
        let path = path
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let call = Self {
            edge: edge.clone(),
            caller,
            holder,
            action,
            path: path.collect(),
        };
        let is_ours = |tailnet: &str| tailnet == OWN_TAILNET || tailnet == edge.tailnet;
        if call.named("tailnet").is_some_and(|tailnet| !is_ours(tailnet)) {
            return Err(Refusal::NotFound("tailnet"));
        }
        Ok(call)
    }
}

/// By it callers name the tailnet that their key is for.
const OWN_TAILNET: &str = "-";

impl Call {
    /// What stands in the path where the route has `{name}`.
    pub(super) fn path(&self, name: &str) -> &str {
        self.named(name).unwrap_or_default()
    }

    fn named(&self, name: &str) -> Option<&str> {
        let mut path = self.path.iter();
        path.find_map(|(known, value)| (known == name).then_some(value.as_str()))
    }

    /// Goes on only if the caller's scopes allow this; else the refusal is recorded.
    pub(super) async fn require(&self, scope: Scope, access: Access) -> Result<(), Refusal> {
        if self.may(scope, access) {
            return Ok(());
        }
        let needed = Scopes::new([(scope, access)]).to_string();
        Err(self.deny(format!("the key lacks the scope {needed}")).await)
    }

    /// Whether the caller's scopes allow this.
    pub(super) fn may(&self, scope: Scope, access: Access) -> bool {
        self.holder.rights.scopes.allow(scope, access)
    }

    /// Records that the caller may not do what he asks for, and says why.
    pub(super) async fn deny(&self, reason: String) -> Refusal {
        let (subject, deadline) = (Subject::Other(&reason), self.edge.deadline());
        let operations = &self.edge.operations;
        let denied = operations.deny(&self.caller, self.action, subject, deadline);
        match denied.await {
            OperationError::Denied => Refusal::Denied(reason),
            error => error.into(),
        }
    }
}

/// As what a request is counted and recorded.
fn asked(parts: &Parts) -> Action {
    let asked = Arrival::of(&parts.extensions).asked();
    asked.action.unwrap_or(Action::Info)
}

/// Who presents this, by all that was committed before: a key whose deletion was answered is nobody's on any node.
async fn identify(
    edge: &Edge,
    parts: &Parts,
    presented: &[u8],
    deadline: Instant,
) -> Result<Option<KeyHolder>, Refusal> {
    if keyed::find(edge, parts, presented).await?.is_none() {
        return Ok(None);
    }
    Ok(edge.leases.holder_now(presented, deadline).await?)
}

/// The key that is presented: as a bearer's, or as the user's name.
fn presented(headers: &HeaderMap) -> Option<Zeroizing<String>> {
    if let Some(token) = bearer(headers) {
        return Some(Zeroizing::new(token.to_owned()));
    }
    basic(headers).map(|(user, _)| user)
}

/// User and password of basic authentication.
pub(super) fn basic(headers: &HeaderMap) -> Option<(Zeroizing<String>, Zeroizing<String>)> {
    let credential = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = credential.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let encoded = encoded.trim();
    let mut decoded = Zeroizing::new(vec![0; encoded.len() / 4 * 3 + 3]);
    let length = STANDARD.decode_slice(encoded, &mut decoded).ok()?;
    let text = std::str::from_utf8(&decoded[..length]).ok()?;
    let (user, password) = text.split_once(':')?;
    let wiped = |text: &str| Zeroizing::new(text.to_owned());
    Some((wiped(user), wiped(password)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    fn headers(credential: &str) -> HeaderMap {
        let credential = HeaderValue::from_str(credential).expect("a header's value");
        HeaderMap::from_iter([(AUTHORIZATION, credential)])
    }

    #[test]
    fn a_key_is_a_bearers_or_the_users_name() {
        let found = |credential: &str| presented(&headers(credential)).map(|key| key.to_string());
        let encoded = |text: &str| format!("Basic {}", STANDARD.encode(text));
        assert_eq!(found("Bearer tskey-api-a-b").as_deref(), Some("tskey-api-a-b"));
        assert_eq!(
            found(&encoded("tskey-api-a-b:")).as_deref(),
            Some("tskey-api-a-b")
        );
        assert_eq!(found(&encoded("key:password")).as_deref(), Some("key"));
        for nothing in ["Basic", "Basic ?", "Digest a", &encoded("key"), "Basic /zo="] {
            assert_eq!(found(nothing), None, "{nothing}");
        }
        assert!(presented(&HeaderMap::new()).is_none());
    }
}
