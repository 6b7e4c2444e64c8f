//! A response of Vault's API, and the error that a status other than 2xx means.

use super::VaultRequest;
use crate::{CliError, connection::CredentialSource};
use conclave_client::{ClientError, KeyedAnswer};
use reqwest::StatusCode;
use serde::{Deserialize, de::IgnoredAny};

/// A response. It may contain a secret, so it cannot be printed and is wiped when dropped.
pub struct VaultResponse(pub(super) KeyedAnswer);

/// The parts of a body that are not its content.
#[derive(Default, Deserialize)]
struct Notes {
    errors: Option<Vec<String>>,
    warnings: Option<Vec<String>>,
    data: Option<IgnoredAny>,
}

impl VaultResponse {
    /// The body as it was received. Empty for a 204.
    pub fn body(&self) -> &[u8] {
        self.0.body()
    }

    /// Parses the whole body.
    pub fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, CliError> {
        Ok(self.0.read()?)
    }

    /// Parses the body's `data`.
    pub fn data<'a, T: Deserialize<'a>>(&'a self) -> Result<T, CliError> {
        #[derive(Deserialize)]
        struct Envelope<T> {
            data: T,
        }
        self.parse::<Envelope<T>>().map(|envelope| envelope.data)
    }

    pub fn warnings(&self) -> Vec<String> {
        self.notes().warnings.unwrap_or_default()
    }

    pub(super) fn is_success(&self) -> bool {
        self.0.status.is_success()
    }

    /// Whether the route exists and found nothing. Most report that with an empty list of errors, and lookups with a 204.
    pub(super) fn is_nothing(&self) -> bool {
        match self.0.status {
            StatusCode::NO_CONTENT => true,
            StatusCode::NOT_FOUND => self.notes().errors.is_some_and(|errors| errors.is_empty()),
            _ => false,
        }
    }

    pub(super) fn is_denied_by_policy(&self) -> bool {
        matches!(self.0.refusal(), ClientError::Denied(reason) if reason == "permission denied")
    }

    pub(super) fn error(&self, request: &VaultRequest, source: &CredentialSource) -> ClientError {
        let (path, notes) = (&request.path, self.notes());
        match self.0.refusal() {
            ClientError::NotFound(_) if self.is_nothing() => {
                ClientError::NotFound(format!("nothing is at {path}"))
            }
            ClientError::NotFound(_) if notes.data.is_some() => {
                ClientError::NotFound(format!("the version at {path} is deleted or destroyed"))
            }
            ClientError::NotFound(reason) => {
                let reason = notes.warnings.map_or(reason, |warnings| warnings.join("; "));
                ClientError::NotFound(format!("{path}: {reason}"))
            }
            // A database or AWS has failed, or external effects are paused.
            ClientError::Invalid(reason) if self.0.status == StatusCode::FAILED_DEPENDENCY => {
                ClientError::Unavailable(reason)
            }
            // `suggest_login` recognizes this wording.
            ClientError::Denied(reason) if reason == "permission denied: invalid token" => {
                ClientError::Denied("the token is unknown, expired or revoked".to_owned())
            }
            ClientError::Denied(_) if self.is_denied_by_policy() && *source != CredentialSource::None => {
                ClientError::Denied(format!(
                    "{source} may not {} {path}; `conclave token capabilities` shows what a token may do at a path",
                    request.capability
                ))
            }
            error => error,
        }
    }

    fn notes(&self) -> Notes {
        self.0.read().unwrap_or_default()
    }
}
