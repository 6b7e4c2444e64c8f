//! The handlers for a node's detailed status, and for the state of the keys and certificates of secrets engines.

use super::{
    call::{Json, PartitionTolerantCall},
    errors::NativeError,
    seal::SealFields,
};
use conclave_api::AppState;
use conclave_audit::AuditCapacity;
use conclave_config::keep_days;
use conclave_proto::{
    certificates::CertificateHealth,
    engine_keys::EngineKeyStatus,
    messages::{NodeRole, Status, VerificationProgress},
};
use conclave_raft::node::Role;

pub(super) async fn show(
    PartitionTolerantCall(call): PartitionTolerantCall,
) -> Result<Json<Status>, NativeError> {
    call.app.operator.look_at_status(&call.caller).await?;
    let app = &call.app;
    let unmatched_warning = app.operator.unmatched_grants_warning(&app.grants).await;
    let mut status = status(app);
    let warnings = status.grants_warning.take().into_iter().chain(unmatched_warning);
    status.grants_warning = warnings.reduce(|first, second| format!("{first}; {second}"));
    Ok(Json(status))
}

pub(super) async fn engine_keys(
    PartitionTolerantCall(call): PartitionTolerantCall,
) -> Result<Json<EngineKeyStatus>, NativeError> {
    call.app.operator.look_at_status(&call.caller).await?;
    Ok(Json(conclave_key_monitor::key_status(&call.app).await?))
}

pub(super) async fn engine_certificates(
    PartitionTolerantCall(call): PartitionTolerantCall,
) -> Result<Json<CertificateHealth>, NativeError> {
    call.app.operator.look_at_status(&call.caller).await?;
    Ok(Json(conclave_certificates::certificate_status(&call.app).await?))
}

pub(super) fn status(app: &AppState) -> Status {
    let status = app.cluster.current_status();
    let seal = app.sealer.status().borrow().clone();
    let grants = app.grants.status();
    // Read errors are ignored here, because the node detects and reports corruption itself.
    let view = app.cluster.view();
    let capacity = AuditCapacity::of(&view).unwrap_or_default();
    let retention = view
        .audit_retention_state()
        .unwrap_or_default()
        .unwrap_or_default();
    let raft = status.raft;
    let without_keys = SealFields::from_status(seal.sealed.as_ref(), &raft);
    Status {
        cluster_id: raft.cluster_id.map(|id| id.to_string()),
        cluster_name: app.cluster_name.clone(),
        node_id: raft.raft_id.map(|id| id.0),
        node_name: app.node_name.clone(),
        role: role(raft.role),
        removed: status.removed,
        quorum_lost: status.quorum_lost,
        leader_id: raft.leader.map(|id| id.0),
        term: raft.term,
        last_log_index: raft.last_log_index,
        committed_index: raft.committed_index,
        applied_index: raft.applied_index,
        snapshot_index: raft.snapshot_index,
        purged_index: raft.purged_index,
        sealed: without_keys.is_sealed,
        sealed_reason: without_keys.reason,
        waits_for: without_keys.wait_reason,
        seal_warning: seal.warning,
        state_digest: status.digest.map(|(_, digest)| hex::encode(digest)),
        state_digest_index: status.digest.map(|(index, _)| index),
        staleness_ms: status.staleness_ms,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        rules_version: status.rules_version,
        dev: status.dev,
        state_time_ms: status.state_time_ms,
        clock_skew_ms: status.clock_skew_ms,
        clock_refuses_lead: status.clock_refuses_lead,
        verification: app
            .cluster
            .verification_progress()
            .map(|progress| VerificationProgress {
                scanned_bytes: progress.scanned_bytes,
                total_bytes: progress.total_bytes,
            }),
        joint: raft.joint(),
        grants_digest: grants.digest,
        grants_error: grants.load_error,
        grants_warning: grants.warning,
        reload_errors: app.not_reloaded.reasons(),
        audit_bytes: status.audit_bytes,
        audit_limit_bytes: status.audit_limit_bytes,
        audit_at_limit: view.meta().retention.at_limit.into(),
        audit_keep_days: keep_days(retention.keep_ms),
        audit_records: capacity.records,
        audit_archived_records: capacity.archived,
        audit_full_in_ms: capacity.full_in_ms,
        free_bytes: status.free_bytes,
        out_of_space: raft.out_of_space,
        halted: raft.halted,
    }
}

fn role(role: Role) -> NodeRole {
    match role {
        Role::Unformed => NodeRole::Unformed,
        Role::Learner => NodeRole::Learner,
        Role::Follower => NodeRole::Follower,
        Role::Candidate => NodeRole::Candidate,
        Role::Leader => NodeRole::Leader,
    }
}
