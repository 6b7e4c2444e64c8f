//! Finds the rules of a policy that have no effect on a KV v2 mount, most often because they lack `data/` or `metadata/`.
//!
//! A warning must be certain. So a rule is examined only if it spells out the mount's path, and a wildcard or template
//! counts as matching whatever it could match.

use super::{Policy, RuleOutline, error::position, normalize_text};
use std::collections::{BTreeMap, BTreeSet};

/// A rule without its intended effect. Lines and columns are counted as in errors.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PolicyWarning {
    pub line: usize,
    pub column: usize,
    pub message: String,
}

const WARNINGS_MAX: usize = 100;

/// The first segments below which no KV mount can be.
const BUILT_IN_MOUNTS: [&str; 4] = ["auth", "cubbyhole", "identity", "sys"];

/// The first segments of the paths in a KV v2 mount, with the capabilities that requests there can need.
const ROUTES: [(&str, &[&str]); 8] = [
    ("data", &["create", "read", "update", "patch", "delete"]),
    (
        "metadata",
        &["create", "read", "update", "patch", "delete", "list", "scan"],
    ),
    ("detailed-metadata", &["list", "scan"]),
    ("subkeys", &["read"]),
    ("delete", &["update"]),
    ("undelete", &["update"]),
    ("destroy", &["update"]),
    ("config", &["read", "update"]),
];

/// Checks a policy against KV v2 mounts. Their paths are relative to the policy's namespace, and end in a slash. An invalid
/// policy has no warnings.
pub fn kv_warnings(text: &str, mounts: &BTreeSet<String>) -> Vec<PolicyWarning> {
    let Ok(policy) = Policy::parse(text) else {
        return Vec::new();
    };
    let mut rules = policy.outline();
    for rule in rules.iter_mut().filter(|rule| rule.path.starts_with('/')) {
        rule.path.remove(0);
    }
    let (text, mut listable_mounts) = (normalize_text(text), BTreeMap::new());
    let warnings = rules.iter().zip(&policy.rules).filter_map(|(rule, parsed_rule)| {
        let mount = mount_of(&rule.path, mounts)?;
        let is_listable = || {
            *listable_mounts
                .entry(mount)
                .or_insert_with(|| allows_listing(&rules, mount))
        };
        let message = check_rule(rule, mount, is_listable)?;
        let (line, column) = position(&text, parsed_rule.offset);
        Some(PolicyWarning {
            line,
            column,
            message,
        })
    });
    warnings.take(WARNINGS_MAX).collect()
}

/// Finds the rules that spell out a mount that is not among `mounts`, and so could have a warning with more mounts.
pub fn rules_outside(text: &str, mounts: &BTreeSet<String>) -> Vec<PolicyWarning> {
    let Ok(policy) = Policy::parse(text) else {
        return Vec::new();
    };
    let (rules, text) = (policy.outline(), normalize_text(text));
    let remarks = rules.iter().zip(&policy.rules).filter_map(|(rule, parsed_rule)| {
        let path = rule.literal_prefix().trim_start_matches('/');
        let (first_segment, _) = path.split_once('/')?;
        if BUILT_IN_MOUNTS.contains(&first_segment) || mount_of(path, mounts).is_some() {
            return None;
        }
        let (line, column) = position(&text, parsed_rule.offset);
        Some(PolicyWarning {
            line,
            column,
            message: format!(
                "{:?} is not checked, because it is in no mount that you can see",
                rule.path
            ),
        })
    });
    remarks.take(WARNINGS_MAX).collect()
}

/// The mount that a path starts with. Mounts are not nested, so it is the last one that sorts before the path.
fn mount_of<'m>(path: &str, mounts: &'m BTreeSet<String>) -> Option<&'m str> {
    let mount = mounts.range(..=path.to_owned()).next_back()?;
    path.starts_with(mount.as_str()).then_some(mount.as_str())
}

/// Whether any rule may allow a list in the mount.
fn allows_listing(rules: &[RuleOutline], mount: &str) -> bool {
    let lists = RuleOutline {
        path: format!("{mount}metadata*"),
        capabilities: Vec::new(),
        is_restrictive: false,
    };
    let mut listing_rules = rules.iter().filter(|rule| has_listing(rule));
    listing_rules.any(|rule| rule.may_overlap(&lists))
}

fn has_listing(rule: &RuleOutline) -> bool {
    rule.capabilities.contains(&"list") || rule.capabilities.contains(&"scan")
}

fn check_rule(rule: &RuleOutline, mount: &str, is_listable: impl FnOnce() -> bool) -> Option<String> {
    let (path, rest) = (&rule.path, &rule.path[mount.len()..]);
    let (segment, name) = match rest.split_once('/') {
        Some((segment, name)) => (segment, Some(name)),
        None => (rest, None),
    };
    let route = ROUTES.iter().find(|(route, _)| *route == segment);
    let Some((route, capabilities)) = route.filter(|(route, _)| *route != "config" || name.is_none()) else {
        return (!may_match_route(segment, name.is_none())).then(|| missing_route_message(rule, mount, rest));
    };
    if name.is_some_and(has_inner_star) {
        return Some(format!(
            "`*` is a wildcard only at the end of a path, so {path:?} matches only names that contain a `*`; `+` matches \
             one segment"
        ));
    }
    let is_usable = |capability: &&str| capabilities.contains(capability);
    if *route == "data" {
        let name = name.unwrap_or_default();
        if has_listing(rule) && !is_listable() {
            let list_path = format!("{mount}metadata/{name}");
            return Some(format!(
                "{path:?} does not allow listing, because {mount} is a KV v2 mount: give `list` on {list_path:?}"
            ));
        }
        if name.is_empty() || name.ends_with('/') {
            let pattern = format!("{mount}data/{name}*");
            return Some(format!(
                "{path:?} matches none of the secrets in that directory: use {pattern:?}"
            ));
        }
    } else if !rule.capabilities.is_empty() && !rule.capabilities.iter().any(is_usable) {
        return Some(format!(
            "{path:?} allows nothing, because requests to {route} of a KV v2 mount need `{}`",
            capabilities.join("` or `")
        ));
    }
    None
}

/// Whether a segment has a wildcard or template that can match the name of a route.
fn may_match_route(segment: &str, is_last: bool) -> bool {
    let prefix = match segment.split_once("{{") {
        Some((prefix, _)) => Some(prefix),
        None => segment.strip_suffix('*').filter(|_| is_last),
    };
    segment == "+" || prefix.is_some_and(|prefix| ROUTES.iter().any(|(route, _)| route.starts_with(prefix)))
}

fn has_inner_star(name: &str) -> bool {
    name.strip_suffix('*').unwrap_or(name).contains('*')
}

fn missing_route_message(rule: &RuleOutline, mount: &str, rest: &str) -> String {
    let (data_path, metadata_path) = (format!("{mount}data/{rest}"), format!("{mount}metadata/{rest}"));
    let is_only_listing = rule
        .capabilities
        .iter()
        .all(|capability| matches!(*capability, "list" | "scan"));
    let (verb, advice) = match (rule.capabilities.is_empty(), has_listing(rule)) {
        (true, _) => ("denies", format!("{data_path:?} and {metadata_path:?}")),
        _ if is_only_listing => ("matches", format!("{metadata_path:?}")),
        (_, true) => (
            "matches",
            format!("{data_path:?} for values and {metadata_path:?} for `list`"),
        ),
        (_, false) => ("matches", format!("{data_path:?}")),
    };
    format!(
        "{:?} {verb} nothing, because {mount} is a KV v2 mount: use {advice}",
        rule.path
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(rules: &[(&str, &str)]) -> Vec<PolicyWarning> {
        let rule = |(path, capabilities): &(&str, &str)| {
            let capabilities: Vec<&str> = capabilities.split_whitespace().collect();
            format!("path {path:?} {{ capabilities = {capabilities:?} }}\r\n")
        };
        let mounts = ["secret/", "secret-old/", "eu/team/kv/"].map(str::to_owned);
        kv_warnings(&rules.iter().map(rule).collect::<String>(), &mounts.into())
    }

    #[test]
    fn a_rule_that_can_match_has_no_warning() {
        for rule in [
            ("*", "read"),
            ("secret*", "read list"),
            ("secret/*", "read list"),
            ("secret/d*", "read"),
            ("secret/+/app/*", "read list"),
            ("+/app/*", "read"),
            ("secret/data/+/db", "read"),
            ("/secret/data/app/*", "read"),
            ("secret/data/{{identity.entity.name}}/*", "update"),
            ("secret/{{identity.entity.metadata.route}}/app", "read"),
            ("secret/metadata", "list"),
            ("secret/metadata/app/", "list"),
            ("secret/destroy/*", "create update"),
            ("secret/destroy/*", "deny"),
            ("secret/config", "read"),
            ("secrets/app/*", "read"),
            ("kv1/app/*", "read list"),
            ("team/kv/app", "read"),
        ] {
            assert_eq!(warnings(&[rule]), [], "{rule:?}");
        }
    }

    #[test]
    fn a_warning_names_the_correction() {
        for (path, capabilities, advice) in [
            ("secret/app/*", "read", r#"use "secret/data/app/*""#),
            ("/secret-old/app*", "list", r#"use "secret-old/metadata/app*""#),
            ("secret/", "list", r#"use "secret/metadata/""#),
            ("secret/app", "read list", "for `list`"),
            ("secret/app/*", "deny", "denies nothing"),
            ("secret/config/db", "read", "secret/data/config/db"),
            ("secret/database/*", "read", "secret/data/database/*"),
            (
                "secret/users/{{identity.entity.id}}/*",
                "read",
                "secret/data/users/",
            ),
            ("eu/team/kv/app", "read", "eu/team/kv/data/app"),
            (
                "secret/data/app/*",
                "read list",
                r#"`list` on "secret/metadata/app/*""#,
            ),
            ("secret/data/app/", "read", r#"use "secret/data/app/*""#),
            ("secret/data/*/db", "read", "`+` matches"),
            ("secret/destroy/*", "delete", "need `update`"),
        ] {
            let warnings = warnings(&[("a", "read"), (path, capabilities)]);
            let [warning] = warnings.as_slice() else {
                panic!("{path}: {warnings:?}");
            };
            assert_eq!((warning.line, warning.column), (2, 6));
            assert!(warning.message.contains(advice), "{}", warning.message);
        }
    }

    #[test]
    fn list_on_data_is_harmless_if_another_rule_allows_listing() {
        for (path, count) in [
            ("secret/metadata/app/*", 0),
            ("secret/*", 0),
            ("secret-old/metadata/*", 1),
        ] {
            let rules = [("secret/data/app/*", "read list"), (path, "list")];
            assert_eq!(warnings(&rules).len(), count, "{path}");
        }
    }

    #[test]
    fn the_number_of_warnings_is_limited() {
        assert_eq!(warnings(&[("secret/app", "read"); 500]).len(), WARNINGS_MAX);
    }
}
