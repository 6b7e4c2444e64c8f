//! The CLI's error type and its exit codes, which scripts depend on.
//!
//! | code | meaning |
//! |---|---|
//! | 0 | success |
//! | 1 | any other failure |
//! | 2 | usage error |
//! | 3 | not found |
//! | 4 | denied |
//! | 5 | invalid |
//! | 6 | unavailable (for example, a node stays sealed after `seal retry`), the outcome is unknown, or a check failed |

use conclave_client::{ClientError, SettingsError};
use conclave_pki::PkiError;
use conclave_shared_errors::{
    DevError,
    audit::{ArchiveError, MirrorError},
};
use conclave_vault_client::Reason;
use std::process::ExitCode;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Vault's API rejected a request, for a reason other than [`Reason::Other`].
    #[error("{1}")]
    Rejected(Reason, ClientError),
    /// The command line or an environment variable is invalid.
    #[error("{0}")]
    Usage(String),
    /// An input is invalid: a file, a configuration or the answer to a prompt.
    #[error("invalid: {0}")]
    Invalid(String),
    /// A check that the user requested did not pass, although the cluster serves requests.
    #[error("{0}")]
    CheckFailed(String),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl CliError {
    /// Why Vault's API rejected the request.
    pub fn reason(&self) -> Reason {
        match self {
            Self::Rejected(reason, _) => *reason,
            _ => Reason::Other,
        }
    }

    /// The error of a request to any API.
    pub fn client_error(&self) -> Option<&ClientError> {
        match self {
            Self::Client(error) | Self::Rejected(_, error) => Some(error),
            _ => None,
        }
    }

    pub fn is_denied(&self) -> bool {
        matches!(self.client_error(), Some(ClientError::Denied(_)))
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self.client_error(), Some(ClientError::NotFound(_)))
    }

    /// The process's exit code.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.codes().0)
    }

    /// The error code in the error object of `--json`.
    pub fn code(&self) -> &'static str {
        self.codes().1
    }

    fn codes(&self) -> (u8, &'static str) {
        match self {
            Self::Client(error) | Self::Rejected(_, error) => match error {
                ClientError::NotFound(_) => (3, "not_found"),
                ClientError::Denied(_) => (4, "denied"),
                ClientError::Invalid(_) => (5, "invalid"),
                ClientError::Unavailable(_) => (6, "unavailable"),
                ClientError::OutcomeUnknown(_) => (6, "outcome_unknown"),
                ClientError::Other(_) => (1, "failed"),
            },
            Self::Usage(_) => (2, "usage"),
            Self::Invalid(_) => (5, "invalid"),
            Self::CheckFailed(_) => (6, "unavailable"),
            Self::Other(_) => (1, "failed"),
        }
    }
}

impl From<SettingsError> for CliError {
    fn from(error: SettingsError) -> Self {
        Self::Usage(error.0)
    }
}

impl From<ArchiveError<ClientError>> for CliError {
    fn from(error: ArchiveError<ClientError>) -> Self {
        match error {
            ArchiveError::Source(error) => error.into(),
            ArchiveError::File { .. } => Self::Other(error.to_string()),
            error => Self::Invalid(error.to_string()),
        }
    }
}

impl From<MirrorError> for CliError {
    fn from(error: MirrorError) -> Self {
        match error {
            MirrorError::File(error) => error.into(),
            error => Self::Invalid(error.to_string()),
        }
    }
}

impl From<std::io::Error> for CliError {
    fn from(error: std::io::Error) -> Self {
        Self::Other(error.to_string())
    }
}

impl From<DevError> for CliError {
    fn from(error: DevError) -> Self {
        Self::Other(error.to_string())
    }
}

impl From<PkiError> for CliError {
    fn from(error: PkiError) -> Self {
        match error {
            PkiError::Name { .. } | PkiError::WrongAuthority(_) => Self::Invalid(error.to_string()),
            PkiError::Certificate(_) | PkiError::File(_) => Self::Other(error.to_string()),
        }
    }
}

/// Puts `context` before the message, and keeps the exit code.
pub fn with_context(context: &str, mut error: ClientError) -> ClientError {
    error.message_mut().insert_str(0, &format!("{context}: "));
    error
}
