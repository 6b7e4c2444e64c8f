//! Handlers of the reports. Each requires `audit`, is audited once, and streams JSON lines.

pub(crate) mod access;
pub(crate) mod consumers;
pub(crate) mod exposure;
pub(crate) mod stale;

use crate::{call::Call, errors::NativeError};
use conclave_api::ApiResponse;
use conclave_proto::{
    messages::{ErrorCode, ErrorDetail},
    reports::ReportRequest,
};
use conclave_reports::{ReportError, ReportJob, stream_report};
use conclave_service::operations::ReportPermit;
use hyper::header::{CONTENT_TYPE, HeaderValue};

/// Parses the request, then authorizes and audits the report. Resolve names only after this, because an error
/// about an unknown mount reveals which mounts exist.
async fn begin(call: &Call, report: &str) -> Result<(ReportRequest, ReportPermit), NativeError> {
    let request: ReportRequest = call.parse_body()?;
    if report != "stale" && (request.older_than_ms.is_some() || request.expiring_within_ms.is_some()) {
        let message = "invalid request: older_than_ms and expiring_within_ms apply only to the stale report";
        return Err(NativeError::new(ErrorCode::InvalidRequest, message));
    }
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let permit = operations.begin_report(&call.caller, report, deadline).await?;
    Ok((request, permit))
}

/// Starts the job, and responds with its lines.
fn respond(permit: ReportPermit, job: ReportJob) -> ApiResponse {
    let content_type = HeaderValue::from_static("application/x-ndjson");
    ApiResponse::events(stream_report(permit, job, describe)).with_header(CONTENT_TYPE, content_type)
}

fn describe(error: ReportError) -> ErrorDetail {
    NativeError::from(error).into_detail()
}

impl From<ReportError> for NativeError {
    fn from(error: ReportError) -> Self {
        match error {
            ReportError::Operation(error) => error.into(),
            ReportError::Abandoned => Self::new(ErrorCode::Unavailable, error.to_string()),
        }
    }
}
