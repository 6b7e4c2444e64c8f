//! The error type of operator actions.

use crate::operations::OperationError;
use conclave_cluster::node::OperateError;
use conclave_seal::{KeyFileError, SealError};

/// Why an operator action failed.
#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    /// It was denied or could not be audited.
    #[error(transparent)]
    Operation(#[from] OperationError),
    /// The cluster rejected it or did not respond.
    #[error(transparent)]
    Cluster(#[from] OperateError),
    /// The keys could not be changed.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// The caller named a key file that cannot be used.
    #[error(transparent)]
    KeyFile(#[from] KeyFileError),
    /// It conflicts with the current state.
    #[error("{0}")]
    Conflict(String),
}
