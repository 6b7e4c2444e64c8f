//! The handler that imports a secret from another server, with its versions, version numbers and states.

use super::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
    store::mount::find_kv_mount,
};
use conclave_api::{base64_value, token_auth::SecretAccess};
use conclave_audit::Subject;
use conclave_catalog::metadata::SecretMetadata;
use conclave_cluster::model::{Action, SecretSettings, Version};
use conclave_proto::messages::{
    ErrorCode, ImportMetadata, ImportSecret, ImportVersion, SecretImported, SourceVersionState,
};
use conclave_service::{
    mounts::{KvMountPath, MountUnchanged},
    operations::{
        Caller, ImportProgress, ImportedSecret, ImportedState, ImportedVersion, ImportedVersions,
        OperationError, source_marker,
    },
};
use conclave_types::{
    grants::{Action as Right, Grants},
    name::{FullName, SecretName, StorePath},
};
use serde_json::value::RawValue;
use std::{collections::BTreeMap, sync::Arc};

pub(super) async fn import_secret(call: Call) -> Result<Json<SecretImported>, NativeError> {
    let request: ImportSecret<&RawValue> = call.parse_body()?;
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
    let there = ImportedSecret {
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
    let (store, caller) = resolve_mount(&call, &request.mount).await?;
    let imported = authorize_and_import(&call, &caller, &store.secret(name), &there, request.dry_run).await;
    let imported = imported.map_err(|error| NativeError::from(error).on_secret(&request.secret))?;
    let numbers = |versions: Vec<Version>| versions.into_iter().map(Version::get).collect();
    Ok(Json(SecretImported {
        made: numbers(imported.made),
        changed: imported.is_changed,
        missing: numbers(imported.missing),
        unsure: numbers(imported.unsure),
        only_numbers: numbers(imported.only_numbers),
        differences: imported.differences,
    }))
}

/// A token needs `read` only if the import compares a value with a stored one.
async fn authorize_and_import(
    call: &Call,
    caller: &Caller,
    name: &FullName,
    secret: &ImportedSecret,
    is_dry_run: bool,
) -> Result<ImportProgress, OperationError> {
    let (credential, operations, deadline) = (&call.credential, &call.app.operations, call.app.deadline());
    if let Some(token) = credential.token()
        && !token
            .would_allow(name, SecretAccess::ImportAndCompare, false)
            .await?
    {
        let writer = token.authorize(caller, name, SecretAccess::Import).await?;
        let importing = operations.import_without_comparing(&writer, name, secret, is_dry_run, deadline);
        if let Some(progress) = Box::pin(importing).await? {
            return Ok(progress);
        }
    }
    let caller = credential
        .authorize(caller, name, SecretAccess::ImportAndCompare)
        .await?;
    operations
        .import(&caller, name, secret, is_dry_run, deadline)
        .await
}

/// The store at a mount path, and the caller, whose request succeeds only while it is mounted there. An administrator can
/// create a root token, and so may import into every mount.
async fn resolve_mount(call: &Call, mount: &str) -> Result<(StorePath, Caller), NativeError> {
    let (app, caller) = (&call.app, &call.caller);
    let path = format!("{}/", mount.trim_matches('/'));
    let deadline = app.deadline();
    let found = find_kv_mount(app, "", &path).await?;
    let led = found.and_then(|found| Some((found.kv_mount()?.store(), found)));
    let Some((store, found)) = led else {
        // As in Vault's API, an ordinary token does not learn which mounts exist.
        if call.credential.is_token() && !caller.current_grants().allows_cluster(Right::Operate) {
            let subject = Subject::Other("import into an unknown mount");
            let denied = app
                .operations
                .deny(caller, Action::CreateVersion, subject, deadline);
            return Err(denied.await.into());
        }
        let message = format!("there is no KV mount at {path:?}");
        return Err(NativeError::new(ErrorCode::NotFound, message));
    };
    let rights = caller.current_grants();
    let caller = Caller {
        grants: match rights.is_administrator() {
            true => Arc::new(Grants::all()),
            false => caller.grants.clone(),
        },
        ..caller.clone()
    };
    let resolved = Arc::new(KvMountPath::from_resolution(&found));
    Ok((
        store,
        MountUnchanged::require(&app.mounts, resolved, found.by, caller),
    ))
}

fn parse_version_number(version: u32) -> Result<Version, NativeError> {
    Version::new(version).ok_or_else(|| invalid_field("version", "must be greater than 0"))
}

fn parse_versions(said: &[ImportVersion<&RawValue>], source: &str) -> Result<ImportedVersions, NativeError> {
    if let [only @ ImportVersion { version: None, .. }] = said {
        if only.value.is_none() {
            return Err(invalid_field(
                "value",
                "is required for a version without a number",
            ));
        }
        return Ok(ImportedVersions::Only(parse_version(only, source)?));
    }
    let mut versions = BTreeMap::new();
    for one in said {
        let missing = || invalid_field("version", "is required if there is more than one version");
        let number = parse_version_number(one.version.ok_or_else(missing)?)?;
        if versions.insert(number, parse_version(one, source)?).is_some() {
            return Err(invalid_field("version", "occurs more than once"));
        }
    }
    Ok(ImportedVersions::Numbered(versions))
}

fn parse_version(said: &ImportVersion<&RawValue>, source: &str) -> Result<ImportedVersion, NativeError> {
    let value = said.value.map(|value| base64_value::read(value.get()));
    let state = match said.state {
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
        written: match said.written.as_str() {
            "" => String::new(),
            written => format!("{source}{written}"),
        },
        state,
        value,
        description: said.description.clone(),
        expires_ms: said.expires_ms,
        on_end: said.on_end.into(),
    })
}

fn metadata(about: &ImportMetadata) -> SecretMetadata {
    SecretMetadata {
        description: about.description.clone(),
        tags: about.tags.clone(),
        kind: about.kind.clone(),
        custom: about.custom.clone(),
        keep_versions: about.keep_versions,
        changes: about.changes,
        check_and_set_required: about.metadata_check_and_set_required,
        ..SecretMetadata::default()
    }
}

fn settings(about: &ImportMetadata) -> SecretSettings {
    SecretSettings {
        keep_versions: about.keep_versions_in_force,
        check_and_set_required: about.check_and_set_required,
        default_lifetime_ms: about.lifetime_ms,
        default_disclosures: about.disclosures,
        default_on_end: about.on_end.into(),
        protected: about.protected,
    }
}
