//! Handlers for seal status, key rotation and rekeying. Each requires `operate` and is audited.

use super::{
    call::{Call, Json, PartitionTolerantCall},
    errors::NativeError,
};
use conclave_proto::messages::{ErrorCode, Rekey, ResealProgress, SealStatus};
use conclave_raft::node::RaftStatus;
use conclave_seal::SealedReason;
use conclave_service::operator::SealReport;
use std::path::PathBuf;

type SealResult = Result<Json<SealStatus>, NativeError>;

pub(super) async fn show(PartitionTolerantCall(call): PartitionTolerantCall) -> SealResult {
    Ok(Json(to_seal_status(
        call.app.operator.seal_status(&call.caller).await?,
    )))
}

pub(super) async fn retry(PartitionTolerantCall(call): PartitionTolerantCall) -> SealResult {
    Ok(Json(to_seal_status(
        call.app.operator.retry_seal(&call.caller).await?,
    )))
}

pub(super) async fn seal_node(call: Call) -> Result<Json<serde_json::Value>, NativeError> {
    call.app.operator.seal_node(&call.caller).await?;
    Ok(Json(serde_json::json!({})))
}

pub(super) async fn rotate(call: Call) -> SealResult {
    Ok(rotation_response(
        call.app.operator.rotate_keys(&call.caller).await?,
    ))
}

pub(super) async fn rotate_after_leak(call: Call) -> SealResult {
    let operator = &call.app.operator;
    Ok(rotation_response(
        operator.rotate_keys_after_leak(&call.caller).await?,
    ))
}

fn rotation_response((key_term, report): (u32, SealReport)) -> Json<SealStatus> {
    Json(SealStatus {
        key_term: Some(key_term),
        ..to_seal_status(report)
    })
}

pub(super) async fn rekey(call: Call) -> SealResult {
    call.require_unlimited_root("seal rekey").await?;
    let Rekey { key_file } = call.parse_body()?;
    let key_file = PathBuf::from(key_file);
    if !key_file.is_absolute() {
        let message =
            "invalid request: key_file: must be an absolute path on the node that receives the request";
        return Err(NativeError::new(ErrorCode::InvalidRequest, message));
    }
    let report = call.app.operator.rekey(&call.caller, key_file).await?;
    Ok(Json(to_seal_status(report)))
}

/// The seal fields of a node's status. A sealed node reports either what it waits for or what is wrong with
/// its seal key.
pub(super) struct SealFields {
    /// True in both cases. Clients wait for this to clear before they start.
    pub(super) is_sealed: bool,
    pub(super) reason: Option<String>,
    pub(super) wait_reason: Option<String>,
}

impl SealFields {
    pub(super) fn from_status(reason: Option<&SealedReason>, raft: &RaftStatus) -> Self {
        let is_sealed = reason.is_some();
        let (wait_reason, reason) = match reason {
            Some(reason) if reason.is_awaited() => (Some(reason.to_string()), None),
            reason => (None, reason.map(ToString::to_string)),
        };
        Self {
            is_sealed,
            reason,
            // If the node is in no cluster yet, Raft has the more specific reason.
            wait_reason: raft.waits_for.clone().or(wait_reason),
        }
    }
}

fn to_seal_status(report: SealReport) -> SealStatus {
    let without_keys = SealFields::from_status(report.seal.sealed.as_ref(), &report.raft);
    let status = report.seal;
    SealStatus {
        sealed: without_keys.is_sealed,
        reason: without_keys.reason,
        waits_for: without_keys.wait_reason,
        seal_key_id: status.seal_key_id,
        keyring_id: status.keyring_id,
        key_term: status.key_term,
        reseal: status.reseal.map(|progress| ResealProgress {
            key_term: progress.key_term,
            secrets_seen: progress.secrets_seen,
            parts_resealed: progress.parts_resealed,
            finished: progress.finished,
        }),
        warning: status.warning,
    }
}
