//! Finds the paths on which two ACLs decide differently.
//!
//! On each side one rule decides a request. So if a path is decided differently, the same is true of a generic path that
//! both of those rules match, and one of the two has changed. It is enough to try a sample of each changed rule, and of
//! its intersection with each other rule.

use super::{
    Acl,
    acl::RuleIndex,
    parser::Value,
    path_set::PathSet,
    permissions::{Permissions, Rule, Values},
};
use conclave_types::name::NamespacePath;
use std::{collections::BTreeSet, ptr};

/// A path on which two ACLs decide differently.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AclDifference {
    /// From the root namespace. `…` stands for any text.
    pub path: String,
    /// The capabilities of the first ACL: either `list` and `scan`, or the others. If both ACLs have the same, their
    /// constraints differ.
    pub before: Vec<&'static str>,
    /// Those of the second.
    pub after: Vec<&'static str>,
    /// Whether the second ACL may allow a request that the first denies.
    pub is_wider: bool,
}

/// How a server finds the rule for `LIST kv/a/` if no rule names that path exactly.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListMatching {
    /// `kv/a/*` overrides `kv/*`, as in Conclave.
    MostSpecific,
    /// It tries `kv/a` first, so `kv/*` overrides `kv/a/*`, as in Vault 2.0.1.
    WithoutSlashFirst,
}

/// What an ACL allows on one path, either for lists or for all other operations.
struct Decision<'a> {
    rule: Option<&'a Rule>,
    capabilities: Vec<&'static str>,
}

impl Acl {
    /// The differences between this ACL, on a server with this matching of lists, and `after` in Conclave. There is at
    /// most one for each pair of deciding rules.
    pub fn differences(&self, list_matching: ListMatching, after: &Self) -> Vec<AclDifference> {
        self.differences_in_listable(list_matching, after, &|_| true)
    }

    /// Like [`Self::differences`], but compares lists only for the directories that `is_listable` selects.
    pub fn differences_in_listable(
        &self,
        list_matching: ListMatching,
        after: &Self,
        is_listable: &dyn Fn(&str) -> bool,
    ) -> Vec<AclDifference> {
        let (before, after) = match (self.rules(), after.rules()) {
            (Some(before), Some(after)) => (before, after),
            (None, None) => return Vec::new(),
            (before, after) => {
                let names = |rules: Option<&RuleIndex>| Vec::from_iter(rules.is_none().then_some("root"));
                return vec![AclDifference {
                    path: "…".to_owned(),
                    before: names(before),
                    after: names(after),
                    is_wider: after.is_none(),
                }];
            }
        };
        let (mut differences, mut seen_changes) = (Vec::new(), BTreeSet::new());
        for sample in sample_paths(before, list_matching, after) {
            let directory = format!("{}/", sample.strip_suffix('/').unwrap_or(&sample));
            for (path, is_listing) in [(sample, false), (directory, true)] {
                let old = Decision::new(before, &path, is_listing.then_some(list_matching));
                let new = Decision::new(after, &path, is_listing.then_some(ListMatching::MostSpecific));
                let Some(is_wider) = old.change_to(&new, is_listing) else {
                    continue;
                };
                if is_listing && !is_listable(&path) {
                    continue;
                }
                let rules = [old.rule, new.rule].map(|rule| rule.map(ptr::from_ref));
                if seen_changes.insert((rules, is_listing, is_wider)) {
                    differences.push(AclDifference {
                        path,
                        before: old.capabilities,
                        after: new.capabilities,
                        is_wider,
                    });
                }
            }
        }
        differences
    }

    /// Relative paths that stand for every combination of the rules which these ACLs have below these directories. They
    /// serve to compare two routes that address the same objects. A directory has no trailing slash.
    pub fn samples_below(acls: &[&Self], directories: &[&str]) -> BTreeSet<String> {
        let rules = acls.iter().filter_map(|acl| acl.rules());
        let patterns: BTreeSet<String> = rules.flat_map(|rules| rules.by_pattern().into_keys()).collect();
        let mut sets = Vec::new();
        for set in patterns.iter().map(|pattern| PathSet::new(pattern)) {
            sets.extend(directories.iter().filter_map(|directory| set.below(directory)));
        }
        let depth_max = sets.iter().map(|set| set.depth() + 1).max().unwrap_or(0);
        let mut samples = BTreeSet::new();
        for set in &sets {
            samples.extend(set.samples(depth_max));
            if !set.is_single_path() {
                let intersections = sets.iter().filter_map(|other| set.intersect(other));
                samples.extend(intersections.flat_map(|intersection| intersection.samples(depth_max)));
            }
        }
        samples
    }
}

fn sample_paths(before: &RuleIndex, list_matching: ListMatching, after: &RuleIndex) -> BTreeSet<String> {
    let (before, after) = (before.by_pattern(), after.by_pattern());
    let patterns: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let lists_differ = list_matching != ListMatching::MostSpecific;
    let mut sets = Vec::new();
    for pattern in patterns {
        let rules = before.get(pattern).zip(after.get(pattern));
        let has_changed = !rules.is_some_and(|(before, after)| is_same_rule(before, after));
        let set = PathSet::new(pattern);
        // The matching of lists matters where a pattern matches a path only with, or only without, its trailing slash.
        let depends_on_slash = lists_differ && !set.is_single_path();
        sets.extend(
            set.directories()
                .map(|set| (set, has_changed || depends_on_slash)),
        );
        let is_relevant = has_changed || (depends_on_slash && !set.is_open());
        sets.push((set, is_relevant));
    }
    let depth_max = sets.iter().map(|(set, _)| set.depth() + 1).max().unwrap_or(0);
    let mut samples = BTreeSet::new();
    for (set, _) in sets.iter().filter(|(_, is_relevant)| *is_relevant) {
        samples.extend(set.samples(depth_max));
        if !set.is_single_path() {
            let intersections = sets.iter().filter_map(|(other, _)| set.intersect(other));
            samples.extend(intersections.flat_map(|intersection| intersection.samples(depth_max)));
        }
    }
    samples
}

impl<'a> Decision<'a> {
    /// `listing` is `None` for the operations other than lists.
    fn new(rules: &'a RuleIndex, path: &str, listing: Option<ListMatching>) -> Self {
        let (rules, path) = rules.for_path(&NamespacePath::root(), path);
        let (rule, second) = match listing {
            None => (rules.deciding_rule(&path, false), None),
            Some(ListMatching::MostSpecific) => {
                (rules.deciding_rule(&path, true), rules.second_list_rule(&path))
            }
            Some(ListMatching::WithoutSlashFirst) => (rules.list_rule_without_slash_first(&path), None),
        };
        let mut capabilities = rule.map(|rule| rule.capabilities().names()).unwrap_or_default();
        capabilities.retain(|name| {
            matches!(*name, "list" | "scan") == listing.is_some()
                && second.is_none_or(|second| second.capabilities().names().contains(name))
        });
        Self { rule, capabilities }
    }

    /// `None` if both allow the same. Otherwise whether `after` may allow more.
    fn change_to(&self, after: &Self, is_listing: bool) -> Option<bool> {
        let had_capability = |name: &&'static str| self.capabilities.contains(name);
        if !after.capabilities.iter().all(had_capability) {
            return Some(true);
        }
        let constraints = match (self.rule, after.rule) {
            (Some(Rule::Permit(old)), Some(Rule::Permit(new))) if !after.capabilities.is_empty() => {
                constraint_change(old, new, is_listing)
            }
            _ => None,
        };
        constraints.or((self.capabilities != after.capabilities).then_some(false))
    }
}

/// `None` if the constraints are equal. Otherwise whether one that `old` has was changed, which may allow more.
fn constraint_change(old: &Permissions, new: &Permissions, is_listing: bool) -> Option<bool> {
    // For each constraint: whether it is unchanged, and whether `old` has it.
    let old_wrap_bounds = (old.wrap_min, old.wrap_max);
    let mut constraints = vec![(
        old_wrap_bounds == (new.wrap_min, new.wrap_max),
        old_wrap_bounds != (None, None),
    )];
    if is_listing {
        constraints.push((old.page_max == new.page_max, old.page_max.is_some()));
        constraints.push((old.keys == new.keys, old.keys.is_some()));
    } else {
        constraints.push((
            are_same_values(&old.allowed_parameters, &new.allowed_parameters),
            !old.allowed_parameters.is_empty(),
        ));
        constraints.push((
            are_same_values(&old.denied_parameters, &new.denied_parameters),
            !old.denied_parameters.is_empty(),
        ));
        constraints.push((
            old.required_parameters == new.required_parameters,
            !old.required_parameters.is_empty(),
        ));
    }
    let changes = constraints.into_iter().filter(|(is_unchanged, _)| !is_unchanged);
    changes.map(|(_, was_set)| was_set).max()
}

fn is_same_rule(lhs: &Rule, rhs: &Rule) -> bool {
    match (lhs, rhs) {
        (Rule::Deny, Rule::Deny) => true,
        (Rule::Permit(lhs), Rule::Permit(rhs)) => {
            lhs.capabilities.names() == rhs.capabilities.names()
                && constraint_change(lhs, rhs, true).is_none()
                && constraint_change(lhs, rhs, false).is_none()
        }
        _ => false,
    }
}

fn are_same_values(lhs: &Values, rhs: &Values) -> bool {
    let is_subset = |subset: &[Value], superset: &[Value]| {
        subset
            .iter()
            .all(|value| superset.iter().any(|other| is_same_value(value, other)))
    };
    lhs.keys().eq(rhs.keys())
        && (lhs.values().zip(rhs.values())).all(|(lhs, rhs)| is_subset(lhs, rhs) && is_subset(rhs, lhs))
}

/// Compares values without their positions in the text.
fn is_same_value(lhs: &Value, rhs: &Value) -> bool {
    match (lhs, rhs) {
        (Value::List(lhs), Value::List(rhs)) => {
            let mut pairs = lhs.iter().zip(rhs);
            lhs.len() == rhs.len() && pairs.all(|(lhs, rhs)| is_same_value(&lhs.value, &rhs.value))
        }
        (Value::Object(lhs), Value::Object(rhs)) => {
            let mut pairs = lhs.iter().zip(rhs);
            lhs.len() == rhs.len()
                && pairs
                    .all(|(lhs, rhs)| lhs.name == rhs.name && is_same_value(&lhs.node.value, &rhs.node.value))
        }
        _ => lhs == rhs,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GrantedPolicy, Identity, Operation, Policy, TemplateOptions};
    use ListMatching::{MostSpecific, WithoutSlashFirst};
    use proptest::prelude::*;

    fn acl(rules: &[(impl AsRef<str>, &str)]) -> Acl {
        let rules = rules
            .iter()
            .map(|(path, body)| format!("path \"{}\" {{\n{body}\n}}\n", path.as_ref()));
        let granted = GrantedPolicy {
            policy: &Policy::parse(&rules.collect::<Vec<_>>().concat()).unwrap(),
            namespace: &NamespacePath::root(),
            filling: TemplateOptions::default(),
        };
        Acl::from_policies([granted], &Identity::default(), 0)
    }

    fn summary(before: &Acl, matching: ListMatching, after: &Acl) -> Vec<String> {
        let differences = before.differences(matching, after).into_iter();
        differences
            .map(|difference| {
                format!(
                    "{}{}",
                    if difference.is_wider { '+' } else { '-' },
                    difference.path
                )
            })
            .collect()
    }

    const READ: &str = r#"capabilities = ["read"]"#;
    const LIST: &str = r#"capabilities = ["list"]"#;
    const DENY: &str = r#"capabilities = ["deny"]"#;

    #[test]
    fn a_lost_deny_is_found_where_it_overlaps_an_allow() {
        let (before, after) = (
            acl(&[("kv/+/db", READ), ("kv/pay/*", DENY)]),
            acl(&[("kv/+/db", READ)]),
        );
        assert_eq!(summary(&before, MostSpecific, &after), ["+kv/pay/db"]);
        assert_eq!(summary(&after, MostSpecific, &before), ["-kv/pay/db"]);
        assert!(summary(&before, MostSpecific, &before).is_empty());
    }

    #[test]
    fn a_lost_constraint_is_wider_and_a_new_one_narrower() {
        let constrained = |padding: &str| {
            let body = format!("{READ}\n{padding}denied_parameters = {{ \"a\" = [[\"b\"]] }}");
            acl(&[("kv/a", body.as_str())])
        };
        let free = acl(&[("kv/a", READ)]);
        assert_eq!(summary(&constrained(""), MostSpecific, &free), ["+kv/a"]);
        assert_eq!(summary(&free, MostSpecific, &constrained("")), ["-kv/a"]);
        assert!(summary(&constrained(""), MostSpecific, &constrained("   ")).is_empty());
    }

    #[test]
    fn the_same_rules_can_decide_a_list_differently() {
        let opened = acl(&[("kv/*", DENY), ("kv/a/*", LIST)]);
        assert_eq!(summary(&opened, WithoutSlashFirst, &opened), ["+kv/a/"]);
        let closed = acl(&[("kv/*", LIST), ("kv/a/*", DENY)]);
        assert_eq!(summary(&closed, WithoutSlashFirst, &closed), ["-kv/a/"]);
        let exact = acl(&[("kv/*", DENY), ("kv/a/*", LIST), ("kv/a/", LIST)]);
        assert!(summary(&exact, WithoutSlashFirst, &exact).is_empty());
    }

    fn rules() -> impl Strategy<Value = Vec<(String, &'static str)>> {
        let segments = prop::collection::vec(prop::sample::select(vec!["a", "ab", "+"]), 1..4);
        let path = (segments, prop::sample::select(vec!["", "*", "/*"]));
        let path = path.prop_map(|(segments, end)| (segments.join("/") + end).replace("+*", "+"));
        prop::collection::vec((path, prop::sample::select(vec![READ, DENY])), 0..4)
    }

    proptest! {
        #[test]
        fn sampling_finds_what_trying_every_path_finds(shared in rules(), old in rules(), new in rules()) {
            let (before, after) = (acl(&[shared.clone(), old].concat()), acl(&[shared, new].concat()));
            let root = NamespacePath::root();
            let (mut paths, mut found) = (vec![String::new()], BTreeSet::new());
            for _depth in 0..5 {
                let below = |path: &String| ["a", "ab", "ac", "abc", "c"].map(|name| format!("{path}/{name}"));
                paths = paths.iter().flat_map(below).collect();
                for path in &paths {
                    let [old, new] = [&before, &after].map(|acl| acl.may_allow(&root, path, Operation::Read));
                    found.extend((old != new).then_some(new));
                }
            }
            let sampled = before.differences(MostSpecific, &after).into_iter();
            prop_assert_eq!(sampled.map(|difference| difference.is_wider).collect::<BTreeSet<_>>(), found);
        }
    }
}
