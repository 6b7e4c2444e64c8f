//! Why a report failed.

use conclave_service::operations::OperationError;
use std::io;

/// Why a report failed.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// The request is invalid, the caller lost its permission, or the node cannot serve it.
    #[error(transparent)]
    Operation(#[from] OperationError),
    /// The client disconnected or stopped reading.
    #[error("the client stopped reading the report")]
    Abandoned,
}

impl ReportError {
    /// An invalid request. The message says what to change.
    pub fn invalid(message: impl Into<String>) -> Self {
        OperationError::Invalid(message.into()).into()
    }
}

impl From<io::Error> for ReportError {
    fn from(error: io::Error) -> Self {
        OperationError::from(error).into()
    }
}
