//! The status of the audit devices, and resuming one after a restore. Vault's `sys/audit` enables and disables them.

use super::{
    call::{Call, Json},
    errors::NativeError,
};
use conclave_proto::audit_devices::{AuditDeviceList, ResumeAuditDevice};
use conclave_types::grants::Action as Right;

/// Requires `operate` or `audit`.
pub(super) async fn status(call: Call) -> Result<Json<AuditDeviceList>, NativeError> {
    const SUBJECT: &str = "the audit devices";
    let (app, caller) = (&call.app, &call.caller);
    if caller.current_grants().allows_cluster(Right::Operate) {
        app.operations
            .look_at_records(caller, SUBJECT, app.deadline())
            .await?;
    } else {
        app.operations
            .authorize_audit_read(caller, SUBJECT, app.deadline())
            .await?;
    }
    Ok(Json(app.audit_devices.status().await?))
}

/// Requires `operate` and `audit`.
pub(super) async fn resume(call: Call) -> Result<Json<AuditDeviceList>, NativeError> {
    let request: ResumeAuditDevice = call.parse_body()?;
    let devices = &call.app.audit_devices;
    devices
        .resume(&call.caller, request.path.trim_end_matches('/'))
        .await?;
    Ok(Json(devices.status().await?))
}
