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
use std::process::ExitCode;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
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
    /// The process's exit code.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::Client(ClientError::NotFound(_)) => 3,
            Self::Client(ClientError::Denied(_)) => 4,
            Self::Client(ClientError::Invalid(_)) | Self::Invalid(_) => 5,
            Self::Client(ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_))
            | Self::CheckFailed(_) => 6,
            Self::Client(ClientError::Other(_)) | Self::Other(_) => 1,
            Self::Usage(_) => 2,
        })
    }

    /// The error code in the error object of `--json`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Client(ClientError::NotFound(_)) => "not_found",
            Self::Client(ClientError::Denied(_)) => "denied",
            Self::Client(ClientError::Invalid(_)) | Self::Invalid(_) => "invalid",
            Self::Client(ClientError::Unavailable(_)) | Self::CheckFailed(_) => "unavailable",
            Self::Client(ClientError::OutcomeUnknown(_)) => "outcome_unknown",
            Self::Client(ClientError::Other(_)) | Self::Other(_) => "failed",
            Self::Usage(_) => "usage",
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
