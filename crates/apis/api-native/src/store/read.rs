//! The handlers that list secrets, and read their metadata and values.

use super::{
    check_name_part,
    mount::{AuthorizedSecret, KvMount, MountKind, parse_name},
    parse_page_limit, parse_version,
};
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
};
use axum::response::{IntoResponse, Response};
use conclave_api::{ApiResponse, AppState, token_auth::SecretAccess};
use conclave_cluster::model::{Action, Version, VersionState};
use conclave_proto::{
    messages::ErrorCode,
    store::{
        DescribedState, GetSecrets, ListSecrets, NamedValue, SecretDescription, SecretPage, SecretRequest,
        SecretSelector, SecretSummary, SecretValues, VersionDescription, VersionLimits, VersionStatus,
    },
};
use conclave_service::operations::{
    BatchRead, ListedSecret, OperationError, Operations, SearchQuery, SecretDetails, UnavailableReason,
    VersionFacts, WantedVersion, WriteRules, state_of,
};
use conclave_types::{
    calendar,
    grants::Action as Right,
    name::{SecretName, StorePath},
    plaintext,
};
use hyper::StatusCode;
use std::collections::BTreeMap;
use tokio::task::spawn_blocking;

pub(crate) async fn list(call: Call) -> Result<Json<SecretPage>, NativeError> {
    let request: ListSecrets = call.parse_body()?;
    let limit = parse_page_limit(request.limit)?;
    check_name_part("prefix", &request.prefix)?;
    check_name_part("contains", &request.contains)?;
    check_name_part("after", &request.after)?;
    let pattern = format!("{}*", request.prefix);
    let mount = KvMount::resolve(&call, &request.location, Action::List, &pattern).await?;
    let caller = mount
        .lister()
        .await
        .map_err(|error| mount.error(error, &pattern))?;
    let directory = &request.prefix[..request.prefix.rfind('/').map_or(0, |slash| slash + 1)];
    let search = SearchQuery {
        prefix: request.prefix.clone(),
        piece: request.contains,
        after: request.after,
        limit,
    };
    let app = &call.app;
    let listing = app
        .operations
        .walk_prefix(&caller, &mount.store, search, app.deadline())
        .await;
    let listing = listing.map_err(|error| mount.error(error, &pattern))?;
    let (grants, mut page) = (caller.current_grants(), SecretPage::default());
    for secret in &listing.secrets {
        let has_info = grants.allows(Right::Info, &mount.store.secret(secret.name.clone()));
        page.secrets.push(to_summary(secret, has_info));
    }
    (page.denied_directories, page.next) = (listing.denied_directories, listing.next);
    page.is_list_denied = grants.denies_list(&mount.store, directory);
    if request.with_protection {
        let (app, store, secrets) = (call.app.clone(), mount.store.clone(), listing.secrets);
        let lookup = spawn_blocking(move || add_protection(&app, &store, secrets, page)).await;
        page = lookup.map_err(|_| OperationError::Damaged("the listing was interrupted".to_owned()))??;
    }
    Ok(Json(page))
}

/// Adds what the name index does not return. `secrets` correspond to those of `page`. It blocks.
fn add_protection(
    app: &AppState,
    store: &StorePath,
    secrets: Vec<ListedSecret>,
    mut page: SecretPage,
) -> Result<SecretPage, OperationError> {
    let (keyring, view) = (app.sealer.keyring()?, app.cluster.view());
    let mut summaries = BTreeMap::new();
    for (summary, secret) in page.secrets.iter_mut().zip(secrets) {
        let name_key = keyring.name_key(&store.secret(secret.name));
        if !summary.is_metadata_hidden
            && let Some(id) = view.secret_at(&name_key)?
        {
            let description = view.secret_description(&id)?;
            summary.is_protected = description.is_some_and(|description| description.settings.protected);
            summary.is_locked = view.secret_at(&Operations::write_lock_key(name_key))?.is_some();
            summaries.insert(id.0, (id, summary));
        }
    }
    // The cursor needs ascending IDs.
    let mut cursor = view.version_cursor();
    for (id, summary) in summaries.into_values() {
        for version in cursor.versions_at(&id, view.time_ms())? {
            if version.state == VersionState::Disabled {
                summary.disabled_versions.push(version.version.get());
            }
        }
    }
    Ok(page)
}

pub(crate) async fn info(call: Call) -> Result<Json<DescribedState>, NativeError> {
    let request: SecretRequest = call.parse_body()?;
    let name = parse_name(&request.secret)?;
    let mount = KvMount::resolve(&call, &request.location, Action::Info, &request.secret).await?;
    let secret = mount.authorize(&name, SecretAccess::ReadMetadata).await?;
    let app = &call.app;
    let details = app
        .operations
        .describe(&secret.caller, &secret.name, app.deadline())
        .await;
    let details = details.map_err(|error| mount.error(error, &request.secret))?;
    let has_own_limit = details.secret.metadata.keep_versions.is_some();
    let mut response = DescribedState::default();
    response.state = state_of(&details.secret);
    response.is_locked = app.operations.is_locked(&secret.name)?;
    let mut description = to_description(details);
    // An import from KV v1 stores a limit of 1, which the default mount raises before it writes.
    if mount.kind == MountKind::Default && !has_own_limit && description.max_versions == Some(1) {
        let settings = app
            .operations
            .store_settings(&secret.caller, &mount.store, app.deadline())
            .await?;
        description.max_versions = settings.keep_versions.or(Some(WriteRules::KEEP_VERSIONS));
    }
    response.description = description;
    Ok(Json(response))
}

pub(crate) async fn get(call: Call) -> Result<Response, NativeError> {
    let request: GetSecrets = call.parse_body()?;
    if !(1..=GetSecrets::SECRETS_MAX).contains(&request.secrets.len()) {
        return Err(invalid_field(
            "secrets",
            &format!("must have 1 to {} entries", GetSecrets::SECRETS_MAX),
        ));
    }
    let selections = request
        .secrets
        .iter()
        .map(parse_selector)
        .collect::<Result<Vec<_>, _>>()?;
    let mount = KvMount::resolve(&call, &request.location, Action::Get, &request.secrets[0].name).await?;
    let mut reads = Vec::with_capacity(selections.len());
    for (name, wanted_version) in selections {
        let version = match wanted_version {
            WantedVersion::Number(version) => Some(version),
            WantedVersion::Active | WantedVersion::ActiveUnless(_) => None,
        };
        let access = SecretAccess::Read(version);
        // A KV v1 policy allows reading only the current value.
        let AuthorizedSecret { caller, name } = match version {
            Some(_) => mount.authorize_versioned(&name, access).await?,
            None => mount.authorize(&name, access).await?,
        };
        reads.push(BatchRead {
            caller,
            name,
            wanted: wanted_version,
        });
    }
    check_uses_left(&call, &reads).await?;
    let app = &call.app;
    let values = app
        .operations
        .get_many(&reads, GetSecrets::VALUE_BYTES_MAX, app.deadline())
        .await;
    let values = values.map_err(|failure| match failure.position {
        Some(position) if failure.is_disabled => mount.disabled_error(&request.secrets[position].name),
        Some(position) => mount.error(failure.error, &request.secrets[position].name),
        None if matches!(failure.error, OperationError::TooLarge { .. }) => {
            NativeError::new(ErrorCode::TooLarge, GetSecrets::TOO_LARGE)
        }
        None => NativeError::from(failure.error),
    })?;
    let mut response = SecretValues::default();
    response.mount_id = mount.id();
    for ((selector, read), secret_value) in request.secrets.into_iter().zip(&reads).zip(values) {
        if let Some(secret_value) = secret_value {
            let limits = to_limits(secret_value.expires_ms, secret_value.reads_left);
            let mut value = NamedValue::new(selector.name, secret_value.version.get(), secret_value.value);
            value.limits = Some(limits);
            response.secrets.push(value);
        } else if let Some(limits) = unchanged_limits(app, read)? {
            response.unchanged.insert(selector.name, limits);
        }
    }
    // `Json` would reallocate its buffer, and leave copies of the values behind.
    Ok(ApiResponse::json_bytes(StatusCode::OK, plaintext::json(&response)).into_response())
}

/// The limits of a version that a poll found unchanged. They can be edited, and a caller that stores the value must honor them.
fn unchanged_limits(app: &AppState, read: &BatchRead) -> Result<Option<VersionLimits>, OperationError> {
    let WantedVersion::ActiveUnless(version) = read.wanted else {
        return Ok(None);
    };
    let (keyring, view) = (app.sealer.keyring()?, app.cluster.view());
    let Some(id) = view.secret_at(&keyring.name_key(&read.name))? else {
        return Ok(None);
    };
    let record = view.version(&id, version)?;
    Ok(record.map(|record| to_limits(record.expires_ms, record.disclosures_left)))
}

fn to_limits(expires_ms: Option<u64>, reads_left: Option<u32>) -> VersionLimits {
    let mut limits = VersionLimits::default();
    limits.expires_ms = expires_ms.map(calendar::to_date_ms);
    limits.reads_left = reads_left;
    limits
}

/// Each read spends one use of a limited token. One with too few would be used up by a batch that returns nothing.
async fn check_uses_left(call: &Call, reads: &[BatchRead]) -> Result<(), NativeError> {
    let is_limited = matches!(reads, [first, _, ..] if first.caller.basis.to_spend().is_some());
    let Some(token) = call.credential.token().filter(|_| is_limited) else {
        return Ok(());
    };
    match token.describe().await?.uses_left {
        Some(uses_left) if u64::from(uses_left) < reads.len() as u64 => {
            let message = format!(
                "access denied: reading {} secrets takes as many uses, and the token has {uses_left} left",
                reads.len()
            );
            Err(NativeError::new(ErrorCode::Denied, message))
        }
        _ => Ok(()),
    }
}

fn parse_selector(selector: &SecretSelector) -> Result<(SecretName, WantedVersion), NativeError> {
    let wanted_version = match (selector.version, selector.unless_version) {
        (None, None) => WantedVersion::Active,
        (Some(version), None) => WantedVersion::Number(parse_version("version", version)?),
        (None, Some(version)) => WantedVersion::ActiveUnless(parse_version("unless_version", version)?),
        (Some(_), Some(_)) => {
            return Err(invalid_field(
                "unless_version",
                "cannot be combined with `version`",
            ));
        }
    };
    Ok((parse_name(&selector.name)?, wanted_version))
}

fn to_summary(secret: &ListedSecret, has_info: bool) -> SecretSummary {
    let mut summary = SecretSummary::default();
    summary.name = secret.name.as_str().to_owned();
    summary.is_metadata_hidden = !has_info;
    if has_info {
        summary.active = secret.versions.active().map(Version::get);
        summary.versions = secret.versions.numbers().map(Version::get).collect();
    }
    summary
}

fn to_description(SecretDetails { secret, versions, .. }: SecretDetails) -> SecretDescription {
    let mut description = SecretDescription::default();
    description.name = secret.name.name.as_str().to_owned();
    description.active = secret.active.map(Version::get);
    (description.created_ms, description.updated_ms) = (
        calendar::to_date_ms(secret.made_ms),
        calendar::to_date_ms(secret.changed_ms),
    );
    description.description = secret.metadata.description;
    description.tags = secret.metadata.tags;
    description.kind = secret.metadata.kind;
    description.custom = secret.metadata.custom;
    description.metadata_version = secret.metadata.changes;
    description.max_versions = secret.settings.keep_versions;
    description.cas_required = secret.settings.check_and_set_required;
    description.version_ttl_ms = secret.settings.default_lifetime_ms;
    description.is_protected = secret.settings.protected;
    description.versions = versions.into_iter().map(to_version_description).collect();
    description
}

fn to_version_description(version: VersionFacts) -> VersionDescription {
    let mut description = VersionDescription::default();
    description.version = version.version.get();
    description.state = match version.unavailable {
        None => VersionStatus::Enabled,
        Some(UnavailableReason::Disabled) => VersionStatus::Disabled,
        Some(UnavailableReason::Deleted { .. }) => VersionStatus::Deleted,
        Some(UnavailableReason::Expired { .. }) => VersionStatus::Expired,
        Some(UnavailableReason::UsedUp) => VersionStatus::UsedUp,
        Some(UnavailableReason::Destroyed) => VersionStatus::Destroyed,
    };
    if let Some(UnavailableReason::Deleted { until_ms }) = version.unavailable {
        description.recoverable_until_ms = until_ms
            .filter(|&until_ms| until_ms != u64::MAX)
            .map(calendar::to_date_ms);
    }
    (description.created_ms, description.updated_ms) = (
        calendar::to_date_ms(version.made_ms),
        calendar::to_date_ms(version.changed_ms),
    );
    (description.expires_ms, description.reads_left) = (
        version.expires_ms.map(calendar::to_date_ms),
        version.disclosures_left,
    );
    description.description = version.metadata.description;
    if let Some(author) = version.metadata.created_by {
        (description.author, description.author_identity) = (Some(author.actor), author.identity);
    }
    description
}
