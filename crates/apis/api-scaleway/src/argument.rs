//! The error for one invalid argument of a request.

/// An invalid argument. The message never quotes its value.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{argument}: {help}")]
pub(super) struct ArgumentError {
    /// The argument's name in the request. Nested names are joined with a dot.
    pub(super) argument: &'static str,
    pub(super) reason: Reason,
    /// How to fix the request.
    pub(super) help: String,
}

/// Scaleway's reasons for an invalid argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reason {
    /// The argument is missing.
    Required,
    /// The argument is malformed.
    Format,
    /// The argument exceeds a limit or conflicts with another.
    Constraint,
    /// The argument names something that does not exist.
    Unknown,
}

impl Reason {
    /// The `reason` in error responses.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Required => "required",
            Self::Format => "format",
            Self::Constraint => "constraint",
            Self::Unknown => "unknown",
        }
    }

    /// Builds the error for `argument`.
    pub(super) fn error(self, argument: &'static str, help: impl Into<String>) -> ArgumentError {
        let help = help.into();
        ArgumentError {
            argument,
            reason: self,
            help,
        }
    }
}
