//! Enables ACME for one role, and leaves the directories and account bindings of other roles as they are.

use super::plan::{Mount, Plan};
use crate::{TaskError, api::strings, node::Facts};
use conclave_proto::tasks::pki::AcmeAccess;
use serde_json::{Value, json};

const OPEN: &str = "not-required";
const BOUND: &str = "always-required";
/// The lists of roles that have this policy instead of the mount's.
const EXCEPTIONS: [(&str, &str); 2] = [("eab_exempt_roles", OPEN), ("eab_required_roles", BOUND)];

/// Returns the path of the role's directory in the mount.
pub(super) async fn plan_acme(
    plan: &mut Plan<'_>,
    facts: &Facts,
    mount: &Mount,
    role: &str,
    access: AcmeAccess,
) -> Result<String, TaskError> {
    let stored = plan.read(mount, "config/acme").await?.unwrap_or_default();
    let required = required_fields(
        &stored,
        role,
        if access == AcmeAccess::Bound { BOUND } else { OPEN },
    );
    if EXCEPTIONS.iter().any(|(list, _)| required.get(list).is_some()) {
        facts.require_version_15("other ACME access than that of the mount's other roles")?;
    }
    let is_default = required["default_directory_policy"] == format!("role:{role}");
    let (kind, path) = ("ACME settings", mount.route("config/acme"));
    if !is_default && required["allowed_roles"] != stored["allowed_roles"] {
        // A further role changes nothing for existing clients, so it needs no --update.
        plan.update(kind, path, required);
    } else {
        let existing = Some(stored).filter(|stored| stored["enabled"] == true);
        plan.reconcile(kind, path, existing, required, json!({}));
    }
    Ok(match is_default {
        true => "acme/directory".to_owned(),
        false => format!("roles/{role}/acme/directory"),
    })
}

/// The fields of `config/acme` with which a role has this `eab_policy`.
fn required_fields(stored: &Value, role: &str, policy: &str) -> Value {
    let is_enabled = stored["enabled"] == true;
    let mut roles = if is_enabled {
        strings(&stored["allowed_roles"])
    } else {
        Vec::new()
    };
    if !roles.iter().any(|other| other == "*" || other == role) {
        roles.push(role.to_owned());
    }
    // Without a role, Vault's default directory signs any name that passes a challenge.
    let is_first = !is_enabled || stored["default_directory_policy"] == "sign-verbatim";
    let sets_mount_policy = roles == [role] || (is_first && policy == BOUND);
    let mut fields = json!({
        "enabled": true,
        "allowed_roles": roles,
        "default_directory_policy": if is_first { json!(format!("role:{role}")) } else { stored["default_directory_policy"].clone() },
        "eab_policy": if sets_mount_policy { json!(policy) } else { stored["eab_policy"].clone() },
    });
    for (list, list_policy) in EXCEPTIONS {
        let mut members = strings(&stored[list]);
        if list_policy != policy {
            members.retain(|member| member != role);
        } else if fields["eab_policy"] != policy && !members.iter().any(|member| member == role) {
            members.push(role.to_owned());
        }
        if !members.is_empty() || stored.get(list).is_some() {
            fields[list] = members.into();
        }
    }
    fields
}
