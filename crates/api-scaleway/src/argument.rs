//! What is wrong with one thing that a request says.

/// An argument that is not what it has to be. The message is for whoever wrote it, and repeats no value.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{argument}: {help}")]
pub(super) struct BadArgument {
    /// As the request names it; what lies within another has both names, with a dot.
    pub(super) argument: &'static str,
    pub(super) reason: Reason,
    /// What to change.
    pub(super) help: String,
}

/// As Scaleway tells them apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reason {
    /// It is missing.
    Required,
    /// It is not written as it has to be.
    Format,
    /// It is beyond a limit, or does not go with another.
    Constraint,
    /// It names something that there is not.
    Unknown,
}

impl Reason {
    /// What answers call it.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Required => "required",
            Self::Format => "format",
            Self::Constraint => "constraint",
            Self::Unknown => "unknown",
        }
    }

    /// That this is wrong with an argument.
    pub(super) fn of(self, argument: &'static str, help: impl Into<String>) -> BadArgument {
        let help = help.into();
        BadArgument {
            argument,
            reason: self,
            help,
        }
    }
}
