//! The response of `GET overview`, for the web console's start page.

use crate::reports::StaleFinding;
use serde::{Deserialize, Serialize};

/// What is due and what was written last, among the secrets whose metadata the caller may list.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Overview {
    /// When the secrets to examine were chosen, in Unix milliseconds. Each one's own state is current.
    pub as_of_ms: u64,
    /// False if secrets that were due then can be missing.
    pub is_complete: bool,
    /// Whether the examined secrets are all that the caller may see.
    pub is_exhaustive: bool,
    /// The secrets that are overdue for rotation, or have an invalid `rotate_every`.
    pub overdue: DueSecrets,
    /// The secrets that may be overdue.
    pub rotation_unknown: DueSecrets,
    /// The secrets with a version that expires within seven days.
    pub expiring: DueSecrets,
    /// The secrets with the newest versions, newest first.
    pub recent: Vec<OverviewSecret>,
}

/// The secrets with one kind of finding.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct DueSecrets {
    pub count: usize,
    /// The most urgent ones.
    pub secrets: Vec<OverviewSecret>,
}

/// A secret in one of the lists.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct OverviewSecret {
    /// Namespace, mount and name together, such as `eu/team/prod/db`.
    pub path: String,
    /// `None` in `recent`.
    pub finding: Option<StaleFinding>,
    /// The version that is due, or in `recent` the newest.
    pub version: Option<u32>,
    /// When that version is due, or in `recent` was written, in Unix milliseconds.
    pub time_ms: Option<u64>,
}
