//! Checks a policy's text with the parser that a write uses, and finds the rules that have no effect on a KV v2 mount.

use conclave_proto::policy_check::{PolicyTextError, PolicyValidation};
use conclave_service::mounts::{Engine, LocatedMount, Namespace};
use conclave_vault_policy::{Acl, Operation, Policy, PolicyError, PolicyWarning, kv_warnings, rules_outside};
use std::{collections::BTreeSet, sync::Arc};

pub fn validate(text: &str) -> PolicyValidation {
    let mut validation = PolicyValidation::default();
    match Policy::parse(text) {
        Ok(policy) => validation.rules = policy.rule_count(),
        Err(error) => {
            let mut view = PolicyTextError::default();
            (view.line, view.column, view.message) = match error {
                PolicyError::At { line, column, reason } => (line, column, reason.into_owned()),
                PolicyError::TooLong { .. } => (1, 1, error.to_string()),
            };
            validation.errors.push(view);
        }
    }
    validation
}

/// The warnings for a policy of `namespace`. `mounts` are in that namespace or below it.
pub fn mount_warnings(
    text: &str,
    namespace: &Namespace,
    mounts: &[Arc<LocatedMount>],
) -> Vec<PolicyTextError> {
    let prefix = namespace.path_of("");
    let relative_path = |located_mount: &Arc<LocatedMount>| {
        let path = located_mount.namespace.path_of(&located_mount.path);
        path.strip_prefix(prefix.as_str()).map(str::to_owned)
    };
    let kv_mounts = mounts
        .iter()
        .filter(|located_mount| located_mount.mount.engine == Engine::KvV2);
    let paths: BTreeSet<String> = kv_mounts.filter_map(relative_path).collect();
    to_views(kv_warnings(text, &paths))
}

/// The rules that cannot be checked by a caller who sees only these mounts.
pub fn unchecked_rules(text: &str, mount_paths: Vec<String>) -> Vec<PolicyTextError> {
    to_views(rules_outside(text, &mount_paths.into_iter().collect()))
}

fn to_views(warnings: Vec<PolicyWarning>) -> Vec<PolicyTextError> {
    let views = warnings.into_iter().map(|warning| {
        let mut view = PolicyTextError::default();
        (view.line, view.column, view.message) = (warning.line, warning.column, warning.message);
        view
    });
    views.collect()
}

/// Whether a token can find out by other means that a mount exists, and its type.
pub fn knows_mount(acl: &Acl, located_mount: &LocatedMount) -> bool {
    let namespace = &located_mount.namespace.path;
    let is_auth_method = located_mount.mount.engine.is_login();
    let listing = if is_auth_method { "sys/auth" } else { "sys/mounts" };
    acl.has_capability_below(namespace, &located_mount.path)
        || acl.may_allow(namespace, listing, Operation::Read)
}
