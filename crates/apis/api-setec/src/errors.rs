//! Maps the setec API's errors to HTTP statuses.
//!
//! As in setec's API document, it uses 400 for invalid requests, 403, 404, 412 for a version number that is
//! taken, and 500 for everything else. Conclave adds 429 for rate limits and 503 for overload. The body is
//! the reason in plain text, and `Retry-After` is set if a retry may help.

use super::requests::ParseError;
use axum::response::{IntoResponse, Response};
use conclave_api::{ApiResponse, admission::CallerAdmissionError, retry, token_auth::TokenError};
use conclave_server::BodyError;
use conclave_service::operations::{ErrorClass, OperationError};
use hyper::StatusCode;

const LOG_TARGET: &str = "conclave::api::setec::errors";

/// A wrong HTTP method or header, with the status and message to respond with.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeaderError(pub(super) StatusCode, pub(super) &'static str);

/// Why a setec API request failed.
pub(super) enum SetecError {
    Form(HeaderError),
    NotAdmitted(CallerAdmissionError),
    Body(BodyError),
    Malformed(ParseError),
    Operation(OperationError),
}

impl IntoResponse for SetecError {
    fn into_response(self) -> Response {
        let response = match self {
            Self::Form(HeaderError(status, message)) => ApiResponse::text(status, message),
            Self::NotAdmitted(error) => admission_error_response(&error),
            Self::Body(error @ BodyError::TooSlow { .. }) => {
                ApiResponse::text(StatusCode::REQUEST_TIMEOUT, &error.to_string())
            }
            Self::Body(error) => ApiResponse::text(StatusCode::BAD_REQUEST, &error.to_string()),
            Self::Malformed(error) => ApiResponse::text(StatusCode::BAD_REQUEST, &error.to_string()),
            Self::Operation(error) => operation_error_response(&error),
        };
        response.into_response()
    }
}

impl From<HeaderError> for SetecError {
    fn from(error: HeaderError) -> Self {
        Self::Form(error)
    }
}

impl From<CallerAdmissionError> for SetecError {
    fn from(error: CallerAdmissionError) -> Self {
        Self::NotAdmitted(error)
    }
}

impl From<TokenError> for SetecError {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Rejected(reason) => HeaderError(StatusCode::FORBIDDEN, reason).into(),
            TokenError::SessionEnded => CallerAdmissionError::Unidentified.into(),
            TokenError::NotAdmitted(error) => error.into(),
        }
    }
}

impl From<BodyError> for SetecError {
    fn from(error: BodyError) -> Self {
        Self::Body(error)
    }
}

impl From<ParseError> for SetecError {
    fn from(error: ParseError) -> Self {
        Self::Malformed(error)
    }
}

impl From<OperationError> for SetecError {
    fn from(error: OperationError) -> Self {
        Self::Operation(error)
    }
}

fn operation_error_response(error: &OperationError) -> ApiResponse {
    let respond = |status: StatusCode| ApiResponse::text(status, &error.to_string());
    match (error, error.class()) {
        (OperationError::Protected, _) | (_, ErrorClass::Denied) => respond(StatusCode::FORBIDDEN),
        (
            OperationError::ActiveVersion
            | OperationError::CheckAndSetRequired
            | OperationError::NumbersExhausted,
            _,
        )
        | (_, ErrorClass::Invalid) => respond(StatusCode::BAD_REQUEST),
        (OperationError::PreconditionFailed(_), _) | (_, ErrorClass::Transient) => {
            respond(StatusCode::INTERNAL_SERVER_ERROR).retry_after(retry::TRANSIENT_OUTAGE)
        }
        (_, ErrorClass::NotFound) => respond(StatusCode::NOT_FOUND),
        (_, ErrorClass::Conflict) => respond(StatusCode::PRECONDITION_FAILED),
        (_, ErrorClass::Outage) => {
            respond(StatusCode::INTERNAL_SERVER_ERROR).outage(retry::for_outage(error))
        }
        (_, ErrorClass::RateLimited { retry_after }) => {
            respond(StatusCode::TOO_MANY_REQUESTS).retry_after(retry_after)
        }
        (_, ErrorClass::Internal { reason }) => {
            tracing::error!(target: LOG_TARGET, reason, "an operation failed on corrupt data");
            ApiResponse::text(
                StatusCode::INTERNAL_SERVER_ERROR,
                "internal error; see the node's log",
            )
        }
    }
}

/// The response for a request that was rejected before its body was read.
fn admission_error_response(error: &CallerAdmissionError) -> ApiResponse {
    match error {
        CallerAdmissionError::Unidentified
        | CallerAdmissionError::BehindProxy
        | CallerAdmissionError::UnknownDevice
        | CallerAdmissionError::UnknownKey
        | CallerAdmissionError::KeyWithoutSecrets => {
            ApiResponse::text(StatusCode::FORBIDDEN, &error.to_string())
        }
        CallerAdmissionError::Limited(error) => operation_error_response(error),
        CallerAdmissionError::Busy => ApiResponse::text(StatusCode::SERVICE_UNAVAILABLE, &error.to_string())
            .retry_after(retry::TRANSIENT_OUTAGE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_seal::SealedReason;
    use hyper::header::RETRY_AFTER;
    use std::time::Duration;

    #[test]
    fn statuses_match_the_documentation() {
        let sealed = |reason| OperationError::Sealed { reason };
        let limited = OperationError::RateLimited {
            retry_after: Duration::from_millis(1500),
        };
        let spent = OperationError::TooManyRecords {
            retry_after: Duration::from_millis(1500),
        };
        for (error, status, retry) in [
            (OperationError::NotFound, 404, None),
            (OperationError::VersionNotFound, 404, None),
            (OperationError::Denied, 403, None),
            (OperationError::Invalid("x".into()), 400, None),
            (
                OperationError::TooLarge {
                    size_bytes: 2,
                    limit_bytes: 1,
                },
                400,
                None,
            ),
            (OperationError::ActiveVersion, 400, None),
            (OperationError::CheckAndSetRequired, 400, None),
            (OperationError::NumbersExhausted, 400, None),
            (OperationError::Protected, 403, None),
            (OperationError::VersionUsed, 412, None),
            (limited, 429, Some("2")),
            (spent, 429, Some("2")),
            (OperationError::NoMajority, 500, Some("1")),
            (OperationError::OutcomeUnknown, 500, Some("1")),
            (sealed(SealedReason::NoKeyConfigured), 500, Some("30")),
            (sealed(SealedReason::Starting), 500, Some("1")),
            (OperationError::AuditFull, 500, Some("30")),
            (OperationError::Damaged("the path".into()), 500, None),
        ] {
            let response = operation_error_response(&error);
            assert_eq!(response.status().as_u16(), status, "{error}");
            let retry_after = response
                .headers()
                .get(RETRY_AFTER)
                .map(|value| value.to_str().unwrap());
            assert_eq!(retry_after, retry, "{error}");
            // Operators must be able to tell an outage from corruption, which has the same status.
            assert_eq!(response.is_outage(), status == 500 && retry.is_some(), "{error}");
        }
    }

    #[test]
    fn a_concurrent_change_can_be_retried_but_is_no_outage() {
        for error in [
            OperationError::Changing,
            OperationError::PreconditionFailed("why".into()),
        ] {
            let response = operation_error_response(&error);
            assert_eq!(response.status(), 500, "{error}");
            assert_eq!(response.headers()[RETRY_AFTER], "1", "{error}");
            assert!(!response.is_outage(), "{error}");
        }
    }

    #[test]
    fn corruption_is_not_described_to_callers() {
        let response = operation_error_response(&OperationError::Damaged("the path".into()));
        assert!(!String::from_utf8_lossy(response.body()).contains("the path"));
    }
}
