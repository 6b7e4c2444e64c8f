//! The authorization decision that is stored in a request's audit entry.

use conclave_proto::audit_entry::{AccessDecision, DECIDED_BY_GRANTS, DECIDED_BY_SCOPE};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A decision about one request. It is serialized as canonical JSON (RFC 8785), so the fields must stay in
/// alphabetical order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Decision {
    /// `grants`, `scope`, or the host of the policy decision point.
    pub decided_by: String,
    /// The decision point's ID for this decision, or else the request ID.
    pub decision_id: String,
    /// The outcome.
    pub effect: Effect,
    /// The obligations attached to the decision.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub obligations: Vec<String>,
    /// The requested operation.
    pub purpose: String,
    /// The resource, as the request's API names it.
    pub resource_ref: String,
    /// The caller, as its identity provider names it.
    pub subject: String,
}

impl Decision {
    /// `decided_by` for a decision by the caller's grants.
    pub const GRANTS: &str = DECIDED_BY_GRANTS;
    /// `decided_by` for a decision by the token's scope.
    pub const SCOPE: &str = DECIDED_BY_SCOPE;

    /// Whether an external policy decision point decided, which has its own ID for each decision.
    pub fn is_external(&self) -> bool {
        ![Self::GRANTS, Self::SCOPE].contains(&&*self.decided_by)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_external`")]
    pub fn is_of_others(&self) -> bool {
        self.is_external()
    }
}

/// The outcome of a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    /// The request is allowed.
    Permit,
    /// The request is denied.
    Deny,
    /// No decision was obtained, so the request is not executed.
    Indeterminate,
}

impl Effect {
    /// All effects.
    pub const ALL: [Self; 3] = [Self::Permit, Self::Deny, Self::Indeterminate];

    /// The effect's name in audit entries.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Permit => "permit",
            Self::Deny => "deny",
            Self::Indeterminate => "indeterminate",
        }
    }

    /// The effect with this name.
    pub fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|effect| effect.as_str() == word)
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<&Decision> for AccessDecision {
    fn from(decision: &Decision) -> Self {
        Self {
            subject: Some(decision.subject.clone()),
            purpose: Some(decision.purpose.clone()),
            effect: Some(decision.effect.to_string()),
            resource_ref: Some(decision.resource_ref.clone()),
            decision_id: Some(decision.decision_id.clone()),
            decided_by: Some(decision.decided_by.clone()),
            obligations: decision.obligations.clone(),
        }
    }
}
