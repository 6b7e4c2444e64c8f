//! The KV v2 `delete/`, `undelete/` and `destroy/` routes, which act on the versions that a request lists.

use super::{data, request_fields::VERSIONS, secret_path::SecretPath};
use conclave_api::ApiResponse;
use conclave_cluster::model::Version;
use conclave_service::operations::{Change, VersionSelection};
use conclave_vault::{body::Body, call::Call, envelope, errors::VaultError, fields::Fields};

pub(super) async fn delete(call: Call, path: SecretPath, body: Body) -> Result<ApiResponse, VaultError> {
    let to_change = |versions| Change::Delete(VersionSelection::Numbered(versions));
    change(&call, &path, &body, to_change).await
}

pub(super) async fn undelete(call: Call, path: SecretPath, body: Body) -> Result<ApiResponse, VaultError> {
    change(&call, &path, &body, Change::Undelete).await
}

pub(super) async fn destroy(call: Call, path: SecretPath, body: Body) -> Result<ApiResponse, VaultError> {
    change(&call, &path, &body, Change::Destroy).await
}

async fn change(
    call: &Call,
    path: &SecretPath,
    body: &Body,
    to: impl FnOnce(Vec<Version>) -> Change<'static>,
) -> Result<ApiResponse, VaultError> {
    let name = path.secret_to_write()?;
    let fields = Fields::read(body)?;
    let versions = fields.versions()?;
    if !versions.is_empty() {
        let change_result = call
            .app
            .operations
            .change(&call.caller, &name, to(versions), call.deadline())
            .await;
        data::ignore_not_found(change_result)?;
    }
    Ok(envelope::no_content(&call.caller, &fields.warnings(&VERSIONS)))
}
