//! Retention settings: what happens when the audit log reaches its size limit, and when a version expires. Also the
//! tolerance for the cluster's time.
//!
//! They have a crate of their own because both the client and the state machine need them, and neither may depend on the other.
//!
//! May depend on no other Conclave crate, and no cipher.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// A larger difference between the cluster's time and its hosts' is reported. Certificates are backdated by this much.
pub const TIME_ERROR_MAX_MS: u64 = 30_000;

/// What happens when the audit log reaches its size limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum AuditLimitAction {
    /// The oldest entries are pruned, and the gap is logged.
    #[default]
    PruneOldest,
    /// Secret reads are rejected until the limit is raised.
    RefuseDisclosures,
    /// Only archived entries are pruned, oldest first. If that frees too little, secret reads are rejected.
    PruneArchived,
}

const ALL: [AuditLimitAction; 3] = [
    AuditLimitAction::PruneOldest,
    AuditLimitAction::RefuseDisclosures,
    AuditLimitAction::PruneArchived,
];

impl fmt::Display for AuditLimitAction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::PruneOldest => "prune-oldest",
            Self::RefuseDisclosures => "refuse-disclosures",
            Self::PruneArchived => "prune-archived",
        })
    }
}

impl FromStr for AuditLimitAction {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        ALL.into_iter()
            .find(|candidate| candidate.to_string() == text)
            .ok_or_else(|| "expected prune-oldest, refuse-disclosures or prune-archived".to_owned())
    }
}

/// What happens to a version when it expires or its reads are used up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExpiryAction {
    /// It is disabled.
    #[default]
    Disable,
    /// It can be undeleted without limit.
    Delete,
    /// It can be restored for seven days.
    DeleteForAWeek,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_and_serde_names_agree() {
        for at_limit in ALL {
            let word = at_limit.to_string();
            assert_eq!(serde_json::to_value(at_limit).unwrap(), word);
            assert_eq!(word.parse(), Ok(at_limit));
        }
        assert!("prune".parse::<AuditLimitAction>().is_err());
    }
}
