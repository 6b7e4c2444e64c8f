//! `GET sys/policies/acl/NAME?outline=true`: a policy's text with the path and capabilities of each rule.

use conclave_proto::tasks::{people::PolicyRule, undo::ParsedRule};
use conclave_vault_policy::Policy;
use serde_json::{Value, json};

/// The response's `data`. `rules` is null if only a newer release can parse the text.
pub fn outline(text: &str) -> Value {
    let rules = Policy::parse(text).ok().map(|policy| {
        let rules = policy.outline().into_iter().map(|rule| {
            let is_denied = rule.capabilities.is_empty() && rule.is_restrictive;
            let capabilities = if is_denied {
                vec!["deny"]
            } else {
                rule.capabilities
            };
            PolicyRule {
                path: rule.path,
                capabilities: capabilities.into_iter().map(str::to_owned).collect(),
            }
        });
        rules.collect::<Vec<_>>()
    });
    json!({ "policy": text, "rules": rules })
}

/// The rules for an undo, whose crate may not depend on Vault's API.
pub fn parse_policy_rules(text: &str) -> Option<Vec<ParsedRule>> {
    let outlines = Policy::parse(text).ok()?.lasting_outline()?;
    let rules = outlines.into_iter().map(|rule| ParsedRule {
        path: rule.path,
        capabilities: rule.capabilities,
        is_restrictive: rule.is_restrictive,
    });
    Some(rules.collect())
}
