//! The handler of the `exposure` report.

use crate::{call::Call, errors::NativeError};
use conclave_api::ApiResponse;
use conclave_reports::prepare_exposure;

pub(crate) async fn run(call: Call) -> Result<ApiResponse, NativeError> {
    let (request, permit) = super::begin(&call, "exposure").await?;
    let (edge, caller) = (&call.edge, &call.caller);
    let job = prepare_exposure(&edge.audit_search, caller, request.selection, edge.deadline()).await?;
    Ok(super::respond(permit, job))
}
