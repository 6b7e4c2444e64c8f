//! `sys/quotas`: rate limit quotas per client address, for a namespace, mount, path or role.
//!
//! Quotas are stored in the cluster, but each node counts independently. They apply in addition to the limits
//! in a node's configuration.
//!
//! | module | purpose |
//! |---|---|
//! | `quota` | a stored quota and its scope |
//! | `settings` | the settings for all quotas |
//! | `table` | selects the quota for a request |
//! | `counters` | the request counters |
//! | `rate_limiter` | the middleware that enforces quotas |

mod counters;
mod quota;
mod rate_limiter;
mod settings;
mod table;

pub(crate) use rate_limiter::with_rate_limits;

use crate::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    listing,
    logins::names,
    paths::PathParameter,
    routes::{Field, Kind, RouteSpec, field},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::Record;
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use quota::{Quota, SETTINGS, Scope};
use serde_json::json;
use std::sync::Arc;

const PATH: &str = "path";
const ROLE: &str = "role";

/// The fields that select a quota's requests, and its settings.
fn request_fields() -> Vec<Field> {
    let mut fields = vec![
        field(
            PATH,
            Kind::Text,
            "The namespace, mount or path; a final `*` makes it a prefix. Empty: everything.",
        ),
        field(
            ROLE,
            Kind::Text,
            "Counts only logins with this role, at the mount that `path` names.",
        ),
    ];
    fields.extend(SETTINGS.fields());
    fields
}

/// The routes that configure quotas, which the `sys` backend serves.
pub fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    let list_route = || {
        RouteSpec::new("Lists the rate limit quotas.")
            .list(List, list)
            .only_in_root()
    };
    let quota_route =
        RouteSpec::new("A rate limit quota: how many requests one client address may make per interval.")
            .read(Info, read)
            .write(Put, write)
            .delete(Delete, delete)
            .fields(&request_fields())
            .only_in_root();
    vec![
        settings::route(),
        ("/sys/quotas/rate-limit", list_route()),
        ("/sys/quotas/rate-limit/", list_route()),
        ("/sys/quotas/rate-limit/{*name}", quota_route),
    ]
}

/// Lists the quotas whose namespace and mount exist. The others reappear if those are restored.
async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("the names of vault quotas").await?;
    let registry = call.app.operations.registry();
    let records = registry.records(call.namespace_path(), call.deadline()).await;
    let records = records.map_err(OperationError::from)?;
    let mut names = Vec::new();
    for name in records.names::<Quota>() {
        if let Some(quota) = records.get::<Quota>(&name).map_err(OperationError::from)?
            && scope_path(&call, &quota.scope).await?.is_some()
        {
            names.push(name);
        }
    }
    listing::list_response(&call, names)
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let name = quota_name(&name)?;
    call.audit_lookup(&audit_description(name)).await?;
    let quota = find_quota(&call, name).await?.ok_or(VaultError::Nothing)?;
    let path = scope_path(&call, &quota.scope)
        .await?
        .ok_or(VaultError::Nothing)?;
    let mut view = SETTINGS.render(&quota);
    view.extend([
        ("type", json!("rate-limit")),
        ("name", json!(name)),
        (PATH, json!(path)),
        (ROLE, json!(quota.scope.role)),
    ]);
    Ok(envelope::ok(&call.caller, &view))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let name = quota_name(&name)?;
    let fields = Fields::read(&body)?;
    let scope = resolve_scope(&call, &fields).await?;
    let quota = Quota::parse(scope, &fields)?;
    let (root, description) = (NamespacePath::root(), audit_description(name));
    let write_future = call.change(&description, |draft| {
        let records = draft.records(&root)?;
        for other in records.names::<Quota>().iter().filter(|other| *other != name) {
            if records
                .get::<Quota>(other)?
                .is_some_and(|existing_quota| existing_quota.scope == quota.scope)
            {
                let reason = format!("quota rule with similar properties exists under the name {other:?}");
                return Err(OperationError::Invalid(reason));
            }
        }
        Ok(draft.put(&root, name, &quota)?)
    });
    write_future.await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&request_fields()),
    ))
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let (name, root) = (quota_name(&name)?, NamespacePath::root());
    let description = audit_description(name);
    let deletion = call.change(&description, |draft| Ok(draft.delete::<Quota>(&root, name)?));
    deletion.await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// Describes a quota for the audit log.
fn audit_description(name: &str) -> String {
    format!("{} {name}", Quota::KIND)
}

fn quota_name(name: &PathParameter) -> Result<&str, VaultError> {
    let name = Some(name.as_str()).filter(|name| names::is_valid_name(name));
    name.ok_or(VaultError::UnsupportedPath)
}

/// Whether any quota applies to the mount with this accessor.
pub(crate) async fn exist_for_mount(call: &Call, accessor: &str) -> Result<bool, OperationError> {
    let registry = call.app.operations.registry();
    let records = registry.records(&NamespacePath::root(), call.deadline()).await?;
    for name in records.names::<Quota>() {
        if records
            .get::<Quota>(&name)?
            .is_some_and(|quota| quota.scope.mount.as_deref() == Some(accessor))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn find_quota(call: &Call, name: &str) -> Result<Option<Arc<Quota>>, OperationError> {
    let registry = call.app.operations.registry();
    let records = registry.records(call.namespace_path(), call.deadline()).await?;
    Ok(records.get(name)?)
}

/// Resolves the request's `path` and `role` to a scope.
async fn resolve_scope(call: &Call, fields: &Fields) -> Result<Scope, VaultError> {
    let raw_path = fields.string(PATH)?.unwrap_or_default();
    let raw_path = raw_path.strip_prefix('/').unwrap_or(&raw_path);
    let role = fields.string(ROLE)?.unwrap_or_default().to_string();
    let resolution = call.app.mounts.find("", raw_path, call.deadline()).await?;
    let resolution = resolution.ok_or(VaultError::NoSuchNamespace)?;
    let (namespace, path) = (
        resolution.namespace.id().to_owned(),
        resolution.path.trim_end_matches('/'),
    );
    if path.is_empty() {
        if !role.is_empty() {
            return Err(invalid(
                "a role-based quota needs the path of an auth method that has roles, such as auth/approle",
            ));
        }
        return Ok(Scope {
            namespace,
            mount: None,
            path: String::new(),
            role,
        });
    }
    let located_mount = resolution.mounted;
    let located_mount = located_mount.ok_or_else(|| invalid(format!("invalid mount path {raw_path:?}")))?;
    let path = path
        .get(located_mount.path.len()..)
        .unwrap_or_default()
        .to_owned();
    if !role.is_empty() {
        let refuse = |reason: &str| Err(invalid(format!("Mount path {:?} {reason}", located_mount.path)));
        if !path.is_empty() {
            return Err(invalid(
                "Quotas cannot contain both a path suffix and a role. If a role is provided, path must be a valid auth \
                 mount with a concept of roles",
            ));
        }
        if !located_mount.mount.engine.is_login() {
            return refuse(
                "is not a valid auth method and therefore unsuitable for use with role-based quotas",
            );
        }
        let auth = call.address.backends.for_engine(located_mount.mount.engine).auth;
        if auth.is_none_or(|auth| auth.login_role.is_none()) {
            return refuse("does not support use with role-based quotas");
        }
    }
    Ok(Scope {
        namespace,
        mount: Some(located_mount.mount.accessor.clone()),
        path,
        role,
    })
}

/// The current path of a scope. `None` if its namespace or mount was deleted.
async fn scope_path(call: &Call, scope: &Scope) -> Result<Option<String>, OperationError> {
    let (mounts, deadline) = (&call.app.mounts, call.deadline());
    let Some(namespace) = mounts.namespace_by_id(&scope.namespace, deadline).await? else {
        return Ok(None);
    };
    let Some(accessor) = &scope.mount else {
        return Ok(Some(namespace.path_of("")));
    };
    let mounts_by_accessor = mounts.by_accessor(&namespace, deadline).await?;
    let located_mount = mounts_by_accessor.get(accessor);
    Ok(
        located_mount
            .map(|located_mount| namespace.path_of(&format!("{}{}", located_mount.path, scope.path))),
    )
}
