//! Handlers that copy and move secrets. The value is not returned, but the source is audited as read.

use super::{
    HandlerResult,
    caller::Call,
    fields::CrudBody,
    purpose::Purpose,
    secrets::{authorize_write, ok, stamp},
};
use conclave_service::operations::Transfer;
use serde_json::json;

pub(super) async fn copy(call: Call, fields: CrudBody) -> HandlerResult {
    transfer(&call, &fields, false).await
}

/// Moves a secret. The source's current version is only soft-deleted, so it can be restored.
pub(super) async fn relocate(call: Call, fields: CrudBody) -> HandlerResult {
    transfer(&call, &fields, true).await
}

async fn transfer(call: &Call, fields: &CrudBody, is_moved: bool) -> HandlerResult {
    let (source, destination) = (fields.whole_uri("source")?, fields.whole_uri("destination")?);
    let from = call.allow(Purpose::Read, &source).await?;
    let leaving = if is_moved {
        Some(authorize_write(call, Purpose::MoveAway, &source).await?)
    } else {
        None
    };
    let to = authorize_write(call, Purpose::Write, &destination).await?;
    let to = to.beside(call, &from);
    let transfer = leaving.as_ref().map_or(Transfer::Copy, |leaving| Transfer::Move {
        deleter: &leaving.caller,
    });
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    let written = operations
        .transfer_with_initial_metadata(
            (&from.caller, &from.name),
            (&to.caller, &to.name),
            transfer,
            &stamp(call),
            deadline,
        )
        .await?;
    ok(json!({
        "source": source.to_string(),
        "destination": destination.to_string(),
        "version": written.version.version.get(),
    }))
}
