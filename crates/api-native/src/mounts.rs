//! Handlers that list and restore disabled Vault mounts.

use super::{
    call::{Call, Json},
    errors::NativeError,
};
use conclave_proto::messages::{ErrorCode, RemovedMount, RemovedMounts, RestoreMount};
use conclave_service::{mounts::RestorableMount, operations::OperationError};

pub(super) async fn list_removed(call: Call) -> Result<Json<RemovedMounts>, NativeError> {
    let (mounts, deadline) = (&call.app.mounts, call.app.deadline());
    let found = mounts.restorable(&call.caller, None, deadline).await?;
    let mounts = found.iter().map(to_removed_mount).collect();
    Ok(Json(RemovedMounts { mounts }))
}

pub(super) async fn restore(call: Call) -> Result<Json<RemovedMount>, NativeError> {
    call.require_unlimited_root("mount restore").await?;
    let request: RestoreMount = call.parse_body()?;
    let (mounts, deadline) = (&call.app.mounts, call.app.deadline());
    // Without a slash the argument may be an accessor.
    if !request.mount.contains('/') {
        match mounts.restore(&call.caller, &request.mount, deadline).await {
            Err(OperationError::NotFound) => {}
            restored => return Ok(Json(to_removed_mount(&restored?))),
        }
    }
    let path = format!("{}/", request.mount.trim_matches('/'));
    let found = mounts.restorable(&call.caller, Some(&path), deadline).await?;
    let missing = || {
        let message = "no such mount can be restored; `conclave mount removed` lists them";
        NativeError::new(ErrorCode::NotFound, message)
    };
    // If several mounts had this path, restore the latest.
    let accessor = &found.first().ok_or_else(missing)?.mount.accessor;
    let restored = mounts.restore(&call.caller, accessor, deadline).await?;
    Ok(Json(to_removed_mount(&restored)))
}

fn to_removed_mount(removed: &RestorableMount) -> RemovedMount {
    RemovedMount {
        accessor: removed.mount.accessor.clone(),
        kind: removed.mount.engine.name().to_owned(),
        path: removed.full_path(),
        removed_ms: removed.removed_ms,
        until_ms: removed.until_ms,
    }
}
