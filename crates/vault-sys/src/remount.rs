//! `sys/remount`: moves a mount to another path. The move is complete when the response is sent, but clients
//! poll the status route anyway.

use super::mounts;
use conclave_api::Answer;
use conclave_cluster::model::Action;
use conclave_identity::By;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{Refusal, invalid},
    fields::Fields,
    paths::Rest,
    routes::{At, Kind, RouteOptions, field},
};
use serde_json::json;
use std::sync::Arc;

pub(super) fn routes() -> Vec<(&'static str, At)> {
    vec![
        (
            "/sys/remount",
            At::new("Moves a mount and its data to another path in the same namespace.")
                .write(Action::Put, remount)
                .fields(&[
                    field("from", Kind::Text, "The mount's current path."),
                    field("to", Kind::Text, "The mount's new path."),
                ])
                .with_options(RouteOptions::REQUIRES_SUDO),
        ),
        (
            "/sys/remount/status/{*id}",
            At::new("The status of a mount's last move, by its migration ID.").read(Action::Info, status),
        ),
    ]
}

async fn remount(call: Call, body: Body) -> Result<Answer, Refusal> {
    let fields = Fields::read(&body)?;
    let path = |name: &'static str| -> Result<String, Refusal> {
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
    let (here, mounts) = (&call.address.namespace, &call.edge.mounts);
    for path in [&from, &to] {
        let found = mounts
            .look(here.path.as_str(), path, By::Namespaces, deadline)
            .await?;
        if found.is_some_and(|found| found.namespace.uuid != here.uuid) {
            let reason = format!("{path:?} is in another namespace: a mount can move only within its own");
            return Err(invalid(reason));
        }
    }
    let id = mounts.move_to(&call.caller, here, &from, &to, deadline).await?;
    Ok(envelope::answer_flattened(
        &call.caller,
        &json!({ "migration_id": id }),
    ))
}

async fn status(call: Call, id: Rest) -> Result<Answer, Refusal> {
    let all = mounts::look(&call, "how a mount moved").await?;
    let last_move = |mounted: &_| {
        let mounted: &Arc<conclave_service::mounts::Mounted> = mounted;
        mounted
            .mount
            .moved
            .clone()
            .filter(|moved| moved.id == id.as_str())
    };
    let found = all
        .iter()
        .find_map(|mounted| Some((last_move(mounted)?, &mounted.path)));
    let (moved, path) = found.ok_or(Refusal::Nothing)?;
    let info = json!({ "source_mount": moved.from, "target_mount": path, "status": "success" });
    let shown = json!({ "migration_id": moved.id, "migration_info": info });
    Ok(envelope::answer(&call.caller, &shown))
}
