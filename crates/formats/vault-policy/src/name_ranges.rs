//! Finds the names in a directory that an ACL denies, with one decision for each range of names instead of each name.

use super::{acl::Acl, case_folding};
use conclave_types::{name::NamespacePath, path_map::PathMap};
use std::collections::BTreeSet;

/// Divides the names in a directory into ranges in byte order, so that the same rules decide all reads within a range.
pub struct NameRanges {
    /// A range ends where the next one starts.
    starts: BTreeSet<String>,
    /// A `+` matches a part of the name. A name with a slash can then differ from the rest of its range.
    has_segment_rules: bool,
    ignores_case: bool,
}

impl NameRanges {
    /// `directory` ends in a slash.
    pub fn new(acl: &Acl, namespace: &NamespacePath, directory: &str) -> Self {
        let mut ranges = Self {
            starts: BTreeSet::from([String::new()]),
            has_segment_rules: false,
            ignores_case: case_folding::has_name(directory),
        };
        let acls = std::iter::successors(Some(acl), |acl| acl.second_acl());
        for rules in acls.filter_map(Acl::rules) {
            let (rules, top) = rules.for_path(namespace, directory);
            for pattern in rules.name_patterns(&top) {
                ranges.add(pattern);
            }
        }
        ranges
    }

    /// Whether rules apply to a name in every spelling. The ranges are then of lowercase names.
    pub fn ignores_case(&self) -> bool {
        self.ignores_case
    }

    fn add(&mut self, pattern: NamePattern<'_>) {
        match pattern {
            NamePattern::Exact(name) => self.starts.extend([name.to_owned(), format!("{name}\0")]),
            NamePattern::Prefix(prefix) => {
                self.starts.insert(prefix.to_owned());
                self.starts.extend(end_of_prefix(prefix));
            }
            NamePattern::Segments(_) => self.has_segment_rules = true,
        }
    }

    /// Whether `may_read` certainly allows every possible name. It must decide by the ACL.
    pub fn allows_all(&self, has_nested_names: bool, may_read: impl Fn(&str) -> bool) -> bool {
        let is_allowed = |start: &String| {
            // The empty name is the directory itself.
            let name = if start.is_empty() { "\0" } else { start };
            let differs_from_range = (self.has_segment_rules && (has_nested_names || name.contains('/')))
                || (self.ignores_case && name.contains(char::is_uppercase));
            !differs_from_range && may_read(name)
        };
        self.starts.iter().all(is_allowed)
    }

    /// The entries in `directory` whose name `may_read` denies, with that name. `may_read` must decide by the ACL.
    pub fn denied<'a, V>(
        &'a self,
        entries: &'a PathMap<V>,
        directory: &'a str,
        may_read: impl Fn(&str) -> bool + Copy + 'a,
    ) -> impl Iterator<Item = (&'a str, &'a V)> + 'a {
        let ends = self.starts.iter().skip(1).map(Some).chain([None]);
        let denied_ranges = self.starts.iter().zip(ends).filter_map(move |(start, end)| {
            let range = entries.range(directory, start, end.map(String::as_str));
            let mut range = range
                .filter(move |(name, _)| !(self.has_segment_rules && name.contains('/')))
                .peekable();
            let &(first_name, _) = range.peek()?;
            (!may_read(first_name)).then_some(range)
        });
        let nested_entries = self.has_segment_rules.then(|| entries.nested(directory));
        let nested_entries = nested_entries.into_iter().flatten();
        denied_ranges
            .flatten()
            .chain(nested_entries.filter(move |(name, _)| !may_read(name)))
    }
}

/// What a rule's pattern requires of a name in a directory.
pub(super) enum NamePattern<'p> {
    Exact(&'p str),
    Prefix(&'p str),
    /// It has a `+` after this text, so it matches either all names without a slash or none of them.
    Segments(&'p str),
}

/// The first text after all those that start with `prefix`.
fn end_of_prefix(prefix: &str) -> Option<String> {
    let mut end = prefix.trim_end_matches(char::MAX).to_owned();
    let last = end.pop()?;
    end.extend((last..=char::MAX).nth(1));
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GrantedPolicy, Identity, Operation, Parameters, Policy, Request, TemplateOptions};
    use proptest::prelude::*;
    use std::cell::Cell;

    const DIRECTORY: &str = "identity/group/name/";

    fn acl(namespace: &NamespacePath, rules: &[(String, bool)]) -> Acl {
        let rule = |(path, is_allowed): &(String, bool)| {
            let capability = if *is_allowed { "read" } else { "deny" };
            format!("path {path:?} {{ capabilities = [{capability:?}] }}\n")
        };
        let policy = Policy::parse(&rules.iter().map(rule).collect::<String>()).expect("a policy");
        let granted_policy = GrantedPolicy {
            policy: &policy,
            namespace,
            filling: TemplateOptions::default(),
        };
        Acl::from_policies([granted_policy], &Identity::default(), 0)
    }

    fn may_read(acl: &Acl, namespace: &NamespacePath, name: &str) -> bool {
        let request = Request {
            namespace,
            path: &format!("{DIRECTORY}{name}"),
            operation: Operation::Read,
            parameters: Parameters::None,
            wrap_for: None,
        };
        acl.decide(&request).is_some()
    }

    fn rules() -> impl Strategy<Value = Vec<(String, bool)>> {
        let pattern = "(identity/(group|entity|\\+)/(name|\\+)/(([aAé]{1,2}|\\+)/){0,1}([aA.é]{1,2}\\*?|\\+|\\*|))|identity/(\\+/)?\\*";
        proptest::collection::vec((pattern, proptest::bool::weighted(0.7)), 1..7)
    }

    proptest! {
        #[test]
        fn ranges_agree_with_single_decisions(
            rules in rules(),
            limit in proptest::option::of(rules()),
            names in proptest::collection::btree_set("[ab.é/]{1,4}", 0..60),
            namespace in "(eu)?",
        ) {
            let namespace = NamespacePath::new(&namespace).unwrap_or_else(|_| NamespacePath::root());
            let limits = limit.iter().map(|limit| acl(&namespace, limit));
            let acl = limits.fold(acl(&namespace, &rules), Acl::limited_by);
            let keys = names.iter().flat_map(|name| ["a/", "b/", "b0"].map(|prefix| format!("{prefix}{name}")));
            let entries: PathMap<()> = keys.map(|key| (key, ())).collect();
            let ranges = NameRanges::new(&acl, &namespace, DIRECTORY);
            let is_allowed = |name: &str| may_read(&acl, &namespace, name);
            let mut denied: Vec<&str> = ranges.denied(&entries, "b/", is_allowed).map(|(name, ())| name).collect();
            let expected: Vec<&str> = names.iter().map(String::as_str).filter(|name| !is_allowed(name)).collect();
            prop_assert!(expected.is_empty() || !ranges.allows_all(true, is_allowed));
            prop_assert!(expected.iter().all(|name| name.contains('/')) || !ranges.allows_all(false, is_allowed));
            denied.sort_unstable();
            prop_assert_eq!(denied, expected);
        }
    }

    #[test]
    fn the_number_of_decisions_depends_on_the_rules_alone() {
        let namespace = NamespacePath::root();
        let rules = [("+", true), ("g77", false), ("g500*", false)];
        let acl = acl(
            &namespace,
            &rules.map(|(name, is_allowed)| (format!("{DIRECTORY}{name}"), is_allowed)),
        );
        let entries: PathMap<()> = (0..10_000).map(|number| (format!("g{number}"), ())).collect();
        let decision_count = Cell::new(0);
        let is_allowed = |name: &str| {
            decision_count.set(decision_count.get() + 1);
            may_read(&acl, &namespace, name)
        };
        let ranges = NameRanges::new(&acl, &namespace, DIRECTORY);
        assert_eq!(ranges.denied(&entries, "", is_allowed).count(), 12);
        assert_eq!(decision_count.get(), 5);
    }
}
