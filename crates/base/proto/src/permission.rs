//! The permission level of a key for Scaleway's API.

use conclave_types::grants::Action;
use serde::{Deserialize, Serialize};

/// What a key may do with secrets. Each level includes the previous ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// List secrets, and read their metadata and values.
    Read,
    /// Create secrets, change their metadata, and add, disable and enable versions.
    Write,
    /// Delete, protect and rename them, and delete their versions.
    Full,
}

impl Permission {
    /// The level's name in JSON and on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Full => "full",
        }
    }

    /// The equivalent grant actions.
    pub fn actions(self) -> &'static [Action] {
        const ALL: [Action; 6] = [
            Action::Get,
            Action::Info,
            Action::Put,
            Action::CreateVersion,
            Action::Activate,
            Action::Delete,
        ];
        match self {
            Self::Read => &ALL[..2],
            Self::Write => &ALL[..5],
            Self::Full => &ALL,
        }
    }
}
