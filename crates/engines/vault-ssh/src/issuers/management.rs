//! Reads, lists, renames and deletes issuers, and selects the default.

use super::records::{DEFAULT, Issuer, Issuers, find_key};
use crate::{responses::list_with_info, roles};
use conclave_api::ApiResponse;
use conclave_cluster::apply::CLUSTER_SETTINGS;
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
    import_blocks,
    paths::PathParameter,
};
use serde_json::json;

pub(super) const NAME: Field = field(
    "issuer_name",
    Kind::Text,
    "A name by which roles and requests can refer to the issuer.",
);
pub(super) const SOURCE_ID: Field = field(
    "source_id",
    Kind::Text,
    "The issuer's UUID at the server from which it moved, which then finds it too.",
);
pub(super) const DEFAULT_FIELD: Field =
    field(DEFAULT, Kind::Text, "The ID or name of the default issuer.").required();

pub(super) async fn read_ca(call: Call) -> Result<ApiResponse, VaultError> {
    let issuers = Issuers::audited_read(&call).await?;
    // After the usual error, Terraform would forget the CA, and try to create one even once it has moved.
    if issuers.all.is_empty()
        && let Some(block) = import_blocks::of_mount(&call).await?.first()
    {
        return Err(import_blocks::rejection(block, &call.address.mounted.namespace));
    }
    Ok(envelope::ok(
        &call.caller,
        &issuers.view(issuers.require(DEFAULT)?)?,
    ))
}

pub(super) async fn read(call: Call, reference: PathParameter) -> Result<ApiResponse, VaultError> {
    let issuers = Issuers::audited_read(&call).await?;
    let issuer = issuers.find(reference.as_str()).ok_or(VaultError::Nothing)?;
    Ok(envelope::ok(&call.caller, &issuers.view(issuer)?))
}

pub(super) async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let issuers = Issuers::audited_read(&call).await?;
    let views = issuers
        .all
        .iter()
        .map(|issuer| Ok((issuer.id.clone(), issuers.view(issuer)?)));
    list_with_info(&call, views.collect::<Result<_, OperationError>>()?)
}

pub(super) async fn read_default(call: Call) -> Result<ApiResponse, VaultError> {
    let issuers = Issuers::audited_read(&call).await?;
    Ok(envelope::ok(
        &call.caller,
        &json!({ DEFAULT: issuers.require(DEFAULT)?.id }),
    ))
}

pub(super) async fn write_default(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let reference = fields.string(DEFAULT)?.unwrap_or_default();
    if matches!(reference.as_str(), "" | DEFAULT) {
        return Err(VaultError::field(
            DEFAULT,
            "it must be the ID or name of an issuer",
        ));
    }
    let (issuers, ()) = Issuers::change(&call, |issuers, _| {
        issuers.default_id = Some(issuers.require_usable(&reference)?.id.clone());
        Ok(())
    })
    .await?;
    let view = json!({ DEFAULT: issuers.default_id });
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &view,
        &fields.warnings(&[DEFAULT_FIELD]),
    ))
}

pub(super) async fn rename(
    call: Call,
    reference: PathParameter,
    body: Body,
) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let name = fields.string(NAME.name)?;
    let name = name.ok_or_else(|| {
        VaultError::field(NAME.name, "it is required; an empty name removes the present one")
    })?;
    let source_id = fields.string(SOURCE_ID.name)?.filter(|id| !id.is_empty());
    if source_id.is_some() {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    let (issuers, (id, former_name)) = Issuers::change(&call, |issuers, _| {
        let issuer = issuers.require(reference.as_str())?.clone();
        issuers.check_name(&issuer.id, &name)?;
        for renamed in issuers.all.iter_mut().filter(|other| other.id == issuer.id) {
            renamed.name = name.to_string();
        }
        if let Some(source_id) = &source_id {
            issuers.set_source_id(&issuer.id, source_id)?;
        }
        Ok((issuer.id, issuer.name))
    })
    .await?;
    let mut warnings = fields.warnings(&[NAME, SOURCE_ID]);
    if former_name != *name {
        warnings.extend(broken_roles_warning(&call, &[former_name]).await);
    }
    let view = issuers.view(issuers.require(&id)?)?;
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

pub(super) async fn delete(call: Call, reference: PathParameter) -> Result<ApiResponse, VaultError> {
    let revoked_ms = revocation_time_ms(&call).await?;
    let (_, deleted) = Issuers::change(&call, |issuers, _| {
        let Some(issuer) = issuers.find(reference.as_str()).cloned() else {
            return Ok(None);
        };
        let references = issuers.references_to(&issuer.id);
        remove(issuers, &issuer.id, revoked_ms);
        Ok(Some((issuer, references)))
    })
    .await?;
    let Some((issuer, references)) = deleted else {
        return Ok(envelope::no_content(&call.caller, &[]));
    };
    delete_unused_key(&call, &issuer.id).await?;
    let mut warnings = Vec::from_iter(broken_roles_warning(&call, &references).await);
    warnings.extend(unrevoked_warning(&issuer, revoked_ms));
    Ok(envelope::no_content(&call.caller, &warnings))
}

pub(super) async fn delete_all(call: Call) -> Result<ApiResponse, VaultError> {
    let revoked_ms = revocation_time_ms(&call).await?;
    let (_, deleted) = Issuers::change(&call, |issuers, _| {
        let deleted = issuers.all.clone();
        for issuer in &deleted {
            remove(issuers, &issuer.id, revoked_ms);
        }
        Ok(deleted)
    })
    .await?;
    for issuer in &deleted {
        delete_unused_key(&call, &issuer.id).await?;
    }
    let warning = (deleted.len() > 1).then(|| format!("all {} issuers were deleted", deleted.len()));
    let warnings = deleted
        .iter()
        .filter_map(|issuer| unrevoked_warning(issuer, revoked_ms));
    Ok(envelope::no_content(
        &call.caller,
        &Vec::from_iter(warnings.chain(warning)),
    ))
}

/// The current time, once every node can publish a revoked CA key.
async fn revocation_time_ms(call: &Call) -> Result<Option<u64>, OperationError> {
    let now_ms = call.app.cluster.read_barrier(call.deadline()).await?.now_ms();
    Ok((call.app.cluster.state_machine_version() >= CLUSTER_SETTINGS).then_some(now_ms))
}

/// Removes an issuer and revokes its key. The hosts' KRLs then remember the deletion, even if a restore undoes it.
fn remove(issuers: &mut Issuers, id: &str, revoked_ms: Option<u64>) {
    issuers.all.retain(|issuer| issuer.id != id);
    issuers.default_id.take_if(|default_id| default_id.as_str() == id);
    if let Some(revoked_ms) = revoked_ms {
        issuers.revoke(id, revoked_ms);
    }
}

/// It has the public key, which no route returns after the deletion.
fn unrevoked_warning(issuer: &Issuer, revoked_ms: Option<u64>) -> Option<String> {
    revoked_ms.is_none().then(|| format!(
        "the key is not on the KRL, because an older node remains; after the upgrade, give it to `conclave ssh revoke --key`: {}",
        issuer.public_key.trim()
    ))
}

/// Deletes a key, unless an issuer has it again.
pub(super) async fn delete_unused_key(call: &Call, id: &str) -> Result<(), OperationError> {
    let (issuers, _) = Issuers::load(&call.app, &call.address.mounted).await?;
    let Some(key) = find_key(call, id).await?.filter(|_| issuers.find(id).is_none()) else {
        return Ok(());
    };
    match call
        .app
        .operations
        .delete_key(&call.caller, &key, call.deadline())
        .await
    {
        // A key's record changes only when it is deleted.
        Err(OperationError::Changing) => Ok(()),
        result => result,
    }
}

/// The warning for the roles that have one of these references, which no longer find an issuer.
async fn broken_roles_warning(call: &Call, references: &[String]) -> Option<String> {
    let Ok(roles) = roles::issuer_references(&call.app, &call.address.mounted).await else {
        return Some("it is unknown whether roles still refer to the issuer".to_owned());
    };
    let count = roles
        .values()
        .filter(|reference| references.contains(reference))
        .count();
    let roles = if count == 1 { "role" } else { "roles" };
    (count > 0).then(|| {
        format!(
            "{count} {roles} cannot sign now; select another default issuer, or change each role's issuer_ref"
        )
    })
}
