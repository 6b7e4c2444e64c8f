//! A request that an ACL evaluates, and the result if it is allowed.

use super::{keys_filter::KeysFilter, parameters::Parameters, permissions::Capability};
use conclave_types::name::NamespacePath;
use std::time::Duration;

/// A request as policies see it.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub namespace: &'a NamespacePath,
    /// The path within the namespace, such as `secret/data/a`. That of a list ends in a slash.
    pub path: &'a str,
    pub operation: Operation,
    pub parameters: Parameters<'a>,
    /// The requested wrapping TTL.
    pub wrap_for: Option<Duration>,
}

/// The Vault operation of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// A write to something that does not exist. Only routes with an existence check distinguish it from an
    /// update.
    Create,
    Read,
    Update,
    Patch,
    Delete,
    List,
    /// A recursive list.
    Scan,
    /// Path help, which needs no particular capability.
    Help,
}

impl Operation {
    /// The name in the audit log.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Read => "read",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::List => "list",
            Self::Scan => "scan",
            Self::Help => "help",
        }
    }
}

/// The details of an allowed request.
#[derive(Clone, Copy)]
pub struct AllowedRequest<'a> {
    /// Whether the rule also grants `sudo`.
    pub with_sudo: bool,
    /// The `limit` that replaces the one that a list requested. 0 means all.
    pub limit: Option<u64>,
    /// The filter for the keys of a list. See [`super::Acl::shows`].
    pub keys: Option<&'a KeysFilter>,
}

impl Operation {
    /// The capability that the operation requires, if any.
    pub(super) fn capability(self) -> Option<Capability> {
        match self {
            Self::Create => Some(Capability::Create),
            Self::Read => Some(Capability::Read),
            Self::Update => Some(Capability::Update),
            Self::Patch => Some(Capability::Patch),
            Self::Delete => Some(Capability::Delete),
            Self::List => Some(Capability::List),
            Self::Scan => Some(Capability::Scan),
            Self::Help => None,
        }
    }

    /// Whether it is a list or a scan.
    pub(super) fn is_listing(self) -> bool {
        matches!(self, Self::List | Self::Scan)
    }
}

impl AllowedRequest<'_> {
    pub(super) const UNRESTRICTED: Self = Self {
        with_sudo: true,
        limit: None,
        keys: None,
    };

    /// What remains if two rules both apply.
    pub(super) fn intersect(self, other: Self) -> Self {
        let limits = self.limit.into_iter().chain(other.limit);
        Self {
            with_sudo: self.with_sudo && other.with_sudo,
            limit: limits.filter(|limit| *limit > 0).min().or(self.limit),
            keys: self.keys.or(other.keys),
        }
    }
}
