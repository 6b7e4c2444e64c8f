//! `sys/internal/ui`: the preflight requests by which clients discover mounts, KV versions, namespaces and
//! their own permissions.

use super::mounts::render_mount;
use conclave_api::ApiResponse;
use conclave_identity::PreconditionGranularity;
use conclave_service::mounts::LocatedMount;
use conclave_vault::{
    call::{Call, PublicCall},
    envelope,
    errors::VaultError,
    paths::PathParameter,
};
use conclave_vault_policy::Acl;
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, sync::Arc};

/// Lists the mounts in which the token has any capability. Callers without a token see those with
/// `listing_visibility=unauth`.
pub(super) async fn mounts(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let Call {
        app,
        caller,
        address,
        bearer,
        ..
    } = call;
    let mut secret_mounts = Map::new();
    let mut auth_mounts = Map::new();
    let (namespace, deadline) = (&address.namespace, app.deadline());
    let mut candidates = app.mounts.public_mounts(namespace, deadline).await?;
    if let Some(bearer) = &bearer {
        let mut prefixes = match bearer.acl() {
            Some(acl) => acl.mount_prefixes(&namespace.path),
            None => vec![String::new()],
        };
        prefixes.extend(candidates.iter().map(|public_mount| public_mount.path.clone()));
        candidates = app.mounts.overlapping(namespace, prefixes, deadline).await?;
    }
    for located_mount in candidates {
        let is_public = located_mount.mount.config.listing_visibility == "unauth";
        let view = match &bearer {
            Some(bearer) if is_public || bearer.has_capability_below(&located_mount.path) => {
                render_mount(&located_mount)
            }
            None if is_public => render_unauthenticated(&located_mount),
            _ => continue,
        };
        match located_mount.path.strip_prefix("auth/") {
            Some(path) => auth_mounts.insert(path.to_owned(), view),
            None => secret_mounts.insert(located_mount.path.clone(), view),
        };
    }
    let mounts = json!({ "secret": secret_mounts, "auth": auth_mounts });
    Ok(envelope::ok(&caller, &mounts))
}

/// Returns the mount that contains a path.
pub(super) async fn mount_of_path(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    let path = path.as_str().trim_matches('/');
    let namespace_path = call.address.namespace.path.as_str();
    let resolution = call
        .app
        .mounts
        .find_local(
            namespace_path,
            path,
            PreconditionGranularity::Namespaces,
            call.deadline(),
        )
        .await?;
    let located_mount = resolution.and_then(|resolution| resolution.mounted);
    // The response does not reveal whether a mount exists that the token may not use.
    let is_reached = |located_mount: &Arc<LocatedMount>| {
        call.bearer
            .has_capability_in(&located_mount.namespace.path, &located_mount.path)
            && call.caller.grants.reach_into(&located_mount.store())
    };
    let located_mount = located_mount.filter(is_reached);
    let located_mount = located_mount.ok_or_else(|| VaultError::NoMount(path.to_owned()))?;
    let mut view = render_mount(&located_mount);
    view["path"] = located_mount.path.as_str().into();
    Ok(envelope::ok(&call.caller, &view))
}

/// Lists the namespaces in which the token has any capability, relative to the request's.
pub(super) async fn namespaces(call: Call) -> Result<ApiResponse, VaultError> {
    let current_namespace = &call.address.namespace;
    let descendants = call
        .app
        .mounts
        .namespaces(current_namespace, call.deadline())
        .await?;
    let relative_path = |path: &str| {
        path[current_namespace.path.as_str().len()..]
            .trim_start_matches('/')
            .to_owned()
            + "/"
    };
    let accessible_namespaces = descendants
        .iter()
        .filter(|namespace| call.bearer.has_capability_in(&namespace.path, ""));
    let keys: Vec<String> = accessible_namespaces
        .map(|namespace| relative_path(namespace.path.as_str()))
        .collect();
    if keys.is_empty() {
        return Err(VaultError::Nothing);
    }
    Ok(envelope::ok(&call.caller, &json!({ "keys": keys })))
}

/// Returns the token's merged policies. `wildcard_paths`, `filtered_paths` and `paginated_paths` are Conclave's additions, for
/// the web console and for tasks.
pub(super) async fn resultant_acl(call: PublicCall) -> ApiResponse {
    let Call { caller, bearer, .. } = call;
    let Some(bearer) = bearer else {
        return envelope::no_content(&caller, &[]);
    };
    let Some([exact, prefixes]) = bearer.acl().and_then(Acl::capabilities_by_path) else {
        return envelope::ok(&caller, &json!({ "root": true, "chroot_namespace": "" }));
    };
    let render_rules = |rules: BTreeMap<&str, Vec<&str>>| -> Value {
        let rules = rules.into_iter();
        rules
            .map(|(path, capabilities)| (path.to_owned(), json!({ "capabilities": capabilities })))
            .collect()
    };
    let mut rules = json!({
        "root": false,
        "chroot_namespace": "",
        "exact_paths": render_rules(exact),
        "glob_paths": render_rules(prefixes),
    });
    let wildcards = bearer.acl().map(Acl::capabilities_by_wildcard);
    for (pattern, capabilities) in wildcards.unwrap_or_default() {
        rules["wildcard_paths"][pattern] = json!({ "capabilities": capabilities });
    }
    let filtered = bearer.acl().map(Acl::filtered_patterns).unwrap_or_default();
    if !filtered.is_empty() {
        rules["filtered_paths"] = json!(filtered);
    }
    let paginated = bearer.acl().map(Acl::paginated_patterns).unwrap_or_default();
    if !paginated.is_empty() {
        rules["paginated_paths"] = json!(paginated);
    }
    envelope::ok(&caller, &rules)
}

fn render_unauthenticated(located_mount: &LocatedMount) -> Value {
    json!({
        "description": located_mount.mount.description,
        "options": super::read_window::render_options(&located_mount.mount),
        "type": located_mount.mount.engine.name(),
    })
}
