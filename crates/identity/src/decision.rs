//! Who decided about a call beside its caller's grants: what records say of that.

use conclave_proto::audit_entry::ToldAccess;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A decision about one call. Written as canonical JSON (RFC 8785): its fields stand here in the order of their names.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Decision {
    /// `grants`, `scope`, or the policy decision point that was asked.
    pub decided_by: String,
    /// By which whoever decided finds it again.
    pub decision_id: String,
    /// What was decided.
    pub effect: Effect,
    /// What it is bound to, where it is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub obligations: Vec<String>,
    /// What the call was for.
    pub purpose: String,
    /// What it was about, as its dialect names that.
    pub resource_ref: String,
    /// Who asked, as whoever identified them says it.
    pub subject: String,
}

impl Decision {
    /// Decided by the caller's grants.
    pub const GRANTS: &str = "grants";
    /// Decided by what the caller's token is for.
    pub const SCOPE: &str = "scope";

    /// Whether somebody else was asked, who knows each of his decisions by its id.
    pub fn is_of_others(&self) -> bool {
        ![Self::GRANTS, Self::SCOPE].contains(&&*self.decided_by)
    }
}

/// What became of a question.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    /// It may be done.
    Permit,
    /// It may not.
    Deny,
    /// Nobody could tell: then it is not done.
    Indeterminate,
}

impl Effect {
    /// Each of them.
    pub const ALL: [Self; 3] = [Self::Permit, Self::Deny, Self::Indeterminate];

    /// As records have it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Permit => "permit",
            Self::Deny => "deny",
            Self::Indeterminate => "indeterminate",
        }
    }

    /// The one that a word names.
    pub fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|effect| effect.as_str() == word)
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<&Decision> for ToldAccess {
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
