//! The backup handler. It streams the whole state as one file, requires `operate`, and is audited.

use super::{call::Call, errors::NativeError};
use conclave_api::ApiResponse;

pub(super) async fn download(call: Call) -> Result<ApiResponse, NativeError> {
    let app = &call.app;
    let open = app.streams.open(&call.caller.principal)?;
    let backup = app.operations.backup(&call.caller, app.deadline()).await?;
    Ok(ApiResponse::file(backup, open))
}
