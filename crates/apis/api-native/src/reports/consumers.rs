//! The handler of the `consumers` report.

use crate::{call::Call, errors::NativeError};
use conclave_api::ApiResponse;
use conclave_reports::prepare_consumers_with_keys;

pub(crate) async fn run(call: Call) -> Result<ApiResponse, NativeError> {
    let (request, permit) = super::begin(&call, "consumers").await?;
    let (app, caller) = (&call.app, &call.caller);
    let job = prepare_consumers_with_keys(
        &app.operations,
        &app.audit_search,
        caller,
        request.selection,
        app.deadline(),
    )
    .await?;
    Ok(super::respond(permit, job))
}
