//! The `access` handlers, which return a version's data. The read is audited, and counted against the
//! version's read limit, before the data is returned.

use super::{
    HandlerResult,
    argument::Reason,
    caller::Call,
    errors::ScalewayError,
    path_params::{Revision, VersionParams},
    query::ScalewayQuery,
    responses,
    types::SecretType,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_api::ApiResponse;
use conclave_cluster::command::VersionRef;
use conclave_service::operations::{FetchedVersion, OperationError, Target, UnavailableReason};
use conclave_types::{
    name::{SecretPathError, Uuid},
    plaintext::{self, Plaintext},
};
use hyper::StatusCode;
use serde::Serialize;
use zeroize::Zeroizing;

/// The access response. Its fields and their order match recorded responses of Scaleway's service.
#[derive(Serialize)]
struct AccessResponse<'a> {
    secret_id: Uuid,
    revision: u32,
    data: &'a str,
    data_crc32: Option<u32>,
    #[serde(rename = "type")]
    secret_type: &'static str,
}

pub(super) async fn access(call: Call, version: VersionParams) -> HandlerResult {
    read_version(&call, version.secret.target(&call.location), version.version_ref).await
}

pub(super) async fn access_by_path(
    call: Call,
    Revision(version_ref): Revision,
    query: ScalewayQuery,
) -> HandlerResult {
    const PROJECT: &str = "project_id";
    let project = query.text(PROJECT).map(str::parse).transpose();
    let project = project.map_err(|_| Reason::Format.error(PROJECT, "must be a UUID"))?;
    let name = query.text("secret_name").ok_or_else(|| {
        Reason::Required.error(
            "secret_name",
            "give the secret's name, and its directory in `secret_path`",
        )
    })?;
    let path = query.text("secret_path").unwrap_or("/");
    let name = call
        .location
        .secret(path, name)
        .map_err(|unsayable| match unsayable {
            SecretPathError::Path(help) => Reason::Format.error("secret_path", help),
            SecretPathError::Name(help) => Reason::Format.error("secret_name", help),
        })?;
    if !call.location.matches_ids(project, None) {
        return Err(OperationError::NotFound.into());
    }
    read_version(&call, Target::Named(&name), version_ref).await
}

async fn read_version(call: &Call, target: Target<'_>, version_ref: VersionRef) -> HandlerResult {
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let fetched_version = operations
        .fetch(&call.caller, target, version_ref, deadline)
        .await?;
    match &fetched_version.value {
        Some(value) => Ok(access_response(&fetched_version, value)),
        None => Err(unavailable_error(fetched_version.version.unavailable)),
    }
}

fn access_response(fetched_version: &FetchedVersion, value: &Plaintext) -> ApiResponse {
    let data = Zeroizing::new(STANDARD.encode(value.as_bytes()));
    let response = AccessResponse {
        secret_id: responses::uuid(fetched_version.secret.secret),
        revision: fetched_version.version.version.get(),
        data: &data,
        data_crc32: fetched_version.version.metadata.crc32,
        secret_type: SecretType::from_kind(&fetched_version.secret.metadata.kind).as_str(),
    };
    ApiResponse::json_bytes(StatusCode::OK, plaintext::json(&response))
}

/// The error for a version that exists but cannot be read.
fn unavailable_error(unavailable: Option<UnavailableReason>) -> ScalewayError {
    let (precondition, help) = match unavailable {
        Some(UnavailableReason::Expired { since_ms }) => return ScalewayError::Expired { since_ms },
        None | Some(UnavailableReason::Destroyed) => return OperationError::VersionNotFound.into(),
        Some(UnavailableReason::Disabled) => (
            "version_not_enabled",
            "the version is disabled: enable it, or request `latest_enabled`",
        ),
        Some(UnavailableReason::UsedUp) => (
            "version_already_accessed",
            "the version could be accessed only once and has been: create a new one, or enable this one \
             again",
        ),
        Some(UnavailableReason::Deleted { .. }) => (
            "version_scheduled_for_deletion",
            "the version is scheduled for deletion: restore it, or request `latest_enabled`",
        ),
    };
    ScalewayError::Precondition {
        precondition,
        help: help.to_owned(),
    }
}
