//! Dynamic roles, and the routes that manage them.

use crate::{
    connections::Connection,
    credential_config::CredentialConfig,
    names, rotation,
    scope::Scope,
    statements::{Statements, hide_passwords},
};
use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record, RecordLookup};
use conclave_cluster::model::Action::{Delete, Info, List, Put};
use conclave_database_driver::{Driver, StatementKind};
use conclave_effects::Ttls;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::plaintext;
use conclave_vault::{
    address::RequestTarget,
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Millis, Text},
        field, setting,
    },
    history,
    logins::records,
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};
use futures::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// What the users that a role creates may do, and for how long. New fields must have defaults.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Role {
    /// The connection's name.
    pub db_name: String,
    /// 0: the mount's.
    pub default_ttl_ms: u64,
    /// 0: the mount's.
    pub max_ttl_ms: u64,
    pub creation_statements: Vec<String>,
    pub revocation_statements: Vec<String>,
    pub rollback_statements: Vec<String>,
    pub renew_statements: Vec<String>,
    /// Empty: the connection's.
    pub password_policy: String,
}

impl Record for Role {
    const KIND: &'static str = "database role";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let view = history::named_view("role", "roles", name, SETTINGS.writable(self))?;
        let groups = self.statement_groups().into_iter();
        Some(groups.fold(view, |view, (_, field, statements)| {
            hide_passwords(view, field, statements)
        }))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Role {
    fn statement_groups(&self) -> [(StatementKind, &'static str, &Vec<String>); 4] {
        [
            (
                StatementKind::Creation,
                "creation_statements",
                &self.creation_statements,
            ),
            (
                StatementKind::Revocation,
                "revocation_statements",
                &self.revocation_statements,
            ),
            (StatementKind::Renewal, "renew_statements", &self.renew_statements),
            (
                StatementKind::Rollback,
                "rollback_statements",
                &self.rollback_statements,
            ),
        ]
    }

    /// Looks up a role in this node's applied state. It audits nothing.
    pub(crate) async fn lookup(
        app: &AppState,
        mount: &LocatedMount,
        name: &str,
    ) -> Result<RecordLookup<Self>, OperationError> {
        let (registry, record_name) = (
            app.operations.registry(),
            format!("{}/{name}", mount.mount.accessor),
        );
        Ok(registry
            .lookup(&mount.namespace.home, &record_name, app.deadline())
            .await?)
    }

    /// Says which statements a driver cannot run, and why.
    pub(crate) fn check_statements(&self, driver: &dyn Driver) -> Result<(), String> {
        self.statement_groups()
            .into_iter()
            .try_for_each(|(kind, field, statements)| {
                let check = driver.check_statements(kind, statements);
                check.map_err(|error| format!("{field}: {error}"))
            })
    }

    pub(crate) fn ttls(&self) -> Ttls {
        Ttls {
            default: Duration::from_millis(self.default_ttl_ms),
            max: Duration::from_millis(self.max_ttl_ms),
        }
    }
}

const SETTINGS: Table<Role> = Table::new(&[
    setting!(
        "db_name",
        Text,
        Role.db_name,
        "The connection at which users are created."
    )
    .required(),
    setting!(
        "default_ttl",
        Millis,
        Role.default_ttl_ms,
        "The TTL of a lease. 0 selects the mount's."
    ),
    setting!(
        "max_ttl",
        Millis,
        Role.max_ttl_ms,
        "How long a lease can last with renewals. The mount's limit applies too."
    ),
    setting!(
        "creation_statements",
        Statements,
        Role.creation_statements,
        "The statements that create a user, with {{name}}, {{password}} and {{expiration}}."
    ),
    setting!(
        "revocation_statements",
        Statements,
        Role.revocation_statements,
        "The statements that drop a user, in place of the plugin's."
    ),
    setting!(
        "renew_statements",
        Statements,
        Role.renew_statements,
        "The statements that extend a user's validity, in place of the plugin's."
    ),
    setting!(
        "rollback_statements",
        Statements,
        Role.rollback_statements,
        "The statements that run after a failed creation, at databases that cannot roll it back."
    ),
    Setting::new(
        field(
            "credential_type",
            Kind::Text,
            "Users authenticate with passwords.",
        )
        .rejected_unless(&["password"]),
        |_, _, _| Ok(()),
        |_| json!("password"),
    ),
    setting!(
        "credential_config",
        CredentialConfig,
        Role.password_policy,
        "Its only key, password_policy, overrides the connection's policy."
    )
    .omitted_if_empty(),
]);

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list = || RouteSpec::new("The mount's dynamic roles.").list(List, records::list::<Role>);
    let role = RouteSpec::new("A dynamic role, which creates a database user for each caller.")
        .read(Info, read)
        .write(Put, write)
        .delete(Delete, delete)
        .with_options(RouteOptions::with_existence_check(exists))
        .fields(&SETTINGS.fields());
    vec![
        ("/database/roles", list()),
        ("/database/roles/", list()),
        ("/database/roles/{name}", role),
    ]
}

fn exists<'a>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    async move {
        let (Some(mount), Some(name)) = (&target.mounted, names::from_target(target)) else {
            return Ok(false);
        };
        app.cluster.read_barrier(deadline).await?;
        Ok(Role::lookup(app, mount, name).await?.record.is_some())
    }
    .boxed()
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<Role>(&call, names::from_path(&name)?).await?;
    Ok(envelope::ok(&call.caller, &SETTINGS.render(&role)))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (names::from_path(&name)?, Fields::read(&body)?);
    let change = |stored_role: Option<&Role>| {
        if stored_role.is_none() && !call.bearer.may_create() {
            return Err(OperationError::Denied.into());
        }
        let mut role = stored_role.cloned().unwrap_or_default();
        SETTINGS.update(&mut role, &fields)?;
        if role.db_name.is_empty() {
            return Err(VaultError::field("db_name", "database name is required"));
        }
        names::check("db_name", &role.db_name)?;
        Ok(role)
    };
    // `allowed_roles` names both kinds of roles.
    rotation::check_name_is_free(Scope::from(&call), name).await?;
    records::change(&call, name, change).await?;
    let mut warnings = fields.warnings(&SETTINGS.fields());
    // The role is stored, so a failure to look for problems must not fail the request.
    warnings.extend(problem(Scope::from(&call), name).await.ok().flatten());
    Ok(envelope::no_content(&call.caller, &warnings))
}

/// Why a role's connection could not run its statements. It is only a warning, because the two are written in any order.
async fn problem(scope: Scope<'_>, name: &str) -> Result<Option<String>, VaultError> {
    let Some(role) = Role::lookup(scope.app, scope.mount, name).await?.record else {
        return Ok(None);
    };
    let Some(connection) = Connection::find(scope, &role.db_name).await? else {
        return Ok(None);
    };
    let reason = role.check_statements(connection.driver()?).err();
    Ok(reason.map(|reason| format!("the role cannot be used yet: {reason}")))
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<Role>(&call, names::from_path(&name)?).await
}
