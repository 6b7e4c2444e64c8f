//! Rules whose path depends on a token's entity or groups. If the source does not reveal the entity, such a rule cannot
//! be evaluated, and is assumed to apply wherever it may.

use crate::{accessors::alias_selector, snapshot::Namespace};
use conclave_vault_policy::{DEFAULT, Policy, RuleOutline};
use std::collections::BTreeSet;

/// The rules of these policies that depend on the entity of a login at the mount with this accessor. The stock rules
/// with which a token reads its own entity are left out.
pub(crate) fn entity_rules<'n>(
    namespace: &Namespace,
    policies: impl IntoIterator<Item = &'n String>,
    accessor: &str,
) -> Vec<RuleOutline> {
    let (mut rules, stock_rules) = (rules_of(namespace, policies), outline(DEFAULT));
    rules.retain(|rule| depends_on_entity(rule, accessor) && !stock_rules.contains(rule));
    rules
}

/// The first of the [`entity_rules`] that restricts a token with these policies, for some entity.
pub(super) fn restricting_rule(
    namespace: &Namespace,
    policies: &BTreeSet<String>,
    accessor: &str,
) -> Option<RuleOutline> {
    let rules = rules_of(namespace, policies);
    let mut candidates = entity_rules(namespace, policies, accessor).into_iter();
    candidates.find(|rule| may_restrict(rule, &rules))
}

/// Why a role with this rule is not activated.
pub(crate) fn describe(rule: &RuleOutline) -> String {
    format!(
        "the rule for {:?} restricts it by its entity, which is not copied",
        rule.path
    )
}

fn rules_of<'n>(namespace: &Namespace, policies: impl IntoIterator<Item = &'n String>) -> Vec<RuleOutline> {
    let texts = policies
        .into_iter()
        .filter_map(|name| namespace.policies.get(name));
    texts.flat_map(|text| outline(text)).collect()
}

/// A policy that cannot be parsed is unverifiable for that reason.
fn outline(text: &str) -> Vec<RuleOutline> {
    Policy::parse(text)
        .map(|policy| policy.outline())
        .unwrap_or_default()
}

/// Whether a rule's path depends on more of the identity than a login at the mount with this accessor supplies.
fn depends_on_entity(rule: &RuleOutline, accessor: &str) -> bool {
    let is_set_by_login = |selector: &str| {
        alias_selector(selector).is_some_and(|(mount, field)| {
            mount == accessor && (field == "name" || field.starts_with("metadata."))
        })
    };
    !rule.selectors().all(is_set_by_login)
}

/// Whether a token with `remaining_rules` may gain a permission by losing `lost_rule`. An ordinary rule restricts too
/// where it is the more specific one: it then hides the capabilities of the wider rule.
fn may_restrict(lost_rule: &RuleOutline, remaining_rules: &[RuleOutline]) -> bool {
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
                may_restrict(&rule(path, body), &remaining_rules),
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
