//! The CRUD API's errors: `{"error": {"code", "message"}}` and an HTTP status. No error contains a secret's
//! value or a token.

use super::uri::{UriCode, UriError};
use axum::response::{IntoResponse, Response};
use conclave_api::{
    ApiResponse,
    admission::CallerAdmissionError,
    retry,
    routes::{RequestInfo, RouteError, defer_error},
};
use conclave_server::BodyError;
use conclave_service::operations::{ApiKind, ErrorClass, OperationError};
use conclave_types::object::ObjectError;
use hyper::{
    StatusCode,
    header::{HeaderValue, WWW_AUTHENTICATE},
};
use serde_json::json;
use std::fmt::Display;

const LOG_TARGET: &str = "conclave::api::crud::errors";

/// Why a CRUD API request failed.
#[derive(Clone, Debug)]
pub(super) enum CrudError {
    /// The URI is malformed, or names no mount of this cluster.
    Uri(UriError),
    /// A token is required and none was presented.
    TokenMissing,
    /// The token failed verification.
    TokenInvalid(String),
    /// The identity provider is unreachable.
    ProviderUnavailable,
    /// The token lacks this scope.
    ScopeMissing(&'static str),
    /// The policy decision point or the grants denied the request.
    Denied,
    /// The policy decision point gave no decision.
    Undecided,
    /// The caller is unauthenticated or over a limit.
    NotAdmitted(CallerAdmissionError),
    /// The body could not be read.
    Body(BodyError),
    /// The body is not a JSON object.
    Json(ObjectError),
    /// A body field or query parameter is invalid.
    Field { name: &'static str, reason: String },
    /// The secret lacks the field that the URI's fragment names.
    NoSuchField,
    /// The operation is not supported for this kind of URI.
    NotServed(&'static str),
    /// `yaml://` is writable only in development environments.
    ReadOnly,
    /// Too many streams are open.
    Busy(String),
    /// The path matches no route.
    NoSuchRoute,
    /// The route does not support the HTTP method.
    NoSuchMethod { allowed_methods: String },
    /// The service layer rejected the operation.
    Operation(OperationError),
}

impl CrudError {
    pub(super) fn field(name: &'static str, reason: impl Display) -> Self {
        let reason = reason.to_string();
        Self::Field { name, reason }
    }
}

impl From<UriError> for CrudError {
    fn from(error: UriError) -> Self {
        Self::Uri(error)
    }
}

impl From<CallerAdmissionError> for CrudError {
    fn from(error: CallerAdmissionError) -> Self {
        Self::NotAdmitted(error)
    }
}

impl From<BodyError> for CrudError {
    fn from(error: BodyError) -> Self {
        Self::Body(error)
    }
}

impl From<ObjectError> for CrudError {
    fn from(error: ObjectError) -> Self {
        Self::Json(error)
    }
}

impl From<OperationError> for CrudError {
    fn from(error: OperationError) -> Self {
        Self::Operation(error)
    }
}

impl IntoResponse for CrudError {
    fn into_response(self) -> Response {
        defer_error(self)
    }
}

impl RouteError for CrudError {
    const API: ApiKind = ApiKind::Crud;

    fn at_entrance(status: StatusCode, message: &str) -> ApiResponse {
        let code = match status {
            StatusCode::SERVICE_UNAVAILABLE => UNAVAILABLE,
            StatusCode::FORBIDDEN => "FORBIDDEN",
            _ => INVALID,
        };
        rejection_response(status, code, message)
    }

    fn no_such_path() -> Self {
        Self::NoSuchRoute
    }

    fn no_such_method(allowed_methods: &str) -> Self {
        let allowed_methods = allowed_methods.to_owned();
        Self::NoSuchMethod { allowed_methods }
    }

    fn answer(&self, _: &RequestInfo) -> ApiResponse {
        error_response(self)
    }
}

fn rejection_response(status: StatusCode, code: &str, message: &str) -> ApiResponse {
    ApiResponse::json(status, &json!({ "error": { "code": code, "message": message } }))
}

const INVALID: &str = "INVALID_REQUEST";
const UNAVAILABLE: &str = "UNAVAILABLE";
const NOT_FOUND: &str = "SECRET_NOT_FOUND";
const NOT_SERVED: &str = "NOT_IMPLEMENTED";

/// The response for an error. `bulk` embeds the same status and body in its results.
pub(super) fn error_response(error: &CrudError) -> ApiResponse {
    let (status, code, message) = describe_error(error);
    let response = rejection_response(status, code, &message);
    match error {
        CrudError::TokenMissing
        | CrudError::NotAdmitted(
            CallerAdmissionError::Unidentified
            | CallerAdmissionError::BehindProxy
            | CallerAdmissionError::UnknownDevice,
        ) => response.with_header(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")),
        CrudError::TokenInvalid(_) | CrudError::NotAdmitted(CallerAdmissionError::UnknownKey) => {
            let invalid = HeaderValue::from_static("Bearer error=\"invalid_token\"");
            response.with_header(WWW_AUTHENTICATE, invalid)
        }
        CrudError::ScopeMissing(scope) => {
            let challenge = format!("Bearer error=\"insufficient_scope\", scope=\"{scope}\"");
            let challenge = HeaderValue::from_str(&challenge).expect("scope names are valid in a header");
            response.with_header(WWW_AUTHENTICATE, challenge)
        }
        CrudError::Undecided
        | CrudError::ProviderUnavailable
        | CrudError::Busy(_)
        | CrudError::NotAdmitted(CallerAdmissionError::Busy) => response.retry_after(retry::TRANSIENT_OUTAGE),
        CrudError::NotAdmitted(CallerAdmissionError::Limited(error)) | CrudError::Operation(error) => {
            match error.class() {
                ErrorClass::RateLimited { retry_after } => response.retry_after(retry_after),
                ErrorClass::Transient | ErrorClass::Outage => response.outage(retry::for_outage(error)),
                _ => response,
            }
        }
        _ => response,
    }
}

/// An error's HTTP status, code and message.
pub(super) fn describe_error(error: &CrudError) -> (StatusCode, &'static str, String) {
    let bad_request = |code, message: String| (StatusCode::BAD_REQUEST, code, message);
    match error {
        CrudError::Uri(UriError { code, reason }) => {
            let status = match code {
                UriCode::NotServed => StatusCode::NOT_IMPLEMENTED,
                _ => StatusCode::BAD_REQUEST,
            };
            (status, code.as_str(), reason.clone())
        }
        CrudError::TokenMissing => {
            let message =
                "a token from the identity provider is required; send it as Authorization: Bearer …";
            (StatusCode::UNAUTHORIZED, "UNAUTHENTICATED", message.to_owned())
        }
        CrudError::TokenInvalid(reason) => (StatusCode::UNAUTHORIZED, "INVALID_TOKEN", reason.clone()),
        CrudError::ProviderUnavailable => {
            let message = "the identity provider is unavailable; see the node's log";
            (
                StatusCode::SERVICE_UNAVAILABLE,
                "IDP_UNAVAILABLE",
                message.to_owned(),
            )
        }
        CrudError::ScopeMissing(scope) => {
            let message = format!("the token lacks the scope {scope}");
            (StatusCode::FORBIDDEN, "INSUFFICIENT_SCOPE", message)
        }
        CrudError::Denied => {
            let message = "the caller is not authorized to perform this operation on this secret";
            (StatusCode::FORBIDDEN, "SECRET_AUTHZ_FAILED", message.to_owned())
        }
        CrudError::Undecided => {
            let message = "the policy decision point is unavailable; the request was not executed";
            (
                StatusCode::SERVICE_UNAVAILABLE,
                "PDP_UNAVAILABLE",
                message.to_owned(),
            )
        }
        CrudError::NotAdmitted(admission_error) => match admission_error {
            CallerAdmissionError::Unidentified
            | CallerAdmissionError::BehindProxy
            | CallerAdmissionError::UnknownDevice => describe_error(&CrudError::TokenMissing),
            CallerAdmissionError::UnknownKey => {
                describe_error(&CrudError::TokenInvalid(admission_error.to_string()))
            }
            CallerAdmissionError::KeyWithoutSecrets => (
                StatusCode::FORBIDDEN,
                "INSUFFICIENT_SCOPE",
                admission_error.to_string(),
            ),
            CallerAdmissionError::Limited(error) => describe_operation_error(error),
            CallerAdmissionError::Busy => (
                StatusCode::SERVICE_UNAVAILABLE,
                UNAVAILABLE,
                admission_error.to_string(),
            ),
        },
        CrudError::Body(error) => {
            let status = match error {
                BodyError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
                BodyError::TooSlow { .. } => StatusCode::REQUEST_TIMEOUT,
                BodyError::Broken => StatusCode::BAD_REQUEST,
            };
            (status, INVALID, error.to_string())
        }
        CrudError::Json(error) => bad_request(INVALID, format!("the body must be a JSON object: {error}")),
        CrudError::Field { name, reason } => bad_request(INVALID, format!("{name}: {reason}")),
        CrudError::NoSuchField => {
            let message = "the secret has no field with the name in the URI's fragment";
            (StatusCode::NOT_FOUND, NOT_FOUND, message.to_owned())
        }
        CrudError::NotServed(message) => (StatusCode::NOT_IMPLEMENTED, NOT_SERVED, (*message).to_owned()),
        CrudError::ReadOnly => {
            let message = "yaml:// is read-only unless the environment is dev or test";
            (StatusCode::FORBIDDEN, "READ_ONLY", message.to_owned())
        }
        CrudError::Busy(reason) => (StatusCode::SERVICE_UNAVAILABLE, UNAVAILABLE, reason.clone()),
        CrudError::NoSuchRoute => (StatusCode::NOT_FOUND, "NOT_FOUND", "no such route".to_owned()),
        CrudError::NoSuchMethod { allowed_methods } => {
            let message = format!("method not allowed; this route supports {allowed_methods}");
            (StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", message)
        }
        CrudError::Operation(error) => describe_operation_error(error),
    }
}

fn describe_operation_error(error: &OperationError) -> (StatusCode, &'static str, String) {
    let describe = |status, code| (status, code, error.to_string());
    match (error, error.class()) {
        (OperationError::VersionNotFound, _) => describe(StatusCode::NOT_FOUND, "SECRET_VERSION_NOT_FOUND"),
        (OperationError::NotAvailable | OperationError::Deleted, _) => {
            describe(StatusCode::NOT_FOUND, "SECRET_VERSION_DELETED")
        }
        (OperationError::TooLarge { .. }, _) => describe(StatusCode::PAYLOAD_TOO_LARGE, "SECRET_TOO_LARGE"),
        (_, ErrorClass::NotFound) => describe(StatusCode::NOT_FOUND, NOT_FOUND),
        (_, ErrorClass::Denied) => describe_error(&CrudError::Denied),
        (_, ErrorClass::Invalid) => describe(StatusCode::BAD_REQUEST, INVALID),
        (_, ErrorClass::Conflict) => describe(StatusCode::CONFLICT, "CONFLICT"),
        (_, ErrorClass::Transient | ErrorClass::Outage) => {
            describe(StatusCode::SERVICE_UNAVAILABLE, UNAVAILABLE)
        }
        (_, ErrorClass::RateLimited { .. }) => describe(StatusCode::TOO_MANY_REQUESTS, "RATE_LIMITED"),
        (_, ErrorClass::Internal { reason }) => {
            tracing::error!(target: LOG_TARGET, reason, "an operation failed on corrupt data");
            let message = "internal error; see the node's log".to_owned();
            (StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL", message)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_seal::SealedReason;
    use hyper::header::RETRY_AFTER;
    use std::time::Duration;

    #[test]
    fn errors_have_one_shape() {
        let sealed = OperationError::Sealed {
            reason: SealedReason::NoKeyConfigured,
        };
        let limited = OperationError::RateLimited {
            retry_after: Duration::from_secs(7),
        };
        for (error, status, code) in [
            (
                UriCode::InvalidWildcard.with_reason("why").into(),
                400,
                "INVALID_WILDCARD",
            ),
            (
                UriCode::NotServed.with_reason("why").into(),
                501,
                "NOT_IMPLEMENTED",
            ),
            (CrudError::TokenMissing, 401, "UNAUTHENTICATED"),
            (CrudError::TokenInvalid("why".to_owned()), 401, "INVALID_TOKEN"),
            (CrudError::ScopeMissing("secrets.read"), 403, "INSUFFICIENT_SCOPE"),
            (CrudError::Denied, 403, "SECRET_AUTHZ_FAILED"),
            (OperationError::Denied.into(), 403, "SECRET_AUTHZ_FAILED"),
            (OperationError::NotFound.into(), 404, "SECRET_NOT_FOUND"),
            (
                OperationError::VersionNotFound.into(),
                404,
                "SECRET_VERSION_NOT_FOUND",
            ),
            (OperationError::NotAvailable.into(), 404, "SECRET_VERSION_DELETED"),
            (OperationError::Deleted.into(), 404, "SECRET_VERSION_DELETED"),
            (
                OperationError::Invalid("why".to_owned()).into(),
                400,
                "INVALID_REQUEST",
            ),
            (OperationError::Changing.into(), 503, "UNAVAILABLE"),
            (OperationError::CheckAndSet.into(), 409, "CONFLICT"),
            (limited.into(), 429, "RATE_LIMITED"),
            (CrudError::Undecided, 503, "PDP_UNAVAILABLE"),
            (sealed.into(), 503, "UNAVAILABLE"),
            (
                OperationError::Damaged("the path".to_owned()).into(),
                500,
                "INTERNAL",
            ),
        ] {
            let response = error_response(&error);
            assert_eq!(response.status().as_u16(), status, "{error:?}");
            let body: serde_json::Value = serde_json::from_slice(response.body()).expect("the body is JSON");
            assert_eq!(body["error"]["code"], code);
            assert!(
                body["error"]["message"]
                    .as_str()
                    .is_some_and(|words| !words.contains("the path"))
            );
            let headers = response.headers();
            assert_eq!(
                headers.contains_key(WWW_AUTHENTICATE),
                status == 401 || code == "INSUFFICIENT_SCOPE"
            );
            assert_eq!(
                headers.contains_key(RETRY_AFTER),
                matches!(status, 429 | 503),
                "{error:?}"
            );
        }
    }
}
