//! Handlers that create, read, update and delete a secret's versions.

use super::{
    HandlerResult,
    address::{SecretParam, VersionParams},
    argument::{ArgumentError, Reason},
    body::ScalewayBody,
    caller::Call,
    ephemeral::{EphemeralProperties, RESTORABLE_MS},
    errors::ScalewayError,
    payload,
    query::ScalewayQuery,
    responses::{self, Version},
    types::SecretType,
};
use conclave_cluster::{
    command::{VersionChange, Which},
    model::VersionState,
};
use conclave_service::operations::{
    Change, ConfigureVersion, New, NewVersion, OperationError, Rules, SecretMetadata, Seen,
    VersionConfiguration, VersionFacts, VersionMetadata,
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
    let statuses = statuses(&query)?;
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    let seen = operations
        .look(&call.caller, secret.at(&call.place), deadline)
        .await?;
    let is_wanted = |version: &Version<'_>| match statuses.as_slice() {
        [] => version.status() != DELETED,
        statuses => statuses.contains(&version.status()),
    };
    let versions = seen.versions.iter().rev();
    let versions = versions.map(|version| of(&call, &seen, version));
    let versions: Vec<Version<'_>> = versions.filter(is_wanted).collect();
    let from = page.skip.min(versions.len());
    let to = page.skip.saturating_add(page.limit).min(versions.len());
    Ok(responses::one(&VersionList {
        versions: &versions[from..to],
        total_count: versions.len(),
    }))
}

/// Creates a version and activates it for all APIs.
pub(super) async fn create(call: Call, secret: SecretParam, fields: ScalewayBody) -> HandlerResult {
    let said = CreateVersionRequest::read(&fields)?;
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    let rules = Rules {
        disable_previous: said.disables_previous,
        ..Rules::activating(None)
    };
    // The type check needs its own copy, because the write consumes the value.
    let data = Plaintext::new(said.data.as_bytes().to_vec());
    let check_type = |secret: &mut SecretMetadata| {
        let checked = SecretType::of_kind(&secret.kind).check(data.as_bytes());
        checked.map_err(|wrong| OperationError::Invalid(wrong.to_string()))
    };
    let new = NewVersion {
        metadata: said.metadata,
        about: Some(&check_type),
        ..New::Value(said.data).into()
    };
    let written = operations.write(&call.caller, secret.at(&call.place), new, &rules, deadline);
    let written = written.await.map_err(|error| match error {
        OperationError::Invalid(why) => Reason::Format.of(payload::DATA, why).into(),
        error => ScalewayError::from(error),
    })?;
    let version = Version::new(&call.place, &written.secret, &written.version, true);
    Ok(responses::one(&version))
}

pub(super) async fn show(call: Call, version: VersionParams) -> HandlerResult {
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    let secret = version.secret.at(&call.place);
    let seen = operations.look(&call.caller, secret, deadline).await?;
    shown(&call, &seen, version.which)
}

/// Updates a version. Absent fields stay unchanged, and `ephemeral_properties` is replaced as a whole.
pub(super) async fn change(call: Call, version: VersionParams, fields: ScalewayBody) -> HandlerResult {
    let description = fields.text("description")?;
    let properties = fields.object("ephemeral_properties")?;
    let properties = properties.map(|properties| EphemeralProperties::read(&properties));
    let properties = properties.transpose()?;
    let configure = |present: &VersionFacts| {
        if is_deleted(present) {
            let why = "the version is scheduled for deletion: restore it first";
            return Err(OperationError::PreconditionFailed(why.to_owned()));
        }
        let mut wanted = VersionConfiguration::of(present);
        if let Some(description) = &description {
            wanted.metadata.description = description.to_string();
        }
        if let Some(properties) = &properties {
            EphemeralProperties::set(properties.as_ref(), &mut wanted);
        }
        Ok(wanted)
    };
    let configure: &ConfigureVersion<'_> = &configure;
    let which = version.which;
    changed(&call, version, Change::ConfigureVersion { which, configure }).await
}

/// Schedules a version for deletion. It can be restored for seven days, and its number is never reused.
pub(super) async fn delete(call: Call, version: VersionParams) -> HandlerResult {
    let recoverable_ms = Some(RESTORABLE_MS);
    switched(&call, version, VersionChange::Delete { recoverable_ms }).await?;
    Ok(responses::done())
}

/// A version keeps limits that are still running. Otherwise it gets those of the secret's current policy.
pub(super) async fn enable(call: Call, version: VersionParams) -> HandlerResult {
    switched(&call, version, VersionChange::Enable).await
}

/// Disables a version. If it was the newest, readers get the previous one.
pub(super) async fn disable(call: Call, version: VersionParams) -> HandlerResult {
    switched(&call, version, VersionChange::Disable).await
}

pub(super) async fn restore(call: Call, version: VersionParams) -> HandlerResult {
    switched(&call, version, VersionChange::Undelete).await
}

async fn switched(call: &Call, version: VersionParams, change: VersionChange) -> HandlerResult {
    let which = version.which;
    changed(call, version, Change::Switch { which, change }).await
}

/// Applies a change and responds with the changed version, which `latest_enabled` may no longer name.
async fn changed(call: &Call, version: VersionParams, change: Change<'_>) -> HandlerResult {
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    let secret = version.secret.at(&call.place);
    let seen = operations
        .change_and_see(&call.caller, secret, change, deadline)
        .await?;
    shown(call, &seen, seen.changed.map_or(version.which, Which::Number))
}

fn shown(call: &Call, seen: &Seen, which: Which) -> HandlerResult {
    let version = pick(seen, which).ok_or(OperationError::VersionNotFound)?;
    Ok(responses::one(&of(call, seen, version)))
}

fn of<'a>(call: &Call, seen: &Seen, version: &'a VersionFacts) -> Version<'a> {
    let is_latest = seen.secret.highest == Some(version.version);
    Version::new(&call.place, &seen.secret, version, is_latest)
}

/// The version that `which` selects, if it exists.
fn pick(seen: &Seen, which: Which) -> Option<&VersionFacts> {
    let mut versions = seen.versions.iter();
    match which {
        Which::Number(number) => versions.find(|version| version.version == number),
        Which::Active => versions.find(|version| Some(version.version) == seen.secret.active),
        Which::Highest => versions.find(|version| Some(version.version) == seen.secret.highest),
        Which::Latest => versions.rfind(|version| version.state != VersionState::Destroyed),
        Which::LatestEnabled => versions.rfind(|version| version.unavailable.is_none()),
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
fn statuses(query: &ScalewayQuery) -> Result<Vec<&str>, ArgumentError> {
    const STATUS: &str = "status";
    const KNOWN: [&str; 4] = ["enabled", "disabled", "scheduled_for_deletion", DELETED];
    let asked = query.texts(STATUS).filter(|status| *status != "unknown_status");
    let statuses = asked.map(|status| match KNOWN.contains(&status) {
        true => Ok(status),
        false => Err(Reason::Unknown.of(STATUS, format!("must be one of {}", KNOWN.join(", ")))),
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
    fn read(fields: &ScalewayBody) -> Result<Self, ScalewayError> {
        let description = fields.text("description")?;
        let disables_previous = fields.flag("disable_previous")?.unwrap_or_default();
        let crc32 = fields.number(payload::DATA_CRC32)?;
        let json = fields.json(payload::DATA).ok_or_else(|| missing_data(fields))?;
        let data = payload::read(json)?;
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
    let others = fields.others(&[
        "description",
        "disable_previous",
        payload::DATA_CRC32,
        payload::DATA,
    ]);
    let help = match others.as_slice() {
        [other] => format!("put the base64-encoded value in this field: rename `{other}` to `data`"),
        _ => "put the base64-encoded value in this field".to_owned(),
    };
    Reason::Required.of(payload::DATA, help)
}
