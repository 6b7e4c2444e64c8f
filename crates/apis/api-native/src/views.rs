//! The read-only views: the caller, mounts, namespaces, policies and grants.

use super::{
    call::{Call, Json},
    errors::NativeError,
    mount_filter::MountFilter,
};
use conclave_api::token_auth::{MountPrefixes, PolicyReader};
use conclave_audit::Subject;
use conclave_cluster::model::Action;
use conclave_identity::PreconditionGranularity;
use conclave_proto::{
    messages::ErrorCode,
    policy_check::{PolicyValidation, ValidatePolicy},
    views::{
        CallerDescription, GetPolicy, GrantList, GrantRule, MountDescription, MountList,
        NamespaceDescription, NamespaceList, NamespaceRequest, PolicyDescription, PolicyList,
    },
};
use conclave_service::{
    mounts::{Engine, LocatedMount, Namespace},
    operations::OperationError,
};
use conclave_types::grants::{Action as Right, Grants, WrittenGrant};
use hyper::Uri;
use std::sync::Arc;

/// Describes the caller. Like Vault's `lookup-self` it is not audited, and it spends no use of a token.
pub(super) async fn whoami(call: Call) -> Result<Json<CallerDescription>, NativeError> {
    let caller = &call.caller;
    confirm_caller(&call).await?;
    let grants = caller.current_grants();
    let mut description = CallerDescription::default();
    description.principal = caller.principal.to_string();
    description.identity = caller.identity.as_deref().cloned();
    description.can_audit = grants.allows_cluster(Right::Audit);
    description.can_operate = grants.allows_cluster(Right::Operate);
    description.is_administrator = grants.is_administrator();
    match call.credential.token() {
        Some(token) => description.token = Some(token.describe().await?),
        None => description.grants = to_rules(&grants),
    }
    Ok(Json(description))
}

pub(super) async fn grants(call: Call) -> Result<Json<GrantList>, NativeError> {
    let app = &call.app;
    app.operations
        .look_at_records(&call.caller, "the grants", app.deadline())
        .await?;
    let status = app.grants.status();
    let mut list = GrantList::default();
    (list.node, list.digest, list.load_error) = (app.node_name.clone(), status.digest, status.load_error);
    for (principal, grants) in app.grants.all() {
        list.grants.insert(principal.to_string(), to_rules(&grants));
    }
    Ok(Json(list))
}

pub(super) async fn mounts(uri: Uri, call: Call) -> Result<Json<MountList>, NativeError> {
    let filter = MountFilter::parse(&uri)?;
    let mounts = visible_mounts(&call, &filter).await?;
    let mut list = MountList::default();
    list.mounts = mounts.iter().map(|mount| to_mount_description(mount)).collect();
    Ok(Json(list))
}

/// Every namespace has built-in mounts, so a caller who sees all mounts sees all namespaces.
pub(super) async fn namespaces(call: Call) -> Result<Json<NamespaceList>, NativeError> {
    let filter = match sees_all_mounts(&call) {
        true => MountFilter::OnePerDescendant,
        false => MountFilter::Descendants,
    };
    let mut mounts = visible_mounts(&call, &filter).await?;
    mounts.dedup_by(|a, b| a.namespace.path == b.namespace.path);
    let mut list = NamespaceList::default();
    for mount in mounts {
        let mut namespace = NamespaceDescription::default();
        namespace.path = mount.namespace.path.as_str().to_owned();
        namespace.id = mount.namespace.id().to_owned();
        list.namespaces.push(namespace);
    }
    Ok(Json(list))
}

pub(super) async fn policies(call: Call) -> Result<Json<PolicyList>, NativeError> {
    let request: NamespaceRequest = call.parse_body()?;
    let (namespace, reader) = policy_reader(&call, request.namespace.as_deref(), None).await?;
    let (app, audit_detail) = (&call.app, "the names of vault policies");
    let records = app
        .operations
        .see_records(&reader.caller, &namespace.home, audit_detail, app.deadline())
        .await;
    let records = records.map_err(|error| policy_error(&call, error))?;
    let mut list = PolicyList::default();
    list.policies = app.policy_access.policy_names(app, &namespace, &records);
    (reader.retain_visible)(&mut list.policies);
    Ok(Json(list))
}

pub(super) async fn policy(call: Call) -> Result<Json<PolicyDescription>, NativeError> {
    let request: GetPolicy = call.parse_body()?;
    let name = request.name.as_str();
    if !(1..=POLICY_NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
        let reason = format!("must have 1 to {POLICY_NAME_BYTES_MAX} bytes, without control characters");
        return Err(super::audit::invalid_field("name", &reason));
    }
    let (namespace, reader) = policy_reader(&call, request.namespace.as_deref(), Some(name)).await?;
    let (app, audit_detail) = (&call.app, format!("vault policy {name}"));
    let records = app
        .operations
        .see_records(&reader.caller, &namespace.home, &audit_detail, app.deadline())
        .await;
    let records = records.map_err(|error| policy_error(&call, error))?;
    let missing = || NativeError::new(ErrorCode::NotFound, format!("no such policy: {name:?}"));
    Ok(Json(
        app.policy_access
            .policy(app, &records, name)?
            .ok_or_else(missing)?,
    ))
}

/// Checks a policy for an editor. It stores nothing, and reveals only mounts that the caller can see, so it needs no
/// permission and is not audited.
pub(super) async fn validate_policy(call: Call) -> Result<Json<PolicyValidation>, NativeError> {
    let request: ValidatePolicy = call.parse_body()?;
    confirm_caller(&call).await?;
    let mut validation = call.app.policy_access.validate(&request.text);
    if let Some(namespace) = request
        .namespace
        .as_deref()
        .filter(|_| validation.errors.is_empty())
    {
        check_against_mounts(&call, &request.text, namespace, &mut validation).await?;
    }
    Ok(Json(validation))
}

/// Adds the warnings and the unchecked rules. Neither depends on a mount or namespace that the caller cannot see.
async fn check_against_mounts(
    call: &Call,
    text: &str,
    namespace: &str,
    validation: &mut PolicyValidation,
) -> Result<(), NativeError> {
    let policy_access = &call.app.policy_access;
    wait_for_current_mounts(call).await?;
    let filter = MountFilter::Named {
        paths: policy_access.rule_paths(text),
        accessors: Vec::new(),
    };
    let Some((top, mut mounts)) = mounts_below(call, Some(namespace), &filter, None).await? else {
        validation.warnings = Some(Vec::new());
        validation.unchecked = policy_access.rules_outside(text, Vec::new());
        return Ok(());
    };
    match call.credential.token() {
        _ if sees_all_mounts(call) => {}
        Some(token) => token.retain_known(&mut mounts).await?,
        None => retain_granted(call, &mut mounts),
    }
    validation.warnings = policy_access.warnings(text, &top, &mounts);
    if !sees_all_mounts(call) {
        let prefix = top.path_of("");
        let paths = mounts.iter().filter_map(|mount| {
            let path = mount.namespace.path_of(&mount.path);
            path.strip_prefix(prefix.as_str()).map(str::to_owned)
        });
        validation.unchecked = policy_access.rules_outside(text, paths.collect());
    }
    Ok(())
}

const POLICY_NAME_BYTES_MAX: usize = 512;

/// Checks that the credential is still valid, for a request without a command, whose preconditions would do that.
pub(super) async fn confirm_caller(call: &Call) -> Result<(), NativeError> {
    let reauthorization = call
        .caller
        .basis
        .reauthorize(PreconditionGranularity::Records, call.app.deadline());
    if reauthorization.await.map_err(OperationError::from)? {
        return Ok(());
    }
    let message = "access denied: the credential is expired or revoked";
    Err(NativeError::new(ErrorCode::Denied, message))
}

/// Returns the selected mounts at or below the requested namespace in which the caller has a permission. A caller with `audit`
/// or `operate` sees all mounts, and learns if the namespace does not exist.
///
/// Like Vault's preflight request, it is not audited and spends no use of a token, because clients send it for hints.
async fn visible_mounts(call: &Call, filter: &MountFilter) -> Result<Vec<Arc<LocatedMount>>, NativeError> {
    let request: NamespaceRequest = call.parse_body()?;
    let (app, deadline, token) = (&call.app, call.app.deadline(), call.credential.token());
    wait_for_current_mounts(call).await?;
    confirm_caller(call).await?;
    if token.is_none() && call.caller.current_grants().is_empty() {
        let subject = Subject::Other("the list of mounts");
        return Err(app
            .operations
            .deny(&call.caller, Action::List, subject, deadline)
            .await
            .into());
    }
    let prefixes = match token {
        Some(token) if !sees_all_mounts(call) => Some(token.mount_prefixes().await?),
        _ => None,
    };
    let narrowed_filter = match token {
        None if !sees_all_mounts(call) => filter.for_grants(&call.caller.current_grants()),
        _ => None,
    };
    let (path, search) = (
        request.namespace.as_deref(),
        narrowed_filter.as_ref().unwrap_or(filter),
    );
    let Some((top, mut mounts)) = mounts_below(call, path, search, prefixes.as_deref()).await? else {
        return Ok(Vec::new());
    };
    if narrowed_filter.is_some() {
        // Grants reach only KV mounts.
        mounts.retain(|mount| filter.may_select_kv_mount(&top, mount));
    }
    retain_usable(call, &mut mounts).await?;
    Ok(mounts)
}

/// Keeps the mounts in which the caller has a permission.
pub(super) async fn retain_usable(
    call: &Call,
    mounts: &mut Vec<Arc<LocatedMount>>,
) -> Result<(), OperationError> {
    match call.credential.token() {
        _ if sees_all_mounts(call) => {}
        Some(token) => token.retain_usable(mounts).await?,
        None => retain_granted(call, mounts),
    }
    Ok(())
}

async fn wait_for_current_mounts(call: &Call) -> Result<(), NativeError> {
    let (app, deadline) = (&call.app, call.app.deadline());
    app.sealer.keyring_by(deadline).await?;
    let barrier = app.cluster.read_barrier(deadline).await;
    barrier.map_err(OperationError::from)?;
    Ok(())
}

/// A namespace, and the selected mounts at or below it. Only a caller who sees all mounts gets an error if it does not exist.
async fn mounts_below(
    call: &Call,
    path: Option<&str>,
    filter: &MountFilter,
    prefixes: Option<&MountPrefixes>,
) -> Result<Option<(Namespace, Vec<Arc<LocatedMount>>)>, NativeError> {
    let Some(top) = find_namespace(call, path).await? else {
        return if sees_all_mounts(call) {
            Err(no_such_namespace())
        } else {
            Ok(None)
        };
    };
    let mounts = filter.select(call, &top, prefixes).await?;
    Ok(Some((top, mounts)))
}

fn sees_all_mounts(call: &Call) -> bool {
    let grants = call.caller.current_grants();
    grants.allows_cluster(Right::Operate) || grants.allows_cluster(Right::Audit)
}

/// Keeps the KV mounts in which the caller has a grant.
fn retain_granted(call: &Call, mounts: &mut Vec<Arc<LocatedMount>>) {
    let grants = call.caller.current_grants();
    mounts.retain(|mount| kv_version(mount).is_some() && grants.reach_into(&mount.store()));
}

/// Finds the namespace, and authorizes a token. Grants are checked when the records are read.
async fn policy_reader(
    call: &Call,
    namespace: Option<&str>,
    name: Option<&str>,
) -> Result<(Namespace, PolicyReader), NativeError> {
    let (app, caller) = (&call.app, &call.caller);
    // Without the barrier this node might find a namespace that another one has replaced.
    let barrier = app.cluster.read_barrier(app.deadline()).await;
    barrier.map_err(OperationError::from)?;
    let Some(namespace) = find_namespace(call, namespace).await? else {
        if caller.current_grants().allows_cluster(Right::Operate) {
            return Err(no_such_namespace());
        }
        let subject = Subject::Other("the policies of an unknown namespace");
        let error = app
            .operations
            .deny(caller, Action::Info, subject, app.deadline())
            .await;
        return Err(policy_error(call, error));
    };
    let reader = match call.credential.token() {
        Some(token) => token.authorize_policies(caller, &namespace, name).await?,
        None => PolicyReader {
            caller: caller.clone(),
            retain_visible: Box::new(|_: &mut Vec<String>| {}),
        },
    };
    Ok((namespace, reader))
}

/// Names `operate` in the denial of a caller who has grants.
fn policy_error(call: &Call, error: OperationError) -> NativeError {
    let error = NativeError::from(error);
    if call.credential.is_token() {
        error
    } else {
        error.for_action(Action::Operate)
    }
}

/// Finds a namespace in this node's applied state.
async fn find_namespace(call: &Call, path: Option<&str>) -> Result<Option<Namespace>, OperationError> {
    let (app, granularity) = (&call.app, PreconditionGranularity::Namespaces);
    let resolution = app
        .mounts
        .find_local(path.unwrap_or_default(), "", granularity, app.deadline())
        .await?;
    Ok(resolution.map(|resolution| resolution.namespace))
}

fn no_such_namespace() -> NativeError {
    NativeError::new(ErrorCode::NotFound, "no such namespace")
}

fn kv_version(mount: &LocatedMount) -> Option<u8> {
    match mount.mount.engine {
        Engine::KvV1 => Some(1),
        Engine::KvV2 => Some(2),
        _ => None,
    }
}

fn to_mount_description(mount: &LocatedMount) -> MountDescription {
    let mut description = MountDescription::default();
    description.namespace = mount.namespace.path.as_str().to_owned();
    description.path = mount.path.clone();
    description.kind = mount.mount.type_name().to_owned();
    description.kv_version = kv_version(mount);
    description.accessor = mount.mount.accessor.clone();
    description.description = mount.mount.description.clone();
    description.is_default = mount.mount.is_setec();
    description.repeated_read_window =
        Some(mount.mount.config.repeated_read_window).filter(|window_s| *window_s > 0);
    if let Some(moved) = &mount.mount.moved {
        description.former_paths = moved.earlier_paths.iter().chain([&moved.from]).cloned().collect();
    }
    description
}

fn to_rules(grants: &Grants) -> Vec<GrantRule> {
    let to_rule = |grant: WrittenGrant| {
        let mut rule = GrantRule::default();
        (rule.action, rule.secret) = (grant.action, grant.secret);
        rule.namespace = Some(grant.namespace).filter(|namespace| !namespace.is_empty());
        (rule.mount, rule.store) = (grant.mount, grant.store);
        rule
    };
    grants.to_written().into_iter().map(to_rule).collect()
}
