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
    let mut of_stores = Map::new();
    let mut of_logins = Map::new();
    for mounted in app.mounts.all(&address.namespace, app.deadline()).await? {
        let is_public = mounted.mount.config.listing_visibility == "unauth";
        let shown = match &bearer {
            Some(bearer) if is_public || bearer.has_capability_below(&mounted.path) => render_mount(&mounted),
            None if is_public => render_unauthenticated(&mounted),
            _ => continue,
        };
        match mounted.path.strip_prefix("auth/") {
            Some(path) => of_logins.insert(path.to_owned(), shown),
            None => of_stores.insert(mounted.path.clone(), shown),
        };
    }
    let mounts = json!({ "secret": of_stores, "auth": of_logins });
    Ok(envelope::ok(&caller, &mounts))
}

/// Returns the mount that contains a path.
pub(super) async fn mount_of_path(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    let path = path.as_str().trim_matches('/');
    let within = call.address.namespace.path.as_str();
    let found = call
        .app
        .mounts
        .find_local(within, path, PreconditionGranularity::Namespaces, call.deadline())
        .await?;
    let mounted = found.and_then(|found| found.mounted);
    // The response does not reveal whether a mount exists that the token may not use.
    let is_reached = |mounted: &Arc<LocatedMount>| {
        call.bearer
            .has_capability_in(&mounted.namespace.path, &mounted.path)
            && call.caller.grants.reach_into(&mounted.store())
    };
    let mounted = mounted.filter(is_reached);
    let mounted = mounted.ok_or_else(|| VaultError::NoMount(path.to_owned()))?;
    let mut shown = render_mount(&mounted);
    shown["path"] = mounted.path.as_str().into();
    Ok(envelope::ok(&call.caller, &shown))
}

/// Lists the namespaces in which the token has any capability, relative to the request's.
pub(super) async fn namespaces(call: Call) -> Result<ApiResponse, VaultError> {
    let here = &call.address.namespace;
    let below = call.app.mounts.namespaces(here, call.deadline()).await?;
    let from_here = |path: &str| {
        path[here.path.as_str().len()..]
            .trim_start_matches('/')
            .to_owned()
            + "/"
    };
    let reached = below
        .iter()
        .filter(|namespace| call.bearer.has_capability_in(&namespace.path, ""));
    let keys: Vec<String> = reached
        .map(|namespace| from_here(namespace.path.as_str()))
        .collect();
    if keys.is_empty() {
        return Err(VaultError::Nothing);
    }
    Ok(envelope::ok(&call.caller, &json!({ "keys": keys })))
}

/// Returns the token's merged policies. `wildcard_paths` is Conclave's addition, for the web console.
pub(super) async fn resultant_acl(call: PublicCall) -> ApiResponse {
    let Call { caller, bearer, .. } = call;
    let Some(bearer) = bearer else {
        return envelope::no_content(&caller, &[]);
    };
    let Some([exact, prefixes]) = bearer.acl().and_then(Acl::capabilities_by_path) else {
        return envelope::ok(&caller, &json!({ "root": true }));
    };
    let shown = |rules: BTreeMap<&str, Vec<&str>>| -> Value {
        let rules = rules.into_iter();
        rules
            .map(|(path, capabilities)| (path.to_owned(), json!({ "capabilities": capabilities })))
            .collect()
    };
    let mut rules = json!({ "root": false, "exact_paths": shown(exact), "glob_paths": shown(prefixes) });
    let wildcards = bearer.acl().map(Acl::capabilities_by_wildcard);
    for (pattern, capabilities) in wildcards.unwrap_or_default() {
        rules["wildcard_paths"][pattern] = json!({ "capabilities": capabilities });
    }
    envelope::ok(&caller, &rules)
}

fn render_unauthenticated(mounted: &LocatedMount) -> Value {
    json!({
        "description": mounted.mount.description,
        "options": mounted.mount.options,
        "type": mounted.mount.engine.name(),
    })
}
