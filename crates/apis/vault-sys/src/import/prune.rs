//! `sys/import/prune-secret`: deletes the copy of a secret that no longer exists at its source.

use super::find_kv_mount;
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_service::{
    mounts::{Engine, RECOVERY_PERIOD},
    operations::{PruneMethod, PruneVerdict},
};
use conclave_types::name::SecretName;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
    routes::RouteSpec,
};
use serde_json::json;

pub(super) fn route() -> RouteSpec {
    RouteSpec::new(
        "Deletes a secret recoverably, if an import from `source` created it and it was not changed since.",
    )
    .write(Action::Delete, prune)
    .fields(&FIELDS)
}

const FIELDS: [Field; 4] = [
    field("mount", Kind::Text, "The path of a KV mount."),
    field("secret", Kind::Text, "The secret's name in that mount."),
    field("source", Kind::Text, "The `source` with which it was imported."),
    field(
        "dry_run",
        Kind::Flag,
        "Whether to return the verdict without deleting.",
    ),
];

async fn prune(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let required_field = |name: &'static str| -> Result<String, VaultError> {
        let text = fields.string(name)?.filter(|text| !text.is_empty());
        text.map(|text| text.to_string())
            .ok_or_else(|| VaultError::field(name, "it is required"))
    };
    let (mount, source) = (required_field("mount")?, required_field("source")?);
    let secret = SecretName::new(required_field("secret")?.as_str())
        .map_err(|error| VaultError::field("secret", error))?;
    let located_mount = find_kv_mount(&call, &mount).await?;
    let method = match located_mount.mount.engine {
        _ if fields.flag("dry_run")? == Some(true) => PruneMethod::DryRun,
        Engine::KvV1 => PruneMethod::ScheduleDeletion(RECOVERY_PERIOD),
        _ => PruneMethod::DeleteVersions,
    };
    let (name, operations) = (located_mount.store().secret(secret), &call.app.operations);
    let prune_future = operations.prune_imported(&call.caller, &name, &source, method, call.deadline());
    let verdict = match prune_future.await? {
        PruneVerdict::Prunable => "prunable",
        PruneVerdict::Deleted => "deleted",
        PruneVerdict::Changed => "changed",
        PruneVerdict::NotImported => "not-imported",
    };
    let view = json!({ "verdict": verdict });
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &view,
        &fields.warnings(&FIELDS),
    ))
}
