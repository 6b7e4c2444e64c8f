//! The handlers that stream the whole state as one file, and start and report on scheduled backups. All require `operate` and
//! are audited.

use super::{
    call::{Call, Json, PartitionTolerantCall},
    errors::NativeError,
};
use conclave_api::ApiResponse;
use conclave_proto::backups::{BackupHealth, BackupStatus};

pub(super) async fn download(call: Call) -> Result<ApiResponse, NativeError> {
    let app = &call.app;
    let open = app.streams.open(&call.caller.principal)?;
    let backup = app.operations.backup(&call.caller, app.deadline()).await?;
    Ok(ApiResponse::file(backup, open))
}

pub(super) async fn start(call: Call) -> Result<Json<BackupStatus>, NativeError> {
    call.app.operator.authorize_backup_start(&call.caller).await?;
    call.app.backups.request().await?;
    Ok(Json(call.app.backups.status()))
}

pub(super) async fn status(
    PartitionTolerantCall(call): PartitionTolerantCall,
) -> Result<Json<BackupHealth>, NativeError> {
    call.app.operator.look_at_status(&call.caller).await?;
    Ok(Json(call.app.backups.health()))
}
