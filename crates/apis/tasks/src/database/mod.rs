//! Connects a database, and sets up a read-only and a read-write role.
//!
//! | module | purpose |
//! |---|---|
//! | `url` | the URL, as a plugin's settings |
//! | `statements` | what the roles run |
//! | `changes` | sends the writes, tries the roles, and undoes the writes after a failure |
//! | `coverage` | says what the roles do not cover |
//!
//! The task keeps no record. It compares the request with what exists.

mod changes;
mod coverage;
mod statements;
mod url;

use crate::{
    Api, TaskError,
    api::strings,
    permissions::Permissions,
    race::replanning,
    setup::{input, rules::Rules},
};
use changes::{Change, Changes, Undo, differences};
use conclave_proto::tasks::{
    StepOutcome, TaskReport,
    database::{ConnectRequest, ConnectResult, DatabaseAccess, DatabaseRole},
};
use conclave_types::name::matches_glob;
use conclave_vault_client::objects::MountTable;
use futures::{FutureExt, future::BoxFuture};
use serde_json::{Value, json};
use statements::Variant;
use std::collections::BTreeSet;
use url::{DatabaseUrl, Product};

const TTL_S: u64 = 3_600;
const MAX_TTL_S: u64 = 24 * 3_600;
const SCHEMAS_MAX: usize = 64;

/// A valid request, and what it is known to need so far.
struct Plan<'a> {
    api: &'a Api,
    request: &'a ConnectRequest,
    url: DatabaseUrl,
    /// Without slashes around it.
    mount: String,
    mount_exists: bool,
    schemas: Vec<String>,
    changes: Changes,
    /// One sentence for each object that differs.
    conflicts: Vec<String>,
}

pub fn connect(api: Api, request: ConnectRequest) -> BoxFuture<'static, Result<ConnectResult, TaskError>> {
    replanning(api, request, try_connect)
}

fn try_connect(api: Api, request: ConnectRequest) -> BoxFuture<'static, Result<ConnectResult, TaskError>> {
    async move {
        let mut plan = Plan::new(&api, &request)?;
        let both = vec![DatabaseAccess::ReadOnly, DatabaseAccess::ReadWrite];
        let levels = BTreeSet::from_iter(request.access.clone().unwrap_or(both));
        let roles: Vec<DatabaseRole> = levels
            .into_iter()
            .map(|access| plan.describe_role(access))
            .collect();
        if roles.is_empty() && (request.ttl_s.or(request.max_ttl_s).is_some() || !request.schemas.is_empty())
        {
            return Err(TaskError::invalid(
                "TTLs and schemas are settings of the roles, and no role is requested",
            ));
        }
        let has_writer = roles.iter().any(|role| role.access == DatabaseAccess::ReadWrite);
        if request.as_owner.is_some() && (plan.url.product != Product::Postgres || !has_writer) {
            return Err(TaskError::invalid(
                "only PostgreSQL's read-write role can act as the owner",
            ));
        }
        plan.plan_mount().await?;
        plan.plan_connection(&roles).await?;
        for role in &roles {
            plan.plan_role(role).await?;
        }
        let Plan {
            mut changes,
            conflicts,
            mount,
            url,
            ..
        } = plan;
        if !conflicts.is_empty() && !request.update && !changes.permissions.has_denial() {
            return Err(TaskError::conflict(format!(
                "nothing was changed. {}. Add --update to change that",
                conflicts.join(". ")
            )));
        }
        changes.permissions.check(&api).await?;
        let steps = match request.dry_run {
            true => changes.planned_steps(),
            false => {
                let coverages = changes
                    .apply(&api, &roles, request.as_owner == Some(true))
                    .await?;
                changes
                    .warnings
                    .extend(coverage::describe(url.product, &roles, &coverages));
                changes.finished_steps()
            }
        };
        Ok(ConnectResult {
            report: TaskReport {
                dry_run: request.dry_run,
                steps,
                warnings: changes.warnings,
                ..TaskReport::default()
            },
            mount,
            connection: request.name,
            roles,
        })
    }
    .boxed()
}

impl<'a> Plan<'a> {
    fn new(api: &'a Api, request: &'a ConnectRequest) -> Result<Self, TaskError> {
        input::check_name(&request.name)?;
        if request.as_owner.is_some() {
            api.facts().require_version_15("--as-owner")?;
        }
        let url = DatabaseUrl::parse(&request.url)?;
        if url.product != Product::Postgres && !request.schemas.is_empty() {
            return Err(TaskError::invalid("only PostgreSQL has schemas"));
        }
        input::check_count("schemas", request.schemas.len(), SCHEMAS_MAX)?;
        let mut schemas = BTreeSet::from_iter(request.schemas.iter().cloned());
        for schema in &schemas {
            url::check_identifier("schema", schema)?;
        }
        if schemas.is_empty() {
            schemas.insert("public".to_owned());
        }
        if request.ttl_s == Some(0) || request.max_ttl_s == Some(0) {
            return Err(TaskError::invalid("a TTL must be at least one second"));
        }
        Ok(Self {
            mount: input::mount_path("mount", request.mount.as_deref().unwrap_or("database"))?,
            mount_exists: false,
            schemas: schemas.into_iter().collect(),
            changes: Changes::default(),
            conflicts: Vec::new(),
            api,
            request,
            url,
        })
    }

    fn describe_role(&self, access: DatabaseAccess) -> DatabaseRole {
        let name = format!("{}-{}", self.request.name, access.as_str());
        let path = format!("{}/creds/{name}", self.mount);
        let mut rules = Rules::default();
        rules.allow(&path, &["read"]);
        rules.allow(&format!("sys/leases/revoke/{path}/*"), &["update"]);
        let option = self.api.namespace_option();
        DatabaseRole {
            policy: rules.to_text(),
            command: format!("conclave run --credentials {path}{option} --watch -- ./server"),
            name,
            access,
            path,
        }
    }

    async fn plan_mount(&mut self) -> Result<(), TaskError> {
        let mounts = self
            .changes
            .permissions
            .read_as::<MountTable>(self.api, "sys/mounts")
            .await?;
        let directory = format!("{}/", self.mount);
        for (path, entry) in mounts.iter().flatten() {
            if *path == directory && entry.kind == "database" {
                self.mount_exists = true;
            } else if path.starts_with(&directory) || directory.starts_with(path.as_str()) {
                return Err(TaskError::conflict(format!(
                    "{path} is a mount of the type {}; choose another path than {directory}",
                    entry.kind
                )));
            }
        }
        let path = format!("sys/mounts/{}", self.mount);
        self.changes.add(match self.mount_exists {
            true => Change::keep("mount", path),
            false => {
                let (data, undo) = (json!({"type": "database"}), Undo::Unmount(self.mount.clone()));
                Change::new("mount", path, StepOutcome::Created, Some(data), undo)
            }
        });
        Ok(())
    }

    async fn plan_connection(&mut self, roles: &[DatabaseRole]) -> Result<(), TaskError> {
        let (request, path) = (
            self.request,
            format!("{}/config/{}", self.mount, self.request.name),
        );
        let mut fields = self.url.details.clone();
        if let Some(ca) = &request.ca {
            fields[self.url.product.ca_field()] = ca.as_str().into();
        }
        let existing = self.read(&path).await?;
        let details = fields.clone();
        // The setting is stored, and an import may have turned it off.
        fields["verify_connection"] = true.into();
        let old_roles = existing
            .as_ref()
            .map(|existing| strings(&existing["allowed_roles"]));
        let mut allowed_roles = old_roles.clone().unwrap_or_default();
        for role in roles {
            if !allowed_roles.iter().any(|glob| matches_glob(glob, &role.name)) {
                allowed_roles.push(role.name.clone());
            }
        }
        let Some(existing) = existing else {
            if request.password.is_none() && !request.dry_run && !self.changes.permissions.has_denial() {
                return Err(TaskError::invalid(
                    "a new connection needs the administrator's password",
                ));
            }
            fields["plugin_name"] = self.url.plugin.into();
            fields["allowed_roles"] = allowed_roles.into();
            if self.url.product == Product::Postgres {
                // The server's log then cannot show a password.
                fields["password_authentication"] = "scram-sha-256".into();
            }
            let mut change = Change::new(
                "connection",
                path,
                StepOutcome::Created,
                Some(fields),
                Undo::Delete,
            );
            change.password.clone_from(&request.password);
            self.changes.add(change);
            return Ok(());
        };
        if existing["plugin_name"] != self.url.plugin {
            return Err(TaskError::conflict(format!(
                "{path} uses {}; choose another name",
                existing["plugin_name"].as_str().unwrap_or_default()
            )));
        }
        let changed_fields = differences(&details, &existing["connection_details"]);
        self.note_conflict("connection", &path, &changed_fields);
        let password = request.password.clone().filter(|_| request.update);
        if request.password.is_some() && !request.update {
            self.changes.warnings.push(format!(
                "The connection {} exists and keeps its password. Add --update to replace it.",
                request.name
            ));
        }
        let change = if !changed_fields.is_empty() || password.is_some() {
            fields["allowed_roles"] = allowed_roles.into();
            let change = Change::new("connection", path, StepOutcome::Updated, Some(fields), Undo::None);
            Change { password, ..change }
        } else if old_roles.as_ref() != Some(&allowed_roles) {
            let undo = Undo::Write(
                json!({"allowed_roles": old_roles, "verify_connection": existing["verify_connection"]}),
            );
            let fields = json!({"allowed_roles": allowed_roles, "verify_connection": true});
            Change::new("connection", path, StepOutcome::Updated, Some(fields), undo)
        } else {
            Change::keep("connection", path)
        };
        self.changes.add(change);
        Ok(())
    }

    async fn plan_role(&mut self, role: &DatabaseRole) -> Result<(), TaskError> {
        let (request, path) = (self.request, format!("{}/roles/{}", self.mount, role.name));
        let permissions = &mut self.changes.permissions;
        permissions.require(&role.path, &["read"]);
        permissions.require(&format!("sys/leases/revoke/{}/*", role.path), &["update"]);

        let existing = self.read(&path).await?;
        let stored_s = |field: &str| existing.as_ref().and_then(|role| role[field].as_u64());
        let max_ttl_s = request.max_ttl_s.or(stored_s("max_ttl"));
        let max_ttl_s = max_ttl_s.unwrap_or(MAX_TTL_S.max(request.ttl_s.unwrap_or(0)));
        let ttl_s = request.ttl_s.unwrap_or_else(|| match stored_s("default_ttl") {
            Some(ttl_s) if max_ttl_s == 0 => ttl_s,
            ttl_s => ttl_s.unwrap_or(TTL_S).min(max_ttl_s),
        });
        if max_ttl_s > 0 && ttl_s > max_ttl_s {
            return Err(TaskError::invalid(
                "the TTL exceeds the maximum TTL; raise that too, with --max-ttl",
            ));
        }
        let fields_of = |variant| {
            let mut fields =
                statements::statements(&request.name, &self.url, &self.schemas, role.access, variant);
            fields["db_name"] = request.name.as_str().into();
            (fields["default_ttl"], fields["max_ttl"]) = (ttl_s.into(), max_ttl_s.into());
            fields
        };
        // An existing role gains the owner's privileges only on request.
        let as_owner = request
            .as_owner
            .unwrap_or_else(|| existing.as_ref().is_none_or(statements::acts_as_owner));
        let is_limited = !request.schemas.is_empty();
        let fields = fields_of(match as_owner {
            // A node of release 0.4 would call other statements a conflict.
            _ if !self.api.facts().has_version_15() => Variant::Released,
            true => Variant::Owner { is_limited },
            false => Variant::Group,
        });
        let released_fields = fields_of(Variant::Released);
        let Some(existing) = existing else {
            let change = Change::new("role", path, StepOutcome::Created, Some(fields), Undo::Delete);
            self.changes.add(change);
            return Ok(());
        };
        let changed_fields = differences(&fields, &existing);
        if changed_fields.is_empty() {
            self.changes.add(Change::keep("role", path));
            return Ok(());
        }
        let gains_owner = as_owner && role.access == DatabaseAccess::ReadWrite;
        if gains_owner && !statements::acts_as_owner(&existing) {
            self.changes.warnings.push(format!(
                "Restart the applications that use {}. Only new users act as the owner, and the present ones can no longer \
                 alter the tables that they created.",
                role.name
            ));
        }
        if gains_owner || !differences(&released_fields, &existing).is_empty() {
            self.note_conflict("role", &path, &changed_fields);
        } else if !self.plan_correction(role, &path).await? {
            self.changes.add(Change::keep("role", path));
            return Ok(());
        }
        let old_fields = changed_fields.into_iter().map(|name| {
            let value = existing[&name].clone();
            (name, value)
        });
        let undo = Undo::Write(old_fields.collect());
        self.changes.add(Change::new(
            "role",
            path,
            StepOutcome::Updated,
            Some(fields),
            undo,
        ));
        Ok(())
    }

    /// Announces the correction of a role that release 0.4 wrote. Returns whether the caller may make it, because repeating the
    /// task needs no permission to write.
    async fn plan_correction(&mut self, role: &DatabaseRole, path: &str) -> Result<bool, TaskError> {
        let mut permissions = Permissions::default();
        permissions.require(path, &["update"]);
        let is_allowed = permissions.missing(self.api).await?.is_empty();
        let effect = match role.access {
            _ if !is_allowed => format!("Correcting them needs `update` on {path}"),
            DatabaseAccess::ReadOnly => {
                "With the new ones, a revocation also ends a new user's access on replicas".to_owned()
            }
            DatabaseAccess::ReadWrite => {
                "The new ones make the database's owner a member of the role's group, so that it can dump \
                 all tables. For migrations, add `--as-owner true --update`"
                    .to_owned()
            }
        };
        let warning = format!(
            "The statements of {} are from an earlier release. {effect}.",
            role.name
        );
        self.changes.warnings.push(warning);
        Ok(is_allowed)
    }

    async fn read(&mut self, path: &str) -> Result<Option<Value>, TaskError> {
        match self.mount_exists {
            true => self.changes.permissions.read(self.api, path).await,
            false => Ok(None),
        }
    }

    fn note_conflict(&mut self, kind: &str, path: &str, fields: &[String]) {
        if !fields.is_empty() {
            let fields = fields.join(", ");
            self.conflicts
                .push(format!("The {kind} at {path} would change in {fields}"));
        }
    }
}
