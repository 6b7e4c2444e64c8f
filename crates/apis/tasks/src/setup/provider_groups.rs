//! The external groups that stand for an identity provider's groups.
//!
//! An alias belongs to one group, but several teams and the administrators may name the same group of the provider. So the
//! external group has no policies, and is a member of each of their groups.

use super::{
    auth_mounts::AuthMount,
    input,
    objects::{self, GROUPS_PATH, IdSource, SharedObject},
    plan::Plan,
};
use crate::{Api, TaskError, api::typed};
use conclave_vault_client::objects::Group;
use serde_json::json;
use std::collections::BTreeMap;

const GROUPS_MAX: usize = 100;
pub(crate) const LOOKUP_PATH: &str = "identity/lookup/group";

/// Validates the names, sorts them, and removes those that differ only in case, as aliases are compared.
pub(crate) fn validate(names: &[String]) -> Result<Vec<String>, TaskError> {
    input::check_count("groups", names.len(), GROUPS_MAX)?;
    let mut by_alias = BTreeMap::new();
    for name in names {
        // No rule contains this name. Only `*` is refused, because it would be mistaken for a pattern.
        input::check_text("group", name)?;
        if name.contains('*') {
            return Err(input::rejection(
                "group",
                name,
                "it has the character *, and patterns are not allowed",
            ));
        }
        by_alias
            .entry(name.to_lowercase())
            .or_insert_with(|| name.clone());
    }
    Ok(by_alias.into_values().collect())
}

/// The IDs of the external groups for these names. The plan creates those that are missing.
pub(crate) async fn find_or_create(
    api: &Api,
    plan: &mut Plan,
    mount: &AuthMount,
    names: &[String],
) -> Result<Vec<String>, TaskError> {
    let mut ids = Vec::new();
    for name in names {
        if mount.kind == "ldap" && name.to_lowercase().starts_with("cn=") {
            plan.warn(format!(
                "an LDAP login reports a group by its name and not by its DN, so {name:?} probably matches nobody: give only its cn"
            ));
        }
        let lookup = find(api, mount, name).await;
        match plan.permissions.tolerate(LOOKUP_PATH, "update", lookup)? {
            Some(group) => {
                plan.reuse("group", format!("{GROUPS_PATH}{}", group.name));
                ids.push(group.id);
            }
            None => ids.push(create(api, plan, mount, name).await?),
        }
    }
    Ok(ids)
}

/// The group that has this alias, however it was created.
pub(crate) async fn find(api: &Api, mount: &AuthMount, name: &str) -> Result<Option<Group>, TaskError> {
    if !mount.exists {
        return Ok(None);
    }
    let request = json!({ "alias_name": name, "alias_mount_accessor": mount.accessor });
    api.write(LOOKUP_PATH, &request)
        .await?
        .data()?
        .map(|data| typed(LOOKUP_PATH, data))
        .transpose()
}

async fn create(api: &Api, plan: &mut Plan, mount: &AuthMount, name: &str) -> Result<String, TaskError> {
    let path = group_path(&mount.path, name);
    let metadata = json!({ "managed_by": "conclave", "provider_group": name.to_lowercase() });
    let id = match plan.permissions.read_as::<Group>(api, &path).await? {
        // An interrupted task left it without an alias, or the alias's auth method was removed.
        Some(group) => {
            let is_unused = group.alias.mount_path.is_empty() && group.policies.is_empty();
            if !is_unused || group.kind != "external" || json!(group.metadata) != metadata {
                plan.reject(TaskError::conflict(format!(
                    "the group {path} was not created by a task, or was edited since; rename it, or give it the alias {name:?} \
                     at auth/{}/",
                    mount.path
                )));
            }
            plan.reuse("group", path);
            group.id
        }
        None => {
            let placeholder = format!("<ID of {path}>");
            let group = SharedObject {
                kind: "group",
                path,
                data: json!({ "type": "external", "metadata": metadata }),
                secret: None,
                is_replaceable: true,
                id: Some((placeholder.clone(), IdSource::Response("id"))),
            };
            plan.create_shared(group, &["update"]);
            placeholder
        }
    };
    let alias = SharedObject {
        kind: "group alias",
        path: "identity/group-alias".to_owned(),
        data: json!({ "name": name, "mount_accessor": mount.accessor, "canonical_id": id }),
        secret: None,
        is_replaceable: false,
        id: None,
    };
    plan.create_shared(alias, &["update"]);
    Ok(id)
}

/// The path of the group that a task creates for an alias. A digest keeps names apart that would otherwise be equal.
pub(crate) fn group_path(auth_path: &str, name: &str) -> String {
    let name = name.to_lowercase();
    if auth_path == "oidc" && input::check_name(&name).is_ok() {
        return format!("{GROUPS_PATH}idp-{name}");
    }
    let words: Vec<&str> = name
        .split(|character: char| !character.is_ascii_alphanumeric())
        .collect();
    let readable: String = words.join("-").trim_matches('-').chars().take(48).collect();
    let digest = objects::digest_text(&format!("{auth_path}\n{name}"));
    format!("{GROUPS_PATH}idp-{readable}.{}", &digest[..8])
}
