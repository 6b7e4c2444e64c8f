//! `sys/remount`: moves a mount to another path. The move is complete when the response is sent, but clients
//! poll the status route anyway.

use super::mounts;
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_identity::PreconditionGranularity;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    paths::PathParameter,
    routes::{Kind, RouteOptions, RouteSpec, field},
};
use serde_json::json;
use std::sync::Arc;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    vec![
        (
            "/sys/remount",
            RouteSpec::new("Moves a mount and its data to another path in the same namespace.")
                .write(Action::Put, remount)
                .fields(&[
                    field("from", Kind::Text, "The mount's current path."),
                    field("to", Kind::Text, "The mount's new path."),
                ])
                .with_options(RouteOptions::REQUIRES_SUDO),
        ),
        (
            "/sys/remount/status/{*id}",
            RouteSpec::new("The status of a mount's last move, by its migration ID.")
                .read(Action::Info, status),
        ),
    ]
}

async fn remount(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let path = |name: &'static str| -> Result<String, VaultError> {
        let path = fields.string(name)?.filter(|path| !path.is_empty());
        let missing = || invalid("both 'from' and 'to' path must be specified as a string");
        let path = path.ok_or_else(missing)?;
        if path.trim() != path.as_str() {
            return Err(invalid(format!(
                "'{name}' path cannot contain trailing whitespace"
            )));
        }
        Ok(format!("{}/", path.trim_matches('/')))
    };
    let (from, to, deadline) = (path("from")?, path("to")?, call.deadline());
    let (current_namespace, mounts) = (&call.address.namespace, &call.app.mounts);
    for path in [&from, &to] {
        let resolution = mounts
            .find_local(
                current_namespace.path.as_str(),
                path,
                PreconditionGranularity::Namespaces,
                deadline,
            )
            .await?;
        if resolution.is_some_and(|resolution| resolution.namespace.uuid != current_namespace.uuid) {
            let reason = format!("{path:?} is in another namespace: a mount can move only within its own");
            return Err(invalid(reason));
        }
    }
    let id = mounts
        .move_to(&call.caller, current_namespace, &from, &to, deadline)
        .await?;
    Ok(envelope::ok_flattened(
        &call.caller,
        &json!({ "migration_id": id }),
    ))
}

async fn status(call: Call, id: PathParameter) -> Result<ApiResponse, VaultError> {
    let located_mounts = mounts::audited_list(&call, "how a mount moved").await?;
    let last_move = |located_mount: &_| {
        let located_mount: &Arc<conclave_service::mounts::LocatedMount> = located_mount;
        located_mount
            .mount
            .moved
            .clone()
            .filter(|mount_move| mount_move.id == id.as_str())
    };
    let move_and_path = located_mounts
        .iter()
        .find_map(|located_mount| Some((last_move(located_mount)?, &located_mount.path)));
    let (mount_move, path) = move_and_path.ok_or(VaultError::Nothing)?;
    let info = json!({ "source_mount": mount_move.from, "target_mount": path, "status": "success" });
    let view = json!({ "migration_id": mount_move.id, "migration_info": info });
    Ok(envelope::ok(&call.caller, &view))
}
