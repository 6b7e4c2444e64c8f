//! Roles, and the routes that manage them.
//!
//! | module | purpose |
//! |---|---|
//! | `role` | a role's settings |
//! | `maps` | the fields that are maps |
//! | `key_limits` | which keys a role certifies |
//! | `terms` | what a role puts into the certificate for a request |

mod key_limits;
mod maps;
mod role;
mod terms;
#[cfg(test)]
mod tests;

pub(crate) use role::Role;
pub(crate) use terms::{REQUEST_FIELDS, Requester, Terms};

use crate::{
    issuers::{DEFAULT, Issuers},
    responses::list_with_info,
};
use conclave_api::{ApiResponse, AppState};
use conclave_cluster::{
    apply::CLUSTER_SETTINGS,
    model::Action::{Delete, Info, List, Put},
};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::Fields,
    listing::LISTED_MAX,
    logins::{names::is_valid_name, records},
    paths::PathParameter,
    routes::RouteSpec,
};
use role::SETTINGS;
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list = || RouteSpec::new("The mount's roles.").list(List, list);
    let role = RouteSpec::new("A role, which limits the certificates that its callers get.")
        .read(Info, read)
        .write(Put, write)
        .delete(Delete, delete)
        .fields(&SETTINGS.replaced_fields());
    vec![
        ("/ssh/roles", list()),
        ("/ssh/roles/", list()),
        ("/ssh/roles/{role}", role),
    ]
}

/// The name of the role in a path. Names are case-sensitive.
pub(crate) fn name_from_path(name: &PathParameter) -> Result<&str, VaultError> {
    const RULE: &str =
        "a role's name has up to 512 letters, digits and underscores, with - . and @ between them";
    let name = Some(name.as_str()).filter(|name| is_valid_name(&name.replace('@', ".")));
    name.ok_or_else(|| VaultError::field("role", RULE))
}

/// The `issuer_ref` of each role, from this node's applied state.
pub(crate) async fn issuer_references(
    app: &AppState,
    mount: &LocatedMount,
) -> Result<BTreeMap<String, String>, OperationError> {
    select(app, mount, |role| role.issuer_ref.clone()).await
}

/// Some settings of each role, from this node's applied state.
pub(crate) async fn select<T: Send + 'static>(
    app: &AppState,
    mount: &LocatedMount,
    setting: fn(&Role) -> T,
) -> Result<BTreeMap<String, T>, OperationError> {
    let (registry, accessor) = (app.operations.registry(), &mount.mount.accessor);
    let pick = move |name: &str, role: Arc<Role>| Some((name.split_once('/')?.1.to_owned(), setting(&role)));
    let page = registry.page(
        &mount.namespace.home,
        accessor,
        None,
        LISTED_MAX,
        pick,
        app.deadline(),
    );
    let page = page.await?;
    if page.has_more {
        return Err(OperationError::Invalid(format!(
            "the mount has more than {LISTED_MAX} roles"
        )));
    }
    Ok(page.picked.into_iter().collect())
}

async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("all ssh roles").await?;
    let roles = issuer_references(&call.app, &call.address.mounted)
        .await?
        .into_iter();
    let roles = roles.map(|(name, issuer_ref)| (name, json!({"key_type": "ca", "issuer_ref": issuer_ref})));
    list_with_info(&call, roles.collect())
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<Role>(&call, name_from_path(&name)?).await?;
    let mut view = SETTINGS.render(&role);
    if role.expiry_warning_ms == 0 {
        view.remove("expiry_warning");
    }
    Ok(envelope::ok(&call.caller, &view))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    let role = Role::from_fields(&fields)?;
    if role.expiry_warning_ms > 0 {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    records::change(&call, name, |_| Ok(role.clone())).await?;
    let mut warnings = fields.warnings(&SETTINGS.fields());
    warnings.extend(role.warnings());
    if role.issuer_ref != DEFAULT {
        let (issuers, _) = Issuers::load(&call.app, &call.address.mounted).await?;
        if issuers.find(&role.issuer_ref).is_none() {
            warnings
                .push("the mount has no issuer with this issuer_ref, so the role cannot sign yet".to_owned());
        }
    }
    Ok(envelope::no_content(&call.caller, &warnings))
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<Role>(&call, name_from_path(&name)?).await
}
