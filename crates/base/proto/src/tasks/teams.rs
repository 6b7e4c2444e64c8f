//! The messages of `tasks/teams/`.

use super::{Access, Grant, SetupStatus, TaskReport, effective::EffectiveAccess};
use crate::printed_name;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The request of `teams/add` and `teams/change`. It describes the whole team.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct TeamRequest {
    /// Lowercase letters, digits, `-` and `_`; at most 64.
    pub name: String,
    pub access: Vec<Access>,
    /// `None` keeps those that the team has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants: Option<Vec<Grant>>,
    /// The team's groups, in addition to `sso_groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_groups: Option<Vec<ProviderGroup>>,
    /// The provider's names of the groups whose members belong to the team. Without `provider_groups`, a name that the team
    /// already has keeps its provider.
    #[serde(default)]
    pub sso_groups: Vec<String>,
    /// The OIDC, LDAP or GitHub auth method that reports those groups. Default: that of single sign-on, or the only one.
    #[serde(default)]
    pub sso_path: Option<String>,
    /// Entity IDs, entity names, userpass users, or the readable names of people who have used single sign-on.
    #[serde(default)]
    pub users: Vec<String>,
    /// The end of the membership for items of `users`: a time in RFC 3339, a date in UTC, a duration or `never`. Other members
    /// keep theirs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub until: BTreeMap<String, String>,
    /// The IDs of the [`Team::other_members`] to remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove_members: Vec<String>,
    /// Whether it repeats a removal of access that worked, so that an edit by hand must not make it fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeats_removal: bool,
    /// Record the mounts that are at the grants' paths now, even if they replaced others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_mounts: bool,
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
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grants: Vec<Grant>,
    /// The names of all groups.
    pub sso_groups: Vec<String>,
    /// The provider of the first group.
    pub sso_path: Option<String>,
    /// Stored only if there are several providers, and absent from older nodes. Use [`Self::groups`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub provider_groups: Vec<ProviderGroup>,
    pub users: Vec<TeamUser>,
}

impl TeamSettings {
    pub fn groups(&self) -> Vec<ProviderGroup> {
        if !self.provider_groups.is_empty() {
            return self.provider_groups.clone();
        }
        let group = |name: &String| ProviderGroup {
            name: name.clone(),
            auth_path: self.sso_path.clone().unwrap_or_default(),
        };
        self.sso_groups.iter().map(group).collect()
    }
}

/// A group of an identity provider. It is printed as `auth/github//site-ops`.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ProviderGroup {
    pub name: String,
    /// The auth method that reports it, without `auth/` and without slashes around it.
    pub auth_path: String,
}

impl ProviderGroup {
    /// Reads the printed form.
    pub fn parse(text: &str) -> Option<Self> {
        let (auth_path, name) = printed_name::split(text.strip_prefix("auth/")?)?;
        Some(Self {
            name: name.to_owned(),
            auth_path: auth_path.to_owned(),
        })
    }

    /// Case does not matter, as for aliases.
    pub fn has_name(&self, name: &str) -> bool {
        self.name.to_lowercase() == name.to_lowercase()
    }

    pub fn is_same(&self, other: &Self) -> bool {
        self.auth_path == other.auth_path && self.has_name(&other.name)
    }
}

impl fmt::Display for ProviderGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "auth/{}",
            printed_name::with_mount(&self.auth_path, &self.name)
        )
    }
}

/// A named member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Deserialize, Serialize)]
pub struct TeamUser {
    /// The name when they were added. It grants nothing.
    pub name: String,
    /// The ID of their entity.
    pub id: String,
    /// When the membership ends, in RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// Their name now, if it is another. This and the following fields are neither stored nor in a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_name: Option<String>,
    /// The entities that were merged into theirs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub merged_ids: Vec<String>,
    /// `None` for an active member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MemberState>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// Their entity is disabled.
    Offboarded,
    Deleted,
    Expired,
    /// They are missing from the team's group.
    Removed,
    /// The caller may not read their entity.
    #[serde(other)]
    Unknown,
}

/// An entity or group that is in the team's group, but not in its settings.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct OtherMember {
    pub id: String,
    pub name: String,
    pub is_group: bool,
}

/// The response of `teams/show`, and an item of `teams/list`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Team {
    pub name: String,
    #[serde(flatten)]
    pub settings: TeamSettings,
    #[serde(flatten)]
    pub status: SetupStatus,
    /// Only `show` has this and `effective_access`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_members: Vec<OtherMember>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effective_access: Option<EffectiveAccess>,
}

/// The response of `teams/add` and `teams/change`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct TeamResult {
    #[serde(flatten)]
    pub report: TaskReport,
    pub team: Team,
}
