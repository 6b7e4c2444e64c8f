//! The permission level of a key for Scaleway's API.

use conclave_types::grants::Action;
use serde::{Deserialize, Serialize};

/// What may be done with secrets. Each includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// See them, and read their values.
    Read,
    /// Make them, change what is said of them, add versions, and switch these off and on.
    Write,
    /// Delete, protect and rename them, and delete their versions.
    Full,
}

impl Permission {
    /// As it is written.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Full => "full",
        }
    }

    /// What it is in terms of grants.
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
