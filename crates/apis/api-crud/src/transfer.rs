//! Handlers that copy and move secrets. The value is not returned, but the source is audited as read.

use super::{
    HandlerResult,
    caller::Call,
    crud_operation::CrudOperation,
    fields::CrudBody,
    secrets::{authorize_write, ok, set_creation_metadata},
};
use conclave_service::operations::Transfer;
use serde_json::json;

pub(super) async fn copy(call: Call, fields: CrudBody) -> HandlerResult {
    transfer(&call, &fields, false).await
}

/// Moves a secret. The source's current version is only soft-deleted, so it can be restored.
pub(super) async fn move_secret(call: Call, fields: CrudBody) -> HandlerResult {
    transfer(&call, &fields, true).await
}

async fn transfer(call: &Call, fields: &CrudBody, is_moved: bool) -> HandlerResult {
    let (source, destination) = (
        fields.uri_without_fragment("source")?,
        fields.uri_without_fragment("destination")?,
    );
    let from = call.authorize(CrudOperation::Read, &source).await?;
    let move_authorization = if is_moved {
        Some(authorize_write(call, CrudOperation::MoveAway, &source).await?)
    } else {
        None
    };
    let to = authorize_write(call, CrudOperation::Write, &destination).await?;
    let to = to.merge_preconditions(call, &from);
    let transfer = move_authorization
        .as_ref()
        .map_or(Transfer::Copy, |move_authorization| Transfer::Move {
            deleter: &move_authorization.caller,
        });
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let write_result = operations
        .transfer_with_initial_metadata(
            (&from.caller, &from.name),
            (&to.caller, &to.name),
            transfer,
            &set_creation_metadata(call),
            deadline,
        )
        .await?;
    ok(json!({
        "source": source.to_string(),
        "destination": destination.to_string(),
        "version": write_result.version.version.get(),
    }))
}
