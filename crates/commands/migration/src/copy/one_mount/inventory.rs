//! Lists everything at the source that the import does not copy.

use super::StepReport;
use crate::{
    server::{Mounts, Server},
    snapshot::{ACL_POLICIES, is_built_in_engine},
};
use conclave_client::ClientError;
use conclave_proto::kinds::AuthKind;
use serde_json::{Map, Value};

/// Kinds of objects that only `--all` copies, if at all, and where they are listed.
const LISTS: [(&str, &str); 13] = [
    ("namespaces", "sys/namespaces"),
    ("entities", "identity/entity/name"),
    ("groups", "identity/group/name"),
    ("token roles", "auth/token/roles"),
    ("password policies", "sys/policies/password"),
    ("rate limit quotas", "sys/quotas/rate-limit"),
    ("lease count quotas", "sys/quotas/lease-count"),
    ("MFA methods", "identity/mfa/method"),
    ("MFA login enforcements", "identity/mfa/login-enforcement"),
    ("identity token roles", "identity/oidc/role"),
    ("OIDC clients", "identity/oidc/client"),
    ("Sentinel endpoint policies", "sys/policies/egp"),
    ("Sentinel role policies", "sys/policies/rgp"),
];

/// `mount` is the KV mount that was copied. `mount_tables` is set if policies and roles were copied too.
pub(super) async fn report_not_copied(
    source: &Server,
    mount: &str,
    mount_tables: Option<(Mounts, bool)>,
    report: &mut StepReport,
) -> Result<(), ClientError> {
    let has_policies_and_roles = mount_tables.is_some();
    let mut unlisted_kinds = Vec::new();
    let (mounts, is_complete) = match mount_tables {
        Some(tables) => tables,
        None => source.all_mounts().await?,
    };
    if !is_complete {
        unlisted_kinds.push("mounts that the token has no access to");
    }
    let engines = describe(&mounts.secret, |path, _| path == mount);
    report.not_copied.push(("secrets engines", engines));
    let methods = describe(&mounts.auth, |_, kind| {
        has_policies_and_roles && kind == "approle"
    });
    report.not_copied.push(("auth methods", methods));
    let policies = (!has_policies_and_roles).then_some(("policies", ACL_POLICIES));
    for (kind, path) in policies.into_iter().chain(LISTS) {
        match source.names(path).await {
            Ok(Some(names)) => report.not_copied.push((kind, names)),
            Ok(None) | Err(ClientError::Invalid(_) | ClientError::Other(_)) => unlisted_kinds.push(kind),
            Err(error) => return Err(error),
        }
    }
    if !unlisted_kinds.is_empty() {
        report.note(format!(
            "Not copied, and the source token cannot list them: {}.",
            unlisted_kinds.join(", ")
        ));
    }
    report.note("Tokens, leases, secret-ids, audit devices and the server's own settings are not copied.");
    Ok(())
}

/// Each mount as `path/ (type)`, without those that are built in or copied.
fn describe(mounts: &Map<String, Value>, is_copied: impl Fn(&str, &str) -> bool) -> Vec<String> {
    let descriptions = mounts.iter().filter_map(|(path, mount)| {
        let kind = mount["type"].as_str().unwrap_or_default();
        let is_built_in = is_built_in_engine(kind) || AuthKind::parse(kind) == Some(AuthKind::Token);
        (!is_built_in && !is_copied(path.trim_end_matches('/'), kind)).then(|| format!("{path} ({kind})"))
    });
    descriptions.collect()
}
