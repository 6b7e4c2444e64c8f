//! Copies AppRole mounts, then policies, then roles, as far as the token may see them.
//!
//! Invariant: no role is created that grants more here than at the source, and an existing one that does is reported as
//! a difference. Where the token cannot read enough to check this, the report says so.

use super::{
    super::report::{ImportResult, Outcome, Report},
    identity::{EntityLookup, depends_on_entity, loss_may_grant_more},
    policies::{BUILT_IN, DEFAULT, DefaultPolicy, PolicyCopier},
    target::TargetCluster,
};
use crate::CliError;
use conclave_client::ClientError;
use conclave_migration::{
    accessors::AccessorMap,
    secrets::destination::changed_at_source,
    server::{Mounts, Server, encode_path, warnings_of},
};
use conclave_vault_policy::RuleOutline;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

const ENTITIES_UNCHECKED: &str = "Roles were not checked against their entities: the source token needs \
    `update` on identity/lookup/entity and `read` on identity/group/id/*. If a role's entity is disabled or \
    has a restricting policy, the copied role grants more than the original.";

pub(super) async fn copy(
    source: &Server,
    source_mounts: &Mounts,
    destination: &TargetCluster,
    is_dry_run: bool,
    report: &mut Report,
) -> Result<(), CliError> {
    let servers = Servers {
        source,
        destination: &destination.server,
        is_dry_run,
    };
    let (mounts, accessors) = servers.prepare_mounts(source_mounts, report).await?;
    let mut policies = PolicyCopier::new(servers, accessors);
    policies.copy_all(report).await?;
    let mut roles = RoleCopier {
        servers,
        default: policies.compare_default(report).await?,
        policies,
        source_entities: EntityLookup::new(source),
        destination_entities: EntityLookup::new(&destination.server),
        are_entities_unchecked: false,
        is_default_used: false,
        reduced_roles: Vec::new(),
    };
    roles.copy_all(&mounts, report).await
}

/// The source and the destination.
#[derive(Clone, Copy)]
pub(super) struct Servers<'a> {
    pub(super) source: &'a Server,
    pub(super) destination: &'a Server,
    is_dry_run: bool,
}

/// An AppRole mount whose roles can be copied.
struct AppRoleMount {
    name: String,
    /// The URL path of its roles.
    roles_path: String,
    roles: Vec<String>,
    source_accessor: String,
    /// `None` in a dry run that would create it.
    destination_accessor: Option<String>,
}

struct RoleCopier<'a> {
    servers: Servers<'a>,
    policies: PolicyCopier<'a>,
    default: DefaultPolicy,
    source_entities: EntityLookup<'a>,
    destination_entities: EntityLookup<'a>,
    are_entities_unchecked: bool,
    is_default_used: bool,
    /// Roles that lose permissions with their entity.
    reduced_roles: Vec<String>,
}

/// An auth mount's default and maximum token TTL, in seconds.
#[derive(Deserialize, Serialize, Clone, Copy, PartialEq, Eq, Default)]
struct MountTtls {
    default_lease_ttl: u64,
    max_lease_ttl: u64,
}

impl Servers<'_> {
    /// Creates the AppRole mounts that have roles, and pairs the auth mounts that have the same path and type on both servers.
    async fn prepare_mounts(
        &self,
        source_mounts: &Mounts,
        report: &mut Report,
    ) -> Result<(Vec<AppRoleMount>, AccessorMap), CliError> {
        let accessor = |mount_entry: &Value| mount_entry["accessor"].as_str().unwrap_or_default().to_owned();
        let mut approle_mounts = Vec::new();
        for (mount, source_mount) in source_mounts
            .auth
            .iter()
            .filter(|(_, mount_entry)| mount_entry["type"] == "approle")
        {
            let mount = mount.trim_end_matches('/');
            let roles_path = encode_path(mount).map(|path| format!("auth/{path}/role"));
            let roles = match &roles_path {
                Some(roles_path) => self.source.names(roles_path).await?,
                None => None,
            };
            let (Some(roles_path), Some(roles)) = (roles_path, roles) else {
                report.note(format!(
                    "Roles of auth/{mount} were left out: the source token may not list them."
                ));
                continue;
            };
            if roles.is_empty() {
                report.note(format!("auth/{mount} was left out: it has no roles."));
            } else if self.ensure_auth_mount(mount, source_mount, report).await? {
                approle_mounts.push(AppRoleMount {
                    name: mount.to_owned(),
                    roles_path,
                    roles,
                    source_accessor: accessor(source_mount),
                    destination_accessor: None,
                });
            }
        }
        let destination_mounts = self.destination.mounts().await?;
        let mut accessors = AccessorMap::default();
        for mount in &mut approle_mounts {
            mount.destination_accessor = destination_mounts
                .auth
                .get(&format!("{}/", mount.name))
                .map(accessor);
            // A placeholder that remains if a dry run has not created the mount.
            accessors.insert(&mount.source_accessor, &mount.source_accessor);
        }
        for (path, source_mount) in &source_mounts.auth {
            if let Some(destination_mount) = destination_mounts
                .auth
                .get(path)
                .filter(|destination_mount| destination_mount["type"] == source_mount["type"])
            {
                accessors.insert(&accessor(source_mount), &accessor(destination_mount));
            }
        }
        Ok((approle_mounts, accessors))
    }

    /// Creates the AppRole mount with the source's TTLs and token type, unless it exists. Returns false if it cannot be
    /// created, or if the existing mount has another type or other settings.
    async fn ensure_auth_mount(
        &self,
        mount: &str,
        source_mount: &Value,
        report: &mut Report,
    ) -> Result<bool, CliError> {
        let mounts = self.destination.mounts().await?;
        let (name, path) = (format!("auth/{mount}"), encode_path(mount).unwrap_or_default());
        let destination_mount = mounts.auth.get(&format!("{mount}/"));
        let token_type = type_of_tokens(source_mount);
        let outcome = match destination_mount {
            Some(mount_entry) if mount_entry["type"] != "approle" => {
                Outcome::Differs("a different auth method is enabled at this path".to_owned())
            }
            Some(mount_entry) if type_of_tokens(mount_entry) != token_type => Outcome::Differs(format!(
                "its token type is different, so its roles were not copied; the source has token_type={token_type}"
            )),
            _ => match self.mount_ttls(&path, source_mount, destination_mount).await? {
                (source_ttls, None) => {
                    let mut request = json!({"type": "approle", "config": source_ttls});
                    request["config"]["token_type"] = token_type.into();
                    self.create(&format!("sys/auth/{path}"), &request).await?
                }
                (source_ttls, Some(destination_ttls)) if source_ttls == destination_ttls => return Ok(true),
                (source_ttls, Some(_)) => Outcome::Differs(format!(
                    "its token TTLs are different, so its roles were not copied; the source has default_lease_ttl={} \
                     max_lease_ttl={}",
                    source_ttls.default_lease_ttl, source_ttls.max_lease_ttl
                )),
            },
        };
        let is_created = outcome == Outcome::Copied;
        report.record(&ImportResult::other("login", name, outcome))?;
        Ok(is_created)
    }

    /// The TTLs of a mount at the source and at the destination. They include the server-wide defaults if the
    /// token may read those.
    async fn mount_ttls(
        &self,
        path: &str,
        source_mount: &Value,
        destination_mount: Option<&Value>,
    ) -> Result<(MountTtls, Option<MountTtls>), ClientError> {
        let tune_path = format!("sys/mounts/auth/{path}/tune");
        match self.source.read(&tune_path).await {
            Ok(Some(source_ttls)) if destination_mount.is_none() => Ok((source_ttls, None)),
            Ok(Some(source_ttls)) => Ok((source_ttls, self.destination.read(&tune_path).await?)),
            Ok(None) | Err(ClientError::Denied(_)) => Ok((
                MountTtls::from_mount_entry(source_mount),
                destination_mount.map(MountTtls::from_mount_entry),
            )),
            Err(error) => Err(error),
        }
    }

    /// Writes an object that does not exist here yet. It differs if the destination ignores a field that has a value.
    pub(super) async fn create(&self, path: &str, body: &Value) -> Result<Outcome, ClientError> {
        if self.is_dry_run {
            return Ok(Outcome::Copied);
        }
        let warnings = match self.destination.write(path, body).await {
            Ok(response) => warnings_of(&response),
            Err(ClientError::Invalid(reason)) => return Ok(Outcome::Refused(reason)),
            Err(error) => return Err(error),
        };
        let lists = warnings
            .iter()
            .filter_map(|warning| warning.split_once("unrecognized parameters: ["));
        let ignored_fields = lists.flat_map(|(_, list)| list.trim_end_matches(']').split(' '));
        let ignored_fields: Vec<&str> = ignored_fields
            .filter(|field| !is_same(&body[*field], None))
            .collect();
        Ok(match ignored_fields[..] {
            [] => Outcome::Copied,
            _ => Outcome::Differs(format!(
                "it was copied without these unsupported fields: {}",
                ignored_fields.join(", ")
            )),
        })
    }
}

impl RoleCopier<'_> {
    async fn copy_all(&mut self, mounts: &[AppRoleMount], report: &mut Report) -> Result<(), CliError> {
        let mut has_copied = false;
        for mount in mounts {
            for role in &mount.roles {
                let name = format!("auth/{}/{role}", mount.name);
                let outcome = match encode_path(role) {
                    Some(path) => {
                        self.copy(mount, &name, &format!("{}/{path}", mount.roles_path))
                            .await?
                    }
                    None => Outcome::Refused("its name is not valid in a Vault path".to_owned()),
                };
                has_copied |= outcome == Outcome::Copied;
                report.record(&ImportResult::other("role", name, outcome))?;
            }
        }
        if self.is_default_used && !self.default.gained_paths.is_empty() {
            let reason = format!(
                "it grants more here, on {}; write the source's text here",
                self.default.gained_paths.join(", ")
            );
            report.record(&ImportResult::other("policy", DEFAULT, Outcome::Differs(reason)))?;
        }
        report.not_copied(
            "permissions that these roles get from an entity or a group",
            std::mem::take(&mut self.reduced_roles),
        );
        if self.are_entities_unchecked {
            report.note(ENTITIES_UNCHECKED);
        }
        if has_copied {
            report.note(
                "Roles keep their role-ids. Secret-ids cannot be read from the source, so create new ones.",
            );
        }
        Ok(())
    }

    async fn copy(&mut self, mount: &AppRoleMount, name: &str, path: &str) -> Result<Outcome, ClientError> {
        let mut source_role = match read_role(self.servers.source, path).await {
            Ok(Some(role)) => role,
            Ok(None) => return Ok(changed_at_source()),
            Err(ClientError::Denied(_)) => return Ok(Outcome::Unreadable),
            Err(error) => return Err(error),
        };
        let destination_role = match read_role(self.servers.destination, path).await {
            // A dry run has not created the mount.
            Err(ClientError::NotFound(_)) => None,
            role => role?,
        };
        let obstacle = self.may_grant_more(mount, name, &source_role).await?;
        let destination_role = match (destination_role, obstacle) {
            (None, Some(reason)) => return Ok(Outcome::Refused(reason)),
            (Some(_), Some(reason)) => {
                return Ok(Outcome::Differs(format!("it may grant more here: {reason}")));
            }
            (None, None) => {
                source_role.retain(|_, value| !value.is_null());
                return self.servers.create(path, &source_role.into()).await;
            }
            (Some(destination_role), None) => destination_role,
        };
        let others: Vec<&str> = destination_role
            .iter()
            .filter(|(field, value)| !is_same(value, source_role.get(*field)))
            .map(|(field, _)| field.as_str())
            .collect();
        Ok(match others.as_slice() {
            [] => Outcome::Alike,
            others => Outcome::Differs(format!("these fields are different: {}", others.join(", "))),
        })
    }

    /// Why a token of this role may have a permission here that it lacks at the source.
    async fn may_grant_more(
        &mut self,
        mount: &AppRoleMount,
        name: &str,
        role: &Map<String, Value>,
    ) -> Result<Option<String>, ClientError> {
        // `policies` is the field's name in older servers.
        let policy_names =
            ["token_policies", "policies"].map(|field| role.get(field).and_then(Value::as_array));
        let policy_names: Vec<&str> = policy_names
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        let mut role_rules = Vec::new();
        for name in policy_names.iter().filter(|name| !BUILT_IN.contains(name)) {
            let policy = self.policies.copy(name).await?;
            if !matches!(policy.outcome, Outcome::Alike | Outcome::Copied) {
                return Ok(Some(format!(
                    "the role uses policy {name:?}, which is missing or different in this cluster"
                )));
            }
            role_rules.extend(policy.rules.iter().flatten().cloned());
        }
        let mut rules = role_rules.clone();
        if policy_names.contains(&DEFAULT) || role.get("token_no_default_policy") != Some(&Value::Bool(true))
        {
            self.is_default_used = true;
            rules.extend(self.default.rules.iter().cloned());
            if self.default.is_unparsable
                || self
                    .default
                    .lost_rules
                    .iter()
                    .any(|lost_rule| loss_may_grant_more(lost_rule, &rules))
            {
                return Ok(Some(
                    "the policy \"default\" restricts it there; write the same text here".to_owned(),
                ));
            }
        }
        let role_id = role.get("role_id").and_then(Value::as_str).unwrap_or_default();
        self.loses_restriction_with_entity(mount, name, role_id, &role_rules, &rules)
            .await
    }

    /// `role_rules` are those of the policies that the role names, and `rules` also those of `default`.
    async fn loses_restriction_with_entity(
        &mut self,
        mount: &AppRoleMount,
        name: &str,
        role_id: &str,
        role_rules: &[RuleOutline],
        rules: &[RuleOutline],
    ) -> Result<Option<String>, ClientError> {
        let templated_rules = || {
            role_rules
                .iter()
                .filter(|rule| depends_on_entity(rule, &mount.source_accessor))
        };
        let templated_restriction = templated_rules()
            .find(|rule| loss_may_grant_more(rule, rules))
            .map(|rule| {
                format!(
                    "the rule for {:?} restricts it by its entity, which is not copied",
                    rule.path
                )
            });
        let source_entity = match self.source_entities.find(&mount.source_accessor, role_id).await {
            Ok(Some(entity)) => entity,
            Ok(None) => return Ok(None),
            Err(ClientError::Denied(_) | ClientError::NotFound(_)) => {
                self.are_entities_unchecked = true;
                return Ok(templated_restriction);
            }
            Err(ClientError::Invalid(reason)) => {
                return Ok(Some(format!("its entity cannot be checked: {reason}")));
            }
            Err(error) => return Err(error),
        };
        let destination_entity = match &mount.destination_accessor {
            Some(accessor) => self.destination_entities.find(accessor, role_id).await?,
            None => None,
        };
        const REMEDY: &str = "create its entity, alias and groups here, and import again";
        if source_entity.is_disabled
            && !destination_entity
                .as_ref()
                .is_some_and(|entity| entity.is_disabled)
        {
            return Ok(Some(format!("its entity is disabled there; {REMEDY}")));
        }
        if templated_restriction.is_some() {
            return Ok(templated_restriction);
        }
        let mut is_reduced = templated_rules().next().is_some();
        let is_lost = |policy: &&String| {
            *policy != DEFAULT
                && !destination_entity
                    .as_ref()
                    .is_some_and(|entity| entity.policies.contains(*policy))
        };
        for policy in source_entity.policies.iter().filter(is_lost) {
            let lost_rules = self.policies.copy(policy).await?.rules.as_ref();
            if lost_rules.is_none_or(|lost_rules| {
                lost_rules
                    .iter()
                    .any(|lost_rule| loss_may_grant_more(lost_rule, rules))
            }) {
                return Ok(Some(format!(
                    "the policy {policy:?} of its entity or groups restricts it there; {REMEDY}"
                )));
            }
            is_reduced = true;
        }
        if is_reduced {
            self.reduced_roles.push(name.to_owned());
        }
        Ok(None)
    }
}

impl MountTtls {
    /// Reads the TTLs from a mount table entry, where 0 means the server-wide default.
    fn from_mount_entry(mount_entry: &Value) -> Self {
        Self::deserialize(&mount_entry["config"]).unwrap_or_default()
    }
}

/// The `token_type` in an auth mount's entry of the mount table.
fn type_of_tokens(mount_entry: &Value) -> &str {
    mount_entry["config"]["token_type"]
        .as_str()
        .unwrap_or("default-service")
}

/// Reads a role together with its role ID.
async fn read_role(server: &Server, path: &str) -> Result<Option<Map<String, Value>>, ClientError> {
    let Some(mut role) = server.read::<Map<String, Value>>(path).await? else {
        return Ok(None);
    };
    let id: Option<Map<String, Value>> = server.read(&format!("{path}/role-id")).await?;
    role.extend(id.into_iter().flatten());
    Ok(Some(role))
}

/// Compares two field values, treating all spellings of "unset" as equal.
fn is_same(destination: &Value, source: Option<&Value>) -> bool {
    let source = source.unwrap_or(&Value::Null);
    let is_unset = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => matches!(text.as_str(), "" | "default"),
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(true) => false,
    };
    destination == source || is_unset(destination) && is_unset(source)
}
