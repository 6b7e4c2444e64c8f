//! Handlers that create, read, update and delete a secret's versions.

use super::{
    HandlerResult,
    argument::{ArgumentError, Reason},
    body::ScalewayBody,
    caller::Call,
    ephemeral::{EphemeralProperties, RESTORABLE_MS},
    errors::ScalewayError,
    path_params::{SecretParam, VersionParams},
    payload,
    query::ScalewayQuery,
    responses::{self, Version},
    types::SecretType,
};
use conclave_cluster::{
    command::{VersionChange, VersionRef},
    model::VersionState,
};
use conclave_service::operations::{
    Change, ConfigureVersionFn, NewValue, NewVersion, OperationError, SecretDetails, SecretMetadata,
    VersionConfiguration, VersionFacts, VersionMetadata, WriteRules,
};
use conclave_types::plaintext::Plaintext;
use serde::Serialize;

/// One page of versions.
#[derive(Serialize)]
struct VersionList<'a> {
    versions: &'a [Version<'a>],
    total_count: usize,
}

/// Lists versions, newest first. Destroyed ones are included only if the `status` filter asks for them.
pub(super) async fn list(call: Call, secret: SecretParam, query: ScalewayQuery) -> HandlerResult {
    let page = query.page()?;
    let statuses = parse_status_filter(&query)?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let details = operations
        .describe(&call.caller, secret.target(&call.location), deadline)
        .await?;
    let matches_status = |version: &Version<'_>| match statuses.as_slice() {
        [] => version.status() != DELETED,
        statuses => statuses.contains(&version.status()),
    };
    let versions = details.versions.iter().rev();
    let versions = versions.map(|version| version_view(&call, &details, version));
    let versions: Vec<Version<'_>> = versions.filter(matches_status).collect();
    let from = page.skip.min(versions.len());
    let to = page.skip.saturating_add(page.limit).min(versions.len());
    Ok(responses::json_response(&VersionList {
        versions: &versions[from..to],
        total_count: versions.len(),
    }))
}

/// Creates a version and activates it for all APIs.
pub(super) async fn create(call: Call, secret: SecretParam, fields: ScalewayBody) -> HandlerResult {
    let request = CreateVersionRequest::parse(&fields)?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let rules = WriteRules {
        disable_previous: request.disables_previous,
        ..WriteRules::activating(None)
    };
    // The type check needs its own copy, because the write consumes the value.
    let data = Plaintext::new(request.data.as_bytes().to_vec());
    let check_type = |secret: &mut SecretMetadata| {
        let validation = SecretType::from_kind(&secret.kind).check(data.as_bytes());
        validation.map_err(|error| OperationError::Invalid(error.to_string()))
    };
    let new = NewVersion {
        metadata: request.metadata,
        about: Some(&check_type),
        ..NewValue::Value(request.data).into()
    };
    let write = operations.write(&call.caller, secret.target(&call.location), new, &rules, deadline);
    let write_result = write.await.map_err(|error| match error {
        OperationError::Invalid(reason) => Reason::Format.error(payload::DATA, reason).into(),
        error => ScalewayError::from(error),
    })?;
    let version = Version::new(&call.location, &write_result.secret, &write_result.version, true);
    Ok(responses::json_response(&version))
}

pub(super) async fn show(call: Call, version: VersionParams) -> HandlerResult {
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let secret = version.secret.target(&call.location);
    let details = operations.describe(&call.caller, secret, deadline).await?;
    version_response(&call, &details, version.version_ref)
}

/// Updates a version. Absent fields stay unchanged, and `ephemeral_properties` is replaced as a whole.
pub(super) async fn update(call: Call, version: VersionParams, fields: ScalewayBody) -> HandlerResult {
    let description = fields.text("description")?;
    let properties = fields.object("ephemeral_properties")?;
    let properties = properties.map(|properties| EphemeralProperties::parse(&properties));
    let properties = properties.transpose()?;
    let configure = |current: &VersionFacts| {
        if is_deleted(current) {
            let reason = "the version is scheduled for deletion: restore it first";
            return Err(OperationError::PreconditionFailed(reason.to_owned()));
        }
        let mut configuration = VersionConfiguration::of(current);
        if let Some(description) = &description {
            configuration.metadata.description = description.to_string();
        }
        if let Some(properties) = &properties {
            EphemeralProperties::set(properties.as_ref(), &mut configuration);
        }
        Ok(configuration)
    };
    let configure: &ConfigureVersionFn<'_> = &configure;
    let version_ref = version.version_ref;
    apply_change(
        &call,
        version,
        Change::ConfigureVersion {
            which: version_ref,
            configure,
        },
    )
    .await
}

/// Schedules a version for deletion. It can be restored for seven days, and its number is never reused.
pub(super) async fn delete(call: Call, version: VersionParams) -> HandlerResult {
    let recoverable_ms = Some(RESTORABLE_MS);
    change_status(&call, version, VersionChange::Delete { recoverable_ms }).await?;
    Ok(responses::no_content())
}

/// A version keeps limits that are still running. Otherwise it gets those of the secret's current policy.
pub(super) async fn enable(call: Call, version: VersionParams) -> HandlerResult {
    change_status(&call, version, VersionChange::Enable).await
}

/// Disables a version. If it was the newest, readers get the previous one.
pub(super) async fn disable(call: Call, version: VersionParams) -> HandlerResult {
    change_status(&call, version, VersionChange::Disable).await
}

pub(super) async fn restore(call: Call, version: VersionParams) -> HandlerResult {
    change_status(&call, version, VersionChange::Undelete).await
}

async fn change_status(call: &Call, version: VersionParams, change: VersionChange) -> HandlerResult {
    let version_ref = version.version_ref;
    apply_change(
        call,
        version,
        Change::Switch {
            which: version_ref,
            change,
        },
    )
    .await
}

/// Applies a change and responds with the changed version, which `latest_enabled` may no longer name.
async fn apply_change(call: &Call, version: VersionParams, change: Change<'_>) -> HandlerResult {
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let secret = version.secret.target(&call.location);
    let details = operations
        .change_and_see(&call.caller, secret, change, deadline)
        .await?;
    version_response(
        call,
        &details,
        details.changed.map_or(version.version_ref, VersionRef::Number),
    )
}

fn version_response(call: &Call, details: &SecretDetails, version_ref: VersionRef) -> HandlerResult {
    let version = select_version(details, version_ref).ok_or(OperationError::VersionNotFound)?;
    Ok(responses::json_response(&version_view(call, details, version)))
}

fn version_view<'a>(call: &Call, details: &SecretDetails, version: &'a VersionFacts) -> Version<'a> {
    let is_latest = details.secret.highest == Some(version.version);
    Version::new(&call.location, &details.secret, version, is_latest)
}

/// The version that `version_ref` selects, if it exists.
fn select_version(details: &SecretDetails, version_ref: VersionRef) -> Option<&VersionFacts> {
    let mut versions = details.versions.iter();
    match version_ref {
        VersionRef::Number(number) => versions.find(|version| version.version == number),
        VersionRef::Active => versions.find(|version| Some(version.version) == details.secret.active),
        VersionRef::Highest => versions.find(|version| Some(version.version) == details.secret.highest),
        VersionRef::Latest => versions.rfind(|version| version.state != VersionState::Destroyed),
        VersionRef::LatestEnabled => versions.rfind(|version| version.unavailable.is_none()),
    }
}

fn is_deleted(version: &VersionFacts) -> bool {
    matches!(
        version.state,
        VersionState::Deleted { .. } | VersionState::DeletedDisabled { .. }
    )
}

const DELETED: &str = "deleted";

/// Parses the `status` filter. Empty if there is none.
fn parse_status_filter(query: &ScalewayQuery) -> Result<Vec<&str>, ArgumentError> {
    const STATUS: &str = "status";
    const KNOWN_STATUSES: [&str; 4] = ["enabled", "disabled", "scheduled_for_deletion", DELETED];
    let status_names = query.texts(STATUS).filter(|status| *status != "unknown_status");
    let statuses = status_names.map(|status| match KNOWN_STATUSES.contains(&status) {
        true => Ok(status),
        false => Err(Reason::Unknown.error(STATUS, format!("must be one of {}", KNOWN_STATUSES.join(", ")))),
    });
    statuses.collect()
}

/// The body of a request that creates a version.
struct CreateVersionRequest {
    data: Plaintext,
    metadata: VersionMetadata,
    disables_previous: bool,
}

impl CreateVersionRequest {
    fn parse(fields: &ScalewayBody) -> Result<Self, ScalewayError> {
        let description = fields.text("description")?;
        let disables_previous = fields.flag("disable_previous")?.unwrap_or_default();
        let crc32 = fields.number(payload::DATA_CRC32)?;
        let json = fields.json(payload::DATA).ok_or_else(|| missing_data(fields))?;
        let data = payload::decode(json)?;
        if let Some(crc32) = crc32 {
            payload::check_crc32(&data, crc32)?;
        }
        Ok(Self {
            data,
            metadata: VersionMetadata {
                description: description.map(|text| text.to_string()).unwrap_or_default(),
                crc32,
                ..VersionMetadata::default()
            },
            disables_previous,
        })
    }
}

/// The error for a missing `data`. Scaleway's quickstart calls the field `your-data`, and users copy that.
fn missing_data(fields: &ScalewayBody) -> ArgumentError {
    let others = fields.unknown_fields(&[
        "description",
        "disable_previous",
        payload::DATA_CRC32,
        payload::DATA,
    ]);
    let help = match others.as_slice() {
        [other] => format!("put the base64-encoded value in this field: rename `{other}` to `data`"),
        _ => "put the base64-encoded value in this field".to_owned(),
    };
    Reason::Required.error(payload::DATA, help)
}
