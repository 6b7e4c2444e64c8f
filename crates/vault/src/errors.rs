//! The errors of Vault's API, with their status codes and messages.
//!
//! Messages are OpenBao's where clients match them, and never quote a value. During an outage, `Retry-After`
//! is at most one second: Vault's clients wait that long before they retry, and show the reason only after
//! giving up.

use axum::response::{IntoResponse, Response};
use conclave_api::{Answer, admission::NotAdmitted, retry};
use conclave_cluster::node::OperateError;
use conclave_seal::SealError;
use conclave_server::BodyError;
use conclave_service::{operations::OperationError, operator::OperatorError};
use conclave_types::object::ObjectError;
use hyper::StatusCode;
use serde_json::json;
use std::{fmt::Display, time::Duration};

const LOG_TARGET: &str = "conclave::api::vault::errors";

/// The error with which a request fails.
#[derive(Debug)]
pub enum Refusal {
    /// No token was presented.
    TokenMissing,
    /// The presented token is unknown, revoked or expired.
    InvalidToken,
    /// The caller is not authenticated, or is over a limit.
    NotAdmitted(NotAdmitted),
    /// The token that the request is about, not the caller's own, is invalid.
    BadToken,
    /// No mount that the token may use is at this path.
    NoMount(String),
    /// There is no such namespace.
    NoSuchNamespace,
    /// Nothing is mounted at this path.
    NoRoute(String),
    /// The mount has no such route.
    UnsupportedPath,
    /// The body could not be read.
    Body(BodyError),
    /// The body of a request that needs no token is too large.
    UnauthenticatedBodyTooLarge { limit_bytes: usize },
    /// The body is not a JSON object.
    Json(ObjectError),
    /// A `PATCH` has no `Content-Type`.
    Untyped,
    /// A `PATCH` has the wrong `Content-Type`.
    NoPatch,
    /// A field is invalid.
    Field { name: &'static str, reason: String },
    /// A write has no `data`.
    NoData,
    /// The request names no versions.
    NoVersions,
    /// The path of a write ends in a slash.
    WriteToFolder,
    /// The route does not support the HTTP method.
    UnsupportedOperation,
    /// A 404 without a message: nothing is stored at the path.
    Nothing,
    /// A 403 with this reason.
    Forbidden(String),
    /// A 502: an external service, such as an identity provider, failed.
    Provider(String),
    /// A 503: the operation could not start, or did not finish in time.
    Unfinished(String),
    /// A rate limit quota is exceeded.
    OverQuota { path: String, retry_after: Duration },
    /// The service layer returned an error.
    Operation(OperationError),
}

impl Refusal {
    /// A 400 that names the invalid field.
    pub fn field(name: &'static str, reason: impl Display) -> Self {
        let reason = reason.to_string();
        Self::Field { name, reason }
    }

    /// The message that the error response contains.
    pub(crate) fn message(&self) -> String {
        let body: serde_json::Value = serde_json::from_slice(answer(self).body()).unwrap_or_default();
        // Only a 404 has an empty error list.
        body["errors"][0].as_str().unwrap_or("not found").to_owned()
    }

    /// Adds a hint on how to get a new root token to an authentication failure.
    pub(super) fn with_root_token_hint(self) -> Self {
        match self {
            Self::TokenMissing | Self::InvalidToken | Self::NotAdmitted(NotAdmitted::Unidentified) => {
                Self::Forbidden(format!(
                    "{DENIED}: starting or cancelling this attempt needs a token that allows it; if all \
                     such tokens are lost, create one with `conclave vault root-token`"
                ))
            }
            other => other,
        }
    }
}

/// A 400 with this reason.
pub fn invalid(reason: impl Into<String>) -> Refusal {
    OperationError::Invalid(reason.into()).into()
}

impl From<NotAdmitted> for Refusal {
    fn from(refusal: NotAdmitted) -> Self {
        Self::NotAdmitted(refusal)
    }
}

impl From<BodyError> for Refusal {
    fn from(error: BodyError) -> Self {
        Self::Body(error)
    }
}

impl From<OperationError> for Refusal {
    fn from(error: OperationError) -> Self {
        Self::Operation(error)
    }
}

impl From<OperatorError> for Refusal {
    fn from(error: OperatorError) -> Self {
        match error {
            OperatorError::Operation(error) => error.into(),
            OperatorError::Cluster(OperateError::Refused(reason)) | OperatorError::Conflict(reason) => {
                invalid(reason)
            }
            OperatorError::Cluster(error @ (OperateError::NoLeader | OperateError::Unfinished(_))) => {
                Self::Unfinished(error.to_string())
            }
            OperatorError::Seal(error) => error.into(),
            OperatorError::KeyFile(error) => invalid(error.to_string()),
        }
    }
}

impl From<SealError> for Refusal {
    fn from(error: SealError) -> Self {
        match error {
            SealError::Sealed(reason) => OperationError::Sealed { reason }.into(),
            SealError::Propose(error) => OperationError::from(error).into(),
            SealError::Damaged(reason) => OperationError::Damaged(reason).into(),
            error @ (SealError::NeedsNewShares | SealError::KeyReplaced) => invalid(error.to_string()),
            error @ SealError::Contended => Self::Unfinished(error.to_string()),
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        answer(&self).into_response()
    }
}

/// Builds an error response in Vault's format. The middleware uses it for requests that never reach a route.
pub fn refuse(status: StatusCode, message: &str) -> Answer {
    Answer::json(status, &json!({ "errors": [message] }))
}

/// The handler for an HTTP method that a route does not support.
pub async fn unsupported_operation() -> Refusal {
    Refusal::UnsupportedOperation
}

const DENIED: &str = "permission denied";

fn answer(refusal: &Refusal) -> Answer {
    let bad = |message: &str| refuse(StatusCode::BAD_REQUEST, message);
    match refusal {
        Refusal::TokenMissing => refuse(
            StatusCode::FORBIDDEN,
            &format!("{DENIED}: the request has no token (X-Vault-Token)"),
        ),
        // Vault Agent and Vault Proxy log in again only if the error contains "invalid token".
        Refusal::InvalidToken => refuse(StatusCode::FORBIDDEN, &format!("{DENIED}: invalid token")),
        Refusal::BadToken => refuse(StatusCode::FORBIDDEN, "bad token"),
        Refusal::NotAdmitted(
            NotAdmitted::Unidentified | NotAdmitted::UnknownDevice | NotAdmitted::UnknownKey,
        ) => refuse(StatusCode::FORBIDDEN, DENIED),
        Refusal::NotAdmitted(lacking @ NotAdmitted::KeyWithoutSecrets) => {
            refuse(StatusCode::FORBIDDEN, &format!("{DENIED}: {lacking}"))
        }
        Refusal::NotAdmitted(NotAdmitted::Limited(error)) => of_operation(error),
        Refusal::NotAdmitted(NotAdmitted::Busy) => refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "too many requests are in progress; retry later",
        )
        .retry_after(retry::SOON),
        Refusal::NoMount(path) => refuse(
            StatusCode::FORBIDDEN,
            &format!("preflight capability check returned 403: the token has access to no mount at {path:?}"),
        ),
        Refusal::NoSuchNamespace => refuse(StatusCode::NOT_FOUND, "namespace not found"),
        Refusal::NoRoute(path) => {
            let message = format!("no handler for route {path:?}. route entry not found.");
            refuse(StatusCode::NOT_FOUND, &message)
        }
        Refusal::UnsupportedPath => refuse(StatusCode::NOT_FOUND, "unsupported path"),
        Refusal::Body(error) => {
            let status = match error {
                BodyError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
                BodyError::TooSlow { .. } => StatusCode::REQUEST_TIMEOUT,
                BodyError::Broken => StatusCode::BAD_REQUEST,
            };
            refuse(status, &error.to_string())
        }
        Refusal::UnauthenticatedBodyTooLarge { limit_bytes } => refuse(
            StatusCode::PAYLOAD_TOO_LARGE,
            &format!(
                "the request body has more than {limit_bytes} bytes, the limit for paths that need no token"
            ),
        ),
        Refusal::Json(error) => bad(&format!("failed to decode JSON input: {error}")),
        Refusal::Untyped => {
            bad("Content-Type: mime: no media type; PATCH requires application/merge-patch+json")
        }
        Refusal::NoPatch => refuse(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "PATCH requires Content-Type of application/merge-patch+json",
        ),
        Refusal::Field { name, reason } => bad(&format!("{name}: {reason}")),
        Refusal::NoData => bad("no data provided: the body needs a field \"data\" that is an object"),
        Refusal::NoVersions => bad("No version number provided: the body needs a list \"versions\""),
        Refusal::WriteToFolder => bad("cannot write to a path ending in '/'"),
        Refusal::UnsupportedOperation => refuse(StatusCode::METHOD_NOT_ALLOWED, "unsupported operation"),
        Refusal::Nothing => nothing(),
        Refusal::Forbidden(reason) => refuse(StatusCode::FORBIDDEN, reason),
        Refusal::Provider(reason) => refuse(StatusCode::BAD_GATEWAY, reason),
        Refusal::Unfinished(reason) => refuse(StatusCode::SERVICE_UNAVAILABLE, reason).outage(retry::SOON),
        Refusal::OverQuota { path, retry_after } => {
            let message = format!("request path {path:?}: rate limit quota exceeded");
            refuse(StatusCode::TOO_MANY_REQUESTS, &message).retry_after(*retry_after)
        }
        Refusal::Operation(error) => of_operation(error),
    }
}

/// Clients take a 404 with an empty error list to mean "not found".
fn nothing() -> Answer {
    Answer::json(StatusCode::NOT_FOUND, &json!({ "errors": [] }))
}

fn of_operation(error: &OperationError) -> Answer {
    let with = |status: StatusCode| refuse(status, &error.to_string());
    let bad = |message: &str| refuse(StatusCode::BAD_REQUEST, message);
    match error {
        OperationError::NotFound | OperationError::VersionNotFound | OperationError::NotAvailable => {
            nothing()
        }
        OperationError::Denied => refuse(StatusCode::FORBIDDEN, DENIED),
        OperationError::CheckAndSet => bad("check-and-set parameter did not match the current version"),
        OperationError::CheckAndSetRequired => bad("check-and-set parameter required for this call"),
        OperationError::TooLarge { .. } => refuse(StatusCode::PAYLOAD_TOO_LARGE, &format!("data: {error}")),
        OperationError::MetadataTooLarge { .. } => bad(&format!("custom_metadata: {error}")),
        OperationError::Invalid(_)
        | OperationError::ActiveVersion
        | OperationError::VersionUsed
        | OperationError::NumbersExhausted
        | OperationError::AlreadyExists
        | OperationError::NumbersOverlap
        | OperationError::Deleted
        | OperationError::NotDeleted
        | OperationError::NotRestorable
        | OperationError::Protected => with(StatusCode::BAD_REQUEST),
        OperationError::RateLimited { retry_after } | OperationError::TooManyRecords { retry_after } => {
            with(StatusCode::TOO_MANY_REQUESTS).retry_after(*retry_after)
        }
        OperationError::Sealed { reason } => {
            let message = format!("Vault is sealed: {reason}; ask an unsealed node");
            refuse(StatusCode::SERVICE_UNAVAILABLE, &message).outage(retry::SOON)
        }
        OperationError::NoMajority
        | OperationError::OutcomeUnknown
        | OperationError::Overloaded
        | OperationError::Stopping
        | OperationError::NoSpace
        | OperationError::AuditFull
        | OperationError::NeedsUpgrade => with(StatusCode::SERVICE_UNAVAILABLE).outage(retry::SOON),
        OperationError::PreconditionFailed(_) | OperationError::Changing | OperationError::JudgedAnew => {
            with(StatusCode::SERVICE_UNAVAILABLE).retry_after(retry::SOON)
        }
        OperationError::Damaged(reason) => {
            tracing::error!(target: LOG_TARGET, reason, "an operation failed with an internal error");
            let message = "internal error; see the node's log";
            refuse(StatusCode::INTERNAL_SERVER_ERROR, message)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_seal::SealedReason;

    #[test]
    fn statuses_and_messages_are_those_that_clients_match() {
        let sealed = OperationError::Sealed {
            reason: SealedReason::NoKeyConfigured,
        };
        let limited = OperationError::RateLimited {
            retry_after: Duration::from_secs(1),
        };
        let large = OperationError::TooLarge {
            size_bytes: 2,
            limit_bytes: 1,
        };
        for (refusal, status, words) in [
            (Refusal::TokenMissing, 403, "permission denied"),
            (Refusal::InvalidToken, 403, "permission denied: invalid token"),
            (NotAdmitted::Unidentified.into(), 403, "permission denied"),
            (OperationError::Denied.into(), 403, "permission denied"),
            (OperationError::NotFound.into(), 404, r#"{"errors":[]}"#),
            (Refusal::Nothing, 404, r#"{"errors":[]}"#),
            (
                OperationError::CheckAndSet.into(),
                400,
                "check-and-set parameter did not match the current version",
            ),
            (
                OperationError::CheckAndSetRequired.into(),
                400,
                "check-and-set parameter required for this call",
            ),
            (sealed.into(), 503, "Vault is sealed"),
            (OperationError::NoMajority.into(), 503, ""),
            (limited.into(), 429, ""),
            (large.into(), 413, "data: "),
            (Refusal::NoData, 400, "no data provided"),
            (Refusal::UnsupportedOperation, 405, "unsupported operation"),
            (
                Refusal::OverQuota {
                    path: "secret/data/a".into(),
                    retry_after: Duration::from_millis(300),
                },
                429,
                "rate limit quota exceeded",
            ),
            (
                OperationError::Damaged("the path".into()).into(),
                500,
                "internal error",
            ),
        ] {
            let answer = answer(&refusal);
            let body = String::from_utf8_lossy(answer.body()).into_owned();
            assert_eq!(answer.status().as_u16(), status, "{refusal:?}");
            assert!(
                body.starts_with(r#"{"errors":["#) && body.contains(words),
                "{body}"
            );
            assert!(!body.contains("the path"));
            // `vault kv` waits that long, twice, before it prints anything.
            let retry_after = answer.headers().get(hyper::header::RETRY_AFTER);
            assert!(retry_after.is_none_or(|seconds| seconds == "1"), "{refusal:?}");
            assert_eq!(retry_after.is_some(), matches!(status, 429 | 503), "{refusal:?}");
        }
    }

    #[test]
    fn conversion_to_an_operation_error_keeps_the_message() {
        for (refusal, expected) in [
            (
                Refusal::Forbidden("the role was deleted".to_owned()),
                "the role was deleted",
            ),
            (Refusal::field("ttl", "too long"), "ttl: too long"),
            (Refusal::BadToken, "bad token"),
            (Refusal::Nothing, "not found"),
        ] {
            assert_eq!(crate::logins::into_operation_error(refusal).to_string(), expected);
        }
    }
}
