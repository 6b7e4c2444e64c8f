//! The error responses of RFC 6749, RFC 6750 and OpenID Connect, with the codes that Vault adds.

use conclave_api::{ApiResponse, AppState};
use conclave_service::operations::OperationError;
use conclave_vault::{errors::VaultError, key_errors};
use http::{HeaderValue, StatusCode, header::WWW_AUTHENTICATE};
use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ErrorCode {
    AccessDenied,
    InvalidClient,
    InvalidClientId,
    InvalidGrant,
    InvalidRedirectUri,
    InvalidRequest,
    InvalidToken,
    MaxAgeViolation,
    RequestNotSupported,
    RequestUriNotSupported,
    UnauthorizedClient,
    UnsupportedGrantType,
    UnsupportedResponseType,
}

/// Why an endpoint has no result.
#[derive(Debug)]
pub(crate) enum EndpointError {
    /// The request is rejected. The description is shown to users, so it never quotes the request.
    Rejected(ErrorCode, String),
    /// The cluster could not serve it.
    Failed(VaultError),
}

impl ErrorCode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::AccessDenied => "access_denied",
            Self::InvalidClient => "invalid_client",
            Self::InvalidClientId => "invalid_client_id",
            Self::InvalidGrant => "invalid_grant",
            Self::InvalidRedirectUri => "invalid_redirect_uri",
            Self::InvalidRequest => "invalid_request",
            Self::InvalidToken => "invalid_token",
            Self::MaxAgeViolation => "max_age_violation",
            Self::RequestNotSupported => "request_not_supported",
            Self::RequestUriNotSupported => "request_uri_not_supported",
            Self::UnauthorizedClient => "unauthorized_client",
            Self::UnsupportedGrantType => "unsupported_grant_type",
            Self::UnsupportedResponseType => "unsupported_response_type",
        }
    }

    pub(crate) fn because(self, description: impl Into<String>) -> EndpointError {
        EndpointError::Rejected(self, description.into())
    }

    pub(crate) fn body(self, description: &str) -> Value {
        json!({"error": self.name(), "error_description": description})
    }
}

impl EndpointError {
    /// The response of the token or userinfo endpoint.
    pub(crate) fn to_response(&self) -> ApiResponse {
        let (code, description) = match self {
            Self::Rejected(code, description) => (code, description),
            Self::Failed(error) => return from_vault_error(error),
        };
        let response = |status| ApiResponse::json(status, &code.body(description));
        let challenge = |challenge| {
            response(StatusCode::UNAUTHORIZED)
                .with_header(WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
        };
        match code {
            ErrorCode::InvalidClient => challenge("Basic realm=\"conclave\""),
            ErrorCode::InvalidToken => challenge("Bearer error=\"invalid_token\""),
            ErrorCode::AccessDenied => response(StatusCode::FORBIDDEN),
            _ => response(StatusCode::BAD_REQUEST),
        }
    }
}

impl From<VaultError> for EndpointError {
    fn from(error: VaultError) -> Self {
        Self::Failed(error)
    }
}

impl From<OperationError> for EndpointError {
    fn from(error: OperationError) -> Self {
        Self::Failed(error.into())
    }
}

/// Renders an error of Vault's API in OAuth's format, with the same status and `Retry-After`.
pub(crate) fn from_vault_error(error: &VaultError) -> ApiResponse {
    let response = error.to_api_response();
    let code = match response.status() {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => "temporarily_unavailable",
        status if status.is_server_error() => "server_error",
        _ => ErrorCode::InvalidRequest.name(),
    };
    let body = json!({"error": code, "error_description": error.message()});
    response.with_body("application/json", body.to_string().into_bytes())
}

/// Like [`key_errors::retry_on_change`], for an endpoint.
pub(crate) async fn retry_on_change<T, F>(app: &AppState, attempt: impl Fn() -> F) -> Result<T, EndpointError>
where
    F: Future<Output = Result<T, EndpointError>>,
{
    let separate_failure = || async {
        match attempt().await {
            Err(EndpointError::Failed(error)) => Err(error),
            result => Ok(result),
        }
    };
    key_errors::retry_on_change(app, separate_failure).await?
}
