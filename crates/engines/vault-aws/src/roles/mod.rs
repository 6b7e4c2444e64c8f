//! Roles, and the routes that manage them.
//!
//! | module | purpose |
//! |---|---|
//! | `role` | a role's settings, and which of them suit each credential type |
//! | `codecs` | tags and policy documents |

mod codecs;
mod role;

pub(crate) use role::{CredentialType, Role};

use conclave_api::ApiResponse;
use conclave_cluster::model::Action::{Delete, Info, List, Put};
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    logins::{
        names::{is_valid_name, record_name},
        records,
    },
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};
use role::SETTINGS;
use std::sync::Arc;

/// A role's name is also that of an inline policy, which IAM limits to this.
const NAME_BYTES_MAX: usize = 128;

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list = || RouteSpec::new("The mount's roles.").list(List, records::list::<Role>);
    let role = RouteSpec::new("A role, which defines the AWS credentials that its callers get.")
        .read(Info, read)
        .write(Put, write)
        .delete(Delete, delete)
        .fields(&SETTINGS.fields());
    let unsupported = || {
        RouteSpec::for_all_operations("Static roles are not supported.", Info, reject_static_roles)
            .with_options(RouteOptions::UNAUDITED)
    };
    vec![
        ("/aws/roles", list()),
        ("/aws/roles/", list()),
        ("/aws/roles/{name}", role),
        ("/aws/static-roles", unsupported()),
        ("/aws/static-roles/", unsupported()),
        ("/aws/static-roles/{name}", unsupported()),
        ("/aws/static-creds/{name}", unsupported()),
    ]
}

/// The name of the role in a path. Names are case-sensitive.
pub(crate) fn name_from_path(name: &PathParameter) -> Result<&str, VaultError> {
    const RULE: &str =
        "a role's name has up to 128 letters, digits and underscores, with - . and @ between them";
    let is_valid = |name: &&str| name.len() <= NAME_BYTES_MAX && is_valid_name(&name.replace('@', "."));
    Some(name.as_str())
        .filter(is_valid)
        .ok_or_else(|| VaultError::field("name", RULE))
}

/// Finds a role in this node's applied state.
pub(crate) async fn find(call: &Call, name: &str) -> Result<Arc<Role>, VaultError> {
    let (registry, record) = (call.app.operations.registry(), record_name(&call.address, name));
    let lookup = registry
        .lookup::<Role>(call.namespace_path(), &record, call.deadline())
        .await;
    let role = lookup.map_err(OperationError::from)?.record;
    role.ok_or_else(|| invalid(format!("Role {name:?} not found")))
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<Role>(&call, name_from_path(&name)?).await?;
    Ok(envelope::ok(&call.caller, &SETTINGS.render(&role)))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    let update = |existing_role: Option<&Role>| {
        let mut role = existing_role.cloned().unwrap_or_default();
        SETTINGS.update(&mut role, &fields)?;
        role.validate()?;
        Ok(role)
    };
    records::change(&call, name, update).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&SETTINGS.fields()),
    ))
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<Role>(&call, name_from_path(&name)?).await
}

async fn reject_static_roles() -> VaultError {
    invalid(
        "static roles are not supported for AWS; use a role with credential_type=iam_user or assumed_role",
    )
}
