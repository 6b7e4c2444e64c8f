//! The error of a request, classified by what the caller can do about it.

/// Why a request failed. Each variant holds the server's message if there was one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The secret, version, member or other object does not exist.
    #[error("not found: {0}")]
    NotFound(String),
    /// The caller is not authenticated or lacks the permission, or every node rejected the client
    /// certificate.
    #[error("denied: {0}")]
    Denied(String),
    /// The request is malformed, too large or conflicts with the current state. Sending it again unchanged
    /// will not help.
    #[error("invalid: {0}")]
    Invalid(String),
    /// No node served the request within the timeout. Nothing was changed, so it is safe to try again.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The request was sent and may or may not have been executed. Check the state before repeating a method
    /// that is not idempotent.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// An internal server error, or a response that cannot be parsed.
    #[error("{0}")]
    Other(String),
}

impl ClientError {
    /// Turns [`Self::OutcomeUnknown`] into [`Self::Unavailable`], for a request that changes nothing.
    pub fn of_reading(self) -> Self {
        match self {
            Self::OutcomeUnknown(reason) => Self::Unavailable(reason),
            other => other,
        }
    }

    /// Appends a clause to the message. Internal.
    #[doc(hidden)]
    pub fn append(&mut self, clause: &str) {
        self.message_mut().extend(["; ", clause]);
    }

    /// The message, without the variant's prefix. Internal.
    #[doc(hidden)]
    pub fn message_mut(&mut self) -> &mut String {
        let (Self::NotFound(message)
        | Self::Denied(message)
        | Self::Invalid(message)
        | Self::Unavailable(message)
        | Self::OutcomeUnknown(message)
        | Self::Other(message)) = self;
        message
    }
}
