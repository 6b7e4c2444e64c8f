//! The routes that create, read, update and delete certificate roles. The same command updates the index of
//! trusted certificates that every node uses for TLS handshakes.

use super::role::{ORGANIZATIONS, Role};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{Draft, RegistryError};
use conclave_cluster::{apply::CHECKED_RETENTION, model::Action};
use conclave_service::{mounts::RoleCertificates, operations::OperationError};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::Fields,
    logins::{
        TokenParameters, into_operation_error,
        names::{name_from_path, record_name},
        records,
    },
    paths::PathParameter,
    routes::RouteSpec,
};
use rustls_pki_types::CertificateDer;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    let list_route = || RouteSpec::new("Lists the roles.").list(List, records::list::<Role>);
    // Vault has no existence check here, so a new role needs `update`, not `create`.
    let role_route = RouteSpec::new("A role for logins with a client certificate.")
        .read(Info, read)
        .write(Put, write)
        .delete(Delete, delete)
        .fields(&Role::fields());
    vec![
        ("/cert/certs", list_route()),
        ("/cert/certs/", list_route()),
        ("/cert/certs/{name}", role_route),
    ]
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<Role>(&call, &name_from_path(&name)?).await?;
    Ok(envelope::ok(&call.caller, &role.render()))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    if fields
        .strings(ORGANIZATIONS)?
        .is_some_and(|patterns| !patterns.is_empty())
    {
        // Nodes of an older release would ignore the restriction.
        call.app
            .operations
            .wait_briefly_for_version(CHECKED_RETENTION, call.deadline())
            .await?;
    }
    TokenParameters::require_upgraded_nodes(&call, &fields).await?;
    let record = record_name(&call.address, &name);
    let change = |draft: &mut Draft<'_>| {
        let (mut role, before) = existing_role(draft, &call, &record)?;
        let warnings = role.update(&name, &fields).map_err(into_operation_error)?;
        let now = role.certificates().unwrap_or_default();
        RoleCertificates::note(draft, call.namespace_path(), accessor(&call), &before, &now)?;
        draft.put(call.namespace_path(), &record, &role)?;
        Ok(warnings)
    };
    let mut warnings = call.change(&format!("cert role {record}"), change).await?;
    warnings.extend(fields.warnings(&Role::fields()));
    Ok(envelope::no_content(&call.caller, &warnings))
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let record = record_name(&call.address, &name_from_path(&name)?);
    let change = |draft: &mut Draft<'_>| {
        let (_, before) = existing_role(draft, &call, &record)?;
        RoleCertificates::note(draft, call.namespace_path(), accessor(&call), &before, &[])?;
        Ok(draft.delete::<Role>(call.namespace_path(), &record)?)
    };
    call.change(&format!("cert role {record}"), change).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// The stored role and its certificates. A corrupt record is treated as absent, so that it can be
/// overwritten.
fn existing_role(
    draft: &mut Draft<'_>,
    call: &Call,
    record: &str,
) -> Result<(Role, Vec<CertificateDer<'static>>), OperationError> {
    let role = match draft.get::<Role>(call.namespace_path(), record) {
        Err(RegistryError::Damaged(_)) => None,
        stored_role => stored_role?,
    };
    let role = role.map(|role| Role::clone(&role)).unwrap_or_default();
    let certificates = role.certificates().unwrap_or_default();
    Ok((role, certificates))
}

fn accessor(call: &Call) -> &str {
    &call.address.mounted.mount.accessor
}
