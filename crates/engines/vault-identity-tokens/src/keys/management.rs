//! The routes below `identity/oidc/key`.

use super::{
    DEFAULT, KeyUsers, NamedKey,
    named_key::{all_records, create},
    prepare,
    public_keys::{KeyState, PublishedKey},
    rotation::{Rotation, next_rotation_ms},
    settings::{KeySettings, SETTINGS},
};
use crate::{current_time_ms, issuer, name_from_path};
use conclave_api::{ApiResponse, AppState};
use conclave_cluster::{
    apply::KEY_USES,
    model::Action::{Delete, Info, List, Put},
};
use conclave_service::{keys::KeyChange, operations::OperationError};
use conclave_vault::{
    address::RequestTarget,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{
        Field, Fields, Kind,
        codec::{Codec, Millis},
        field,
    },
    key_errors::retry_on_change,
    listing::key_info_response,
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
    times::{format_time, format_time_or_empty},
};
use futures::{FutureExt, future::BoxFuture};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::time::Instant;

const VERIFICATION_TTL: Field = field(
    "verification_ttl",
    Kind::Duration,
    "How long the public key that signed until now stays published, instead of the key's setting. 0 ends its tokens.",
);
const WITHDRAW_RETIRED: Field = field(
    "withdraw_retired",
    Kind::Flag,
    "Whether to withdraw the public keys that earlier rotations retired, which ends their tokens.",
);

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list = || RouteSpec::new("The keys that sign identity tokens.").list(List, list);
    let key = RouteSpec::new("A key that signs identity tokens and ID tokens, and rotates automatically.")
        .read(Info, read)
        .write(Put, write)
        .delete(Delete, delete)
        .fields(&SETTINGS.fields())
        .with_options(RouteOptions::with_existence_check(exists));
    let rotate = RouteSpec::new("Rotates a key now.")
        .write(Put, rotate)
        .fields(&[VERIFICATION_TTL, WITHDRAW_RETIRED]);
    vec![
        ("/identity/oidc/key", list()),
        ("/identity/oidc/key/", list()),
        ("/identity/oidc/key/{name}", key),
        ("/identity/oidc/key/{name}/rotate", rotate),
    ]
}

fn exists<'a>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    async move {
        let name = target.rest().and_then(|rest| rest.strip_prefix("oidc/key/"));
        let (Some(mount), Some(name)) = (&target.mounted, name) else {
            return Ok(false);
        };
        app.cluster.read_barrier(deadline).await?;
        Ok(name == DEFAULT || NamedKey::find(app, mount, name).await?.is_some())
    }
    .boxed()
}

async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("all identity keys").await?;
    let summary = |settings: &KeySettings, next_rotation_ms| {
        let mut view = SETTINGS.render(settings);
        view.remove("allowed_client_ids");
        view.insert(
            "next_rotation_time",
            format_time_or_empty(next_rotation_ms).into(),
        );
        json!(view)
    };
    let mut items = BTreeMap::from([(DEFAULT.to_owned(), summary(&KeySettings::initial(DEFAULT), None))]);
    for (name, record) in all_records(&call.app, &call.address.mounted).await? {
        let settings = record.settings::<KeySettings>()?;
        let key_info = summary(&settings, Some(next_rotation_ms(&record, &settings)));
        items.insert(name.as_str().to_owned(), key_info);
    }
    key_info_response(&call, items, |names| call.bearer.retain_visible(names))
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let name = name_from_path(&name)?;
    call.audit_lookup(&format!("identity key {name}")).await?;
    let view = retry_on_change(&call.app, || view(&call, name)).await?;
    Ok(envelope::ok(&call.caller, &view))
}

async fn view(call: &Call, name: &str) -> Result<BTreeMap<&'static str, Value>, VaultError> {
    let (app, mount) = (&call.app, &call.address.mounted);
    let key = NamedKey::find(app, mount, name).await?;
    let (mut view, published_keys) = match &key {
        Some(key) => (
            SETTINGS.render(&key.settings),
            key.published(app, current_time_ms(app).await?).await?,
        ),
        None if name == DEFAULT => (SETTINGS.render(&KeySettings::initial(name)), Vec::new()),
        None => return Err(VaultError::Nothing),
    };
    let (users, _) = KeyUsers::load(app, mount, name).await?;
    let last_ms = key.as_ref().map(|key| key.stored.record.latest_stored_ms);
    let next_ms = key
        .as_ref()
        .map(|key| next_rotation_ms(&key.stored.record, &key.settings));
    view.extend([
        ("last_rotation_time", format_time_or_empty(last_ms).into()),
        ("next_rotation_time", format_time_or_empty(next_ms).into()),
        (
            "public_keys",
            published_keys.iter().map(public_key_view).collect(),
        ),
        ("roles", users.roles.keys().cloned().collect()),
        ("clients", users.clients.keys().cloned().collect()),
    ]);
    Ok(view)
}

fn public_key_view(published_key: &PublishedKey) -> Value {
    let (state, expiration_ms) = match published_key.state {
        KeyState::Retired { until_ms } => ("retired", Some(until_ms)),
        KeyState::Signing => ("signing", None),
        KeyState::Next => ("next", None),
    };
    json!({
        "kid": published_key.key.kid,
        "algorithm": published_key.key.algorithm,
        "state": state,
        "creation_time": format_time(published_key.created_ms),
        "expiration_time": format_time_or_empty(expiration_ms),
    })
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    call.require_version(KEY_USES).await?;
    retry_on_change(&call.app, || try_write(&call, name, &fields)).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&SETTINGS.fields()),
    ))
}

async fn try_write(call: &Call, name: &str, fields: &Fields) -> Result<(), VaultError> {
    let (app, mount) = (&call.app, &call.address.mounted);
    let now_ms = current_time_ms(app).await?;
    let Some(key) = NamedKey::find(app, mount, name).await? else {
        if name != DEFAULT && !call.bearer.may_create() {
            return Err(OperationError::Denied.into());
        }
        let settings = KeySettings::initial(name).updated(fields)?;
        issuer::pin_default(call).await?;
        return create(call, name, &settings).await;
    };
    let settings = key.settings.updated(fields)?;
    let (users, users_unchanged) = KeyUsers::load(app, mount, name).await?;
    users.check_ttls(name, settings.verification_ttl_ms)?;
    if settings.algorithm != key.settings.algorithm {
        let rotation = Rotation {
            description: "key rotated for another algorithm",
            settings,
            verification_ttl_ms: key.settings.verification_ttl_ms,
            precondition: Some(users_unchanged),
        };
        rotation.check_capacity(now_ms)?;
        return rotation.execute(app, &call.caller, &key).await;
    }
    let change = KeyChange {
        description: "key settings changed",
        settings: Some(json!(settings)),
        precondition: Some(users_unchanged),
        ..KeyChange::default()
    };
    app.operations
        .change_key(&call.caller, &key.stored, &change, call.deadline())
        .await?;
    Ok(())
}

async fn rotate(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    let ttl_ms = Millis::parse(&fields, VERIFICATION_TTL.name)?;
    let withdraws_retired = fields.flag(WITHDRAW_RETIRED.name)?.unwrap_or_default();
    prepare(&call, name).await?;
    retry_on_change(&call.app, || try_rotate(&call, name, ttl_ms, withdraws_retired)).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&[VERIFICATION_TTL, WITHDRAW_RETIRED]),
    ))
}

async fn try_rotate(
    call: &Call,
    name: &str,
    verification_ttl_ms: Option<u64>,
    withdraws_retired: bool,
) -> Result<(), VaultError> {
    let now_ms = current_time_ms(&call.app).await?;
    let key = NamedKey::find(&call.app, &call.address.mounted, name).await?;
    let key = key.ok_or_else(|| invalid(format!("no named key found at {name:?}")))?;
    let mut rotation = Rotation {
        description: "key rotated",
        settings: KeySettings::clone(&key.settings),
        verification_ttl_ms: verification_ttl_ms.unwrap_or(key.settings.verification_ttl_ms),
        precondition: None,
    };
    if withdraws_retired {
        rotation.description = "key rotated, and its retired public keys withdrawn";
        rotation.settings.retired.clear();
    }
    key.settings
        .check_verification_ttl(rotation.verification_ttl_ms)?;
    rotation.check_capacity(now_ms)?;
    rotation.execute(&call.app, &call.caller, &key).await
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let name = name_from_path(&name)?;
    if name == DEFAULT {
        return Err(invalid(format!("deletion of key {DEFAULT:?} not allowed")));
    }
    retry_on_change(&call.app, || try_delete(&call, name)).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

async fn try_delete(call: &Call, name: &str) -> Result<(), VaultError> {
    let (app, mount) = (&call.app, &call.address.mounted);
    current_time_ms(app).await?;
    let Some(key) = NamedKey::find(app, mount, name).await? else {
        return Ok(call.audit_lookup(&format!("identity key {name}")).await?);
    };
    let (users, users_unchanged) = KeyUsers::load(app, mount, name).await?;
    users.check_none(name)?;
    let deletion =
        app.operations
            .delete_key_if(&call.caller, &key.stored, Some(users_unchanged), call.deadline());
    Ok(deletion.await?)
}
