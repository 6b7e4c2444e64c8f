//! The routes that create, read, update and delete AppRole roles and their individual settings.

use super::role::{ROLE_ID, ROLE_SETTINGS, Role, RoleIdIndex, RoleSetting};
use conclave_api::{Answer, Edge};
use conclave_catalog::registry::{Planned, Record};
use conclave_cluster::{
    command::Operation,
    model::{Action, LeaseId},
};
use conclave_service::{
    leases::{Anchor, Names, NewLease},
    mounts::random_uuid,
    operations::OperationError,
};
use conclave_vault::{
    address::Address,
    body::Body,
    call::Call,
    envelope,
    errors::{Refusal, invalid},
    fields::Fields,
    logins::{
        TokenParameters, into_operation_error,
        names::{self, named},
        records,
    },
    paths::Rest,
    routes::{At, Kind, RouteOptions, field},
};
use std::{collections::BTreeMap, sync::Arc};

pub(super) fn routes() -> Vec<(&'static str, At)> {
    use Action::{Delete, Info, List, Put};
    let all = || At::new("Lists the roles.").list(List, records::list::<Role>);
    let mut routes = vec![
        ("/approle/role", all()),
        ("/approle/role/", all()),
        (
            "/approle/role/{name}",
            At::new("An AppRole role, with which applications log in.")
                .read(Info, read)
                .write(Put, write)
                .delete(Delete, delete)
                .fields(&Role::fields())
                .with_options(RouteOptions::with_existence_check(records::exists::<Role>)),
        ),
        (
            "/approle/role/{name}/role-id",
            At::new("The role's role ID.")
                .read(Info, read_id)
                .write(Put, write_id)
                .fields(&[field(ROLE_ID, Kind::Text, "The new role ID.")]),
        ),
        (
            "/approle/role/{name}/local-secret-ids",
            At::new(
                "Whether secret IDs are local to this cluster. They are never replicated to another one.",
            )
            .read(Info, read_local),
        ),
    ];
    let of_part = |part: &RoleSetting| {
        At::new(part.about)
            .read(Info, read_part)
            .write(Put, write_part)
            .delete(Delete, delete_part)
            .fields(&part.fields())
    };
    routes.extend(ROLE_SETTINGS.iter().map(|part| (part.route, of_part(part))));
    routes
}

async fn read(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let role = look(&call, &name).await?;
    Ok(envelope::answer(&call.caller, &role.shown()))
}

async fn read_id(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let shown = BTreeMap::from([(ROLE_ID, look(&call, &name).await?.id.clone())]);
    Ok(envelope::answer(&call.caller, &shown))
}

async fn read_local(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let are_local = look(&call, &name).await?.are_secret_ids_local;
    let shown = BTreeMap::from([("local_secret_ids", are_local)]);
    Ok(envelope::answer(&call.caller, &shown))
}

async fn read_part(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let part = RoleSetting::of(call.address.rest())?;
    let role = look(&call, &name).await?;
    Ok(envelope::answer(&call.caller, &part.shown(&role)))
}

async fn look(call: &Call, name: &Rest) -> Result<Arc<Role>, Refusal> {
    records::look(call, &named(name)?).await
}

async fn write(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let fields = Fields::read(&body)?;
    TokenParameters::require_upgraded_nodes(&call, &fields).await?;
    change(&call, &name, &fields, IfMissing::Make).await?;
    Ok(envelope::done(&call.caller, &fields.warnings(&Role::fields())))
}

async fn write_id(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    change(&call, &name, &only(&body, &[ROLE_ID])?, IfMissing::Refuse).await
}

async fn write_part(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let fields = only(&body, RoleSetting::of(call.address.rest())?.names)?;
    change(&call, &name, &fields, IfMissing::Refuse).await
}

async fn delete_part(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let fields = Fields::read(RoleSetting::of(call.address.rest())?.default_body.as_bytes())?;
    change(&call, &name, &fields, IfMissing::Leave).await
}

/// Deletes a role and revokes all its secret IDs.
async fn delete(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let (home, name) = (call.home(), names::record(&call.address, &named(&name)?));
    let what = format!("{} {name}", Role::KIND);
    let deleting = call.change(&what, |draft| {
        let role = draft.get::<Role>(home, &name)?;
        draft.delete::<Role>(home, &name)?;
        let Some(role) = role else { return Ok(()) };
        draft.delete::<RoleIdIndex>(home, &names::record(&call.address, &role.id))?;
        if let Some(lease) = role.anchor.filter(|anchor| is_valid_lease(&call.edge, *anchor)) {
            let release = false;
            draft.also(Planned {
                action: Action::Revoke,
                what: format!("all secret-ids of {what}"),
                operation: Operation::Revoke { lease, release },
                preconditions: Vec::new(),
            });
        }
        Ok(())
    });
    deleting.await?;
    Ok(envelope::done(&call.caller, &[]))
}

/// What a change does if the role does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfMissing {
    Make,
    Refuse,
    Leave,
}

pub(super) async fn change(
    call: &Call,
    name: &Rest,
    fields: &Fields,
    if_missing: IfMissing,
) -> Result<Answer, Refusal> {
    Role::check(fields)?;
    let (edge, address) = (&call.edge, &call.address);
    let (home, role_name) = (address.home(), named(name)?);
    let name = names::record(address, &role_name);
    let what = format!("{} {name}", Role::KIND);
    let changing = call.change(&what, |draft| {
        let present = draft.get::<Role>(home, &name)?;
        let mut role = match (&present, if_missing) {
            (Some(present), _) => Role::clone(present),
            (None, IfMissing::Make) => Role::new(random_uuid(), random_uuid()),
            (None, IfMissing::Refuse) => return Err(OperationError::NotFound),
            (None, IfMissing::Leave) => return Ok(()),
        };
        if role.anchor.is_none_or(|anchor| !is_valid_lease(edge, anchor)) {
            let (anchor, operation) = anchor(edge, address)?;
            draft.also(Planned {
                action: Action::Grant,
                what: format!("what the secret-ids of {what} hang on"),
                operation,
                preconditions: Vec::new(),
            });
            role.anchor = Some(anchor);
        }
        role.update(fields, present.is_none())
            .map_err(into_operation_error)?;
        let former = present.as_ref().map(|present| &present.id);
        if former != Some(&role.id) {
            let id = names::record(address, &role.id);
            if draft.get::<RoleIdIndex>(home, &id)?.is_some() {
                return Err(OperationError::Invalid("role_id already in use".to_owned()));
            }
            if let Some(former) = former {
                draft.delete::<RoleIdIndex>(home, &names::record(address, former))?;
            }
            let role = role_name.clone();
            draft.put(home, &id, &RoleIdIndex { role })?;
        }
        Ok(draft.put(home, &name, &role)?)
    });
    match changing.await {
        Err(OperationError::NotFound) => Err(Refusal::UnsupportedPath),
        changed => {
            changed?;
            Ok(envelope::done(&call.caller, &[]))
        }
    }
}

/// Whether a lease is valid in this node's applied state. An unreadable one counts as invalid.
pub(super) fn is_valid_lease(edge: &Edge, lease: LeaseId) -> bool {
    let view = edge.cluster.view();
    let found = view.lease(lease, view.time_ms());
    found.ok().flatten().is_some_and(|found| found.is_living)
}

fn anchor(edge: &Edge, address: &Address) -> Result<(LeaseId, Operation), OperationError> {
    let new = NewLease {
        parent: address.mounted.mount.anchor,
        lifetime_ms: None,
        last_ms: None,
        uses: None,
        content: Anchor {},
    };
    let keyring = edge.sealer.keyring()?;
    Ok(edge
        .leases
        .granting(&keyring, address.home(), &Names::random(""), &new))
}

/// Selects the named fields of a body, which must have at least one of them.
fn only(body: &Body, names: &[&str]) -> Result<Fields, Refusal> {
    let selected = Fields::read(body)?.only(names);
    selected.ok_or_else(|| invalid(format!("missing {}", names[0])))
}
