//! The configuration of a Vault, OpenBao or Conclave server: everything except its secrets. The same code reads the
//! source and the destination.
//!
//! Paths have no leading or trailing slash. Entity, alias and group IDs are the same on both servers after an import.
//! Mount accessors are not, so mounts are paired by path.

pub mod claims;
mod earlier_names;
mod entity_lookup;
pub mod normalize;
mod object;
pub mod oidc;
mod read;
pub mod relations;
mod reported_groups;

pub use earlier_names::{NamesByEntity, NamesById, missing_names, names_for_kept_entity};
pub use object::{MOUNT_FLAGS, Object, to_fields};
pub use read::{mapping_policies, read_namespace, role_policies};
pub use reported_groups::ReportedGroups;

pub use read::{ACL_POLICIES, Reader};

use conclave_proto::kinds::{AuthKind, EngineKind};
use conclave_vault_policy::TemplateOptions;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The `data` of a read.
pub type Fields = Map<String, Value>;

/// The configuration of one namespace.
#[derive(Clone, Default, Debug)]
pub struct Namespace {
    /// Its path from the root namespace, which is `""`.
    pub path: String,
    /// The version that the server reports. Empty if it is unknown.
    pub server_version: String,
    /// The namespaces directly below it by name, with their `custom_metadata`.
    pub children: BTreeMap<String, Fields>,
    /// Secrets engines of every type by path, without `sys`, `identity` and `cubbyhole`.
    pub secret_mounts: BTreeMap<String, Mount>,
    /// Auth mounts of every type by their path below `auth/`, including `token`.
    pub auth_mounts: BTreeMap<String, Mount>,
    /// The text of each ACL policy by name, including `default` but not `root`.
    pub policies: BTreeMap<String, String>,
    /// What each policy's templates may be filled with. A policy without an entry has the defaults.
    pub template_options: BTreeMap<String, TemplateOptions>,
    /// When policies expire, in RFC 3339.
    pub policy_expirations: BTreeMap<String, String>,
    /// By ID.
    pub entities: BTreeMap<String, Entity>,
    /// By ID.
    pub groups: BTreeMap<String, Group>,
    /// The text of each password policy by name.
    pub password_policies: BTreeMap<String, String>,
    /// Rate limit quotas by name. The root namespace has those of all namespaces.
    pub quotas: BTreeMap<String, Fields>,
    /// `sys/quotas/config`, which only the root namespace has.
    pub quota_config: Option<Fields>,
    /// The objects below `identity/oidc/` by route, such as `config` or `client/grafana`.
    pub oidc: BTreeMap<String, Fields>,
    /// What the token may not read or list. Anything that a gap covers may exist although it is missing above.
    pub gaps: BTreeSet<Gap>,
}

/// A secrets engine or an auth mount.
#[derive(Clone, Default, Debug)]
pub struct Mount {
    /// Its type, such as `kv`, `approle` or `ldap`. `generic` is read as `kv`, and `ns_token` as `token`.
    pub engine: String,
    pub accessor: String,
    /// Its description, options and tunable settings, as a tune request has them.
    pub settings: Fields,
    /// `local`, `seal_wrap` and `external_entropy_access`, which can be set only when it is enabled.
    pub flags: Fields,
    /// Its `config` path, if it has one that was written.
    pub config: Option<Fields>,
    /// Roles, users or certificates by name. An AppRole role includes its `role_id`.
    pub roles: BTreeMap<String, Fields>,
    /// The CRLs of a cert mount by name.
    pub crls: BTreeMap<String, Fields>,
    /// The mappings of an LDAP or GitHub mount, or the configuration of an AWS mount, by route, such as `groups/admins`.
    pub entries: BTreeMap<String, Fields>,
}

/// The routes of an AWS auth mount's configuration.
pub const AWS_CLIENT: &str = "config/client";
pub const AWS_IDENTITY: &str = "config/identity";
/// An LDAP or GitHub mount has no roles. In a comparison of permissions, its configuration is a role of this name.
pub const CONFIG_ROLE: &str = "config";

/// An identity entity.
#[derive(Clone, Default, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Entity {
    pub id: String,
    pub name: String,
    pub disabled: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub policies: BTreeSet<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub metadata: BTreeMap<String, String>,
    /// Sorted by ID.
    #[serde(deserialize_with = "null_as_default")]
    pub aliases: Vec<Alias>,
    /// Only Conclave has these.
    pub certificate_principals: BTreeSet<String>,
    /// Only Conclave has these. Newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_names: Vec<String>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub merged_entity_ids: Vec<String>,
    #[serde(
        deserialize_with = "null_as_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub last_update_time: String,
}

/// An entity's or an external group's name at one auth mount.
#[derive(Clone, Default, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Alias {
    pub id: String,
    pub mount_accessor: String,
    /// For AppRole this is the role ID, which must not appear in a report.
    pub name: String,
    /// What the auth method reported at the last login.
    #[serde(deserialize_with = "null_as_default")]
    pub metadata: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    pub custom_metadata: BTreeMap<String, String>,
    /// The immutable ID that a login in Conclave reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
    /// The address that a login in Conclave reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified_email: Option<String>,
    /// Only Conclave has these. Newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_names: Vec<String>,
}

/// An identity group.
#[derive(Clone, Default, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Group {
    pub id: String,
    pub name: String,
    /// `internal` or `external`.
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(deserialize_with = "null_as_default")]
    pub policies: BTreeSet<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub metadata: BTreeMap<String, String>,
    /// For an external group, the entities whose last login reported it.
    #[serde(deserialize_with = "null_as_default")]
    pub member_entity_ids: BTreeSet<String>,
    /// End dates by entity ID. Only Conclave has these.
    pub member_ends_ms: BTreeMap<String, u64>,
    /// The groups whose members are also members of this one.
    #[serde(deserialize_with = "null_as_default")]
    pub member_group_ids: BTreeSet<String>,
    pub alias: Option<Alias>,
}

/// Something that the token may not read or list.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Gap {
    /// The whole namespace.
    Everything,
    /// The list of child namespaces, or at least one of them.
    Namespaces,
    /// `sys/mounts` or `sys/auth`. Only the mounts that the token has access to are known.
    MountTable,
    /// The list of policies. Those that a role, an entity or a group names were still read.
    Policies,
    Policy(String),
    /// The list of entities, or at least one of them.
    Entities,
    /// The lookup of an entity by its alias, in an import that copies no entities. Unlike [`Self::Entities`], it makes
    /// only those roles unverifiable that a template may restrict.
    EntityLookup,
    /// The list of groups, or at least one of them.
    Groups,
    /// The `config` of the mount at this path, such as `secret` or `auth/jwt`.
    Config(String),
    /// The list of roles of the auth mount at this path below `auth/`.
    Roles(String),
    /// A role or its role ID: the mount's path below `auth/`, and the role's name.
    Role(String, String),
    /// The list of CRLs of the cert mount at this path below `auth/`, or at least one of them.
    Crls(String),
    /// A list of [`Mount::entries`] of the auth mount at this path below `auth/`, or at least one of them.
    Entries(String),
    /// `config` or a directory below `identity/oidc/`, or at least one of its objects.
    Oidc(String),
    /// The list of password policies, or at least one of them.
    PasswordPolicies,
    /// The list of quotas, at least one of them, or their configuration.
    Quotas,
}

/// Whether every server or namespace has a secrets engine of this type. Only Vault has an agent registry.
pub fn is_built_in_engine(name: &str) -> bool {
    name.trim_start_matches("ns_") == "agent_registry"
        || EngineKind::parse(name).is_some_and(|kind| kind.traits().is_built_in)
}

impl Mount {
    /// The kind of an auth mount. `None` if Conclave lacks it.
    pub fn auth_kind(&self) -> Option<AuthKind> {
        AuthKind::parse(&self.engine)
    }

    /// The kind of a secrets engine. `None` if Conclave lacks it.
    pub(crate) fn engine_kind(&self) -> Option<EngineKind> {
        EngineKind::parse(&self.engine)
    }

    /// Whether an alias's name identifies one role. Otherwise any role of the mount may produce any alias.
    pub fn has_alias_per_role(&self) -> bool {
        match self.auth_kind() {
            Some(AuthKind::Approle | AuthKind::Userpass) => true,
            Some(
                AuthKind::Ldap
                | AuthKind::Github
                | AuthKind::Kubernetes
                | AuthKind::Jwt
                | AuthKind::Oidc
                | AuthKind::Aws
                | AuthKind::Cert
                | AuthKind::Token,
            )
            | None => false,
        }
    }

    /// The path segment of its roles: `role`, `roles`, `users` or `certs`. `None` if it has no roles, or Conclave lacks
    /// this auth method.
    pub fn role_directory(&self) -> Option<&'static str> {
        self.auth_kind()?.role_directory()
    }

    /// The directories of its group mappings and its user mappings, if it is an LDAP or GitHub mount.
    pub fn mapping_directories(&self) -> Option<[&'static str; 2]> {
        self.auth_kind()?.mapping_directories()
    }

    /// Whether it is an auth mount whose configuration and mappings, and no role, give a login its policies.
    pub fn has_mappings(&self) -> bool {
        self.mapping_directories().is_some()
    }

    /// Whether it is an auth method that Conclave has.
    pub fn is_supported_method(&self) -> bool {
        self.auth_kind().is_some()
    }

    /// Whether it is an auth method that older nodes do not have.
    pub fn is_recent_method(&self) -> bool {
        match self.auth_kind() {
            Some(AuthKind::Ldap | AuthKind::Github | AuthKind::Aws) => true,
            Some(
                AuthKind::Userpass
                | AuthKind::Approle
                | AuthKind::Kubernetes
                | AuthKind::Jwt
                | AuthKind::Oidc
                | AuthKind::Cert
                | AuthKind::Token,
            )
            | None => false,
        }
    }

    /// Whether it is an auth mount with a `config` path.
    pub fn has_auth_config(&self) -> bool {
        match self.auth_kind() {
            Some(
                AuthKind::Ldap
                | AuthKind::Github
                | AuthKind::Cert
                | AuthKind::Jwt
                | AuthKind::Kubernetes
                | AuthKind::Oidc,
            ) => true,
            Some(AuthKind::Userpass | AuthKind::Approle | AuthKind::Aws | AuthKind::Token) | None => false,
        }
    }

    /// Whether it is a KV mount of either version.
    pub fn is_kv(&self) -> bool {
        self.engine == "kv"
    }

    /// Whether it is an engine with keys, which older nodes do not have.
    pub fn has_keys(&self) -> bool {
        self.engine_kind().is_some_and(|kind| kind.traits().has_keys)
    }

    /// Whether it is an engine that creates credentials in another system, which older nodes do not have either.
    pub fn is_dynamic(&self) -> bool {
        self.engine_kind()
            .is_some_and(|kind| kind.traits().has_external_effects)
    }

    /// Whether it is a secrets engine that the import copies. Each has a step in `NamespaceCopy`.
    pub fn is_supported_engine(&self) -> bool {
        match self.engine_kind() {
            Some(
                EngineKind::Kv
                | EngineKind::Transit
                | EngineKind::Pki
                | EngineKind::Ssh
                | EngineKind::Database
                | EngineKind::Aws,
            ) => true,
            Some(EngineKind::Cubbyhole | EngineKind::Identity | EngineKind::System) | None => false,
        }
    }

    /// Whether it is a KV version 2 mount.
    pub fn has_versions(&self) -> bool {
        self.is_kv()
            && self
                .settings
                .get("options")
                .is_some_and(|options| options["version"] == "2")
    }
}

impl Group {
    /// Whether logins determine its members.
    pub fn is_external(&self) -> bool {
        self.kind == "external"
    }

    /// Whether it lists an entity or a group that `namespace` does not have.
    pub fn has_members_outside(&self, namespace: &Namespace) -> bool {
        let (entities, groups) = (&namespace.entities, &namespace.groups);
        self.member_entity_ids.iter().any(|id| !entities.contains_key(id))
            || self.member_group_ids.iter().any(|id| !groups.contains_key(id))
    }
}

/// Vault returns `null` for an empty list or map.
fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}
