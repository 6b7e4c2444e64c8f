//! Why something was not done.

use crate::operations::OperationError;
use conclave_cluster::node::OperateError;
use conclave_seal::{KeyFileError, SealError};

/// The reasons, by whose they are.
#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    /// The caller may not do it, or it could not be recorded.
    #[error(transparent)]
    Operation(#[from] OperationError),
    /// The cluster refused it, or did not answer.
    #[error(transparent)]
    Cluster(#[from] OperateError),
    /// The keys could not be changed.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// The caller named a key file that cannot be used.
    #[error(transparent)]
    KeyFile(#[from] KeyFileError),
    /// As things stand, it must not be.
    #[error("{0}")]
    Conflict(String),
}
