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

/// Why a rule is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum GrantError {
    /// The rule has the wrong form.
    #[error("malformed grant: {0}")]
    Malformed(String),
    /// An action is unknown. It is not quoted, because it may be a misplaced secret name.
    #[error("unknown action; the actions are {}", Action::ALL.map(Action::as_str).join(", "))]
    UnknownAction,
    /// The rule has `audit` or `operate` and a pattern that would seem to limit it.
    #[error("audit and operate apply to the whole cluster: grant them in a rule without `secret`")]
    LimitedClusterAction,
    /// Too many rules, actions or patterns.
    #[error("a principal may have at most {limit} rules, each with at most {limit} actions and patterns", limit = ITEMS_MAX)]
    TooMany,
}

/// The maximum number of rules per caller, and of actions or patterns per rule.
pub(super) const ITEMS_MAX: usize = 1000;
