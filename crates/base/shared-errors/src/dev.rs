//! The error of `conclave-dev`.

use conclave_pki::PkiError;
use std::path::Path;

/// A development cluster could not be created or started. The message names the file, port or node.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct DevError(pub String);

impl DevError {
    /// An error about a file.
    pub fn at(path: &Path, error: impl std::fmt::Display) -> Self {
        Self(format!("{}: {error}", path.display()))
    }
}

impl From<PkiError> for DevError {
    fn from(error: PkiError) -> Self {
        Self(error.to_string())
    }
}
