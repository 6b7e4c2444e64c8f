//! The backup handler. It streams the whole state as one file, requires `operate`, and is audited.

use super::{call::Call, errors::NativeError};
use conclave_api::ApiResponse;

pub(super) async fn download(call: Call) -> Result<ApiResponse, NativeError> {
    let edge = &call.edge;
    let open = edge.streams.open(&call.caller.principal)?;
    let backup = edge.operations.backup(&call.caller, edge.deadline()).await?;
    Ok(ApiResponse::file(backup, open))
}
