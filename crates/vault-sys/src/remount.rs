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
        let supplied = fields.string(name)?.filter(|path| !path.is_empty());
        let missing = || invalid("both 'from' and 'to' path must be specified as a string");
        let supplied = supplied.ok_or_else(missing)?;
        if supplied.trim() != supplied.as_str() {
            return Err(invalid(format!(
                "'{name}' path cannot contain trailing whitespace"
            )));
        }
        Ok(format!("{}/", supplied.trim_matches('/')))
    };
    let (from, to, deadline) = (path("from")?, path("to")?, call.deadline());
    let (here, mounts) = (&call.address.namespace, &call.app.mounts);
    for path in [&from, &to] {
        let found = mounts
            .find_local(
                here.path.as_str(),
                path,
                PreconditionGranularity::Namespaces,
                deadline,
            )
            .await?;
        if found.is_some_and(|found| found.namespace.uuid != here.uuid) {
            let reason = format!("{path:?} is in another namespace: a mount can move only within its own");
            return Err(invalid(reason));
        }
    }
    let id = mounts.move_to(&call.caller, here, &from, &to, deadline).await?;
    Ok(envelope::ok_flattened(
        &call.caller,
        &json!({ "migration_id": id }),
    ))
}

async fn status(call: Call, id: PathParameter) -> Result<ApiResponse, VaultError> {
    let all = mounts::audited_list(&call, "how a mount moved").await?;
    let last_move = |mounted: &_| {
        let mounted: &Arc<conclave_service::mounts::LocatedMount> = mounted;
        mounted
            .mount
            .moved
            .clone()
            .filter(|moved| moved.id == id.as_str())
    };
    let found = all
        .iter()
        .find_map(|mounted| Some((last_move(mounted)?, &mounted.path)));
    let (moved, path) = found.ok_or(VaultError::Nothing)?;
    let info = json!({ "source_mount": moved.from, "target_mount": path, "status": "success" });
    let shown = json!({ "migration_id": moved.id, "migration_info": info });
    Ok(envelope::ok(&call.caller, &shown))
}
