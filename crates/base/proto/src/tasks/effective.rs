//! Effective access: what the ACLs that authorize requests allow a team, application or person, and how a change alters that.
//!
//! Both routes are in Vault's API, take a `POST` with the field `query`, and change nothing.

use super::{OWN_ENTITY_KEY, own_entity_alias};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Takes an [`AccessQuery`], and returns [`EffectiveAccess`].
pub const ACCESS_PATH: &str = "sys/internal/ui/effective-access";
/// Takes a [`ChangeQuery`], and returns [`AccessChanges`].
pub const CHANGES_PATH: &str = "sys/internal/ui/access-changes";

/// Whose access to evaluate. The result is what at least one of them may do.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct AccessQuery {
    /// The name of a group. It stands for a member who has nothing else.
    pub group: Option<String>,
    /// The ID of an entity, which is evaluated with each of its logins.
    pub entity: Option<String>,
    /// A role, which is evaluated with each entity that is known to log in with it.
    pub role: Option<RoleQuery>,
    pub tokens: BTreeSet<TokenQuery>,
    /// Paths in the namespace, for [`EffectiveAccess::capabilities`].
    pub paths: Vec<String>,
}

/// A token that exists or could be issued.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct TokenQuery {
    pub policies: Vec<String>,
    pub entity: Option<String>,
}

/// The role with which an application logs in.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RoleQuery {
    /// Such as `auth/approle/role/web`.
    pub path: String,
    /// The policies of its tokens. `None` if it does not exist.
    pub policies: Option<Vec<String>>,
    /// Its alias names, if its settings determine them. Otherwise the entities are searched for its logins.
    pub aliases: Vec<String>,
}

/// `role` has the fields of a read or write, and is `None` if the role does not exist.
pub fn role_query(path: &str, role: Option<&Value>) -> RoleQuery {
    let mut query = RoleQuery {
        path: path.to_owned(),
        ..RoleQuery::default()
    };
    let Some(role) = role else { return query };
    let strings = |list: &Value| Vec::<String>::deserialize(list).unwrap_or_default();
    let policies = query.policies.insert(strings(&role["token_policies"]));
    if role["token_no_default_policy"] != true {
        policies.push("default".to_owned());
    }
    // The roles of one repository can share an entity, which records only the last of them.
    let claim = &role["bound_claims"][role["user_claim"].as_str().unwrap_or_default()];
    let mut users = strings(claim);
    users.extend(claim.as_str().map(str::to_owned));
    if users.iter().all(|user| !user.contains('*')) {
        let name = path.rsplit('/').next().unwrap_or_default();
        let is_shared = role["alias_metadata"][OWN_ENTITY_KEY].is_null();
        let alias = |user: String| {
            if is_shared {
                user
            } else {
                own_entity_alias(name, &user)
            }
        };
        query.aliases = users.into_iter().map(alias).collect();
    }
    query
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct EffectiveAccess {
    /// The most specific row that matches a secret or path applies. `None` if the access is unknown.
    pub rows: Option<Vec<EffectiveRow>>,
    /// The capabilities that all of them have on each path of the query.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub capabilities: BTreeMap<String, Vec<String>>,
    /// The policies that were evaluated.
    pub policies: BTreeSet<String>,
    /// What could not be found out, one sentence each.
    pub unknown: BTreeSet<String>,
}

/// Operations on some secrets, or on other paths.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct EffectiveRow {
    /// As it is printed: `payments/`, `eu/kv//db` or `transit/encrypt/orders`.
    pub name: String,
    /// A KV mount's path from the root namespace. Empty in a row for other paths.
    pub mount: String,
    /// Names in that mount, or otherwise paths from the root namespace, with the wildcards of policies.
    pub pattern: String,
    /// For secrets: `read`, `list`, `create`, `write`, `delete`, `undelete`, `destroy`, `read-metadata` and
    /// `write-metadata`. Otherwise capabilities.
    pub operations: Vec<String>,
    /// Whether a rule also constrains parameters or requires response wrapping.
    pub is_conditional: bool,
}

/// A change that has not been made.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ChangeQuery {
    pub policy: Option<PolicyChange>,
    pub group: Option<GroupChange>,
    /// An application's role before and after.
    pub role: Option<[RoleQuery; 2]>,
    /// The IDs of entities that are merged into the first.
    pub link: Vec<String>,
    /// The ID of an alias that is moved to a new entity.
    pub unlink: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct PolicyChange {
    pub name: String,
    /// Empty if it is deleted.
    pub text: String,
    /// Finds its overlaps with the policies whose names have one of these prefixes.
    pub compare_with: Vec<String>,
}

/// A group that is created, updated or deleted. `None` keeps a field.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct GroupChange {
    pub name: String,
    pub delete: bool,
    pub policies: Option<Vec<String>>,
    pub member_entity_ids: Option<Vec<String>>,
    pub member_group_ids: Option<Vec<String>>,
    /// When memberships end, by entity ID.
    pub member_ends_ms: Option<BTreeMap<String, u64>>,
    /// The aliases that members get with this change, by the member's ID or a placeholder for it. That of a new external
    /// group is under its name.
    pub new_aliases: BTreeMap<String, NewAlias>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct NewAlias {
    pub mount_accessor: String,
    pub name: String,
}

/// Who gains and who loses what.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct AccessChanges {
    /// Those that widen access come first.
    pub changes: Vec<AccessChange>,
    /// What members gain when a new end date lifts the group's restrictions.
    pub at_end_dates: Vec<AccessChange>,
    pub overlaps: Vec<PolicyOverlap>,
    /// What could not be found out, one sentence each.
    pub unknown: BTreeSet<String>,
}

impl AccessChanges {
    pub fn unknown_because(reason: &str) -> Self {
        Self {
            unknown: [format!("Who gains or loses access: {reason}")].into(),
            ..Self::default()
        }
    }

    /// Whether taking something away gives someone more access.
    pub fn widens(&self) -> bool {
        self.changes.iter().any(|change| change.widens)
    }
}

/// Everyone whose access changes in the same way. A row without operations is an exception to a broader one.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct AccessChange {
    pub who: Vec<AccessHolder>,
    pub gains: Vec<EffectiveRow>,
    pub loses: Vec<EffectiveRow>,
    /// Whether they gain something because a rule that denied or narrowed it no longer applies.
    pub widens: bool,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct AccessHolder {
    /// `person`, `application`, `login` for a user, role or mapping without an entity, or `group` for a member who has nothing else.
    pub kind: String,
    /// The ID of an entity or group, or a role's path.
    pub id: String,
    pub name: String,
}

/// Two policies of which one takes access away from anyone who has both.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct PolicyOverlap {
    pub narrowing: String,
    pub narrowed: String,
    /// The secrets where it does, with the operations that remain.
    pub rows: Vec<EffectiveRow>,
}
