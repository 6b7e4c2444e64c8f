//! The native API's errors, and their mapping to error codes and HTTP statuses.

use super::denial::Denial;
use axum::response::{IntoResponse, Response};
use conclave_api::{
    ApiResponse, admission::CallerAdmissionError, retry, session_auth::SESSION_ENDED, token_auth::TokenError,
};
use conclave_cluster::{model::Action, node::OperateError};
use conclave_proto::messages::{ErrorBody, ErrorCode, ErrorDetail};
use conclave_seal::{KeyFileError, SealError, SealedReason};
use conclave_server::BodyError;
use conclave_service::{
    operations::{ErrorClass, OperationError},
    operator::OperatorError,
};
use hyper::StatusCode;
use std::time::Duration;

const LOG_TARGET: &str = "conclave::api::conclave::errors";

/// An error response of the native API.
#[derive(Debug)]
pub(super) struct NativeError {
    pub(super) code: ErrorCode,
    message: String,
    retry_after: Option<Duration>,
    /// Set if the caller lacks a permission.
    denial: Option<Denial>,
    /// Whether the status is 401 instead of the code's. Released clients cannot parse a new code.
    pub(super) is_session_ended: bool,
}

impl NativeError {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let retry_after = match code {
            ErrorCode::OutcomeUnknown | ErrorCode::Unavailable | ErrorCode::Sealed => {
                Some(retry::TRANSIENT_OUTAGE)
            }
            _ => None,
        };
        Self {
            code,
            message: message.into(),
            retry_after,
            denial: None,
            is_session_ended: false,
        }
    }

    /// The error for a request that needs a valid session and has none.
    pub(super) fn session_ended() -> Self {
        Self {
            is_session_ended: true,
            ..Self::new(ErrorCode::Denied, SESSION_ENDED)
        }
    }

    /// Names the secret in a denial. Other errors are unchanged.
    pub(super) fn on_secret(mut self, name: &str) -> Self {
        if let Some(denial) = &mut self.denial {
            denial.secret = Some(name.to_owned());
        }
        self
    }

    /// Names another action than the route's in a denial. Other errors are unchanged.
    pub(super) fn for_action(mut self, action: Action) -> Self {
        if let Some(denial) = &mut self.denial {
            denial.action = Some(action);
        }
        self
    }

    /// Rewords a not-found error for something other than a secret, such as a key.
    pub(super) fn reword_not_found(self, resource: &str) -> Self {
        match self.code {
            ErrorCode::NotFound => Self::new(self.code, format!("no such {resource}")),
            _ => self,
        }
    }

    /// Sets `Retry-After`, but only if the error is retryable.
    fn with_retry_after(self, after: Duration) -> Self {
        Self {
            retry_after: self.retry_after.map(|_| after),
            ..self
        }
    }

    /// The code and message, for an error in the middle of a streamed response.
    pub(super) fn into_detail(self) -> ErrorDetail {
        ErrorDetail {
            code: self.code,
            message: self.message,
        }
    }

    pub(super) fn into_api_response(self) -> ApiResponse {
        let status = if self.is_session_ended {
            StatusCode::UNAUTHORIZED
        } else {
            StatusCode::from_u16(self.code.http_status()).expect("every error code has a valid HTTP status")
        };
        let detail = ErrorDetail {
            code: self.code,
            message: self.message,
        };
        let response = ApiResponse::json(status, &ErrorBody { error: detail });
        match self.retry_after {
            Some(after) => response.retry_after(after),
            None => response,
        }
    }
}

impl IntoResponse for NativeError {
    fn into_response(mut self) -> Response {
        let denial = self.denial.take();
        let mut response = self.into_api_response().into_response();
        if let Some(denial) = denial {
            response.extensions_mut().insert(denial);
        }
        response
    }
}

/// The response for a request that was rejected before it reached a handler.
pub(super) fn rejection_response(status: StatusCode, message: &str) -> ApiResponse {
    let code = match status {
        StatusCode::MISDIRECTED_REQUEST => ErrorCode::UnknownHost,
        StatusCode::FORBIDDEN => ErrorCode::Denied,
        StatusCode::SERVICE_UNAVAILABLE => ErrorCode::Unavailable,
        StatusCode::INTERNAL_SERVER_ERROR => ErrorCode::Internal,
        _ => ErrorCode::InvalidRequest,
    };
    NativeError::new(code, message).into_api_response()
}

impl From<OperationError> for NativeError {
    fn from(error: OperationError) -> Self {
        let code = match (&error, error.class()) {
            (OperationError::Protected, _) => ErrorCode::Denied,
            (OperationError::TooLarge { .. } | OperationError::MetadataTooLarge { .. }, _) => {
                ErrorCode::TooLarge
            }
            (OperationError::NeedsUpgrade, _) => {
                let message = format!("{error}; `conclave status` shows which nodes must be upgraded");
                return Self::new(ErrorCode::Unavailable, message);
            }
            (OperationError::Sealed { .. }, _) => ErrorCode::Sealed,
            (OperationError::OutcomeUnknown, _) => ErrorCode::OutcomeUnknown,
            (_, ErrorClass::NotFound) => ErrorCode::NotFound,
            (_, ErrorClass::Denied) => {
                return Self {
                    denial: Some(Denial::default()),
                    ..Self::new(ErrorCode::Denied, error.to_string())
                };
            }
            (_, ErrorClass::Invalid) => ErrorCode::InvalidRequest,
            (_, ErrorClass::Conflict) => ErrorCode::Conflict,
            (_, ErrorClass::Transient | ErrorClass::Outage) => ErrorCode::Unavailable,
            (_, ErrorClass::RateLimited { retry_after }) => {
                let failure = Self::new(ErrorCode::RateLimited, error.to_string());
                return Self {
                    retry_after: Some(retry_after),
                    ..failure
                };
            }
            (_, ErrorClass::Internal { reason }) => {
                tracing::error!(target: LOG_TARGET, reason, "an operation failed on corrupt data");
                return Self::new(ErrorCode::Internal, "internal error; see the node's log");
            }
        };
        Self::new(code, error.to_string()).with_retry_after(retry::for_outage(&error))
    }
}

impl From<OperatorError> for NativeError {
    fn from(error: OperatorError) -> Self {
        match error {
            OperatorError::Operation(error) => error.into(),
            OperatorError::Cluster(error) => error.into(),
            OperatorError::Seal(error) => error.into(),
            OperatorError::KeyFile(error) => error.into(),
            OperatorError::Conflict(reason) => Self::new(ErrorCode::Conflict, reason),
        }
    }
}

impl From<OperateError> for NativeError {
    fn from(error: OperateError) -> Self {
        let code = match &error {
            OperateError::NoLeader => ErrorCode::Unavailable,
            OperateError::Refused(_) => ErrorCode::Conflict,
            OperateError::Unfinished(_) => ErrorCode::OutcomeUnknown,
        };
        Self::new(code, error.to_string())
    }
}

impl From<SealedReason> for NativeError {
    fn from(reason: SealedReason) -> Self {
        let message = format!("the node is sealed: {reason}");
        Self::new(ErrorCode::Sealed, message).with_retry_after(retry::for_sealed_node(&reason))
    }
}

/// The caller named the key file, so its errors are invalid requests.
impl From<KeyFileError> for NativeError {
    fn from(error: KeyFileError) -> Self {
        Self::new(ErrorCode::InvalidRequest, error.to_string())
    }
}

impl From<SealError> for NativeError {
    fn from(error: SealError) -> Self {
        match error {
            SealError::Sealed(reason) => reason.into(),
            SealError::Contended
            | SealError::NeedsNewShares
            | SealError::KeyReplaced
            | SealError::Slot(_) => Self::new(ErrorCode::Conflict, error.to_string()),
            SealError::Propose(error) => OperationError::from(error).into(),
            SealError::Damaged(reason) => OperationError::Damaged(reason).into(),
        }
    }
}

impl From<CallerAdmissionError> for NativeError {
    fn from(error: CallerAdmissionError) -> Self {
        match error {
            CallerAdmissionError::Unidentified
            | CallerAdmissionError::BehindProxy
            | CallerAdmissionError::UnknownDevice
            | CallerAdmissionError::UnknownKey
            | CallerAdmissionError::KeyWithoutSecrets => Self::new(ErrorCode::Denied, error.to_string()),
            CallerAdmissionError::Limited(error) => error.into(),
            CallerAdmissionError::Busy => Self::new(ErrorCode::Unavailable, error.to_string()),
        }
    }
}

impl From<TokenError> for NativeError {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Rejected(reason) => Self::new(ErrorCode::Denied, reason),
            TokenError::SessionEnded => Self::session_ended(),
            TokenError::NotAdmitted(error) => error.into(),
        }
    }
}

impl From<BodyError> for NativeError {
    fn from(error: BodyError) -> Self {
        let code = match error {
            BodyError::TooLarge { .. } => ErrorCode::TooLarge,
            BodyError::TooSlow { .. } => ErrorCode::TooSlow,
            BodyError::Broken => ErrorCode::InvalidRequest,
        };
        Self::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_errors_keep_their_codes() {
        let (size_bytes, limit_bytes) = (2, 1);
        for (error, code) in [
            (OperationError::NotAvailable, ErrorCode::NotFound),
            (OperationError::Denied, ErrorCode::Denied),
            (OperationError::Protected, ErrorCode::Denied),
            (
                OperationError::Invalid("why".to_owned()),
                ErrorCode::InvalidRequest,
            ),
            (
                OperationError::TooLarge {
                    size_bytes,
                    limit_bytes,
                },
                ErrorCode::TooLarge,
            ),
            (
                OperationError::MetadataTooLarge {
                    size_bytes,
                    limit_bytes,
                },
                ErrorCode::TooLarge,
            ),
            (OperationError::Deleted, ErrorCode::Conflict),
            (OperationError::Changing, ErrorCode::Unavailable),
            (SealedReason::Starting.into(), ErrorCode::Sealed),
            (OperationError::OutcomeUnknown, ErrorCode::OutcomeUnknown),
        ] {
            assert_eq!(NativeError::from(error.clone()).code, code, "{error:?}");
        }
    }

    #[test]
    fn failures_are_json_with_code_status_and_retry() {
        let response = NativeError::from(OperationError::NoMajority).into_api_response();
        assert_eq!(response.status(), 503);
        assert_eq!(response.headers()[hyper::header::RETRY_AFTER], "1");
        let body: ErrorBody = serde_json::from_slice(response.body()).unwrap();
        assert_eq!(body.error.code, ErrorCode::Unavailable);

        let retry_after = Duration::from_secs(7);
        for limited in [
            OperationError::RateLimited { retry_after },
            OperationError::TooManyRecords { retry_after },
        ] {
            let reason = limited.to_string();
            let response = NativeError::from(limited).into_api_response();
            assert_eq!(response.status(), 429);
            assert_eq!(response.headers()[hyper::header::RETRY_AFTER], "7");
            let body: ErrorBody = serde_json::from_slice(response.body()).unwrap();
            assert_eq!(body.error.message, reason);
        }
        let retried = |reason: SealedReason| NativeError::from(reason).retry_after;
        assert_eq!(retried(SealedReason::Starting), Some(Duration::from_secs(1)));
        assert_eq!(
            retried(SealedReason::NoKeyConfigured),
            Some(Duration::from_secs(30))
        );
        let damaged = NativeError::from(OperationError::Damaged("the path".into())).into_api_response();
        assert_eq!(damaged.status(), 500);
        assert!(!String::from_utf8_lossy(damaged.body()).contains("the path"));
    }
}
