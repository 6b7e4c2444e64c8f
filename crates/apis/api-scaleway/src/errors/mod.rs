//! The Scaleway API's errors. `mapping` maps them to responses, and `bodies` has the bodies that Scaleway's
//! SDKs parse.

mod bodies;
mod mapping;

use super::{
    argument::{ArgumentError, Reason},
    error_subject::ErrorSubject,
};
use axum::response::{IntoResponse, Response};
use conclave_api::{
    ApiResponse,
    admission::CallerAdmissionError,
    routes::{RequestInfo, RouteError, defer_error},
};
use conclave_server::BodyError;
use conclave_service::operations::{ApiKind, OperationError};
use conclave_types::{name::SecretPathError, object::ObjectError};
use hyper::StatusCode;

/// Why a Scaleway API request failed.
#[derive(Clone, Debug)]
pub(super) enum ScalewayError {
    /// An argument is invalid.
    Argument(ArgumentError),
    /// The caller could not be authenticated or admitted.
    NotLetIn(AdmissionError),
    /// The request names a project other than the key's.
    OtherProject,
    /// A secret with this name already exists.
    Taken {
        /// The existing secret's ID. Empty if the caller may not see it.
        id: String,
        help: String,
    },
    /// The version expired at this state time.
    Expired { since_ms: u64 },
    /// The current state does not allow the operation. `help` says what to do instead.
    Precondition {
        precondition: &'static str,
        help: String,
    },
    /// The path matches no route.
    NoSuchPath,
    /// The route supports only these HTTP methods.
    NoSuchMethod { allowed_methods: String },
    /// The service layer rejected the operation.
    Operation(OperationError),
}

impl IntoResponse for ScalewayError {
    fn into_response(self) -> Response {
        defer_error(self)
    }
}

impl RouteError for ScalewayError {
    const API: ApiKind = ApiKind::Scaleway;

    fn at_entrance(status: StatusCode, message: &str) -> ApiResponse {
        mapping::rejection_response(status, message)
    }

    fn no_such_path() -> Self {
        Self::NoSuchPath
    }

    fn no_such_method(allowed_methods: &str) -> Self {
        let allowed_methods = allowed_methods.to_owned();
        Self::NoSuchMethod { allowed_methods }
    }

    fn answer(&self, request_info: &RequestInfo) -> ApiResponse {
        mapping::error_response(self, &ErrorSubject(request_info))
    }
}

/// Why a request was rejected before its handler ran.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum AdmissionError {
    /// Authentication failed.
    #[error(transparent)]
    Denied(#[from] AuthenticationError),
    /// The request's path names a region that is not configured.
    #[error("unknown region")]
    UnknownRegion,
    /// The caller or the node is over a limit.
    #[error(transparent)]
    NotAdmitted(#[from] CallerAdmissionError),
    /// This node cannot authenticate callers now, because it is sealed or has no quorum.
    #[error(transparent)]
    Operation(#[from] OperationError),
}

/// Why authentication failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum AuthenticationError {
    #[error("no secret key was presented: the header X-Auth-Token is missing or empty")]
    Missing,
    #[error("the secret key is malformed: it must be a UUID")]
    Malformed,
    #[error("JSON web tokens are not supported: use the secret key of an API key")]
    WebToken,
    #[error("the secret key is unknown, or its API key was deleted")]
    Unknown,
    #[error("the API key has expired")]
    Expired,
}

impl From<ArgumentError> for ScalewayError {
    fn from(argument: ArgumentError) -> Self {
        Self::Argument(argument)
    }
}

impl From<AdmissionError> for ScalewayError {
    fn from(error: AdmissionError) -> Self {
        Self::NotLetIn(error)
    }
}

impl From<OperationError> for ScalewayError {
    fn from(error: OperationError) -> Self {
        Self::Operation(error)
    }
}

impl From<SecretPathError> for ScalewayError {
    fn from(unsayable: SecretPathError) -> Self {
        let (argument, help) = match unsayable {
            SecretPathError::Path(help) => ("path", help),
            SecretPathError::Name(help) => ("name", help),
        };
        Self::Argument(Reason::Format.error(argument, help))
    }
}

impl From<BodyError> for ScalewayError {
    fn from(error: BodyError) -> Self {
        let reason = match error {
            BodyError::TooLarge { .. } => Reason::Constraint,
            BodyError::TooSlow { .. } | BodyError::Broken => Reason::Format,
        };
        Self::Argument(reason.error(BODY, error.to_string()))
    }
}

impl From<ObjectError> for ScalewayError {
    fn from(error: ObjectError) -> Self {
        let help = format!("the body must be a JSON object: {error}");
        Self::Argument(Reason::Format.error(BODY, help))
    }
}

/// The argument name for errors about the whole body.
pub(super) const BODY: &str = "body";
