//! The messages of `tasks/teams/`.

use super::{Access, SetupStatus, TaskReport};
use serde::{Deserialize, Serialize};

/// The request of `teams/add` and `teams/change`. It describes the whole team.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct TeamRequest {
    /// Lowercase letters, digits, `-` and `_`; at most 64.
    pub name: String,
    pub access: Vec<Access>,
    /// The provider's names of the groups whose members belong to the team.
    #[serde(default)]
    pub sso_groups: Vec<String>,
    /// The OIDC, LDAP or GitHub auth method that reports those groups. Default: that of single sign-on, or the only one.
    #[serde(default)]
    pub sso_path: Option<String>,
    /// Entity IDs, entity names, userpass users, or the readable names of people who have used single sign-on.
    #[serde(default)]
    pub users: Vec<String>,
    /// For `teams/change`: fail unless this is still the team's revision.
    #[serde(default)]
    pub revision: Option<String>,
    #[serde(default)]
    pub dry_run: bool,
}

/// A team's settings.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
pub struct TeamSettings {
    pub access: Vec<Access>,
    pub sso_groups: Vec<String>,
    /// Set if there are groups.
    pub sso_path: Option<String>,
    pub users: Vec<TeamUser>,
}

/// A named member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize, Serialize)]
pub struct TeamUser {
    /// The name when they were added. It grants nothing.
    pub name: String,
    /// The ID of their entity.
    pub id: String,
}

/// The response of `teams/show`, and an item of `teams/list`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Team {
    pub name: String,
    #[serde(flatten)]
    pub settings: TeamSettings,
    #[serde(flatten)]
    pub status: SetupStatus,
}

/// The response of `teams/add` and `teams/change`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct TeamResult {
    #[serde(flatten)]
    pub report: TaskReport,
    pub team: Team,
}
