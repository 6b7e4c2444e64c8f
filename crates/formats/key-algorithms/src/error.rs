//! The crate's error. No message contains key material or the caller's data.

/// Why an operation on a key failed. The messages are for the caller, in Vault's words where clients may match them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The caller's input or options are wrong, or do not fit the key.
    #[error("{0}")]
    Invalid(String),
    /// The key, the context or the associated data differ from the encryption's, or the ciphertext was changed.
    #[error("cipher: message authentication failed")]
    DecryptionFailed,
    /// The [`SlowPool`](crate::SlowPool)'s queue is full. Nothing was done.
    #[error("too many slow key operations are waiting on this node; try again shortly")]
    Busy,
    /// The fault is not the caller's.
    #[error("{0}")]
    Internal(&'static str),
}

impl KeyError {
    pub(crate) const CORRUPT: Self = Self::Internal("the stored key is corrupt");

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(message.into())
    }

    /// Whether the request is at fault, so that repeating it cannot help.
    pub fn is_callers_fault(&self) -> bool {
        matches!(self, Self::Invalid(_) | Self::DecryptionFailed)
    }
}

pub(crate) type Result<T> = std::result::Result<T, KeyError>;
