//! The handlers of setec's eight methods.

use super::{call::Call, errors::SetecError, responses};
use conclave_api::{ApiResponse, token_auth::SecretAccess};
use conclave_cluster::command::VersionRef;
use conclave_service::operations::PollResult;
use conclave_types::name::StorePath;
use hyper::StatusCode;

type HandlerResult = Result<ApiResponse, SetecError>;

pub(super) async fn list(call: Call) -> HandlerResult {
    call.validate_list_body()?;
    let (store, deadline) = (StorePath::setec(), call.app.deadline());
    let infos = call.app.operations.list(&call.caller, &store, deadline).await?;
    Ok(responses::list(&infos))
}

pub(super) async fn get(call: Call) -> HandlerResult {
    let request = call.parse_request()?;
    let (name, deadline) = (request.name()?, call.app.deadline());
    // A poll reads the active version, whichever one the client has.
    let explicit_version = request
        .optional_version()
        .filter(|_| !request.update_if_changed());
    let caller = call
        .caller_for(&name, SecretAccess::Read(explicit_version))
        .await?;
    let operations = &call.app.operations;
    Ok(match request.optional_version() {
        Some(have) if request.update_if_changed() => {
            match operations.poll(&caller, &name, have, deadline).await? {
                PollResult::NotModified => ApiResponse::empty(StatusCode::NOT_MODIFIED),
                PollResult::Changed(value) => responses::value(&value),
            }
        }
        version => {
            let version_ref = version.map_or(VersionRef::Active, VersionRef::Number);
            responses::value(&operations.get(&caller, &name, version_ref, deadline).await?)
        }
    })
}

pub(super) async fn info(call: Call) -> HandlerResult {
    let name = call.parse_request()?.name()?;
    let caller = call.caller_for(&name, SecretAccess::ReadMetadata).await?;
    let deadline = call.app.deadline();
    let info = call.app.operations.info(&caller, &name, deadline).await?;
    // Released clients and scripts rely on seeing disabled versions.
    Ok(match call.is_go_client {
        true => responses::keyring_info(&info),
        false => responses::info(&info),
    })
}

pub(super) async fn put(call: Call) -> HandlerResult {
    let request = call.parse_request()?;
    let (name, value) = (request.name()?, request.into_value());
    let caller = call.caller_for(&name, SecretAccess::Write(&value)).await?;
    let deadline = call.app.deadline();
    let put = call.app.operations.put(&caller, &name, value, deadline).await?;
    Ok(responses::version(put.version))
}

pub(super) async fn create_version(call: Call) -> HandlerResult {
    let request = call.parse_request()?;
    let (name, version, value) = (request.name()?, request.version()?, request.into_value());
    call.credential.check_chosen_version(version)?;
    let caller = call.caller_for(&name, SecretAccess::Write(&value)).await?;
    let deadline = call.app.deadline();
    call.app
        .operations
        .create_version(&caller, &name, version, value, deadline)
        .await?;
    Ok(responses::null())
}

pub(super) async fn activate(call: Call) -> HandlerResult {
    let request = call.parse_request()?;
    let (name, version) = (request.name()?, request.version()?);
    let caller = call.caller_for(&name, SecretAccess::Activate(version)).await?;
    let deadline = call.app.deadline();
    call.app
        .operations
        .activate(&caller, &name, version, deadline)
        .await?;
    Ok(responses::null())
}

pub(super) async fn delete(call: Call) -> HandlerResult {
    let name = call.parse_request()?.name()?;
    let caller = call.caller_for(&name, SecretAccess::Destroy).await?;
    let deadline = call.app.deadline();
    call.app.operations.delete(&caller, &name, deadline).await?;
    Ok(responses::null())
}

pub(super) async fn delete_version(call: Call) -> HandlerResult {
    let request = call.parse_request()?;
    let (name, version) = (request.name()?, request.version()?);
    let caller = call
        .caller_for(&name, SecretAccess::DestroyVersion(version))
        .await?;
    let deadline = call.app.deadline();
    call.app
        .operations
        .delete_version(&caller, &name, version, deadline)
        .await?;
    Ok(responses::null())
}
