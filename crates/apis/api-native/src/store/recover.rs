//! The handlers that bring one secret back from a backup. Both require `operate` besides the permissions on the secret.

use super::{
    mount::{KvMount, MountKind, parse_name},
    write::{YAML_IS_READ_ONLY, write_rules},
};
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
};
use conclave_api::token_auth::SecretAccess;
use conclave_cluster::model::Action;
use conclave_proto::{
    backups::{LocateSecret, RecoverSecret, SecretLocated},
    store::VersionWritten,
};
use conclave_raft::codec;
use conclave_service::operations::{AuditMode, BackedUpVersion};
use conclave_types::grants::Action as Right;

pub(crate) async fn locate(call: Call) -> Result<Json<SecretLocated>, NativeError> {
    let request: LocateSecret = call.parse_body()?;
    let name = parse_name(&request.secret)?;
    require_operate(&call, "backup locate").await?;
    let mount = KvMount::resolve(&call, &request.location, Action::Get, &request.secret).await?;
    let reader = mount.authorize(&name, SecretAccess::Read(None)).await?;
    let app = &call.app;
    let name_key = app
        .operations
        .backup_name_key(&reader.caller, &reader.name, app.deadline())
        .await;
    let name_key = name_key.map_err(|error| mount.error(error, &request.secret).for_action(Action::Get))?;
    let mut response = SecretLocated::default();
    response.name_key = hex::encode(name_key.to_key());
    Ok(Json(response))
}

pub(crate) async fn recover(call: Call) -> Result<Json<VersionWritten>, NativeError> {
    let request: RecoverSecret = call.parse_body()?;
    let name = parse_name(&request.secret)?;
    let old: BackedUpVersion = codec::decode(request.rows.0.as_bytes())
        .map_err(|_| invalid_field("rows", "is not a version from a backup"))?;
    require_operate(&call, "backup recover").await?;
    let mount = KvMount::resolve(&call, &request.location, Action::Get, &request.secret).await?;
    let version = Some(old.version()).filter(|_| mount.kind != MountKind::KvV1);
    let reader = mount.authorize(&name, SecretAccess::Read(version)).await?;
    mount.reject(MountKind::Yaml, &reader, YAML_IS_READ_ONLY)?;
    if !request.activate {
        let reason = "is a KV v1 mount, which cannot stage a version; to replace the value, use --activate";
        mount.reject(MountKind::KvV1, &reader, reason)?;
    }
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let backup = (request.statement.as_str(), &old);
    let decryption =
        operations.open_backed_up_version(&reader.caller, &reader.name, backup, request.force, deadline);
    let backup_version = decryption.await;
    let backup_version =
        backup_version.map_err(|error| mount.error(error, &request.secret).for_action(Action::Get))?;

    let writer = mount
        .authorize(&name, SecretAccess::Write(&backup_version.value))
        .await?;
    let rules = write_rules(mount.kind, request.activate, None);
    let write = operations.write_recovered(&writer.caller, &writer.name, &backup_version, rules, deadline);
    let write_result = write.await.map_err(|error| {
        let may_put = writer.caller.current_grants().allows(Right::Put, &writer.name);
        let action = if may_put && request.activate {
            Action::Activate
        } else {
            Action::Put
        };
        mount.error(error, &request.secret).for_action(action)
    })?;
    let mut response = VersionWritten::default();
    response.version = write_result.version.version.get();
    response.is_active = write_result.secret.active == Some(write_result.version.version);
    response.is_new = write_result.stored;
    Ok(Json(response))
}

async fn require_operate(call: &Call, operation: &str) -> Result<(), NativeError> {
    let app = &call.app;
    let audit_write =
        app.operations
            .record_operate(&call.caller, operation, AuditMode::Required, app.deadline());
    Ok(audit_write.await?)
}
