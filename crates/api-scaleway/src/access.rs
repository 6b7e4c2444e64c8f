//! The `access` handlers, which return a version's data. The read is audited, and counted against the
//! version's read limit, before the data is returned.

use super::{
    HandlerResult,
    address::{Revision, VersionParams},
    argument::Reason,
    caller::Call,
    errors::ScalewayError,
    query::ScalewayQuery,
    responses,
    types::SecretType,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_api::Answer;
use conclave_cluster::command::Which;
use conclave_service::operations::{Fetched, OperationError, Target, Unavailable};
use conclave_types::{
    name::{Unsayable, Uuid},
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
    disclose(&call, version.secret.at(&call.place), version.which).await
}

pub(super) async fn access_by_path(
    call: Call,
    Revision(which): Revision,
    query: ScalewayQuery,
) -> HandlerResult {
    const PROJECT: &str = "project_id";
    let project = query.text(PROJECT).map(str::parse).transpose();
    let project = project.map_err(|_| Reason::Format.of(PROJECT, "must be a UUID"))?;
    let name = query.text("secret_name").ok_or_else(|| {
        Reason::Required.of(
            "secret_name",
            "give the secret's name, and its directory in `secret_path`",
        )
    })?;
    let path = query.text("secret_path").unwrap_or("/");
    let name = call
        .place
        .secret(path, name)
        .map_err(|unsayable| match unsayable {
            Unsayable::Path(help) => Reason::Format.of("secret_path", help),
            Unsayable::Name(help) => Reason::Format.of("secret_name", help),
        })?;
    if !call.place.is_asked(project, None) {
        return Err(OperationError::NotFound.into());
    }
    disclose(&call, Target::Named(&name), which).await
}

async fn disclose(call: &Call, target: Target<'_>, which: Which) -> HandlerResult {
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    let fetched = operations.fetch(&call.caller, target, which, deadline).await?;
    match &fetched.value {
        Some(value) => Ok(shown(&fetched, value)),
        None => Err(refusal(fetched.version.unavailable)),
    }
}

fn shown(fetched: &Fetched, value: &Plaintext) -> Answer {
    let data = Zeroizing::new(STANDARD.encode(value.as_bytes()));
    let accessed = AccessResponse {
        secret_id: responses::uuid(fetched.secret.secret),
        revision: fetched.version.version.get(),
        data: &data,
        data_crc32: fetched.version.metadata.crc32,
        secret_type: SecretType::of_kind(&fetched.secret.metadata.kind).as_str(),
    };
    Answer::json_bytes(StatusCode::OK, plaintext::json(&accessed))
}

/// The error for a version that exists but cannot be read.
fn refusal(unavailable: Option<Unavailable>) -> ScalewayError {
    let (precondition, help) = match unavailable {
        Some(Unavailable::Expired { since_ms }) => return ScalewayError::Expired { since_ms },
        None | Some(Unavailable::Destroyed) => return OperationError::VersionNotFound.into(),
        Some(Unavailable::Disabled) => (
            "version_not_enabled",
            "the version is disabled: enable it, or request `latest_enabled`",
        ),
        Some(Unavailable::UsedUp) => (
            "version_already_accessed",
            "the version could be accessed only once and has been: create a new one, or enable this one \
             again",
        ),
        Some(Unavailable::Deleted { .. }) => (
            "version_scheduled_for_deletion",
            "the version is scheduled for deletion: restore it, or request `latest_enabled`",
        ),
    };
    ScalewayError::Precondition {
        precondition,
        help: help.to_owned(),
    }
}
