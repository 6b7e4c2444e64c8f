//! The routes that create, read, update and delete certificate roles. The same command updates the index of
//! trusted certificates that every node uses for TLS handshakes.

use super::role::{ORGANIZATIONS, Role};
use conclave_api::Answer;
use conclave_catalog::registry::{Draft, RegistryError};
use conclave_cluster::{apply::CHECKED_RETENTION, model::Action};
use conclave_service::{mounts::RoleCertificates, operations::OperationError};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::Refusal,
    fields::Fields,
    logins::{
        TokenParameters, into_operation_error,
        names::{named, record},
        records,
    },
    paths::Rest,
    routes::{At, RouteOptions},
};
use rustls_pki_types::CertificateDer;

pub(super) fn routes() -> Vec<(&'static str, At)> {
    use Action::{Delete, Info, List, Put};
    let of_all = || At::new("Lists the roles.").list(List, records::list::<Role>);
    let of_one = At::new("A role for logins with a client certificate.")
        .read(Info, read)
        .write(Put, write)
        .delete(Delete, delete)
        .fields(&Role::fields())
        .with_options(RouteOptions::with_existence_check(records::exists::<Role>));
    vec![
        ("/cert/certs", of_all()),
        ("/cert/certs/", of_all()),
        ("/cert/certs/{name}", of_one),
    ]
}

async fn read(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let role = records::look::<Role>(&call, &named(&name)?).await?;
    Ok(envelope::answer(&call.caller, &role.shown()))
}

async fn write(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let (name, fields) = (named(&name)?, Fields::read(&body)?);
    if fields
        .strings(ORGANIZATIONS)?
        .is_some_and(|patterns| !patterns.is_empty())
    {
        // Nodes of an older release would ignore the restriction.
        call.edge
            .operations
            .wait_briefly_for_rules(CHECKED_RETENTION, call.deadline())
            .await?;
    }
    TokenParameters::require_upgraded_nodes(&call, &fields).await?;
    let record = record(&call.address, &name);
    let change = |draft: &mut Draft<'_>| {
        let (mut role, before) = present(draft, &call, &record)?;
        let warnings = role.update(&name, &fields).map_err(into_operation_error)?;
        let now = role.certificates().unwrap_or_default();
        RoleCertificates::note(draft, call.home(), accessor(&call), &before, &now)?;
        draft.put(call.home(), &record, &role)?;
        Ok(warnings)
    };
    let mut warnings = call.change(&format!("cert role {record}"), change).await?;
    warnings.extend(fields.warnings(&Role::fields()));
    Ok(envelope::done(&call.caller, &warnings))
}

async fn delete(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let record = record(&call.address, &named(&name)?);
    let change = |draft: &mut Draft<'_>| {
        let (_, before) = present(draft, &call, &record)?;
        RoleCertificates::note(draft, call.home(), accessor(&call), &before, &[])?;
        Ok(draft.delete::<Role>(call.home(), &record)?)
    };
    call.change(&format!("cert role {record}"), change).await?;
    Ok(envelope::done(&call.caller, &[]))
}

/// The stored role and its certificates. A corrupt record is treated as absent, so that it can be
/// overwritten.
fn present(
    draft: &mut Draft<'_>,
    call: &Call,
    record: &str,
) -> Result<(Role, Vec<CertificateDer<'static>>), OperationError> {
    let role = match draft.get::<Role>(call.home(), record) {
        Err(RegistryError::Damaged(_)) => None,
        present => present?,
    };
    let role = role.map(|role| Role::clone(&role)).unwrap_or_default();
    let certificates = role.certificates().unwrap_or_default();
    Ok((role, certificates))
}

fn accessor(call: &Call) -> &str {
    &call.address.mounted.mount.accessor
}
