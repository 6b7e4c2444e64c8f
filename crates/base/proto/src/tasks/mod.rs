//! The messages of the tasks below `/conclave/v1/tasks/`. This module has what they share, and each task has a module of
//! its own.
//!
//! Every route is a `POST`. It needs a Vault token or a console session, and works in the namespace that
//! [`NAMESPACE_HEADER`] names.

pub mod apps;
pub mod database;
pub mod effective;
pub mod people;
pub mod pki;
pub mod remaining;
pub mod share;
pub mod sso;
pub mod teams;
pub mod undo;

use crate::{messages::ErrorDetail, printed_name};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The request header with the namespace, as a path from the root namespace.
pub const NAMESPACE_HEADER: &str = "x-vault-namespace";

/// The key of a login's metadata, and of its entity alias's, that holds a readable name. The alias's own name remains the
/// identifier.
pub const READABLE_NAME_KEY: &str = "conclave_name";
/// The key of an application's `alias_metadata`, and so of its entity alias's custom metadata, that holds its name.
pub const APP_KEY: &str = "conclave_app";
/// A JWT role with this key in its `alias_metadata` shares no entity alias with other roles.
pub const OWN_ENTITY_KEY: &str = "conclave_own_entity";
/// A role with this key in its `alias_metadata` accepts a login without its groups claim. The token's metadata then lists
/// the reported groups under the same key, as a JSON array.
pub const GROUPS_KEY: &str = "conclave_groups";

/// `read` on exactly this path of the root namespace grants `audit`.
pub const AUDIT_PATH: &str = "sys/conclave/audit";
/// `update` on exactly this path of the root namespace grants `operate`.
pub const OPERATE_PATH: &str = "sys/conclave/operate";
/// Google's OIDC issuer, which reports no groups.
pub const GOOGLE_ISSUER: &str = "https://accounts.google.com";

/// The alias name of a login with a role that has [`OWN_ENTITY_KEY`].
pub fn own_entity_alias(role: &str, user: &str) -> String {
    format!("app:{role}:{user}")
}

/// Ends a path with a slash. An empty one stays empty: it is the root namespace, or an unset shell variable that must not mean a
/// whole mount.
pub fn as_directory(path: &str) -> String {
    if path.is_empty() || path.ends_with('/') {
        path.to_owned()
    } else {
        format!("{path}/")
    }
}

/// What a task did, or would do in a dry run.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct TaskReport {
    pub dry_run: bool,
    /// One entry for each object.
    pub steps: Vec<Step>,
    /// Sentences for the administrator.
    pub warnings: Vec<String>,
    /// Who gains and who loses what.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_changes: Option<effective::AccessChanges>,
}

/// What a task did to one object of Vault's API.
#[derive(Clone, PartialEq, Debug, Deserialize, Serialize)]
pub struct Step {
    /// A noun for people, such as `policy` or `auth method`.
    pub kind: String,
    /// The path below `/v1/`.
    pub path: String,
    pub outcome: StepOutcome,
    /// In a dry run, the fields that are written to `path`. Secrets read `(redacted)`, and an ID that does not exist yet is
    /// described in angle brackets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Value>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum StepOutcome {
    Created,
    Updated,
    Unchanged,
    Deleted,
}

impl StepOutcome {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Unchanged => "unchanged",
            Self::Deleted => "deleted",
        }
    }
}

/// The body of a task's error response. The message is complete without the lists.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct TaskFailure {
    pub error: ErrorDetail,
    /// The changes that were made before the failure. Repeating the request makes the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
    /// The permissions that the caller lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingPermission>,
}

/// Capabilities that a caller's policies do not give.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
pub struct MissingPermission {
    pub path: String,
    pub capabilities: Vec<String>,
}

/// Access to the secrets below a prefix.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Access {
    /// The path of a KV mount, which can begin with a child namespace. Empty in a request: the default mount. Responses end it
    /// with a slash.
    #[serde(default)]
    pub mount: String,
    /// A directory, or `/` for the whole mount. Responses end it with a slash.
    pub prefix: String,
    pub level: AccessLevel,
}

impl Access {
    /// Identifies the entry among a setup's grants. It is stored, so it must not change. The key of a [`Grant::Use`] is its path.
    pub fn key(&self) -> String {
        format!("{} {}/{}", self.level.as_str(), self.mount, self.prefix)
    }

    /// The directory as it is printed: `payments/` in the default mount, and `eu/apps//payments/` in any other. `default_mount`
    /// is the path of the former, which is in the root namespace.
    pub fn printed(&self, namespace: &str, default_mount: &str) -> String {
        if namespace.is_empty() && self.mount == default_mount {
            return self.prefix.clone();
        }
        let mount = format!("{namespace}/{}", self.mount);
        printed_name::with_mount(mount.trim_start_matches('/'), self.prefix.trim_start_matches('/'))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessLevel {
    /// List secrets, and read their values and metadata.
    Read,
    /// Also create, change, delete and destroy them.
    Write,
}

impl AccessLevel {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
        }
    }
}

/// What a team or an application has in addition to its prefixes. Released clients reject an [`Access`] that they do not know,
/// so these have a list of their own.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Grant {
    Secret {
        /// As in [`Access`].
        #[serde(default)]
        mount: String,
        name: String,
        level: AccessLevel,
    },
    /// One operation of a key or role, such as `transit/encrypt/orders`.
    Use { path: String },
    /// The audit log and its reports.
    Auditor {},
    /// A policy, which is attached to the group or role.
    Policy { name: String },
}

impl Grant {
    /// A secret as an entry whose prefix is its name, without a final slash.
    pub fn as_entry(&self) -> Option<Access> {
        match self {
            Self::Secret { mount, name, level } => Some(Access {
                mount: mount.clone(),
                prefix: name.clone(),
                level: *level,
            }),
            Self::Use { .. } | Self::Auditor {} | Self::Policy { .. } => None,
        }
    }

    /// The reverse of [`Self::as_entry`].
    pub fn secret(entry: Access) -> Self {
        Self::Secret {
            mount: entry.mount,
            name: entry.prefix,
            level: entry.level,
        }
    }

    /// The CLI's option and its value, such as `read-secret prod/db`. The arguments are those of [`Access::printed`].
    pub fn printed(&self, namespace: &str, default_mount: &str) -> String {
        match self {
            Self::Secret { level, .. } => {
                let name = self
                    .as_entry()
                    .map(|entry| entry.printed(namespace, default_mount));
                format!("{}-secret {}", level.as_str(), name.unwrap_or_default())
            }
            Self::Use { path } => format!("use {path}"),
            Self::Auditor {} => "auditor".to_owned(),
            Self::Policy { name } => format!("policy {name}"),
        }
    }
}

/// The request of `teams/repair`, whose response is a [`ListPage`] of [`WideRules`].
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RepairRequest {
    /// The `next` of the previous page.
    pub after: Option<String>,
    pub dry_run: bool,
}

/// A team or an application whose read prefixes do not narrow write access on every route.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct WideRules {
    /// The path from the root namespace.
    pub namespace: String,
    /// `team` or `app`.
    pub kind: String,
    pub name: String,
    pub prefixes: Vec<Access>,
    /// Why it is not repaired.
    pub problem: Option<String>,
}

impl WideRules {
    /// For example `team web in eu`.
    pub fn label(&self) -> String {
        match self.namespace.as_str() {
            "" => format!("{} {}", self.kind, self.name),
            namespace => format!("{} {} in {namespace}", self.kind, self.name),
        }
    }
}

/// The condition of what a task set up.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct SetupStatus {
    pub state: SetupState,
    /// Changes with every change. Pass it back, so that a change fails if another one came in between.
    pub revision: String,
    /// Its objects. A list has only those that are [`ObjectState::Unknown`], which `state` does not cover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<ObjectStatus>,
    /// The grants whose mount is no longer at their path, by [`Access::key`]. Each has that mount's accessor, if it was recorded.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lost_mounts: BTreeMap<String, Option<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SetupState {
    #[default]
    Complete,
    /// Adding or changing it was interrupted, or an object is missing. A change to the same settings finishes it.
    Incomplete,
    /// Removing it was interrupted.
    Removing,
    /// An object was edited outside the task, so the settings may not describe it.
    Edited,
}

#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
pub struct ObjectStatus {
    pub kind: String,
    pub path: String,
    pub state: ObjectState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectState {
    /// As the task wrote it.
    Intact,
    /// As the task wrote it for earlier settings.
    Outdated,
    Edited,
    Missing,
    /// The caller may not read it, or it is a mount whose accessor was not recorded.
    Unknown,
}

/// The request of `teams/list` and `apps/list`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ListRequest {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// At most 200. Default: 100.
    pub limit: Option<usize>,
}

/// A page of teams or applications, ordered by name. It can be empty although more follow.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ListPage<T> {
    pub items: Vec<T>,
    /// The policies with a matching name that the caller may not read, or whose header is corrupt.
    pub unreadable: Vec<String>,
    /// Set if more follow.
    pub next: Option<String>,
}

/// The request of `teams/show`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ShowRequest {
    pub name: String,
}

/// The request of `teams/remove` and `apps/remove`, whose response is a [`TaskReport`]. It has no steps if there is nothing
/// to remove.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RemoveRequest {
    pub name: String,
    #[serde(default)]
    pub dry_run: bool,
}

/// A request without fields.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct EmptyRequest {}

/// A credential, as a JSON string. It is zeroized on drop and cannot be printed.
#[derive(Clone)]
pub struct SecretText(pub Zeroizing<String>);

impl SecretText {
    pub fn new(text: &str) -> Self {
        Self(Zeroizing::new(text.to_owned()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Serialize for SecretText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for SecretText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|text| Self(Zeroizing::new(text)))
    }
}
