//! Finds the permissions that a role's tokens get from their entity and groups. Identities are not copied, so
//! a migration loses these.

use conclave_client::ClientError;
use conclave_migration::{
    accessors::alias_selector,
    server::{Server, encode_path},
};
use conclave_vault_policy::RuleOutline;
use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The entity that a role's logins belong to.
pub(super) struct RoleEntity {
    pub(super) is_disabled: bool,
    /// Its own policies, and those of its direct and inherited groups.
    pub(super) policies: BTreeSet<String>,
}

/// Looks up entities at one server.
pub(super) struct EntityLookup<'a> {
    server: &'a Server,
    policies_by_group: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct IdentityRecord {
    disabled: bool,
    policies: Option<Vec<String>>,
    /// Direct and inherited ones.
    group_ids: Option<Vec<String>>,
}

impl<'a> EntityLookup<'a> {
    pub(super) fn new(server: &'a Server) -> Self {
        Self {
            server,
            policies_by_group: BTreeMap::new(),
        }
    }

    /// The entity with an alias of this name at this auth mount. `None`: no one has logged in with it.
    pub(super) async fn find(
        &mut self,
        accessor: &str,
        alias: &str,
    ) -> Result<Option<RoleEntity>, ClientError> {
        #[derive(Deserialize)]
        struct Response {
            data: IdentityRecord,
        }
        let query = json!({ "alias_name": alias, "alias_mount_accessor": accessor });
        let response = self.server.write("identity/lookup/entity", &query).await?;
        if response.status == StatusCode::NO_CONTENT {
            return Ok(None);
        }
        let Response { data: entity } = response.read()?;
        let mut policies: BTreeSet<String> = entity.policies.into_iter().flatten().collect();
        for id in entity.group_ids.into_iter().flatten() {
            if !self.policies_by_group.contains_key(&id) {
                let path = format!("identity/group/id/{}", encode_path(&id).unwrap_or_default());
                let group: Option<IdentityRecord> = match self.server.read(&path).await {
                    Err(ClientError::Denied(_)) => None,
                    group => group?,
                };
                // The token may not read it, or it belongs to a parent namespace.
                let group =
                    group.ok_or_else(|| ClientError::Invalid(format!("its group {id} cannot be read")))?;
                self.policies_by_group
                    .insert(id.clone(), group.policies.unwrap_or_default());
            }
            policies.extend(self.policies_by_group[&id].iter().cloned());
        }
        Ok(Some(RoleEntity {
            is_disabled: entity.disabled,
            policies,
        }))
    }
}

/// Whether a rule's path depends on more of the identity than a login at the mount with this accessor supplies.
pub(super) fn depends_on_entity(rule: &RuleOutline, accessor: &str) -> bool {
    let is_set_by_login = |selector: &str| {
        alias_selector(selector).is_some_and(|(mount, field)| {
            mount == accessor && (field == "name" || field.starts_with("metadata."))
        })
    };
    !rule.selectors().all(is_set_by_login)
}

/// Whether a token with `remaining_rules` may gain a permission by losing `lost_rule`. An ordinary rule restricts too
/// where it is the more specific one: it then hides the capabilities of the wider rule.
pub(super) fn loss_may_grant_more(lost_rule: &RuleOutline, remaining_rules: &[RuleOutline]) -> bool {
    let mut overlapping_rules = remaining_rules
        .iter()
        .filter(|rule| *rule != lost_rule && rule.may_overlap(lost_rule));
    overlapping_rules.any(|rule| {
        let has_more = rule
            .capabilities
            .iter()
            .any(|name| !lost_rule.capabilities.contains(name));
        // Capabilities of rules for the same path add up.
        lost_rule.is_restrictive || (rule.path != lost_rule.path && has_more)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_vault_policy::Policy;

    fn rule(path: &str, body: &str) -> RuleOutline {
        let policy = Policy::parse(&format!("path \"{path}\" {{ {body} }}"));
        policy.unwrap().outline().remove(0)
    }

    #[test]
    fn a_rule_restricts_by_denying_constraining_or_being_more_specific() {
        let remaining_rules = [rule("kv/app/*", r#"capabilities = ["read", "update"]"#)];
        for (path, body, restricts) in [
            ("kv/app/db", r#"capabilities = ["deny"]"#, true),
            ("kv/app/*", r#"capabilities = ["deny"]"#, true),
            ("kv/+/db", r#"capabilities = ["deny"]"#, true),
            ("kv/app/db", r#"capabilities = ["read"]"#, true),
            (
                "kv/app/*",
                "capabilities = [\"update\"]\nmin_wrapping_ttl = \"1s\"",
                true,
            ),
            ("kv/app/*", r#"capabilities = ["list"]"#, false),
            (
                "kv/app/db",
                r#"capabilities = ["read", "update", "delete"]"#,
                false,
            ),
            ("kv/other", r#"capabilities = ["deny"]"#, false),
        ] {
            assert_eq!(
                loss_may_grant_more(&rule(path, body), &remaining_rules),
                restricts,
                "{path} {body}"
            );
        }
    }

    #[test]
    fn only_identity_from_the_login_survives_migration() {
        for (selector, depends) in [
            ("identity.entity.aliases.own.metadata.role_name", false),
            ("identity.entity.aliases.own.name", false),
            ("identity.entity.aliases.own.custom_metadata.team", true),
            ("identity.entity.aliases.other.name", true),
            ("identity.entity.name", true),
            ("identity.groups.names.ops.id", true),
        ] {
            let rule = rule(&format!("kv/{{{{{selector}}}}}"), r#"capabilities = ["read"]"#);
            assert_eq!(depends_on_entity(&rule, "own"), depends, "{selector}");
        }
    }
}
