//! What can be asked of a secret: under which scope of a token, for which purpose as policies call it, and by which of our
//! own rights.

use conclave_cluster::model::Action;
use conclave_types::grants::Action as Right;

/// What is asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    Read,
    Write,
    Rotate,
    Delete,
    /// What a move does to its source: policies know it as a deletion, and a token needs nothing that a copy would not.
    MoveAway,
    DestroyVersions,
    Undelete,
    ReadMetadata,
    OwnerUpdate,
}

impl Purpose {
    /// As policies and records call it.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Rotate => "rotate",
            Self::Delete | Self::MoveAway => "delete",
            Self::DestroyVersions => "destroy_versions",
            Self::Undelete => "undelete",
            Self::ReadMetadata => "read_metadata",
            Self::OwnerUpdate => "owner_update",
        }
    }

    /// The scope that a token needs for it.
    pub(super) fn scope(self) -> &'static str {
        match self {
            Self::Read | Self::MoveAway => "secrets.read",
            Self::Write => "secrets.write",
            Self::Rotate => "secrets.rotate",
            Self::Delete | Self::Undelete => "secrets.delete",
            Self::DestroyVersions => "secrets.destroy",
            Self::ReadMetadata => "secrets.read_metadata",
            Self::OwnerUpdate => "secrets.set_owner",
        }
    }

    /// The rights that it needs where no policy decision point decides. Whoever deletes a field writes a version without it.
    pub(super) fn rights(self, is_about_field: bool) -> &'static [Right] {
        match self {
            Self::Read => &[Right::Get],
            Self::Write | Self::Rotate => &[Right::Put, Right::Activate],
            Self::Delete if is_about_field => &[Right::Delete, Right::Put, Right::Activate],
            Self::Delete | Self::MoveAway | Self::DestroyVersions | Self::Undelete => &[Right::Delete],
            Self::ReadMetadata => &[Right::Info],
            Self::OwnerUpdate => &[Right::Put],
        }
    }

    /// As what records know it.
    pub(super) fn action(self) -> Action {
        match self {
            Self::Read => Action::Get,
            Self::Write | Self::Rotate => Action::Put,
            Self::Delete | Self::MoveAway | Self::DestroyVersions => Action::DeleteVersion,
            Self::Undelete => Action::Restore,
            Self::ReadMetadata => Action::Info,
            Self::OwnerUpdate => Action::Configure,
        }
    }
}
