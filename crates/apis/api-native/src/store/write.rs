//! The handlers that add versions and choose the active one.

use super::{
    mount::{KvMount, MountKind, parse_name},
    parse_version,
};
use crate::{
    call::{Call, Json},
    errors::NativeError,
};
use conclave_api::token_auth::SecretAccess;
use conclave_cluster::{
    command::Activation,
    model::{Action, Version},
};
use conclave_proto::store::{
    ActivateVersion, CreateNumberedVersion, PutSecret, VersionWritten, VersionsChanged,
};
use conclave_service::operations::{CasCondition, NewValue, WriteRules};
use conclave_types::grants::Action as Right;

pub(super) const YAML_IS_READ_ONLY: &str = "accepts new values only through the CRUD API";

pub(crate) async fn put(call: Call) -> Result<Json<VersionWritten>, NativeError> {
    let request: PutSecret = call.parse_body()?;
    let name = parse_name(&request.secret)?;
    let mount = KvMount::resolve(&call, &request.location, Action::Put, &request.secret).await?;
    let value = request.value.0;
    let access = match request.cas {
        Some(cas) => SecretAccess::WriteChecked(&value, cas),
        None => SecretAccess::Write(&value),
    };
    let secret = mount.authorize(&name, access).await?;
    mount.reject(MountKind::Yaml, &secret, YAML_IS_READ_ONLY)?;
    let rules = write_rules(mount.kind, request.activate, request.cas);
    let app = &call.app;
    let write = app.operations.write(
        &secret.caller,
        &secret.name,
        NewValue::Value(value),
        &rules,
        app.deadline(),
    );
    let write_result = write.await.map_err(|error| {
        let (error, grants) = (
            mount.error(error, &request.secret),
            secret.caller.current_grants(),
        );
        if grants.allows(Right::Put, &secret.name) && !grants.allows(Right::Activate, &secret.name) {
            return error.for_action(Action::Activate);
        }
        error
    })?;
    let mut response = VersionWritten::default();
    response.version = write_result.version.version.get();
    response.is_active = write_result.secret.active == Some(write_result.version.version);
    response.is_new = write_result.stored;
    Ok(Json(response))
}

/// setec's rules, and outside the default mount also the mount's own settings.
pub(super) fn write_rules(kind: MountKind, activate: bool, cas: Option<u32>) -> WriteRules {
    let mut rules = WriteRules::setec().following(cas_condition(cas));
    if activate || kind == MountKind::KvV1 {
        rules.activation = Activation::Always;
    }
    (rules.obeys_store, rules.keep_versions) = match kind {
        MountKind::Default | MountKind::Yaml => (false, None),
        MountKind::KvV1 => (true, Some(1)),
        MountKind::KvV2 => (true, Some(WriteRules::KEEP_VERSIONS)),
    };
    rules
}

pub(super) fn cas_condition(cas: Option<u32>) -> CasCondition {
    match cas.map(Version::new) {
        None => CasCondition::Anything,
        Some(None) => CasCondition::Nothing,
        Some(Some(version)) => CasCondition::Version(version),
    }
}

pub(crate) async fn create_version(call: Call) -> Result<Json<VersionWritten>, NativeError> {
    let request: CreateNumberedVersion = call.parse_body()?;
    let (name, version) = (
        parse_name(&request.secret)?,
        parse_version("version", request.version)?,
    );
    call.credential.check_chosen_version(version)?;
    let mount = KvMount::resolve(&call, &request.location, Action::CreateVersion, &request.secret).await?;
    let value = request.value.0;
    let secret = mount
        .authorize_versioned(&name, SecretAccess::Write(&value))
        .await?;
    mount.reject(MountKind::Yaml, &secret, YAML_IS_READ_ONLY)?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let addition = operations.add_version(
        &secret.caller,
        &secret.name,
        version,
        value,
        request.activate,
        deadline,
    );
    let new_version = addition
        .await
        .map_err(|error| mount.error(error, &request.secret))?;
    let mut response = VersionWritten::default();
    (response.version, response.is_active, response.is_new) =
        (new_version.version.get(), new_version.active, new_version.stored);
    Ok(Json(response))
}

pub(crate) async fn activate(call: Call) -> Result<Json<VersionsChanged>, NativeError> {
    let request: ActivateVersion = call.parse_body()?;
    let (name, version) = (
        parse_name(&request.secret)?,
        parse_version("version", request.version)?,
    );
    let mount = KvMount::resolve(&call, &request.location, Action::Activate, &request.secret).await?;
    let secret = mount
        .authorize_versioned(&name, SecretAccess::Activate(version))
        .await?;
    let (app, cas) = (&call.app, cas_condition(request.cas));
    let activation = app
        .operations
        .activate_checked(&secret.caller, &secret.name, version, cas, app.deadline())
        .await;
    activation.map_err(|error| mount.error(error, &request.secret))?;
    Ok(super::versions_changed([version]))
}
