//! Handlers for what setec's API cannot express: adding a version without activating it, and reporting
//! whether a deletion found the secret.

use super::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
};
use conclave_api::{base64_value, token_auth::SecretAccess};
use conclave_cluster::model::Version;
use conclave_proto::messages::{CreateVersion, DeleteSecret, SecretDeleted, VersionCreated};
use conclave_service::operations::OperationError;
use conclave_types::name::FullName;

pub(super) async fn create(call: Call) -> Result<Json<VersionCreated>, NativeError> {
    let request: CreateVersion<'_> = call.parse_body()?;
    let name = FullName::setec(request.secret.as_str());
    let name = name.map_err(|error| invalid_field("secret", &error.to_string()))?;
    let version = Version::new(request.version);
    let version = version.ok_or_else(|| invalid_field("version", "must be greater than 0"))?;
    call.credential.check_chosen_version(version)?;
    let value = base64_value::read(request.value.get());
    let value = value.ok_or_else(|| invalid_field("value", "must be a string in standard base64"))?;
    let activate = request.activate;
    let app = &call.app;
    let on_secret = |error: OperationError| NativeError::from(error).on_secret(&request.secret);
    let authorization = call
        .credential
        .authorize(&call.caller, &name, SecretAccess::Write(&value));
    let caller = authorization.await.map_err(on_secret)?;
    let new_version = app
        .operations
        .add_version(&caller, &name, version, value, activate, app.deadline())
        .await
        .map_err(on_secret)?;
    Ok(Json(VersionCreated {
        version: new_version.version.get(),
        active: new_version.active,
    }))
}

pub(super) async fn delete(call: Call) -> Result<Json<SecretDeleted>, NativeError> {
    let request: DeleteSecret = call.parse_body()?;
    let name = FullName::setec(request.secret.as_str())
        .map_err(|error| invalid_field("secret", &error.to_string()))?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let on_secret = |error: OperationError| NativeError::from(error).on_secret(&request.secret);
    let authorization = call
        .credential
        .authorize(&call.caller, &name, SecretAccess::Destroy);
    let caller = authorization.await.map_err(on_secret)?;
    let was_deleted = operations.delete_if_exists(&caller, &name, deadline).await;
    let was_deleted = was_deleted.map_err(on_secret)?;
    Ok(Json(SecretDeleted { deleted: was_deleted }))
}
