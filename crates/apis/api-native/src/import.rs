//! The handlers that import secrets from another server, with their versions, version numbers and states.

use super::{
    audit::invalid_field,
    call::{Call, Json, parse_message},
    errors::NativeError,
    store::mount::{find_kv_mount, is_administrator},
};
use conclave_api::{base64_value, token_auth::SecretAccess};
use conclave_audit::Subject;
use conclave_catalog::metadata::SecretMetadata;
use conclave_cluster::model::{Action, SecretSettings, Version};
use conclave_proto::messages::{
    ErrorCode, ErrorDetail, ImportMetadata, ImportResponse, ImportSecret, ImportVersion, SecretImported,
    SourceVersionState,
};
use conclave_service::{
    mounts::{KvMountPath, MountUnchanged},
    operations::{
        Caller, ImportProgress, ImportedSecret, ImportedState, ImportedVersion, ImportedVersions,
        OperationError, source_marker,
    },
};
use conclave_types::{
    calendar,
    grants::{Action as Right, Grants},
    name::{FullName, SecretName, StorePath},
};
use futures::{FutureExt, StreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::{collections::BTreeMap, sync::Arc};

/// Each item is parsed separately, so that an invalid one fails alone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchRequest<'a> {
    #[serde(borrow)]
    secrets: Vec<&'a RawValue>,
}

#[derive(Serialize)]
pub(super) struct BatchResponse {
    results: Vec<ItemResult>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum ItemResult {
    Imported(ImportResponse),
    Error(ErrorDetail),
}

const BATCH_SECRETS_MAX: usize = 128;
const CONCURRENT_IMPORTS_MAX: usize = 32;

pub(super) async fn import_secret(call: Call) -> Result<Json<ImportResponse>, NativeError> {
    import(&call, call.parse_body()?).await.map(Json)
}

/// Imports each secret with a command of its own. The commands run concurrently, so they share Raft entries. Only an
/// administrator may call it, because a token's use limit and quotas count requests.
pub(super) async fn import_batch(call: Call) -> Result<Json<BatchResponse>, NativeError> {
    if !is_administrator(&call).await? {
        let (operations, subject) = (&call.app.operations, Subject::Other("import a batch"));
        let denial = operations.deny(&call.caller, Action::CreateVersion, subject, call.app.deadline());
        return Err(match denial.await {
            OperationError::Denied => {
                let message = "access denied: only an administrator may import a batch; use secrets/import";
                NativeError::new(ErrorCode::Denied, message)
            }
            error => error.into(),
        });
    }
    let BatchRequest { secrets } = call.parse_body()?;
    if secrets.len() > BATCH_SECRETS_MAX {
        let reason = format!("may have at most {BATCH_SECRETS_MAX} items");
        return Err(invalid_field("secrets", &reason));
    }
    let mut imports = Vec::with_capacity(secrets.len());
    for (position, item) in secrets.into_iter().enumerate() {
        imports.push(import_item(&call, position, item).boxed());
    }
    let results = stream::iter(imports).buffered(CONCURRENT_IMPORTS_MAX).boxed();
    let results = results.map(|result| match result {
        Ok(imported) => ItemResult::Imported(imported),
        Err(error) => ItemResult::Error(error.into_detail()),
    });
    let results = results.collect().await;
    Ok(Json(BatchResponse { results }))
}

/// Each item counts as a request towards the caller's limits. The first one was admitted with the batch.
async fn import_item(call: &Call, position: usize, item: &RawValue) -> Result<ImportResponse, NativeError> {
    let admit = || call.app.operations.admit(&call.caller, Action::CreateVersion);
    let _permit = (position > 0).then(admit).transpose()?;
    import(call, parse_message(item.get().as_bytes())?).await
}

async fn import(call: &Call, request: ImportSecret<&RawValue>) -> Result<ImportResponse, NativeError> {
    let app = &call.app;
    if let Some((key, _)) = request
        .about
        .custom
        .iter()
        .find(|(key, _)| app.crud.decides_by(key))
    {
        let reason = format!("{key:?} is used for authorization, so only the CRUD secrets API may set it");
        return Err(invalid_field("custom", &reason));
    }
    let name = SecretName::new(request.secret.as_str());
    let name = name.map_err(|error| invalid_field("secret", &error.to_string()))?;
    let source = source_marker(&request.source);
    let secret = ImportedSecret {
        active: request.active.map(parse_version_number).transpose()?,
        metadata: metadata(&request.about),
        settings: settings(&request.about),
        versions: parse_versions(&request.versions, &source)?,
        source,
    };
    for number in request.versions.iter().filter_map(|version| version.version) {
        call.credential
            .check_chosen_version(parse_version_number(number)?)?;
    }
    let (store, caller) = resolve_mount(call, &request.mount).await?;
    let progress = authorize_and_import(call, &caller, &store.secret(name), &secret, request.dry_run).await;
    let progress = progress.map_err(|error| error.on_secret(&request.secret))?;
    let numbers = |versions: Vec<Version>| versions.into_iter().map(Version::get).collect();
    let imported = SecretImported {
        made: numbers(progress.made),
        changed: progress.is_changed,
        missing: numbers(progress.missing),
        unsure: numbers(progress.unsure),
        only_numbers: numbers(progress.only_numbers),
        differences: progress.differences,
    };
    let restored = numbers(progress.restored);
    Ok(ImportResponse { imported, restored })
}

/// A token needs `read` only if the import compares a value with a stored one.
async fn authorize_and_import(
    call: &Call,
    caller: &Caller,
    name: &FullName,
    secret: &ImportedSecret,
    is_dry_run: bool,
) -> Result<ImportProgress, NativeError> {
    let (credential, operations, deadline) = (&call.credential, &call.app.operations, call.app.deadline());
    let mut denied_action = Action::CreateVersion;
    if let Some(token) = credential.token()
        && !token
            .would_allow(name, SecretAccess::ImportAndCompare, false)
            .await?
    {
        let writer = token.authorize(caller, name, SecretAccess::Import).await?;
        let import = operations.import_without_comparing(&writer, name, secret, is_dry_run, deadline);
        if let Some(progress) = Box::pin(import).await? {
            return Ok(progress);
        }
        denied_action = Action::Get;
    }
    let caller = credential
        .authorize(caller, name, SecretAccess::ImportAndCompare)
        .await
        .map_err(|error| NativeError::from(error).for_action(denied_action))?;
    Ok(operations
        .import(&caller, name, secret, is_dry_run, deadline)
        .await?)
}

/// The store at a mount path, and the caller, whose request succeeds only while it is mounted there. An administrator can
/// create a root token, and so may import into every mount.
async fn resolve_mount(call: &Call, mount: &str) -> Result<(StorePath, Caller), NativeError> {
    let (app, caller) = (&call.app, &call.caller);
    let path = format!("{}/", mount.trim_matches('/'));
    let deadline = app.deadline();
    let resolution = find_kv_mount(app, "", &path).await?;
    let store_and_resolution =
        resolution.and_then(|resolution| Some((resolution.kv_mount()?.store(), resolution)));
    let Some((store, resolution)) = store_and_resolution else {
        // As in Vault's API, an ordinary token does not learn which mounts exist.
        if call.credential.is_token() && !caller.current_grants().allows_cluster(Right::Operate) {
            let subject = Subject::Other("import into an unknown mount");
            let denial = app
                .operations
                .deny(caller, Action::CreateVersion, subject, deadline);
            return Err(denial.await.into());
        }
        let message = format!("there is no KV mount at {path:?}");
        return Err(NativeError::new(ErrorCode::NotFound, message));
    };
    let grants = caller.current_grants();
    let caller = Caller {
        grants: match grants.is_administrator() {
            true => Arc::new(Grants::all()),
            false => caller.grants.clone(),
        },
        ..caller.clone()
    };
    let mount_path = Arc::new(KvMountPath::from_resolution(&resolution));
    Ok((
        store,
        MountUnchanged::require(&app.mounts, mount_path, resolution.by, caller),
    ))
}

fn parse_version_number(version: u32) -> Result<Version, NativeError> {
    Version::new(version).ok_or_else(|| invalid_field("version", "must be greater than 0"))
}

fn parse_versions(
    source_versions: &[ImportVersion<&RawValue>],
    source: &str,
) -> Result<ImportedVersions, NativeError> {
    if let [only @ ImportVersion { version: None, .. }] = source_versions {
        if only.value.is_none() {
            return Err(invalid_field(
                "value",
                "is required for a version without a number",
            ));
        }
        return Ok(ImportedVersions::Only(parse_version(only, source)?));
    }
    let mut versions = BTreeMap::new();
    for source_version in source_versions {
        let missing = || invalid_field("version", "is required if there is more than one version");
        let number = parse_version_number(source_version.version.ok_or_else(missing)?)?;
        if versions
            .insert(number, parse_version(source_version, source)?)
            .is_some()
        {
            return Err(invalid_field("version", "occurs more than once"));
        }
    }
    Ok(ImportedVersions::Numbered(versions))
}

fn parse_version(
    source_version: &ImportVersion<&RawValue>,
    source: &str,
) -> Result<ImportedVersion, NativeError> {
    let value = source_version.value.map(|value| base64_value::read(value.get()));
    let state = match source_version.state {
        SourceVersionState::Enabled => ImportedState::Enabled,
        SourceVersionState::Disabled => ImportedState::Disabled,
        SourceVersionState::Deleted => ImportedState::Deleted,
        SourceVersionState::Recoverable => ImportedState::Recoverable,
        SourceVersionState::Destroyed => ImportedState::Destroyed,
    };
    if value.is_some() && !state.has_value() {
        return Err(invalid_field("value", "is allowed only for a readable version"));
    }
    let value = match value {
        Some(None) => return Err(invalid_field("value", "must be a string in standard base64")),
        value => value.flatten(),
    };
    Ok(ImportedVersion {
        written: match source_version.written.as_str() {
            "" => String::new(),
            write_marker => format!("{source}{write_marker}"),
        },
        state,
        value,
        description: source_version.description.clone(),
        expires_ms: source_version.expires_ms.map(calendar::to_state_ms),
        on_end: source_version.on_end.into(),
    })
}

fn metadata(source_metadata: &ImportMetadata) -> SecretMetadata {
    SecretMetadata {
        description: source_metadata.description.clone(),
        tags: source_metadata.tags.clone(),
        kind: source_metadata.kind.clone(),
        custom: source_metadata.custom.clone(),
        keep_versions: source_metadata.keep_versions,
        changes: source_metadata.changes,
        check_and_set_required: source_metadata.metadata_check_and_set_required,
        ..SecretMetadata::default()
    }
}

fn settings(source_metadata: &ImportMetadata) -> SecretSettings {
    SecretSettings {
        keep_versions: source_metadata.keep_versions_in_force,
        check_and_set_required: source_metadata.check_and_set_required,
        default_lifetime_ms: source_metadata.lifetime_ms,
        default_disclosures: source_metadata.disclosures,
        default_on_end: source_metadata.on_end.into(),
        protected: source_metadata.protected,
    }
}
