//! The Tailscale API's errors. Every body has a `message`, because clients read nothing else.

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
use serde_json::{Value, json};

const LOG_TARGET: &str = "conclave::api::tailscale::errors";

/// Why a Tailscale API request failed. No message quotes the presented credential.
#[derive(Clone, Debug)]
pub(super) enum TailscaleError {
    /// The credential is unknown, expired, deleted, or of a kind that this API does not accept.
    UnknownCaller,
    /// The caller is authenticated but not authorized.
    Denied(String),
    /// A body field or query parameter is invalid.
    Field { name: &'static str, help: String },
    /// The body is not a JSON object.
    NoObject(ObjectError),
    /// The named kind of resource does not exist.
    NotFound(&'static str),
    /// The path matches no route.
    NoSuchPath,
    /// The route supports only these HTTP methods.
    NoSuchMethod { allowed_methods: String },
    /// The body could not be read.
    Body(BodyError),
    /// The caller or the node is over a limit.
    NotAdmitted(CallerAdmissionError),
    /// The service layer rejected the operation.
    Operation(OperationError),
    /// A token request failed.
    Oauth { code: OauthError, help: String },
}

/// The error codes of RFC 6749, section 5.2.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OauthError {
    InvalidRequest,
    InvalidClient,
    InvalidScope,
    UnsupportedGrantType,
}

impl TailscaleError {
    /// The error for an invalid field or parameter.
    pub(super) fn invalid(name: &'static str, help: impl Into<String>) -> Self {
        let help = help.into();
        Self::Field { name, help }
    }
}

impl OauthError {
    fn as_str(self) -> &'static str {
        match self {
            Self::InvalidRequest => "invalid_request",
            Self::InvalidClient => "invalid_client",
            Self::InvalidScope => "invalid_scope",
            Self::UnsupportedGrantType => "unsupported_grant_type",
        }
    }

    fn status(self) -> StatusCode {
        match self {
            Self::InvalidClient => StatusCode::UNAUTHORIZED,
            Self::InvalidRequest | Self::InvalidScope | Self::UnsupportedGrantType => StatusCode::BAD_REQUEST,
        }
    }
}

impl IntoResponse for TailscaleError {
    fn into_response(self) -> Response {
        defer_error(self)
    }
}

impl RouteError for TailscaleError {
    const API: ApiKind = ApiKind::Tailscale;

    fn at_entrance(status: StatusCode, message: &str) -> ApiResponse {
        message_response(status, message)
    }

    fn no_such_path() -> Self {
        Self::NoSuchPath
    }

    fn no_such_method(allowed_methods: &str) -> Self {
        let allowed_methods = allowed_methods.to_owned();
        Self::NoSuchMethod { allowed_methods }
    }

    fn answer(&self, _: &RequestInfo) -> ApiResponse {
        match self {
            Self::UnknownCaller => unauthenticated_response(),
            Self::Denied(reason) => message_response(StatusCode::FORBIDDEN, reason),
            Self::Field { name, help } => {
                message_response(StatusCode::BAD_REQUEST, &format!("{name}: {help}"))
            }
            Self::NoObject(error) => {
                let message = format!("the body must be a JSON object: {error}");
                message_response(StatusCode::BAD_REQUEST, &message)
            }
            Self::NotFound(resource) => {
                message_response(StatusCode::NOT_FOUND, &format!("{resource} not found"))
            }
            Self::NoSuchPath => message_response(StatusCode::NOT_FOUND, "no such route"),
            Self::NoSuchMethod { allowed_methods } => {
                let message = format!("method not allowed; this route supports {allowed_methods}");
                message_response(StatusCode::METHOD_NOT_ALLOWED, &message)
            }
            Self::Body(error) => body_error_response(*error),
            Self::NotAdmitted(error) => admission_error_response(error),
            Self::Operation(error) => operation_error_response(error),
            Self::Oauth { code, help } => {
                let body = json!({ "message": help, "error": code.as_str(), "error_description": help });
                with_auth_challenge(code.status(), ApiResponse::json(code.status(), &body))
            }
        }
    }
}

fn unauthenticated_response() -> ApiResponse {
    let status = StatusCode::UNAUTHORIZED;
    with_auth_challenge(status, message_response(status, "API token invalid"))
}

/// Adds `WWW-Authenticate` to a 401 response.
fn with_auth_challenge(status: StatusCode, response: ApiResponse) -> ApiResponse {
    if status != StatusCode::UNAUTHORIZED {
        return response;
    }
    response.with_header(
        WWW_AUTHENTICATE,
        HeaderValue::from_static("Basic realm=\"conclave\""),
    )
}

fn body_error_response(error: BodyError) -> ApiResponse {
    let status = match error {
        BodyError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        BodyError::TooSlow { .. } => StatusCode::REQUEST_TIMEOUT,
        BodyError::Broken => StatusCode::BAD_REQUEST,
    };
    message_response(status, &error.to_string())
}

fn admission_error_response(error: &CallerAdmissionError) -> ApiResponse {
    match error {
        CallerAdmissionError::Unidentified
        | CallerAdmissionError::BehindProxy
        | CallerAdmissionError::UnknownDevice
        | CallerAdmissionError::UnknownKey
        | CallerAdmissionError::KeyWithoutSecrets => unauthenticated_response(),
        CallerAdmissionError::Limited(error) => operation_error_response(error),
        CallerAdmissionError::Busy => message_response(StatusCode::SERVICE_UNAVAILABLE, &error.to_string())
            .retry_after(retry::TRANSIENT_OUTAGE),
    }
}

fn operation_error_response(error: &OperationError) -> ApiResponse {
    let message = error.to_string();
    let respond = |status| message_response(status, &message);
    match (error, error.class()) {
        (OperationError::NotAvailable, _) | (_, ErrorClass::Conflict) => respond(StatusCode::CONFLICT),
        (_, ErrorClass::NotFound) => message_response(StatusCode::NOT_FOUND, "not found"),
        (_, ErrorClass::Denied) => respond(StatusCode::FORBIDDEN),
        (_, ErrorClass::Invalid) => respond(StatusCode::BAD_REQUEST),
        (_, ErrorClass::Transient) => {
            respond(StatusCode::SERVICE_UNAVAILABLE).retry_after(retry::TRANSIENT_OUTAGE)
        }
        (_, ErrorClass::Outage) => respond(StatusCode::SERVICE_UNAVAILABLE).outage(retry::for_outage(error)),
        (_, ErrorClass::RateLimited { retry_after }) => {
            respond(StatusCode::TOO_MANY_REQUESTS).retry_after(retry_after)
        }
        (_, ErrorClass::Internal { reason }) => {
            tracing::error!(target: LOG_TARGET, reason, "an operation failed on corrupt data");
            let message = "internal error; see the node's log";
            message_response(StatusCode::INTERNAL_SERVER_ERROR, message)
        }
    }
}

fn message_response(status: StatusCode, message: &str) -> ApiResponse {
    let body: Value = json!({ "message": message });
    ApiResponse::json(status, &body)
}

impl From<OperationError> for TailscaleError {
    fn from(error: OperationError) -> Self {
        Self::Operation(error)
    }
}

impl From<CallerAdmissionError> for TailscaleError {
    fn from(error: CallerAdmissionError) -> Self {
        Self::NotAdmitted(error)
    }
}

impl From<BodyError> for TailscaleError {
    fn from(error: BodyError) -> Self {
        Self::Body(error)
    }
}

impl From<ObjectError> for TailscaleError {
    fn from(error: ObjectError) -> Self {
        Self::NoObject(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_seal::SealedReason;
    use hyper::header::{CONTENT_TYPE, RETRY_AFTER};

    fn response_parts(error: impl Into<TailscaleError>) -> (u16, Value, Option<String>) {
        let about = RequestInfo {
            action: None,
            uri: "/api/v2/tailnet/-/keys".parse().expect("a path"),
        };
        let response = error.into().answer(&about);
        assert_eq!(response.headers()[CONTENT_TYPE], "application/json");
        let after = response.headers().get(RETRY_AFTER);
        let after = after.map(|after| after.to_str().expect("digits").to_owned());
        let body: Value = serde_json::from_slice(response.body()).expect("the body is JSON");
        assert!(body["message"].is_string(), "{body}");
        (response.status().as_u16(), body, after)
    }

    #[test]
    fn every_error_has_a_message() {
        let status = |error: TailscaleError| response_parts(error).0;
        assert_eq!(status(TailscaleError::UnknownCaller), 401);
        assert_eq!(status(TailscaleError::Denied("why".to_owned())), 403);
        assert_eq!(status(TailscaleError::NoSuchPath), 404);
        assert_eq!(status(TailscaleError::NotFound("key")), 404);
        assert_eq!(status(TailscaleError::no_such_method("GET")), 405);
        assert_eq!(status(OperationError::NotAvailable.into()), 409);
        assert_eq!(status(BodyError::TooLarge { limit_bytes: 1 }.into()), 413);
        let (status, body, _) = response_parts(TailscaleError::invalid("expirySeconds", "why"));
        assert_eq!((status, &body["message"]), (400, &json!("expirySeconds: why")));
        let sealed = OperationError::Sealed {
            reason: SealedReason::Starting,
        };
        for outage in [sealed, OperationError::NoMajority, OperationError::Changing] {
            let (status, _, after) = response_parts(outage);
            assert_eq!((status, after.as_deref()), (503, Some("1")));
        }
    }

    #[test]
    fn oauth_errors_have_the_rfc_fields() {
        let (code, help) = (OauthError::InvalidClient, "why".to_owned());
        let (status, body, _) = response_parts(TailscaleError::Oauth { code, help });
        let expected = json!({ "message": "why", "error": "invalid_client", "error_description": "why" });
        assert_eq!((status, body), (401, expected));
    }
}
