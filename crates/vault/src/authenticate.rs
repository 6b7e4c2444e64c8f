//! Authenticates a request by its Vault token, then has it authorized.
//!
//! Client certificates do not authenticate callers here. On routes that need no token, such as logins, the
//! caller is identified by IP address.

use super::{
    address::RequestTarget,
    api_key,
    authorize::{self, PresentedToken, RouteOperation},
    errors::Refusal,
    token_namespace,
};
use conclave_api::{self as api, Edge, admission, guesses};
use conclave_identity::{Identity, Unidentified};
use conclave_proto::audit_entry::AskedPath;
use conclave_server::Arrival;
use conclave_service::{
    leases::{Lease, Token},
    mounts::Namespace,
    operations::{Caller, Dialect},
};
use conclave_types::{
    grants::{Grants, Principal, PrincipalKind},
    name::NamespacePath,
};
use conclave_vault_policy::Operation;
use hyper::{HeaderMap, http::request::Parts};
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The authorized caller, in the request's extensions: a token's principal, or an IP address on a public
/// route.
#[derive(Clone)]
pub(crate) struct AuthorizedCaller(pub(crate) Caller);

const TOKEN: &str = "x-vault-token";

/// Authenticates and authorizes a request that needs a token. Its handler gets a [`Call`](crate::call::Call).
pub(super) async fn admit_with_credential(
    edge: &Arc<Edge>,
    parts: &mut Parts,
    asked: RouteOperation,
) -> Result<(), Refusal> {
    if let Some(key) = token(&parts.headers).filter(|token| api::keyed::is_one(token)) {
        let key = Zeroizing::new(key.to_vec());
        return Box::pin(api_key::admit_with_credential(edge, parts, &key, asked)).await;
    }
    let deadline = edge.deadline();
    let target = RequestTarget::of(&parts.extensions).clone();
    let (identified, held) = match identify(edge, parts, &target, deadline).await? {
        TokenLookup::As(identity, held) => (identity, held),
        TokenLookup::Not(reason, refusal) => {
            // Only logs and counts the failure.
            let _ = admission::admit_as(edge, parts, Err(reason), Dialect::Vault, asked.action);
            return Err(refusal);
        }
    };
    let account = held.as_ref().map(|held| named(held.token.account()));
    let mut caller =
        admission::admit_on_account(edge, parts, Ok(identified), account, Dialect::Vault, asked.action)?;
    let target = token_namespace::retarget(edge, parts, target, held.as_ref()).await?;
    caller.asked = Some(asked_by(held.as_ref(), &target, asked));
    let bearer = authorize::authorize(edge, &mut caller, parts, target, held, asked).await?;
    parts.extensions.insert(bearer);
    parts.extensions.insert(AuthorizedCaller(caller));
    Ok(())
}

/// Admits a request that needs no token. Its handler gets a [`PublicCall`](crate::call::PublicCall).
pub(super) async fn admit_anonymous(
    edge: &Arc<Edge>,
    parts: &mut Parts,
    asked: RouteOperation,
) -> Result<(), Refusal> {
    let target = RequestTarget::of(&parts.extensions).clone();
    let mut caller = admission::admit_anybody(edge, parts, Dialect::Vault, asked.action)?;
    caller.asked = Some(target.asked(asked.operation, &[], None));
    authorize::authorize(edge, &mut caller, parts, target, None, asked).await?;
    parts.extensions.insert(AuthorizedCaller(caller));
    Ok(())
}

/// Admits a request that submits an unseal key or reads the progress. Clients send their token with every
/// request; here it only identifies the caller in the audit log.
pub(super) async fn admit_share_holder(
    edge: &Arc<Edge>,
    parts: &mut Parts,
    asked: RouteOperation,
) -> Result<(), Refusal> {
    let target = RequestTarget::of(&parts.extensions).clone();
    let identified = match asked.operation {
        // Reading the progress is not audited, so the caller's identity is not needed.
        Operation::Read => None,
        _ => identify(edge, parts, &target, edge.deadline()).await.ok(),
    };
    let Some(TokenLookup::As(identity, held)) = identified else {
        return admit_anonymous(edge, parts, asked).await;
    };
    let account = held.as_ref().map(|held| named(held.token.account()));
    let caller =
        admission::admit_on_account(edge, parts, Ok(identity), account, Dialect::Vault, asked.action);
    let mut caller = caller?;
    caller.asked = Some(asked_by(held.as_ref(), &target, asked));
    authorize::authorize(edge, &mut caller, parts, target, None, asked).await?;
    parts.extensions.insert(AuthorizedCaller(caller));
    Ok(())
}

/// Describes the request for the audit log. `held` is `None` for the root token of a development cluster.
fn asked_by(held: Option<&PresentedToken>, target: &RequestTarget, asked: RouteOperation) -> Arc<AskedPath> {
    match held {
        Some(held) => target.asked(asked.operation, &held.token.content.policies, Some(held.token.id)),
        None => target.asked(asked.operation, &[Token::ROOT.to_owned()], None),
    }
}

/// The result of looking up a request's token.
#[allow(clippy::large_enum_variant, reason = "it is only returned and destructured")]
enum TokenLookup {
    As(Identity, Option<PresentedToken>),
    /// The reason for the log, and the response.
    Not(Unidentified, Refusal),
}

/// Looks up the request's token, whose policies apply in its own namespace and those below. An identity
/// without a lease is the root token of a development cluster.
async fn identify(
    edge: &Edge,
    parts: &Parts,
    target: &RequestTarget,
    deadline: Instant,
) -> Result<TokenLookup, Refusal> {
    let presented = token(&parts.headers);
    let connection = &Arrival::of(&parts.extensions).connection;
    let identified = edge.identifier.identify_by_token(connection, presented);
    let denied = || Refusal::from(admission::NotAdmitted::Unidentified);
    let presented = match (identified, presented) {
        (Ok(identity), _) => return Ok(TokenLookup::As(identity, None)),
        (Err(Unidentified::TokenUnknown), Some(presented)) => presented,
        (Err(reason @ Unidentified::TokenMissing), _) => {
            return Ok(TokenLookup::Not(reason, Refusal::TokenMissing));
        }
        (Err(reason), _) => return Ok(TokenLookup::Not(reason, denied())),
    };
    let from = connection.remote.ip();
    guesses::allow_lookup(edge, presented, from, deadline).await?;
    let on_the_way: Vec<&Namespace> = target.above.iter().chain([&target.namespace]).collect();
    let elsewhere = token_namespace::foreign_namespace(edge, &on_the_way, presented, from, deadline).await?;
    let namespaces: Vec<&Namespace> = on_the_way.iter().copied().chain(&elsewhere).collect();
    let homes: Vec<&NamespacePath> = namespaces.iter().map(|namespace| &namespace.home).collect();
    let found = edge
        .leases
        .presented_in::<Token>(&homes, presented, from, deadline)
        .await?;
    if found.is_none() {
        edge.guesses.count(from);
        return Ok(TokenLookup::Not(
            Unidentified::TokenUnknown,
            Refusal::InvalidToken,
        ));
    }
    // A token is unusable outside its bound CIDRs. A root token is unusable outside its namespace and those
    // below.
    let is_usable = |(at, token): &(usize, Lease<Token>)| {
        token.content.is_usable_from(from) && (*at < on_the_way.len() || !token.content.is_root())
    };
    let Some((at, token)) = found.filter(is_usable) else {
        // Not `InvalidToken`: a client that logged in again would be denied again.
        return Ok(TokenLookup::Not(Unidentified::TokenUnknown, denied()));
    };
    let namespace = namespaces[at].clone();
    let identity = Identity {
        principal: named(token.holder()),
        device: None,
        // The token's policies authorize each request, so grants must not restrict it.
        grants: Arc::new(Grants::all()),
    };
    Ok(TokenLookup::As(
        identity,
        Some(PresentedToken { token, namespace }),
    ))
}

fn named(name: String) -> Principal {
    let principal = Principal::new(PrincipalKind::Token, name);
    principal.expect("token names are valid principal names")
}

/// Whether this is the root token of a development cluster, which has no lease.
pub fn is_dev_root_token(edge: &Edge, arrival: &Arrival, token: &str) -> bool {
    let token = Some(token.as_bytes());
    edge.identifier
        .identify_by_token(&arrival.connection, token)
        .is_ok()
}

/// The presented token, from `X-Vault-Token` or otherwise from `Authorization: Bearer`.
pub fn token(headers: &HeaderMap) -> Option<&[u8]> {
    let own = headers.get(TOKEN).map(|token| token.as_bytes());
    let own = own.filter(|token| !token.is_empty());
    own.or_else(|| api::keyed::bearer(headers).map(str::as_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::{HeaderName, HeaderValue};

    fn headers(headers: &[(&str, &str)]) -> HeaderMap {
        let pairs = headers.iter().map(|(name, value)| {
            let name = HeaderName::from_bytes(name.as_bytes()).unwrap();
            (name, HeaderValue::from_str(value).unwrap())
        });
        pairs.collect()
    }

    #[test]
    fn a_token_is_in_one_of_two_headers() {
        for (given, found) in [
            (
                &[("X-Vault-Token", "a"), ("Authorization", "Bearer b")][..],
                Some("a"),
            ),
            (&[("X-Vault-Token", ""), ("Authorization", "Bearer b")], Some("b")),
            (
                &[("Authorization", "Basic YTpi"), ("Authorization", "bearer b")],
                Some("b"),
            ),
            (&[("Authorization", "Basic YTpi")], None),
            (&[("X-Vault-Token", "")], None),
            (&[], None),
        ] {
            assert_eq!(token(&headers(given)), found.map(str::as_bytes), "{given:?}");
        }
    }
}
