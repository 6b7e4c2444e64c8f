//! The actions that a grant can allow.

use serde::{Deserialize, Serialize};

/// What a rule can allow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Fetch a value. Does not imply `info`.
    Get,
    /// Read metadata, and see a name in a list. Does not imply `get`.
    Info,
    /// Add a value.
    Put,
    /// Create and activate a version with a chosen number.
    CreateVersion,
    /// Choose the active version.
    Activate,
    /// Delete a version or a whole secret.
    Delete,
    /// Read the audit log.
    Audit,
    /// Operate the cluster, the seal and backups; read the full status.
    Operate,
}

impl Action {
    pub(super) const ALL: [Self; 8] = [
        Self::Get,
        Self::Info,
        Self::Put,
        Self::CreateVersion,
        Self::Activate,
        Self::Delete,
        Self::Audit,
        Self::Operate,
    ];

    /// The action's name in rules.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Info => "info",
            Self::Put => "put",
            Self::CreateVersion => "create-version",
            Self::Activate => "activate",
            Self::Delete => "delete",
            Self::Audit => "audit",
            Self::Operate => "operate",
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|action| action.as_str() == text)
    }

    pub(super) fn is_cluster_wide(self) -> bool {
        matches!(self, Self::Audit | Self::Operate)
    }
}
