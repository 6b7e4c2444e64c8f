//! Generic routes that create, read, update, list and delete the roles of an auth method.

use super::{
    super::{
        body::Body,
        call::Call,
        envelope,
        errors::VaultError,
        fields::Fields,
        paths::PathParameter,
        routes::{Field, RouteOptions, RouteSpec},
    },
    TokenParameters,
    names::name_from_path,
    records,
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::Record;
use conclave_cluster::model::Action;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

/// A role that is stored as one record under its name.
pub trait MethodRole: Record + Clone + Default {
    /// The request fields.
    fn fields() -> Vec<Field>;

    /// Stores what the request sets, and returns warnings.
    fn update(&mut self, fields: &Fields) -> Result<Vec<String>, VaultError>;

    /// The role as a read returns it.
    fn render(&self) -> BTreeMap<&'static str, Value>;
}

/// Takes the list path without and with a trailing slash, then the path of one role.
pub fn routes<R: MethodRole>(
    [list_path, all_too, role_path]: [&'static str; 3],
) -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    let list_route = || RouteSpec::new("Lists the roles.").list(List, records::list::<R>);
    let role_route = RouteSpec::new("A role that users or applications log in with.")
        .read(Info, read::<R>)
        .write(Put, write::<R>)
        .delete(Delete, delete::<R>)
        .fields(&R::fields())
        .with_options(RouteOptions::with_existence_check(records::exists::<R>));
    vec![
        (list_path, list_route()),
        (all_too, list_route()),
        (role_path, role_route),
    ]
}

async fn read<R: MethodRole>(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<R>(&call, &name_from_path(&name)?).await?;
    Ok(envelope::ok(&call.caller, &role.render()))
}

async fn write<R: MethodRole>(
    call: Call,
    name: PathParameter,
    body: Body,
) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    TokenParameters::require_upgraded_nodes(&call, &fields).await?;
    let collected_warnings = Mutex::new(Vec::new());
    let update_role = |existing_role: Option<&R>| {
        let mut role = existing_role.cloned().unwrap_or_default();
        let warnings = role.update(&fields)?;
        *collected_warnings.lock().unwrap_or_else(PoisonError::into_inner) = warnings;
        Ok(role)
    };
    records::change(&call, &name, update_role).await?;
    let mut warnings = collected_warnings
        .into_inner()
        .unwrap_or_else(PoisonError::into_inner);
    warnings.extend(fields.warnings(&R::fields()));
    Ok(envelope::no_content(&call.caller, &warnings))
}

async fn delete<R: MethodRole>(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<R>(&call, &name_from_path(&name)?).await
}
