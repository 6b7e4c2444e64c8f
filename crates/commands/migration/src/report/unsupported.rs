//! Finds the mounts whose type Conclave lacks, and the policies that mention them.

use super::Kind;
use crate::{server::full_path, snapshot::Namespace};
use conclave_vault_policy::Policy;
use serde::Serialize;

/// A secrets engine or auth mount that stays at the source.
#[derive(Serialize)]
pub(super) struct UnsupportedMount {
    pub(super) kind: Kind,
    /// The path below which it serves requests, from the root namespace.
    pub(super) path: String,
    #[serde(rename = "type")]
    pub(super) engine: String,
    /// The policies of its namespace that name its path or its accessor.
    pub(super) policies: Vec<String>,
}

pub(super) fn find(source: &Namespace) -> Vec<UnsupportedMount> {
    let engines = source.secret_mounts.iter();
    let engines = engines.filter(|(_, mount)| !mount.is_supported_engine());
    let engines = engines.map(|(path, mount)| (Kind::SecretsEngine, path.clone(), mount));
    let methods = source
        .auth_mounts
        .iter()
        .filter(|(_, mount)| !mount.is_supported_method());
    let methods = methods.map(|(path, mount)| (Kind::AuthMount, format!("auth/{path}"), mount));

    let policies = source.policies.iter().map(|(name, text)| {
        let rules = Policy::parse(text).map(|policy| policy.outline());
        (name, text, rules.ok())
    });
    let policies: Vec<_> = policies.collect();
    let mounts = engines.chain(methods).map(|(kind, path, mount)| {
        let related_policies = policies.iter().filter(|(_, text, rules)| {
            let names_path = match rules {
                Some(rules) => rules.iter().any(|rule| names_mount(&rule.path, &path)),
                None => text.contains(&format!("\"{path}/")),
            };
            names_path || (!mount.accessor.is_empty() && text.contains(&mount.accessor))
        });
        UnsupportedMount {
            kind,
            policies: related_policies.map(|(name, ..)| (*name).clone()).collect(),
            path: full_path(&source.path, &path),
            engine: mount.engine.clone(),
        }
    });
    mounts.collect()
}

/// Whether a rule's path spells out a mount, or a part of its name. One such as `*` that covers every mount does not.
fn names_mount(rule: &str, mount: &str) -> bool {
    let rule = rule.trim_start_matches('/');
    let rule = ["sys/mounts/", "sys/"]
        .iter()
        .find_map(|prefix| rule.strip_prefix(*prefix))
        .unwrap_or(rule);
    let is_below = rule
        .strip_prefix(mount)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let start = rule
        .strip_suffix('*')
        .filter(|start| !matches!(*start, "" | "auth" | "auth/"));
    is_below || start.is_some_and(|start| mount.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_names_a_mount_by_its_path_or_a_part_of_it() {
        for (rule, mount, is_named) in [
            ("pki/issue/web", "pki", true),
            ("pki*", "pki-int", true),
            ("sys/mounts/pki/tune", "pki", true),
            ("sys/auth/ldap", "auth/ldap", true),
            ("pki-int/issue/web", "pki", false),
            ("auth/*", "auth/ldap", false),
            ("*", "pki", false),
        ] {
            assert_eq!(names_mount(rule, mount), is_named, "{rule}");
        }
    }
}
