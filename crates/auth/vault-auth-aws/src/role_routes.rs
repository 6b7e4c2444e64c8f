//! Reads, writes, lists and deletes roles. A write looks up the unique IDs of the principals before it stores anything.

use crate::{
    config::Config,
    iam::Iam,
    role::{Role, RoleUpdate},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action::{Delete, Info, List, Put};
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::Fields,
    key_errors::retry_on_change,
    logins::{TokenParameters, names::name_from_path, records},
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list = || RouteSpec::new("Lists the roles.").list(List, records::list::<Role>);
    let role = RouteSpec::new("A role that IAM users and roles log in with.")
        .read(Info, read)
        .write(Put, write)
        .delete(Delete, delete)
        .fields(&Role::fields())
        .with_options(RouteOptions::with_existence_check(records::exists::<Role>));
    vec![
        ("/auth-aws/role", list()),
        ("/auth-aws/role/", list()),
        ("/auth-aws/roles", list()),
        ("/auth-aws/roles/", list()),
        ("/auth-aws/role/{name}", role),
    ]
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<Role>(&call, &name_from_path(&name)?).await?;
    Ok(envelope::ok(&call.caller, &role.render()))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    TokenParameters::require_upgraded_nodes(&call, &fields).await?;
    let mut warnings = retry_on_change(&call.app, || try_write(&call, &name, &fields)).await?;
    warnings.extend(fields.warnings(&Role::fields()));
    Ok(envelope::no_content(&call.caller, &warnings))
}

/// Returns warnings.
///
/// # Errors
/// `Changing` if another write came in between.
async fn try_write(call: &Call, name: &str, fields: &Fields) -> Result<Vec<String>, VaultError> {
    let mount = &call.address.mounted;
    let old_role = match Role::find(&call.app, mount, name).await {
        // A corrupt record can be overwritten.
        Err(OperationError::Damaged(_)) => None,
        lookup => lookup?.map(|login_record| login_record.record),
    };
    // The role may have been deleted while an earlier attempt waited for IAM.
    if old_role.is_none() && !call.bearer.may_create() {
        return Err(OperationError::Denied.into());
    }
    let RoleUpdate {
        mut role,
        needs_unique_ids,
    } = Role::updated(old_role.as_deref(), fields, call.bearer.has_sudo())?;
    if needs_unique_ids {
        let config = Config::for_call(call).await?;
        role.unique_ids = Iam::new(&call.app, mount, &config).unique_ids(&role).await?;
    }
    let replace = |current_role: Option<&Role>| match current_role == old_role.as_deref() {
        true => Ok(role.clone()),
        false => Err(OperationError::Changing.into()),
    };
    records::change(call, name, replace).await?;
    let mut warnings = role.warnings();
    if old_role.is_some_and(|old_role| {
        old_role.resolves_unique_ids && old_role.arns == role.arns && old_role.unique_ids != role.unique_ids
    }) {
        warnings.push("a bound principal has a new unique ID, so it was deleted and created again; the role now admits the new one".to_owned());
    }
    Ok(warnings)
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<Role>(&call, &name_from_path(&name)?).await
}
