//! Evaluates policies that no token has, from their texts.

use super::stored::now_ms;
use conclave_types::name::NamespacePath;
use conclave_vault_policy::{Acl, GrantedPolicy, Identity, Policy, TemplateOptions};

/// The capabilities that these policies give on a path of their own namespace, for a token without an entity. A text that
/// cannot be parsed denies everything.
pub fn capabilities_of_texts(texts: &[String], path: &str) -> Vec<&'static str> {
    let policies: Result<Vec<Policy>, _> = texts.iter().map(|text| Policy::parse(text)).collect();
    let (policies, namespace) = (policies.unwrap_or_default(), NamespacePath::root());
    let granted_policies = policies.iter().map(|policy| GrantedPolicy {
        policy,
        namespace: &namespace,
        filling: TemplateOptions::default(),
    });
    Acl::from_policies(granted_policies, &Identity::default(), now_ms()).capabilities(&namespace, path)
}
