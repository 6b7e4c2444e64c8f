//! The request extractor of the native API. It authenticates the caller, applies its limits, and then reads
//! the body. Authorization happens later, in the service layer, where it is audited.
//!
//! A request that presents a Vault token is that token's, whatever identifies its connection.

use super::{denial::note_attempt, errors::NativeError};
use axum::{
    extract::{FromRequest, Request},
    http::request::Parts,
    response::{IntoResponse, Response},
};
use conclave_api::{
    ApiResponse, AppState, admission, body,
    token_auth::{self, Credential, TokenScope},
};
use conclave_audit::Subject;
use conclave_cluster::model::Action;
use conclave_proto::messages::ErrorCode;
use conclave_server::RequestContext;
use conclave_service::operations::{ApiKind, Caller, OperationError};
use futures::FutureExt;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use zeroize::Zeroizing;

/// An authenticated request with its body.
pub(super) struct Call {
    pub(super) app: Arc<AppState>,
    pub(super) caller: Caller,
    pub(super) credential: Credential,
    pub(super) request_context: Arc<RequestContext>,
    body: Zeroizing<Vec<u8>>,
}

/// A request that is served even while this node is partitioned and may have missed certificate revocations.
pub(super) struct PartitionTolerantCall(pub(super) Call);

/// A JSON response.
pub(super) struct Json<T>(pub(super) T);

/// The longest timeout that a request may set for a cluster operation.
const TIMEOUT_MAX: Duration = Duration::from_secs(60 * 60);

impl FromRequest<Arc<AppState>> for Call {
    type Rejection = NativeError;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, NativeError> {
        let (parts, _) = request.into_parts();
        if token_auth::is_presented(app, &parts) {
            return Self::from_token(app, &parts).boxed().await;
        }
        let request_context = RequestContext::of(&parts.extensions);
        let caller = admission::admit(app, &parts, ApiKind::Conclave, audit_action(request_context))
            .boxed()
            .await?;
        note_attempt(
            &parts.extensions,
            &caller.principal,
            audit_action(request_context),
        );
        Self::from_caller(app, caller, request_context).await
    }
}

impl FromRequest<Arc<AppState>> for PartitionTolerantCall {
    type Rejection = NativeError;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, NativeError> {
        let (parts, _) = request.into_parts();
        // A token's request is always audited by a command, whose preconditions need a quorum.
        if token_auth::is_presented(app, &parts) {
            return Call::from_token(app, &parts).boxed().await.map(Self);
        }
        let request_context = RequestContext::of(&parts.extensions);
        let api = ApiKind::Conclave;
        let caller = admission::admit_without_quorum(app, &parts, api, audit_action(request_context))
            .boxed()
            .await?;
        note_attempt(
            &parts.extensions,
            &caller.principal,
            audit_action(request_context),
        );
        Ok(Self(Call::from_caller(app, caller, request_context).await?))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        ApiResponse::json(StatusCode::OK, &self.0).into_response()
    }
}

impl Call {
    pub(super) async fn from_caller(
        app: &Arc<AppState>,
        caller: Caller,
        request_context: &Arc<RequestContext>,
    ) -> Result<Self, NativeError> {
        Ok(Self {
            body: body::read(app, request_context).await?,
            app: app.clone(),
            caller,
            credential: Credential::default(),
            request_context: request_context.clone(),
        })
    }

    async fn from_token(app: &Arc<AppState>, parts: &Parts) -> Result<Self, NativeError> {
        let request_context = RequestContext::of(&parts.extensions);
        let (action, scope) = (audit_action(request_context), token_scope(parts.uri.path()));
        let (caller, credential) = token_auth::admit(app, parts, ApiKind::Conclave, action, scope).await?;
        note_attempt(&parts.extensions, &caller.principal, action);
        let call = Self::from_caller(app, caller, request_context).await?;
        Ok(Self { credential, ..call })
    }

    /// Denies every token except a root token without limits. It guards the actions that create or reinstate a credential,
    /// which would have other permissions than the token or outlive it. `operation` is the audit subject of a denial.
    pub(super) async fn require_unlimited_root(&self, operation: &str) -> Result<(), NativeError> {
        if !self.credential.is_token() || self.caller.current_grants().is_administrator() {
            return Ok(());
        }
        let (operations, deadline) = (&self.app.operations, self.app.deadline());
        let denial = operations.deny(&self.caller, Action::Operate, Subject::Other(operation), deadline);
        Err(match denial.await {
            OperationError::Denied => {
                let message = "access denied: this command could give access beyond this token's own; it needs a client certificate, \
                     or a root token without a TTL, a use limit or bound CIDRs";
                NativeError::new(ErrorCode::Denied, message)
            }
            error => error.into(),
        })
    }

    /// Rewords the denial of an operation that also needs all permissions on all secrets, if the caller has `operate`.
    pub(super) fn explain_secrets_denial(&self, error: NativeError) -> NativeError {
        let grants = self.caller.current_grants();
        let lacks_only_secrets =
            grants.allows_cluster(conclave_types::grants::Action::Operate) && !grants.allows_every_secret();
        if error.code != ErrorCode::Denied || !lacks_only_secrets {
            return error;
        }
        let message = format!(
            "access denied: {} has `operate`, but this command can give access to any secret, so it also needs `get`, `info`, \
             `put`, `create-version`, `activate` and `delete` on every secret (\"*\"); check the caller's grants",
            self.caller.principal
        );
        NativeError::new(ErrorCode::Denied, message)
    }

    /// Parses the body.
    pub(super) fn parse_body<'m, T: Deserialize<'m>>(&'m self) -> Result<T, NativeError> {
        parse_message(&self.body)
    }
}

/// Reads an option that is in the query because an older node rejects a body with an unknown field.
pub(super) fn query_flag(uri: &hyper::Uri, name: &str) -> Result<bool, NativeError> {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    match pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => {
            let message = format!("invalid request: {name} must be true or false");
            Err(NativeError::new(ErrorCode::InvalidRequest, message))
        }
    }
}

/// The timeout of a cluster operation.
pub(super) fn operation_timeout(timeout_ms: Option<u64>, default: Duration) -> Duration {
    timeout_ms.map_or(default, Duration::from_millis).min(TIMEOUT_MAX)
}

/// The grants that a token needs at a route. Outside [`TokenScope::Secret`] they allow no operation on a secret, except for an
/// administrator, so a new route is safe by default.
fn token_scope(path: &str) -> TokenScope {
    match path.strip_prefix("/conclave/v1/").unwrap_or(path) {
        "store/search" | "overview" => TokenScope::Search,
        "events/stream" => TokenScope::ChangeStream,
        "secrets/create-version" | "secrets/delete" => TokenScope::Secret,
        route if route.ends_with("/stream") => TokenScope::AuditStream,
        _ => TokenScope::Cluster,
    }
}

fn audit_action(request_context: &RequestContext) -> Action {
    let action = request_context.route_labels().action;
    action.expect("every route except health has an audit action")
}

/// Parses a JSON message. An empty body counts as an empty object.
pub(super) fn parse_message<'m, T: Deserialize<'m>>(body: &'m [u8]) -> Result<T, NativeError> {
    let body = match body.trim_ascii_start().first() {
        None => b"{}",
        Some(b'{') => body,
        // serde would accept an array as a struct with positional fields.
        Some(_) => {
            let message = "invalid request: the body must be a JSON object";
            return Err(NativeError::new(ErrorCode::InvalidRequest, message));
        }
    };
    serde_json::from_slice(body).map_err(|error| {
        // Truncate, because the error quotes the name of an unknown field, which may be long.
        let reason = redact_quoted_value(&error.to_string());
        let message: String = format!("invalid request: {reason}").chars().take(300).collect();
        NativeError::new(ErrorCode::InvalidRequest, message)
    })
}

/// Removes the quoted value from a serde error, because it may be a secret in the wrong field.
fn redact_quoted_value(message: &str) -> String {
    let quotes_value = ["invalid type: ", "invalid value: ", "unknown variant "];
    if !quotes_value.iter().any(|start| message.starts_with(start)) {
        return message.to_owned();
    }
    let (unexpected, expected) = message
        .rsplit_once(", expected ")
        .unwrap_or((message, "another value"));
    let kind = unexpected.split(['"', '`']).next().unwrap_or_default().trim_end();
    // serde names the Rust type.
    let expected = match expected.strip_prefix("struct ") {
        Some(rest) => format!("an object{}", rest.trim_start_matches(char::is_alphanumeric)),
        None => expected.to_owned(),
    };
    format!("{kind}, expected {expected}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_proto::messages::{AuditListRequest, MemberId};
    use proptest::prelude::*;

    #[test]
    fn messages_are_read_strictly() {
        assert_eq!(
            parse_message::<AuditListRequest>(b"").unwrap(),
            AuditListRequest::default()
        );
        assert_eq!(
            parse_message::<MemberId>(b"{\"id\":3}").unwrap(),
            MemberId {
                id: 3,
                timeout_ms: None
            }
        );
        for body in [
            &b"{\"id\":-1}"[..],
            b"{}",
            b"{\"id\":3,\"x\":1}",
            b"[",
            b"[3]",
            b"null",
        ] {
            assert_eq!(
                parse_message::<MemberId>(body).unwrap_err().code,
                ErrorCode::InvalidRequest
            );
        }
    }

    #[test]
    fn errors_name_no_rust_type() {
        let message = "invalid type: integer `1`, expected struct ImportMetadata at line 1";
        let text = redact_quoted_value(message);
        assert_eq!(text, "invalid type: integer, expected an object at line 1");
    }

    #[test]
    fn a_wrong_value_is_not_echoed() {
        for (body, reason) in [
            (r#"{"limit": "hunter2"}"#, "invalid type: string, expected"),
            (
                r#"{"limit": "a\", expected hunter2"}"#,
                "invalid type: string, expected",
            ),
            (r#"{"secret": 31337}"#, "invalid type: integer, expected"),
            (r#"{"limits": "hunter2"}"#, "unknown field `limits`"),
        ] {
            let failure = parse_message::<AuditListRequest>(body.as_bytes()).unwrap_err();
            let text = format!("{failure:?}");
            assert!(text.contains(reason), "{text}");
            assert!(!text.contains("hunter2") && !text.contains("31337"), "{text}");
        }
    }

    proptest! {
        #[test]
        fn garbage_never_panics(body: Vec<u8>) {
            let _ = parse_message::<AuditListRequest>(&body);
        }
    }
}
