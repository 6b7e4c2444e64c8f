//! `sys/storage/raft/snapshot`: downloads a backup. A restore is rejected, because it bootstraps a new
//! cluster, which a running node cannot do.

use super::archive::Archive;
use conclave_api::ApiResponse;
use conclave_service::operations::OperationError;
use conclave_vault::{
    call::Call,
    errors::{VaultError, invalid},
    wrapping,
};
use hyper::{
    HeaderMap,
    header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderValue},
};

pub(super) async fn save(headers: HeaderMap, call: Call) -> Result<ApiResponse, VaultError> {
    if wrapping::requested_ttl(&headers)?.is_some() {
        return Err(invalid("a snapshot is too large to be wrapped"));
    }
    let app = &call.app;
    let open = app.streams.open(&call.caller.principal);
    let open = open.map_err(|_| OperationError::Overloaded)?;
    let backup = app.operations.backup(&call.caller, call.deadline()).await?;
    Ok(ApiResponse::file(Archive::new(backup), open)
        .with_header(CONTENT_TYPE, HeaderValue::from_static("application/gzip"))
        .with_header(CONTENT_DISPOSITION, HeaderValue::from_static("attachment")))
}

pub(super) async fn reject_restore() -> VaultError {
    invalid(
        "a running cluster cannot be restored: stop all nodes, and run `conclave restore SNAPSHOT` on \
         the first node's host",
    )
}
