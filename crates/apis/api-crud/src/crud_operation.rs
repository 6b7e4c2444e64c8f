//! The operations of the CRUD API, each with its token scope, its name in policies, and the permissions that
//! it requires.

use conclave_cluster::model::Action;
use conclave_types::grants::Action as Right;

/// An operation on a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CrudOperation {
    Read,
    Write,
    Rotate,
    Delete,
    /// The removal of a move's source. Policies see it as a deletion, but the token needs only the scopes of
    /// a copy.
    MoveAway,
    DestroyVersions,
    Undelete,
    ReadMetadata,
    OwnerUpdate,
}

impl CrudOperation {
    /// The name used in policies and audit entries.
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

    /// The scope that the token must have.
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

    /// The permissions required if there is no policy decision point. Deleting a field writes a new version
    /// without it.
    pub(super) fn required_permissions(self, is_about_field: bool) -> &'static [Right] {
        match self {
            Self::Read => &[Right::Get],
            Self::Write | Self::Rotate => &[Right::Put, Right::Activate],
            Self::Delete if is_about_field => &[Right::Delete, Right::Put, Right::Activate],
            Self::Delete | Self::MoveAway | Self::DestroyVersions | Self::Undelete => &[Right::Delete],
            Self::ReadMetadata => &[Right::Info],
            Self::OwnerUpdate => &[Right::Put],
        }
    }

    /// The action in the audit entry.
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
