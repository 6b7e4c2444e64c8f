//! Redirects a request about a token or lease to the namespace that owns it.
//!
//! Outside the root namespace, a token or lease ID ends in its namespace's ID. As in OpenBao, a request about
//! one is authorized and executed in that namespace, whichever namespace it was sent to.

use super::{
    address::RequestTarget, authorize::PresentedToken, body::Body, errors::VaultError, fields::Fields,
    lease_id,
};
use conclave_api::AppState;
use conclave_service::{
    leases::{LeaseIdentifiers, Token},
    mounts::Namespace,
    operations::OperationError,
};
use hyper::{Method, http::request::Parts};
use std::{net::IpAddr, sync::Arc};
use tokio::time::Instant;

/// Generates a token and its accessor. The token is `s.…`, or `s.….ID` outside the root namespace.
pub(super) fn token_names(namespace: &Namespace) -> LeaseIdentifiers {
    LeaseIdentifiers::random_within(Token::PREFIX, &id_suffix(namespace))
}

/// The suffix of tokens and lease IDs in a namespace.
pub fn id_suffix(namespace: &Namespace) -> String {
    if namespace.is_root() {
        String::new()
    } else {
        format!(".{}", namespace.id())
    }
}

/// The namespace ID in a token's suffix, if it has one.
fn id_in_token(token: &str) -> Option<&str> {
    let (_, id) = token.strip_prefix(Token::PREFIX)?.split_once('.')?;
    Some(id).filter(|id| !id.is_empty())
}

/// Finds the namespace that a presented token names, unless it is one of `namespaces`. `from` is the caller's
/// address.
pub(super) async fn foreign_namespace(
    app: &AppState,
    namespaces: &[&Namespace],
    token: &[u8],
    from: IpAddr,
    deadline: Instant,
) -> Result<Option<Namespace>, OperationError> {
    let Some(id) = str::from_utf8(token).ok().and_then(id_in_token) else {
        return Ok(None);
    };
    if namespaces.iter().any(|namespace| namespace.id() == id) {
        return Ok(None);
    }
    // A forged token must not cause a search for its namespace.
    if !app.leases.is_presented(token, from, deadline).await? {
        return Ok(None);
    }
    app.mounts.namespace_by_id(id, deadline).await
}

/// Resolves the path again in the owning namespace if the request is about a token or lease of another one.
pub(super) async fn retarget(
    app: &AppState,
    parts: &mut Parts,
    original_target: Arc<RequestTarget>,
    presented_token: Option<&PresentedToken>,
) -> Result<Arc<RequestTarget>, VaultError> {
    let deadline = app.deadline();
    let token_namespace = || presented_token.map(|presented_token| presented_token.namespace.clone());
    let namespace = match request_subject(&original_target.path) {
        None => None,
        Some(RequestSubject::OwnToken) => token_namespace(),
        Some(RequestSubject::Named { field, path_value }) => {
            let identifier = match parts.method {
                Method::POST | Method::PUT => {
                    let body = Body::read_early(app, &mut parts.extensions).await?;
                    // The handler reports a malformed body.
                    let fields = Fields::read(&body).ok();
                    fields.and_then(|fields| fields.string(field).ok().flatten())
                }
                _ => None,
            };
            let identifier = identifier.as_ref().map(|identifier| identifier.as_str());
            match identifier
                .filter(|identifier| !identifier.is_empty())
                .or(path_value)
            {
                None if &*original_target.path == "auth/token/lookup" => token_namespace(),
                None => None,
                Some(identifier) => {
                    match id_in_token(identifier).or_else(|| lease_id::namespace_in_id(identifier)) {
                        None => None,
                        Some(id) => app.mounts.namespace_by_id(id, deadline).await?,
                    }
                }
            }
        }
    };
    match namespace.filter(|namespace| namespace.home != original_target.namespace.home) {
        None => Ok(original_target),
        Some(namespace) => {
            let target = RequestTarget::resolve(
                app,
                original_target.backends,
                namespace.path.as_str(),
                &original_target.path,
            )
            .await?;
            let target = Arc::new(target);
            parts.extensions.insert(target.clone());
            Ok(target)
        }
    }
}

/// The token or lease that a request is about.
enum RequestSubject<'a> {
    OwnToken,
    /// The one in a body field, or otherwise in the path.
    Named {
        field: &'static str,
        path_value: Option<&'a str>,
    },
}

fn request_subject(path: &str) -> Option<RequestSubject<'_>> {
    if let Some(operation) = path.strip_prefix("auth/token/") {
        return match operation {
            "lookup-self" | "renew-self" | "revoke-self" => Some(RequestSubject::OwnToken),
            "lookup" | "renew" | "revoke" | "revoke-orphan" => Some(RequestSubject::Named {
                field: "token",
                path_value: None,
            }),
            _ => None,
        };
    }
    let (operation, path_id) = lease_id::split_lease_path(path.strip_prefix("sys/")?);
    let is_about_one = matches!((operation, path_id), ("renew" | "revoke", _) | ("lookup", None));
    is_about_one.then_some(RequestSubject::Named {
        field: lease_id::ID,
        path_value: path_id,
    })
}

/// The namespace that issues a token, as the token's audit identity names it. `None`: the root namespace.
pub(crate) fn namespace_for_audit(namespace: &Namespace) -> Option<String> {
    let path = namespace.path.as_str();
    (!path.is_empty()).then(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_its_namespace() {
        for (token, id) in [
            ("s.abc.1234abcd", Some("1234abcd")),
            ("s.abc", None),
            ("s.abc.", None),
            ("w.abc.1234abcd", None),
            ("root", None),
        ] {
            assert_eq!(id_in_token(token), id, "{token}");
        }
    }

    #[test]
    fn token_and_lease_requests_are_recognized_by_path() {
        let request_subject = |path| match request_subject(path) {
            None => None,
            Some(RequestSubject::OwnToken) => Some(("own", None)),
            Some(RequestSubject::Named { field, path_value }) => Some((field, path_value)),
        };
        for (path, expected) in [
            ("auth/token/renew-self", Some(("own", None))),
            ("auth/token/revoke", Some(("token", None))),
            ("auth/token/create", None),
            ("sys/leases/lookup", Some(("lease_id", None))),
            ("sys/leases/lookup/auth", None),
            ("sys/leases/renew", Some(("lease_id", None))),
            (
                "sys/leases/revoke/auth/a/h1",
                Some(("lease_id", Some("auth/a/h1"))),
            ),
            ("sys/revoke/auth/a/h1", Some(("lease_id", Some("auth/a/h1")))),
            ("sys/leases/revoke-prefix/auth", None),
            ("sys/mounts", None),
            ("secret/data/a", None),
        ] {
            assert_eq!(request_subject(path), expected, "{path}");
        }
    }
}
