//! The routes that generate, list, look up and destroy a role's secret IDs, by value or by accessor.

use super::{
    role::Role,
    roles::{IfMissing, change, is_valid_lease},
    secret_id::{self, SecretId, SecretIdRequest, SecretIdView},
};
use conclave_api::Answer;
use conclave_cluster::model::Action;
use conclave_service::{
    leases::{By, Lease, Names, NewLease},
    mounts::random_uuid,
    operations::OperationError,
};
use conclave_types::name::NamespacePath;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{Refusal, invalid},
    fields::Fields,
    listing,
    logins::{
        login_preconditions,
        names::{self, named},
    },
    paths::Rest,
    routes::{At, Field, Kind, field},
};
use serde::Serialize;
use std::sync::Arc;
use zeroize::Zeroizing;

pub(super) fn routes() -> Vec<(&'static str, At)> {
    use Action::{Grant, Info, List, Revoke};
    let all = || {
        At::new("Generates a secret ID. A list returns the accessors of all secret IDs.")
            .list(List, list)
            .write(Grant, make)
            .fields(&secret_id::FIELDS)
    };
    vec![
        ("/approle/role/{name}/secret-id", all()),
        ("/approle/role/{name}/secret-id/", all()),
        (
            "/approle/role/{name}/custom-secret-id",
            At::new("Registers a secret ID that the caller chose.")
                .write(Grant, make_chosen)
                .fields(&chosen_fields()),
        ),
        (
            "/approle/role/{name}/secret-id/lookup",
            At::new("Looks up a secret ID.")
                .write(Info, look)
                .fields(&[SECRET_ID]),
        ),
        (
            "/approle/role/{name}/secret-id/destroy",
            At::new("Destroys a secret ID. Tokens that were issued with it remain valid.")
                .write(Revoke, destroy)
                .delete(Revoke, destroy)
                .fields(&[SECRET_ID]),
        ),
        (
            "/approle/role/{name}/secret-id-accessor/lookup",
            At::new("Looks up a secret ID by its accessor.")
                .write(Info, look_by_accessor)
                .fields(&[ACCESSOR]),
        ),
        (
            "/approle/role/{name}/secret-id-accessor/destroy",
            At::new("Destroys a secret ID by its accessor.")
                .write(Revoke, destroy_by_accessor)
                .delete(Revoke, destroy_by_accessor)
                .fields(&[ACCESSOR]),
        ),
    ]
}

const SECRET_ID: Field = field("secret_id", Kind::Text, "The secret ID.");
const ACCESSOR: Field = field("secret_id_accessor", Kind::Text, "Its accessor.");

fn chosen_fields() -> Vec<Field> {
    [SECRET_ID].into_iter().chain(secret_id::FIELDS).collect()
}

async fn make(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let (fields, secret_id) = (Fields::read(&body)?, Zeroizing::new(random_uuid()));
    grant(&call, &name, &fields, &secret_id::FIELDS, secret_id).await
}

async fn make_chosen(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let fields = Fields::read(&body)?;
    let secret_id = secret_id::chosen(&fields)?;
    grant(&call, &name, &fields, &chosen_fields(), secret_id).await
}

async fn grant(
    call: &Call,
    name: &Rest,
    fields: &Fields,
    known: &[Field],
    secret_id: Zeroizing<String>,
) -> Result<Answer, Refusal> {
    #[derive(Serialize)]
    struct GeneratedSecretId<'a> {
        secret_id: &'a str,
        secret_id_accessor: &'a str,
        secret_id_num_uses: u32,
        secret_id_ttl: u64,
    }
    let supplied = SecretIdRequest::read(fields)?;
    let (mut role, mut storage_path) = role(call, name).await?;
    if role
        .anchor
        .is_none_or(|anchor| !is_valid_lease(&call.edge, anchor))
    {
        // The mount was disabled and restored, which revoked the role's anchor. Rewriting the role creates a
        // new one.
        let nothing = Fields::read(b"")?;
        change(call, name, &nothing, IfMissing::Refuse).await?;
        (role, storage_path) = self::role(call, name).await?;
    }
    if !role.binds_secret_id {
        return Err(invalid("bind_secret_id is not set on the role"));
    }
    let (mut content, uses) = supplied.within(&role)?;
    // As in Vault, the mount's limit shortens a TTL but does not give one to a secret ID that has none.
    let mount_max_ms = call
        .address
        .mounted
        .mount
        .config
        .max_lease_ttl
        .saturating_mul(1_000);
    if mount_max_ms > 0 {
        content.ttl_ms = content.ttl_ms.min(mount_max_ms);
    }
    let names = Names {
        bearer: role.bearer(&secret_id),
        ..Names::random("")
    };
    let ttl_ms = content.ttl_ms;
    let new = NewLease {
        parent: role.anchor,
        lifetime_ms: Some(ttl_ms).filter(|ttl_ms| *ttl_ms > 0),
        last_ms: None,
        uses: Some(uses).filter(|uses| *uses > 0),
        content,
    };
    let leases = &call.edge.leases;
    let granting = leases.grant_as(
        &call.caller,
        Action::Grant,
        &storage_path,
        names,
        new,
        call.deadline(),
    );
    let granted = match granting.await {
        Err(OperationError::AlreadyExists) => {
            return Err(invalid(
                "the secret ID is already registered, or was valid until less than a minute ago",
            ));
        }
        granted => granted?,
    };
    let made = GeneratedSecretId {
        secret_id: &secret_id,
        secret_id_accessor: &granted.lease.handle,
        secret_id_num_uses: uses,
        secret_id_ttl: ttl_ms / 1_000,
    };
    Ok(envelope::answer_with_warnings(
        &call.caller,
        &made,
        &fields.warnings(known),
    ))
}

async fn list(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let (_, storage_path) = role(&call, &name).await?;
    listing::handles::<SecretId>(&call, &storage_path).await
}

async fn look(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let secret_id = secret_id::chosen(&Fields::read(&body)?)?;
    let (role, storage_path) = role(&call, &name).await?;
    match find(
        &call,
        &storage_path,
        By::Bearer(role.bearer(&secret_id).as_bytes()),
    )
    .await?
    {
        Some(found) => show(&call, &found).await,
        None => {
            record_absence(&call, &name).await?;
            Ok(envelope::done(&call.caller, &[]))
        }
    }
}

async fn look_by_accessor(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let accessor = accessor(&body)?;
    let (_, storage_path) = role(&call, &name).await?;
    match find(&call, &storage_path, By::Handle(&accessor)).await? {
        Some(found) => show(&call, &found).await,
        None => {
            record_absence(&call, &name).await?;
            Err(Refusal::Nothing)
        }
    }
}

async fn destroy(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let secret_id = secret_id::chosen(&Fields::read(&body)?)?;
    let (role, storage_path) = role(&call, &name).await?;
    let found = find(
        &call,
        &storage_path,
        By::Bearer(role.bearer(&secret_id).as_bytes()),
    )
    .await?;
    match found {
        Some(found) => revoke(&call, &found).await,
        None => Ok(envelope::done(&call.caller, &[])),
    }
}

async fn destroy_by_accessor(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let accessor = accessor(&body)?;
    let (_, storage_path) = role(&call, &name).await?;
    let found = find(&call, &storage_path, By::Handle(&accessor)).await?;
    let found = found.ok_or_else(|| invalid("invalid secret id accessor"))?;
    revoke(&call, &found).await
}

fn accessor(body: &Body) -> Result<Zeroizing<String>, Refusal> {
    let accessor = Fields::read(body)?.string("secret_id_accessor")?;
    let accessor = accessor.filter(|accessor| !accessor.is_empty());
    accessor.ok_or_else(|| invalid("missing secret_id_accessor"))
}

/// Reads the role that a path names after a read barrier, and returns it with the storage path of its secret
/// IDs.
async fn role(call: &Call, name: &Rest) -> Result<(Arc<Role>, NamespacePath), Refusal> {
    let name = names::record(&call.address, &named(name)?);
    let role = login_preconditions::find_now::<Role>(&call.edge, call.home(), name, call.deadline()).await?;
    let role = role.ok_or(Refusal::UnsupportedPath)?.record;
    let storage_path = role.storage_path(call.home());
    let storage_path = storage_path.map_err(|error| OperationError::Invalid(error.to_string()))?;
    Ok((role, storage_path))
}

async fn find(
    call: &Call,
    storage_path: &NamespacePath,
    by: By<'_>,
) -> Result<Option<Lease<SecretId>>, Refusal> {
    Ok(call
        .edge
        .leases
        .find_now(storage_path, by, call.deadline())
        .await?)
}

/// Audits a lookup of a secret ID that does not exist, because that result is information too.
async fn record_absence(call: &Call, name: &Rest) -> Result<(), Refusal> {
    let what = format!("a secret-id that {} does not have", name.as_str());
    Ok(call.audit_lookup(&what).await?)
}

async fn show(call: &Call, found: &Lease<SecretId>) -> Result<Answer, Refusal> {
    let (leases, deadline) = (&call.edge.leases, call.deadline());
    leases.record_look(&call.caller, found, deadline).await?;
    Ok(envelope::answer(&call.caller, &SecretIdView::new(found)))
}

async fn revoke(call: &Call, found: &Lease<SecretId>) -> Result<Answer, Refusal> {
    let (leases, deadline) = (&call.edge.leases, call.deadline());
    match leases.revoke(&call.caller, found, false, deadline).await {
        // It was revoked or used up concurrently.
        Ok(()) | Err(OperationError::NotFound) => Ok(envelope::done(&call.caller, &[])),
        Err(error) => Err(error.into()),
    }
}
