//! The routes that write, patch, read, list and delete roles.

use super::{Role, RoleSettings, settings::SETTINGS};
use crate::{authority::Authority, revocation::allow_unstored_certificates, scope::Scope};
use conclave_api::ApiResponse;
use conclave_cluster::{
    apply::CLUSTER_SETTINGS,
    model::Action::{Delete, Info, List, Put},
};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    logins::{names::is_valid_name, records},
    paths::PathParameter,
    routes::RouteSpec,
};
use conclave_x509::KeyKind;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list_route = || RouteSpec::new("Lists the roles.").list(List, records::list::<Role>);
    let role_route = RouteSpec::new("A role: the names, keys, usages and lifetimes that callers can get.")
        .read(Info, read)
        .write(Put, write)
        .patch(Put, patch)
        .delete(Delete, delete)
        .fields(&SETTINGS.replaced_fields());
    vec![
        ("/pki/roles", list_route()),
        ("/pki/roles/", list_route()),
        ("/pki/roles/{role}", role_route),
    ]
}

/// The names of these roles are case-sensitive.
fn role_name(name: &PathParameter) -> Result<&str, VaultError> {
    let name = Some(name.as_str()).filter(|name| is_valid_name(name));
    name.ok_or(VaultError::UnsupportedPath)
}

/// A role without Conclave's own settings reads as it does in Vault.
fn view(settings: &RoleSettings) -> BTreeMap<&'static str, Value> {
    let mut view = SETTINGS.render(settings);
    if !settings.enforce_rfc5280 {
        view.remove("enforce_rfc5280");
    }
    view
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<Role>(&call, role_name(&name)?).await?;
    Ok(envelope::ok(&call.caller, &view(&role)))
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<Role>(&call, role_name(&name)?).await
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    store(&call, role_name(&name)?, &body, |_| Ok(RoleSettings::default())).await
}

async fn patch(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    store(&call, role_name(&name)?, &body, |role| match role {
        Some(role) => Ok(RoleSettings::clone(role)),
        None => Err(invalid("Unable to fetch role entry to patch")),
    })
    .await
}

/// Stores what the request sets on top of the settings that `base` derives from the current role.
async fn store(
    call: &Call,
    name: &str,
    body: &Body,
    base: fn(Option<&Role>) -> Result<RoleSettings, VaultError>,
) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(body)?;
    if fields.flag("enforce_rfc5280")? == Some(true) || !fields.lifetime("expiry_warning")?.is_zero() {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    let authority = Authority::current(Scope::of(call)).await?;
    let new_role = |current_role: Option<&Role>| {
        let mut settings = base(current_role)?;
        SETTINGS.update(&mut settings, &fields)?;
        let issuer = authority.find_issuer(&settings.issuer_ref);
        let may_sign_with_rsa =
            issuer.is_none_or(|issuer| issuer.certificate.public_key.kind() == Some(KeyKind::Rsa));
        // Vault reads this default back.
        if settings.signature_bits == 0 && may_sign_with_rsa {
            settings.signature_bits = 256;
        }
        Role::new(settings)
    };
    let stored_settings = Mutex::new(RoleSettings::default());
    let change = |current_role: Option<&Role>| {
        let role = new_role(current_role)?;
        *stored_settings.lock().unwrap_or_else(PoisonError::into_inner) = RoleSettings::clone(&role);
        Ok(role)
    };
    records::change(call, name, change).await?;
    let settings = stored_settings
        .into_inner()
        .unwrap_or_else(PoisonError::into_inner);
    let mut warnings = warnings(&settings, &fields, &authority)?;
    if settings.no_store {
        let issuer = authority.find_issuer(&settings.issuer_ref);
        warnings.extend(allow_unstored_certificates(Scope::of(call), issuer).await?);
    }
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &view(&settings),
        &warnings,
    ))
}

fn warnings(
    settings: &RoleSettings,
    fields: &Fields,
    authority: &Authority,
) -> Result<Vec<String>, VaultError> {
    let mut warnings = Vec::new();
    if authority.find_issuer(&settings.issuer_ref).is_none() {
        warnings.push(format!(
            "The mount has no issuer {:?}, so the role cannot issue certificates yet.",
            settings.issuer_ref
        ));
    }
    if settings.generate_lease {
        warnings.push("With generate_lease, a certificate is revoked when the token that requested it expires or is revoked.".to_owned());
    } else if fields.flag("generate_lease")? == Some(true) {
        warnings.push("generate_lease was turned off, because no_store is set.".to_owned());
    }
    warnings.extend(fields.warnings(&SETTINGS.fields()));
    Ok(warnings)
}
