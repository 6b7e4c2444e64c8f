//! What somebody wants to do, and how they may.

use super::{keys_filter::KeysFilter, parameters::Parameters, permissions::Capability};
use conclave_types::name::NamespacePath;
use std::time::Duration;

/// What somebody wants to do.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub namespace: &'a NamespacePath,
    /// Within the namespace, as `secret/data/a`. That of a list ends in a slash.
    pub path: &'a str,
    pub operation: Operation,
    pub parameters: Parameters<'a>,
    /// How long its answer is to be wrapped.
    pub wrap_for: Option<Duration>,
}

/// What is asked of a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// A write where nothing is yet. Only few paths tell it from an update.
    Create,
    Read,
    Update,
    Patch,
    Delete,
    List,
    /// A list of all that lies below.
    Scan,
    /// What a path is for. Everybody may ask.
    Help,
}

impl Operation {
    /// As audit records call it.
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

/// How a request may be done.
#[derive(Clone, Copy)]
pub struct Allowed<'a> {
    /// Whether it may be done on protected paths, too.
    pub with_sudo: bool,
    /// What a list's `limit` is, in place of what was asked; 0 stands for all.
    pub limit: Option<u64>,
    /// Which keys of a list are shown: [`super::Acl::shows`].
    pub keys: Option<&'a KeysFilter>,
}

impl Operation {
    /// What it needs, if anything.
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

    /// Whether it asks what lies below a path.
    pub(super) fn is_listing(self) -> bool {
        matches!(self, Self::List | Self::Scan)
    }
}

impl Allowed<'_> {
    pub(super) const EVERYTHING: Self = Self {
        with_sudo: true,
        limit: None,
        keys: None,
    };

    /// What remains if two rules both apply.
    pub(super) fn and(self, other: Self) -> Self {
        let limits = self.limit.into_iter().chain(other.limit);
        Self {
            with_sudo: self.with_sudo && other.with_sudo,
            limit: limits.filter(|limit| *limit > 0).min().or(self.limit),
            keys: self.keys.or(other.keys),
        }
    }
}
