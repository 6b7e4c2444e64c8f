//! `sys/leases` and `sys/leases/count`: the leases that Vault calls irrevocable. Here they are those whose accounts could not be
//! removed yet. Unlike Vault, Conclave keeps trying.

use conclave_api::ApiResponse;
use conclave_effects::{Effect, due_effects};
use conclave_vault::{call::Call, envelope, errors::VaultError, listing::LISTED_MAX, query};
use serde_json::json;
use std::collections::BTreeMap;

pub(super) async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let effects = find(&call).await?;
    if !effects.is_empty() {
        call.audit_lookup("irrevocable leases").await?;
    }
    let mut warnings = Vec::new();
    if effects.len() > LISTED_MAX {
        warnings.push(format!("Only {LISTED_MAX} leases are listed."));
    }
    let describe = |effect: &Effect| {
        let error = effect.last_error.as_deref().unwrap_or("not attempted yet");
        json!({ "lease_id": effect.lease_id, "mount_id": effect.accessor(), "error": error })
    };
    let leases: Vec<_> = effects.iter().take(LISTED_MAX).map(describe).collect();
    let data = json!({ "lease_count": effects.len(), "counts": count_by_mount(&effects), "leases": leases });
    Ok(envelope::ok_with_warnings(&call.caller, &data, &warnings))
}

pub(super) async fn count(call: Call) -> Result<ApiResponse, VaultError> {
    let effects = find(&call).await?;
    let data = json!({ "lease_count": effects.len(), "counts": count_by_mount(&effects), "leases": [] });
    Ok(envelope::ok(&call.caller, &data))
}

fn count_by_mount(effects: &[Effect]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for effect in effects {
        *counts.entry(effect.accessor()).or_default() += 1;
    }
    counts
}

/// The effects that the request selects, ordered by lease ID.
async fn find(call: &Call) -> Result<Vec<Effect>, VaultError> {
    let lease_type = query::parameter(call.query(), "type").unwrap_or_default();
    if !lease_type.eq_ignore_ascii_case("irrevocable") {
        return Err(VaultError::field("type", "it must be irrevocable"));
    }
    let (namespace, mut homes) = (&call.address.namespace, vec![call.namespace_path().clone()]);
    let includes_children = query::flag_parameter(call.query(), "include_child_namespaces")?;
    if includes_children {
        let descendants = call.app.mounts.namespaces(namespace, call.deadline()).await?;
        homes.extend(descendants.into_iter().map(|descendant| descendant.home));
    }
    // The root namespace also sees what deleted namespaces left behind.
    let includes_all = includes_children && namespace.is_root();
    let mut effects = Vec::new();
    for listed in due_effects(&call.app).await? {
        // While a target is down, only a few of its accounts are attempted.
        let is_overdue = listed.is_overdue();
        let effect = listed.effect;
        if (is_overdue || effect.last_error.is_some())
            && (includes_all || homes.contains(effect.namespace_home()))
        {
            effects.push(effect);
        }
    }
    effects.sort_unstable_by(|a, b| a.lease_id.cmp(&b.lease_id));
    Ok(effects)
}
