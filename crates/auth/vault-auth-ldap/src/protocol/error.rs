//! Why a server could not be used.

use super::{Outcome, ber::MalformedError};
use conclave_connector::ConnectError;
use conclave_outbound::{certificate_problem, tls_error};
use std::io;

/// No message contains a credential, a user's name or a text from the directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LdapError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("TLS failed: {0}")]
    Tls(String),
    #[error("the connection was interrupted: {0}")]
    Interrupted(io::ErrorKind),
    #[error("it did not respond in time")]
    Timeout,
    #[error("its response is not valid LDAP")]
    Malformed,
    #[error("its response is too large")]
    TooLarge,
    #[error("{operation} failed: {outcome}")]
    Failed {
        operation: &'static str,
        outcome: Outcome,
    },
    /// The directory works, but does not fit the configuration.
    #[error("{0}")]
    Mismatch(String),
}

impl LdapError {
    /// The message with the server's own text, for administrators.
    pub(crate) fn detailed(&self) -> String {
        match self {
            Self::Failed { outcome, .. } if !outcome.diagnostic.is_empty() => {
                format!("{self}: {}", outcome.diagnostic)
            }
            _ => self.to_string(),
        }
    }
}

impl From<MalformedError> for LdapError {
    fn from(_: MalformedError) -> Self {
        Self::Malformed
    }
}

impl From<io::Error> for LdapError {
    fn from(error: io::Error) -> Self {
        match tls_error(&error) {
            Some(rustls::Error::InvalidCertificate(error)) => Self::Tls(format!(
                "the server's certificate {}",
                certificate_problem(&error)
            )),
            Some(error) => Self::Tls(error.to_string()),
            None => Self::Interrupted(error.kind()),
        }
    }
}
