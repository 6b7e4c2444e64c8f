//! A rule as it is written in a grants file or a capability, and the reasons to reject one.

use super::Action;
use serde::{Deserialize, Serialize};

/// A rule as it is written.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WrittenGrant {
    /// Names of actions.
    #[serde(default)]
    pub action: Vec<String>,
    /// Patterns of names.
    #[serde(default)]
    pub secret: Vec<String>,
    /// A namespace; default: the root.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// A store; default: `secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The path of a mount in the namespace, instead of `store`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mount: Option<String>,
}

/// Why a rule was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum GrantError {
    /// Not the form of a rule.
    #[error("malformed grant: {0}")]
    Malformed(String),
    /// An action that is not known. It is not repeated: it may be a secret's name in the wrong place.
    #[error("unknown action; known are {}", Action::ALL.map(Action::as_str).join(", "))]
    UnknownAction,
    /// `audit` or `operate` beside a pattern that would seem to limit it.
    #[error("audit and operate are about the whole cluster: grant them in a rule without `secret`")]
    LimitedClusterAction,
    /// Too many rules, actions or patterns.
    #[error("a caller has at most {limit} rules, each with at most {limit} actions and patterns", limit = LIMIT)]
    TooMany,
}

/// The most rules of a caller, and actions or patterns of a rule.
pub(super) const LIMIT: usize = 1000;
