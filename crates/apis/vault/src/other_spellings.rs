//! Applies a `deny` on one of Vault's paths to the routes that Vault lacks and that do the same.

use super::address::RequestTarget;
use conclave_service::mounts::Engine;
use conclave_vault_policy::{Acl, Operation};

/// The directories whose subdirectories only Conclave lists.
const POLICY_LISTS: [&str; 2] = ["sys/policies/acl/", "sys/policy/"];

/// Whether another spelling of a request has a `deny`. `path` is the target's, normalized for policies.
pub(super) fn is_denied(acl: &Acl, target: &RequestTarget, path: &str, operation: Operation) -> bool {
    let namespace = &target.namespace.path;
    let is_listing = matches!(operation, Operation::List | Operation::Scan);
    if path.starts_with("sys/") {
        let mut lists = POLICY_LISTS
            .iter()
            .filter(|list| is_listing && path.starts_with(**list));
        return lists.any(|list| acl.has_deny(namespace, list))
            || acl.denies_other_spelling(namespace, path.trim_end_matches('/'));
    }
    let Some(located_mount) = &target.mounted else {
        return false;
    };
    let rest = path.strip_prefix(located_mount.path.as_str()).unwrap_or_default();
    let vault_path = if is_listing && located_mount.mount.engine == Engine::KvV2 {
        let directory = rest.strip_prefix("detailed-metadata/");
        directory.map(|directory| format!("metadata/{directory}"))
    } else {
        (target.backend.vault_path)(rest)
    };
    vault_path
        .is_some_and(|vault_path| acl.has_deny(namespace, &format!("{}{vault_path}", located_mount.path)))
}
