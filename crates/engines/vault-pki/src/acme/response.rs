//! ACME's responses, and the conversion of all errors to its problem documents.

use conclave_acme::{Problem, ProblemType, metric_definitions::count_problem};
use conclave_api::ApiResponse;
use conclave_service::operations::OperationError;
use conclave_vault::errors::VaultError;
use hyper::{
    StatusCode,
    header::{HeaderName, HeaderValue, LINK, LOCATION},
};
use serde_json::Value;

const PROBLEM_TYPE: &str = "application/problem+json";

pub(super) enum AcmeError {
    Problem(Problem),
    /// The key is taken by the account at this URL.
    KeyInUse(String),
    Vault(VaultError),
}

impl AcmeError {
    /// Whether a concurrent change kept a command from applying.
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Self::Vault(VaultError::Operation(OperationError::Changing)))
    }

    pub(super) fn to_problem(&self) -> Problem {
        match self {
            Self::Problem(problem) => problem.clone(),
            Self::KeyInUse(_) => Problem::malformed("another account has this key").with_status(409),
            Self::Vault(error) => problem_of(error),
        }
    }

    pub(super) fn into_response(self) -> ApiResponse {
        let problem = self.to_problem();
        let response =
            ApiResponse::empty(StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_REQUEST));
        let response = match (self, problem.retry_after) {
            // Vault's response knows when to retry, and whether this is an outage.
            (Self::Vault(error), _) => error.to_api_response(),
            (Self::KeyInUse(url), _) => with_text_header(response, LOCATION, &url),
            (Self::Problem(_), Some(wait)) => response.retry_after(wait),
            (Self::Problem(_), None) => response,
        };
        with_problem(response, &problem)
    }
}

impl From<Problem> for AcmeError {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl From<VaultError> for AcmeError {
    fn from(error: VaultError) -> Self {
        Self::Vault(error)
    }
}

impl From<OperationError> for AcmeError {
    fn from(error: OperationError) -> Self {
        Self::Vault(error.into())
    }
}

/// The response for an error that occurs before the handler.
pub(super) fn early_error(error: &VaultError) -> ApiResponse {
    with_problem(error.to_api_response(), &problem_of(error))
}

fn problem_of(error: &VaultError) -> Problem {
    let status = error.to_api_response().status();
    let kind = match status {
        StatusCode::TOO_MANY_REQUESTS => ProblemType::RateLimited,
        StatusCode::FORBIDDEN => ProblemType::Unauthorized,
        _ if status.is_client_error() => ProblemType::Malformed,
        _ => ProblemType::ServerInternal,
    };
    kind.with(error.message()).with_status(status.as_u16())
}

fn with_problem(response: ApiResponse, problem: &Problem) -> ApiResponse {
    count_problem(problem.kind);
    response.with_body(PROBLEM_TYPE, problem.to_json().to_string().into_bytes())
}

/// An account or an order, with its URL.
pub(super) fn located(status: StatusCode, document: &Value, url: &str) -> ApiResponse {
    with_text_header(ApiResponse::json(status, document), LOCATION, url)
}

pub(super) fn with_link(response: ApiResponse, url: &str, relation: &str) -> ApiResponse {
    with_text_header(response, LINK, &format!("<{url}>;rel=\"{relation}\""))
}

/// A text with control characters, which no valid URL has, is left out.
pub(super) fn with_text_header(response: ApiResponse, name: HeaderName, text: &str) -> ApiResponse {
    match HeaderValue::from_str(text) {
        Ok(value) => response.with_added_header(name, value),
        Err(_) => response,
    }
}
