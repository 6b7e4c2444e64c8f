//! Merges a token's policies into an ACL, and evaluates requests against it.
//!
//! The most specific rule decides alone. Only rules for the same path are merged, and only among those does
//! `deny` win.

use super::{
    Policy, case_folding,
    identity::{Identity, TemplateOptions},
    keys_filter::KeysFilter,
    name_ranges::NamePattern,
    parameters::Parameters,
    pattern::{Pattern, Priority, Wildcards, unescape},
    permissions::Rule,
    request::{AllowedRequest, Operation, Request},
    rules::PathRule,
};
use conclave_types::name::NamespacePath;
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Included, Unbounded},
};

/// The merged policies of a token.
pub struct Acl(AclKind);

/// A policy that a token has, with its namespace and template options.
#[derive(Clone, Copy)]
pub struct GrantedPolicy<'a> {
    pub policy: &'a Policy,
    /// The policy's namespace. Its paths are relative to this.
    pub namespace: &'a NamespacePath,
    pub filling: TemplateOptions,
}

enum AclKind {
    /// Allows everything in a namespace and its descendants.
    Root(NamespacePath),
    Ruled(RuleIndex),
}

#[derive(Default)]
pub(super) struct RuleIndex {
    exact: RulesByPath,
    prefixes: RulesByPath,
    /// Sorted by priority: the first match decides.
    wildcards: Vec<(Wildcards, Rule)>,
    valid_until_ms: Option<u64>,
    /// The paths that came from templates.
    templated_paths: Vec<String>,
    /// The same rules with case-insensitive names in lowercase. `None` if that changes no rule.
    case_folded_index: Option<Box<Self>>,
    /// See [`Acl::limited_by`].
    limit: Option<Box<Acl>>,
}

type RulesByPath = BTreeMap<String, Rule>;

impl Acl {
    /// The ACL of the `root` policy, which is never combined with others.
    pub fn root(namespace: &NamespacePath) -> Self {
        Self(AclKind::Root(namespace.clone()))
    }

    /// Merges policies. Rules that have expired, or whose templates have no value for this identity, are
    /// left out. A rule whose value has a forbidden character can only restrict access.
    pub fn from_policies<'a>(
        policies: impl IntoIterator<Item = GrantedPolicy<'a>>,
        identity: &Identity,
        now_ms: u64,
    ) -> Self {
        let (mut path_rules, mut forbidden) = (Vec::new(), Vec::new());
        for GrantedPolicy {
            policy,
            namespace,
            filling,
        } in policies
        {
            for rule in &policy.rules {
                if rule.until_ms.is_some_and(|until_ms| until_ms < now_ms) {
                    continue;
                }
                let Some(rendered_path) = rule.path.render(identity, namespace, filling) else {
                    continue;
                };
                let pattern = &rendered_path.pattern;
                let path = full_path(namespace, pattern.strip_prefix('/').unwrap_or(pattern)).into_owned();
                match rendered_path.has_forbidden_value && !matches!(rule.rule, Rule::Deny) {
                    true => forbidden.push((path, rule)),
                    false => path_rules.push((path, rule)),
                }
            }
        }
        let acl = Self(AclKind::Ruled(RuleIndex::with_folded_names(&path_rules)));
        if forbidden.is_empty() {
            return acl;
        }
        path_rules.extend(forbidden);
        acl.limited_by(Self(AclKind::Ruled(RuleIndex::with_folded_names(&path_rules))))
    }

    /// An ACL that allows only what both allow. So a rule that only `limit` has grants nothing, but still overrides a
    /// broader one. The `root` policy is never limited.
    pub fn limited_by(mut self, limit: Self) -> Self {
        if let AclKind::Ruled(rules) = &mut self.0 {
            rules.valid_until_ms = rules
                .valid_until_ms
                .into_iter()
                .chain(limit.valid_until_ms())
                .min();
            rules.limit = Some(Box::new(match rules.limit.take() {
                Some(first_limit) => first_limit.limited_by(limit),
                None => limit,
            }));
        }
        self
    }

    /// The ACL that must also allow a request, if there is one.
    pub(super) fn second_acl(&self) -> Option<&Self> {
        self.rules()?.limit.as_deref()
    }

    /// `None` for the `root` policy.
    pub(super) fn rules(&self) -> Option<&RuleIndex> {
        match &self.0 {
            AclKind::Root(_) => None,
            AclKind::Ruled(rules) => Some(rules),
        }
    }

    /// The last millisecond in which this ACL is valid. After that, one of its rules has expired.
    pub fn valid_until_ms(&self) -> Option<u64> {
        match &self.0 {
            AclKind::Root(_) => None,
            AclKind::Ruled(rules) => rules.valid_until_ms,
        }
    }

    /// Whether the capabilities allow an operation, without checking parameters. For callers that have not
    /// read the body yet.
    pub fn may_allow(&self, namespace: &NamespacePath, path: &str, operation: Operation) -> bool {
        match (&self.0, operation.capability()) {
            (AclKind::Root(root), _) => is_within(root, namespace),
            (AclKind::Ruled(_), None) => true,
            (AclKind::Ruled(rules), Some(capability)) => {
                let relative_path = path;
                let (rules, path) = rules.for_path(namespace, path);
                let rule = rules.deciding_rule(&path, operation.is_listing());
                let second = rules.second_list_rule(&path).filter(|_| operation.is_listing());
                let permits = |rule: &Rule| rule.capabilities().contains(capability);
                rule.is_some_and(permits)
                    && second.is_none_or(permits)
                    && self
                        .second_acl()
                        .is_none_or(|acl| acl.may_allow(namespace, relative_path, operation))
            }
        }
    }

    /// The path of the rule that decides a request other than a list: from the root namespace, with its
    /// wildcards, and with its templates filled in. `None` if no rule matches, and for the `root` policy.
    pub fn deciding_pattern(&self, namespace: &NamespacePath, path: &str) -> Option<String> {
        let AclKind::Ruled(rules) = &self.0 else {
            return None;
        };
        let (rules, path) = rules.for_path(namespace, path);
        let deciding_rule = rules.deciding_rule(&path, false)?;
        if rules.exact.contains_key(&*path) {
            return Some(path.into_owned());
        }
        let mut wildcards = rules.wildcards.iter();
        match wildcards.find(|(_, rule)| std::ptr::eq(rule, deciding_rule)) {
            Some((pattern, _)) => Some(pattern.as_written()),
            None => rules
                .longest_prefix(&path)
                .map(|(prefix, _)| format!("{prefix}*")),
        }
    }

    /// Evaluates a request. Returns `None` if it is denied.
    pub fn decide(&self, request: &Request<'_>) -> Option<AllowedRequest<'_>> {
        let rules = match &self.0 {
            AclKind::Root(root) => {
                return is_within(root, request.namespace).then_some(AllowedRequest::UNRESTRICTED);
            }
            AclKind::Ruled(_) if request.operation == Operation::Help => {
                return Some(AllowedRequest::UNRESTRICTED);
            }
            AclKind::Ruled(rules) => rules,
        };
        let (rules, path) = rules.for_path(request.namespace, request.path);
        let is_listing = request.operation.is_listing();
        let mut decision = rules.deciding_rule(&path, is_listing)?.decide(request)?;
        if let Some(acl) = self.second_acl() {
            decision = decision.intersect(acl.decide(request)?);
        }
        match rules.second_list_rule(&path).filter(|_| is_listing) {
            Some(second) => Some(decision.intersect(second.decide(request)?)),
            None => Some(decision),
        }
    }

    /// Whether a rule that spells out this path of the root namespace allows an operation without parameters. Wildcards and
    /// templates do not count, so no policy grants it by accident.
    pub fn allows_by_exact_rule(&self, path: &str, operation: Operation) -> bool {
        let request = Request {
            namespace: &NamespacePath::root(),
            path,
            operation,
            parameters: Parameters::None,
            wrap_for: None,
        };
        let has_exact_rule = match &self.0 {
            AclKind::Root(_) => true,
            AclKind::Ruled(rules) => {
                rules.exact.contains_key(path)
                    && !rules
                        .templated_paths
                        .iter()
                        .any(|templated_path| templated_path == path)
            }
        };
        has_exact_rule && self.decide(&request).is_some()
    }

    /// Whether the decision on a read or write of this path depends on the request's parameters.
    pub fn restricts_parameters(&self, namespace: &NamespacePath, path: &str) -> bool {
        let AclKind::Ruled(rules) = &self.0 else {
            return false;
        };
        if self
            .second_acl()
            .is_some_and(|acl| acl.restricts_parameters(namespace, path))
        {
            return true;
        }
        let (rules, path) = rules.for_path(namespace, path);
        rules
            .deciding_rule(&path, false)
            .is_some_and(Rule::restricts_parameters)
    }

    /// The capabilities on a path, by Vault's names: `deny` for none and `root` for all.
    pub fn capabilities(&self, namespace: &NamespacePath, path: &str) -> Vec<&'static str> {
        match &self.0 {
            AclKind::Root(root) if is_within(root, namespace) => vec!["root"],
            AclKind::Root(_) => vec![Rule::DENY],
            AclKind::Ruled(rules) => {
                let limit = self.second_acl().map(|acl| acl.capabilities(namespace, path));
                let (rules, path) = rules.for_path(namespace, path);
                let mut capabilities = capability_names(rules.deciding_rule(&path, true));
                capabilities.retain(|name| limit.as_ref().is_none_or(|limit| limit.contains(name)));
                if let Some(second) = rules.second_list_rule(&path) {
                    let second_capabilities = second.capabilities().names();
                    capabilities.retain(|name| {
                        !matches!(*name, "list" | "scan") || second_capabilities.contains(name)
                    });
                }
                if capabilities.is_empty() {
                    vec![Rule::DENY]
                } else {
                    capabilities
                }
            }
        }
    }

    /// The capabilities of the exact paths, then those of the prefixes. `None` for the `root` policy.
    pub fn capabilities_by_path(&self) -> Option<[BTreeMap<&str, Vec<&'static str>>; 2]> {
        let AclKind::Ruled(rules) = &self.0 else {
            return None;
        };
        Some([&rules.exact, &rules.prefixes].map(|rules| {
            let entries = rules
                .iter()
                .map(|(path, rule)| (path.as_str(), capability_names(Some(rule))));
            entries.collect()
        }))
    }

    /// The capabilities of the patterns with `+`, which [`Self::capabilities_by_path`] leaves out.
    pub fn capabilities_by_wildcard(&self) -> Vec<(String, Vec<&'static str>)> {
        let rules = self.rules().into_iter().flat_map(|rules| &rules.wildcards);
        rules
            .map(|(pattern, rule)| (pattern.as_written(), capability_names(Some(rule))))
            .collect()
    }

    /// Whether any capability applies at or below a mount's path, which ends in a slash.
    pub fn has_capability_below(&self, namespace: &NamespacePath, mount: &str) -> bool {
        if self
            .second_acl()
            .is_some_and(|acl| !acl.has_capability_below(namespace, mount))
        {
            return false;
        }
        let rules = match &self.0 {
            AclKind::Root(root) => return is_within(root, namespace),
            AclKind::Ruled(rules) => rules,
        };
        let (rules, mount) = rules.for_path(namespace, mount);
        let mount: &str = &mount;
        let allows = |rule: &Rule| !rule.capabilities().is_empty();
        let allow_below = |rules: &RulesByPath| rules_below(rules, mount).any(|(_, rule)| allows(rule));
        let wildcards = &rules.wildcards;
        rules.deciding_rule(mount, true).is_some_and(allows)
            || allow_below(&rules.exact)
            || allow_below(&rules.prefixes)
            || wildcards
                .iter()
                .any(|(pattern, rule)| allows(rule) && pattern.may_match_below(mount))
    }

    /// Paths within a namespace that narrow the search for mounts: if [`Self::has_capability_below`] accepts a mount, then its
    /// path starts with one of them, or one of them starts with its path.
    pub fn mount_prefixes(&self, namespace: &NamespacePath) -> Vec<String> {
        let prefixes = self.rule_prefixes(namespace).into_iter();
        prefixes
            .map(|prefix| case_folding::unfolded_mount_prefix(&prefix).to_owned())
            .collect()
    }

    /// Prefixes of the mounts in `directory` that some rule tells from others. One rule decides all paths in all its other
    /// mounts. `directory` is empty or ends in a slash.
    pub fn named_mounts(&self, namespace: &NamespacePath, directory: &str) -> Vec<String> {
        let (top, mut prefixes) = (full_path(namespace, directory), Vec::new());
        let acls = std::iter::successors(Some(self), |acl| acl.second_acl());
        for rules in acls.filter_map(Self::rules) {
            for rules in [rules].into_iter().chain(rules.case_folded_index.as_deref()) {
                for pattern in rules.name_patterns(&top) {
                    let path = match pattern {
                        NamePattern::Prefix("") => continue,
                        NamePattern::Exact(text)
                        | NamePattern::Prefix(text)
                        | NamePattern::Segments(text) => format!("{directory}{text}"),
                    };
                    prefixes.push(case_folding::unfolded_mount_prefix(&path).to_owned());
                }
            }
        }
        prefixes
    }

    /// Paths within a namespace. Apart from case, each path with a capability starts with one of them.
    pub fn rule_prefixes(&self, namespace: &NamespacePath) -> Vec<String> {
        let AclKind::Ruled(rules) = &self.0 else {
            return vec![String::new()];
        };
        let top = full_path(namespace, "");
        let mut prefixes = Vec::new();
        for rules in [rules].into_iter().chain(rules.case_folded_index.as_deref()) {
            for (literal, rule) in rules.rules_for_directory(&top) {
                if !rule.capabilities().is_empty() {
                    prefixes.push(literal.strip_prefix(&*top).unwrap_or_default().to_owned());
                }
            }
        }
        prefixes
    }

    /// Whether a read without parameters is certainly allowed on every path that starts with `directory`. If not, the caller
    /// must decide each path.
    pub fn allows_all_reads_below(&self, namespace: &NamespacePath, directory: &str) -> bool {
        let rules = match &self.0 {
            AclKind::Root(root) => return is_within(root, namespace),
            AclKind::Ruled(rules) => rules,
        };
        // A rule's decision does not depend on the path.
        let request = Request {
            namespace,
            path: directory,
            operation: Operation::Read,
            parameters: Parameters::None,
            wrap_for: None,
        };
        // One rule set must decide all the paths: either each has a case-insensitive name, or none has.
        let has_one_rule_set =
            case_folding::is_name_directory(directory) || !case_folding::may_have_name_below(directory);
        let (rules, top) = rules.for_path(namespace, directory);
        let directory_rules = rules.rules_for_directory(&top);
        has_one_rule_set
            && rules.longest_prefix(&top).is_some()
            && directory_rules
                .iter()
                .all(|(_, rule)| rule.decide(&request).is_some())
            && self
                .second_acl()
                .is_none_or(|acl| acl.allows_all_reads_below(namespace, directory))
    }

    /// The patterns of the rules whose lists may hide keys, from the root namespace.
    pub fn filtered_patterns(&self) -> Vec<String> {
        self.patterns_where(|rule| matches!(rule, Rule::Permit(permissions) if permissions.keys.is_some()))
    }

    /// The patterns of the rules that have a `pagination_limit`, from the root namespace.
    pub fn paginated_patterns(&self) -> Vec<String> {
        self.patterns_where(
            |rule| matches!(rule, Rule::Permit(permissions) if permissions.page_max.is_some()),
        )
    }

    fn patterns_where(&self, is_match: fn(&Rule) -> bool) -> Vec<String> {
        let rules = self.rules().map(RuleIndex::by_pattern).unwrap_or_default();
        let matches = rules.into_iter().filter(|(_, rule)| is_match(rule));
        let mut patterns: BTreeSet<String> = matches.map(|(pattern, _)| pattern).collect();
        if let Some(acl) = self.second_acl() {
            patterns.extend(acl.patterns_where(is_match));
        }
        patterns.into_iter().collect()
    }

    /// Whether a key passes the filter of [`AllowedRequest::keys`]: its path must be readable, or listable for a
    /// directory.
    pub fn passes_keys_filter(&self, keys: &KeysFilter, list: &Request<'_>, key: &str) -> bool {
        let operation = if key.ends_with('/') {
            Operation::List
        } else {
            Operation::Read
        };
        let request = Request {
            namespace: list.namespace,
            path: &keys.path_of(list.path, key),
            operation,
            parameters: Parameters::None,
            wrap_for: None,
        };
        self.decide(&request).is_some()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `from_policies`")]
    pub fn of<'a>(
        policies: impl IntoIterator<Item = GrantedPolicy<'a>>,
        identity: &Identity,
        now_ms: u64,
    ) -> Self {
        Self::from_policies(policies, identity, now_ms)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `may_allow`")]
    pub fn might(&self, namespace: &NamespacePath, path: &str, operation: Operation) -> bool {
        self.may_allow(namespace, path, operation)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `capabilities_by_path`")]
    pub fn named(&self) -> Option<[BTreeMap<&str, Vec<&'static str>>; 2]> {
        self.capabilities_by_path()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_capability_below`")]
    pub fn reaches(&self, namespace: &NamespacePath, mount: &str) -> bool {
        self.has_capability_below(namespace, mount)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `passes_keys_filter`")]
    pub fn shows(&self, keys: &KeysFilter, list: &Request<'_>, key: &str) -> bool {
        self.passes_keys_filter(keys, list, key)
    }
}

/// The names of a rule's capabilities, or `deny`.
fn capability_names(rule: Option<&Rule>) -> Vec<&'static str> {
    let names = rule.map_or_else(Vec::new, |rule| rule.capabilities().names());
    if names.is_empty() { vec![Rule::DENY] } else { names }
}

fn full_path<'p>(namespace: &NamespacePath, path: &'p str) -> Cow<'p, str> {
    match namespace.as_str() {
        "" => path.into(),
        namespace => format!("{namespace}/{path}").into(),
    }
}

fn rules_below<'r>(rules: &'r RulesByPath, directory: &str) -> impl Iterator<Item = (&'r str, &'r Rule)> {
    let from = rules.range::<str, _>((Included(directory), Unbounded));
    from.map(|(path, rule)| (path.as_str(), rule))
        .take_while(move |(path, _)| path.starts_with(directory))
}

fn is_within(root: &NamespacePath, namespace: &NamespacePath) -> bool {
    let suffix = namespace.as_str().strip_prefix(root.as_str());
    suffix.is_some_and(|suffix| root.as_str().is_empty() || suffix.is_empty() || suffix.starts_with('/'))
}

impl RuleIndex {
    /// Like [`Self::new`], and also indexes the rules with case-insensitive names in lowercase.
    fn with_folded_names(paths: &[(String, &PathRule)]) -> Self {
        let mut rules = Self::new(paths.iter().map(|(path, rule)| (path.as_str(), *rule)));
        let templated_rules = paths.iter().filter(|(_, rule)| rule.path.is_templated());
        rules.templated_paths = templated_rules.map(|(path, _)| path.clone()).collect();
        let folded_rules = paths
            .iter()
            .map(|(path, rule)| (case_folding::fold_case(path), *rule));
        let folded_rules: Vec<_> = folded_rules.collect();
        if folded_rules.iter().any(|(path, _)| matches!(path, Cow::Owned(_))) {
            let folded_rules = folded_rules.iter().map(|(path, rule)| (&**path, *rule));
            rules.case_folded_index = Some(Self::new(folded_rules).into());
        }
        rules
    }

    /// Indexes rules by their full paths.
    fn new<'a>(paths: impl Iterator<Item = (&'a str, &'a PathRule)>) -> Self {
        let (mut rules, mut wildcards) = (Self::default(), RulesByPath::new());
        for (path, PathRule { rule, until_ms, .. }) in paths {
            let (by_path, path) = match Pattern::parse(path) {
                Pattern::Exact(path) => (&mut rules.exact, unescape(path)),
                Pattern::Prefix(path) => (&mut rules.prefixes, unescape(path)),
                Pattern::Wildcards(path) => (&mut wildcards, path.into()),
            };
            match by_path.get_mut(&*path) {
                Some(existing_rule) => existing_rule.merge(rule),
                None => {
                    by_path.insert(path.into_owned(), rule.clone());
                }
            }
            rules.valid_until_ms = match (rules.valid_until_ms, *until_ms) {
                (Some(lhs), Some(rhs)) => Some(lhs.min(rhs)),
                (lhs, rhs) => lhs.or(rhs),
            };
        }
        let wildcards = wildcards.into_iter();
        rules.wildcards = wildcards
            .map(|(path, rule)| (Wildcards::parse(&path), rule))
            .collect();
        rules
            .wildcards
            .sort_by(|(lhs, _), (rhs, _)| (rhs.priority(), rhs.path()).cmp(&(lhs.priority(), lhs.path())));
        rules
    }

    /// Returns the rule set for a path, and the full path in that set's spelling.
    pub(super) fn for_path<'p>(&self, namespace: &NamespacePath, path: &'p str) -> (&Self, Cow<'p, str>) {
        let path = path.trim_start_matches('/');
        let absolute_path = full_path(namespace, path);
        if !case_folding::has_name(path) {
            return (self, absolute_path);
        }
        let folded_path = case_folding::fold_case(&absolute_path).into_owned();
        (
            self.case_folded_index.as_deref().unwrap_or(self),
            folded_path.into(),
        )
    }

    /// The most specific rule for a path. For a list, a rule matches with or without the trailing slash.
    pub(super) fn deciding_rule(&self, path: &str, is_listing: bool) -> Option<&Rule> {
        let bare = path.strip_suffix('/').filter(|_| is_listing);
        let exact = |path: &str| self.exact.get(path);
        exact(path)
            .or_else(|| exact(bare?))
            .or_else(|| Some(self.best_pattern_match(path)?.1))
            .or_else(|| Some(self.best_pattern_match(bare?)?.1))
    }

    /// A rule that a list must satisfy in addition to the decisive one: a more specific pattern that matches only without the
    /// trailing slash, such as `kv/+/private` compared with `kv/*`.
    pub(super) fn second_list_rule(&self, path: &str) -> Option<&Rule> {
        let bare = path.strip_suffix('/')?;
        if self.exact.contains_key(path) || self.exact.contains_key(bare) {
            return None;
        }
        let (first_weight, _) = self.best_pattern_match(path)?;
        let (weight, rule) = self.best_pattern_match(bare)?;
        (weight > first_weight).then_some(rule)
    }

    /// The rule that decides a list on a server that tries the patterns without the trailing slash first.
    pub(super) fn list_rule_without_slash_first(&self, path: &str) -> Option<&Rule> {
        let bare = path.strip_suffix('/').unwrap_or(path);
        let exact = self.exact.get(path).or_else(|| self.exact.get(bare));
        exact
            .or_else(|| Some(self.best_pattern_match(bare)?.1))
            .or_else(|| Some(self.best_pattern_match(path)?.1))
    }

    /// All rules, by their paths with wildcards.
    pub(super) fn by_pattern(&self) -> BTreeMap<String, &Rule> {
        let exact = self.exact.iter().map(|(path, rule)| (path.clone(), rule));
        let prefixes = self
            .prefixes
            .iter()
            .map(|(path, rule)| (format!("{path}*"), rule));
        let wildcards = self
            .wildcards
            .iter()
            .map(|(pattern, rule)| (pattern.as_written(), rule));
        exact.chain(prefixes).chain(wildcards).collect()
    }

    /// A superset of the rules that decide a path that starts with `directory`, each with its text before any wildcard.
    fn rules_for_directory(&self, directory: &str) -> Vec<(&str, &Rule)> {
        let mut rules = Vec::from_iter(self.longest_prefix(directory));
        for by_path in [&self.exact, &self.prefixes] {
            rules.extend(rules_below(by_path, directory));
        }
        for (pattern, rule) in &self.wildcards {
            let literal = pattern.literal();
            if literal.starts_with(directory) || directory.starts_with(literal) {
                rules.push((literal, rule));
            }
        }
        rules
    }

    /// What the rules that may treat the names in a directory differently require of a name.
    pub(super) fn name_patterns<'r>(&'r self, directory: &'r str) -> impl Iterator<Item = NamePattern<'r>> {
        let names =
            move |by_path| rules_below(by_path, directory).map(move |(path, _)| &path[directory.len()..]);
        let wildcards = self.wildcards.iter();
        (names(&self.exact).map(NamePattern::Exact))
            .chain(names(&self.prefixes).map(NamePattern::Prefix))
            .chain(wildcards.filter_map(move |(pattern, _)| pattern.name_pattern(directory)))
    }

    fn best_pattern_match(&self, path: &str) -> Option<(Priority, &Rule)> {
        let prefix = self.longest_prefix(path);
        let least = prefix.map(|(prefix, _)| Priority::for_prefix(prefix.len()));
        let weightier = self
            .wildcards
            .iter()
            .take_while(|(pattern, _)| Some(pattern.priority()) > least);
        let mut candidates = weightier.filter(|(pattern, _)| pattern.matches(path));
        candidates
            .next()
            .map(|(pattern, rule)| (pattern.priority(), rule))
            .or(least.zip(prefix.map(|(_, rule)| rule)))
    }

    fn longest_prefix(&self, path: &str) -> Option<(&str, &Rule)> {
        let mut path = path;
        loop {
            let mut up_to_path = self.prefixes.range::<str, _>((Unbounded, Included(path)));
            let (nearest, rule) = up_to_path.next_back()?;
            if path.starts_with(nearest.as_str()) {
                return Some((nearest, rule));
            }
            // Any other prefix of the path sorts before this entry, so it is also a prefix of their common
            // part.
            let common = nearest
                .chars()
                .zip(path.chars())
                .take_while(|(lhs, rhs)| lhs == rhs);
            let length: usize = common.map(|(character, _)| character.len_utf8()).sum();
            path = &path[..length];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DEFAULT;
    use Operation::{Create, Delete, Help, List, Patch, Read, Scan, Update};
    use conclave_types::object::Object;
    use proptest::prelude::*;
    use std::{
        hint::black_box,
        sync::LazyLock,
        time::{Duration, Instant},
    };

    static ROOT: LazyLock<NamespacePath> = LazyLock::new(NamespacePath::root);

    fn acl_at(now_ms: u64, namespace: &NamespacePath, texts: &[&str]) -> Acl {
        let read = |text: &&str| Policy::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let policies: Vec<Policy> = texts.iter().map(read).collect();
        let granted = policies.iter().map(|policy| GrantedPolicy {
            policy,
            namespace,
            filling: TemplateOptions::default(),
        });
        Acl::from_policies(granted, &Identity::default(), now_ms)
    }

    fn acl(texts: &[&str]) -> Acl {
        acl_at(0, &ROOT, texts)
    }

    fn request(operation: Operation, path: &str) -> Request<'_> {
        Request {
            namespace: &ROOT,
            path,
            operation,
            parameters: Parameters::None,
            wrap_for: None,
        }
    }

    fn allows(acl: &Acl, operation: Operation, path: &str) -> bool {
        acl.decide(&request(operation, path)).is_some()
    }

    #[test]
    fn only_a_spelled_out_path_is_an_exact_rule() {
        let identity = Identity {
            entity: Some(crate::Entity {
                name: "audit".to_owned(),
                ..Default::default()
            }),
            ..Identity::default()
        };
        for (path, is_exact) in [
            ("sys/conclave/audit", true),
            ("sys/conclave/audit*", false),
            ("sys/+/audit", false),
            ("*", false),
            ("sys/conclave/{{identity.entity.name}}", false),
        ] {
            let policy = Policy::parse(&format!("path {path:?} {{ capabilities = [\"read\"] }}")).unwrap();
            let granted = GrantedPolicy {
                policy: &policy,
                namespace: &NamespacePath::root(),
                filling: TemplateOptions::default(),
            };
            let acl = Acl::from_policies([granted], &identity, 0);
            assert!(allows(&acl, Operation::Read, "sys/conclave/audit"), "{path}");
            let exactly = acl.allows_by_exact_rule("sys/conclave/audit", Operation::Read);
            assert_eq!(exactly, is_exact, "{path}");
        }
    }

    #[test]
    fn names_are_case_insensitive() {
        let text = r#"
            path "auth/approle/role/MyApp/secret-id"  { capabilities = ["update"] }
            path "auth/jwt/role/*"                    { capabilities = ["update"] }
            path "auth/jwt/role/Admin"                { capabilities = ["deny"] }
            path "sys/policies/acl/Team-*"            { capabilities = ["read"] }
            path "secret/data/App"                    { capabilities = ["read"] }
            path "team/auth/approle/role/Web"         { capabilities = ["read"] }
        "#;
        let acl = acl(&[text]);
        for (operation, path, is_allowed) in [
            (Update, "auth/approle/role/myapp/secret-id", true),
            (Update, "auth/approle/role/MYAPP/secret-id", true),
            (Update, "auth/Approle/role/myapp/secret-id", false),
            (Update, "auth/jwt/role/Web", true),
            (Update, "auth/jwt/role/ADMIN", false),
            (Update, "auth/jwt/role/admin", false),
            (Read, "sys/policies/acl/team-a", true),
            (Read, "secret/data/App", true),
            (Read, "secret/data/app", false),
        ] {
            assert_eq!(allows(&acl, operation, path), is_allowed, "{path}");
        }
        let team = NamespacePath::new("team").unwrap();
        assert_eq!(acl.capabilities(&team, "auth/approle/role/WEB"), ["read"]);
    }

    #[test]
    fn the_most_specific_path_decides_alone() {
        let team = r#"
            path "dev/*"               { policy = "sudo" }
            path "stage/*"             { policy = "write" }
            path "stage/aws/*"         { policy = "read" capabilities = ["update", "sudo"] }
            path "prod/*"              { policy = "read" }
            path "prod/aws/*"          { policy = "deny" }
            path "/foo/bar"            { capabilities = ["read", "create", "sudo"] }
            path "foo/nothing"         { }
            path "foo/*"               { capabilities = ["read", "scan"] }
            path "1/2/*"               { capabilities = ["create"] }
            path "1/2/+"               { capabilities = ["read"] }
            path "1/2/+/+"             { capabilities = ["update"] }
        "#;
        let more = r#"
            path "dev/hide/*"          { policy = "deny" }
            path "stage/aws/*"         { capabilities = ["patch"] }
            path "foo/bar"             { capabilities = ["deny"] }
            path "prod/aws/*"          { policy = "write" }
        "#;
        let (one, both) = (acl(&[team]), acl(&[team, more]));
        for (operation, path, by_one, by_both) in [
            (Read, "root", false, false),
            (Help, "root", true, true),
            (Read, "dev/foo", true, true),
            (Read, "dev/hide/foo", true, false),
            (Update, "dev", false, false),
            (List, "dev", false, false),
            (List, "dev/", true, true),
            (Delete, "stage/foo", true, true),
            (Delete, "stage/aws/foo", false, false),
            (Patch, "stage/aws/foo", false, true),
            (Update, "stage/aws/foo", true, true),
            (Read, "prod/foo", true, true),
            (Read, "prod/aws/foo", false, false),
            (Create, "foo/bar", true, false),
            (Update, "foo/bar", false, false),
            (Read, "foo/bars", true, true),
            (Scan, "foo/bars/", true, true),
            (Read, "foo/nothing", false, false),
            (Read, "1/2/3", true, true),
            (Create, "1/2/3", false, false),
            (Update, "1/2/3/4", true, true),
            (Create, "1/2/3/4/5", true, true),
        ] {
            for (acl, is_allowed) in [(&one, by_one), (&both, by_both)] {
                assert_eq!(allows(acl, operation, path), is_allowed, "{operation:?} {path}");
                assert_eq!(
                    acl.may_allow(&ROOT, path, operation),
                    is_allowed,
                    "{operation:?} {path}"
                );
            }
        }
        let with_sudo = |path| one.decide(&request(Read, path)).map(|allowed| allowed.with_sudo);
        assert_eq!(
            [with_sudo("foo/bar"), with_sudo("prod/foo")],
            [Some(true), Some(false)]
        );
    }

    #[test]
    fn the_highest_priority_wildcard_decides() {
        for (less, more, path) in [
            ("+/*", "*", "foo/bar/bar/baz"),
            ("+/*", "foo/+/*", "foo/bar/bar/baz"),
            ("foo/+/+/*", "foo/+/bar/baz", "foo/bar/bar/baz"),
            ("foo/+/+/baz", "foo/+/bar/baz", "foo/bar/bar/baz"),
            ("foo/+/(ar/baz", "foo/(ar/+/baz", "foo/(ar/(ar/baz"),
            ("foo/bar/+/baz*", "foo/bar/+/baz", "foo/bar/bar/baz"),
            ("foo/bar/+/b*", "foo/bar/+/ba*", "foo/bar/bar/baz"),
            ("foo/*", "foo/+", "foo/bar"),
            ("foo/+", "foo/b*", "foo/bar"),
            ("secret/+/+/foo/*", "secret/*", "secret/a/b/foo/c"),
            ("+/+/a", "+/a/+", "a/a/a"),
        ] {
            let rules = [(less, "read"), (more, "update")]
                .map(|(path, capability)| format!("path \"{path}\" {{ capabilities = [\"{capability}\"] }}"));
            let acl = acl(&[&rules[0], &rules[1]]);
            assert_eq!(
                acl.capabilities(&ROOT, path),
                ["update"],
                "{less} and {more} on {path}"
            );
        }
    }

    #[test]
    fn a_list_is_decided_with_its_slash_first() {
        let acl = acl(&[r#"
            path "foo/metadata/*"                 { capabilities = ["list", "scan"] }
            path "foo/metadata/private/*"         { capabilities = ["deny"] }
            path "foo/metadata/private/granted/*" { capabilities = ["list", "scan"] }
            path "bar"                            { capabilities = ["list", "read"] }
            path "baz/+"                          { capabilities = ["list"] }
        "#]);
        for (path, is_allowed) in [
            ("foo/", false),
            ("foo/metadata/", true),
            ("foo/metadata/test/", true),
            ("foo/metadata/private/", false),
            ("foo/metadata/private/internal/", false),
            ("foo/metadata/private/granted/", true),
            ("foo/metadata/private/granted/test/", true),
            ("bar/", true),
            ("baz/", true),
            ("baz/a/", true),
            ("baz/a/b/", false),
        ] {
            assert_eq!(allows(&acl, List, path), is_allowed, "{path}");
        }
        assert!(!allows(&acl, Read, "bar/"));
    }

    #[test]
    fn a_list_must_also_satisfy_a_more_specific_pattern_without_the_slash() {
        let acl = acl(&[r#"
            path "kv/*"           { capabilities = ["list", "scan"] }
            path "kv/+/private"   { capabilities = ["deny"] }
            path "kv/+/readable"  { capabilities = ["read"] }
            path "kv/+/paged"     { capabilities = ["list"] pagination_limit = 5 }
            path "kv/b/private/*" { capabilities = ["list"] }
        "#]);
        for (path, is_allowed) in [
            ("kv/a/private/", false),
            ("kv/a/readable/", false),
            ("kv/a/other/", true),
            ("kv/b/private/", true),
        ] {
            assert_eq!(allows(&acl, List, path), is_allowed, "{path}");
            assert_eq!(acl.may_allow(&ROOT, path, List), is_allowed, "{path}");
            assert_eq!(
                acl.capabilities(&ROOT, path).contains(&"list"),
                is_allowed,
                "{path}"
            );
        }
        assert!(!allows(&acl, Scan, "kv/a/private/"));
        let paged = acl.decide(&request(List, "kv/a/paged/"));
        assert_eq!(paged.and_then(|allowed| allowed.limit), Some(5));
    }

    #[test]
    fn parameter_constraints_apply_to_writes() {
        let acl = acl(&[r#"
            path "free"     { policy = "write" allowed_parameters = {} denied_parameters = {} }
            path "zip"      { policy = "write" allowed_parameters = { "zip" = [] } }
            path "both"     { policy = "write" allowed_parameters = { "a" = [] } denied_parameters = { "a" = [] } }
            path "none"     { policy = "write" allowed_parameters = { "*" = [] } denied_parameters = { "*" = [] } }
            path "but"      { policy = "write" allowed_parameters = { "*" = [] "Bar" = [false] } denied_parameters = { "foo" = ["bad*"] } }
            path "required" { policy = "write" required_parameters = ["Foo"] }
            path "merged"   { policy = "write" allowed_parameters = { "a" = ["x"], "b" = ["x"] } }
            path "merged"   { allowed_parameters = { "a" = ["y"], "b" = [] } }
            path "later"    { policy = "write" }
            path "later"    { allowed_parameters = { "a" = [] } }
        "#]);
        for (path, body, is_allowed) in [
            ("free", r#"{"four": 4}"#, true),
            ("zip", r#"{"zip": 1}"#, true),
            ("zip", r#"{"ZIP": 1}"#, true),
            ("zip", r#"{"zip": 1, "zap": 1}"#, false),
            ("zip", "{}", true),
            ("both", r#"{"a": 1}"#, false),
            ("none", r#"{"one": 1}"#, false),
            ("none", "{}", true),
            ("but", r#"{"one": 1, "bar": false}"#, true),
            ("but", r#"{"bar": true}"#, false),
            ("but", r#"{"foo": "good"}"#, true),
            ("but", r#"{"Foo": "bad glob"}"#, false),
            ("required", r#"{"bar": 1}"#, false),
            ("required", r#"{"foo": null, "bar": 1}"#, true),
            ("merged", r#"{"a": "x", "b": "z"}"#, true),
            ("merged", r#"{"a": "y"}"#, true),
            ("merged", r#"{"a": "z"}"#, false),
            ("later", r#"{"b": 1}"#, false),
        ] {
            let body = Object::parse(body.as_bytes()).unwrap();
            for operation in [Create, Update] {
                let mut request = request(operation, path);
                request.parameters = Parameters::Body(&body);
                assert_eq!(
                    acl.decide(&request).is_some(),
                    is_allowed,
                    "{path} {}",
                    body.as_str()
                );
            }
            assert_eq!(allows(&acl, Update, path), path != "required");
            assert!(allows(&acl, Delete, path));
        }
    }

    #[test]
    fn wrapping_ttl_limits_are_enforced() {
        let acl = acl(&[r#"
            path "a" { policy = "read" min_wrapping_ttl = 300 max_wrapping_ttl = "400s" }
            path "b" { policy = "read" max_wrapping_ttl = 400 }
            path "c" { policy = "read" min_wrapping_ttl = 300 }
            path "c" { max_wrapping_ttl = 200 }
        "#]);
        for (path, wrap_for, is_allowed) in [
            ("a", None, false),
            ("a", Some(299), false),
            ("a", Some(300), true),
            ("a", Some(401), false),
            ("b", None, false),
            ("b", Some(1), true),
            ("c", Some(250), false),
        ] {
            let mut request = request(Read, path);
            request.wrap_for = wrap_for.map(Duration::from_secs);
            assert_eq!(acl.decide(&request).is_some(), is_allowed, "{path} {wrap_for:?}");
        }
    }

    #[test]
    fn pagination_limit_is_enforced() {
        let acl = acl(&[r#"
            path "free/"  { capabilities = ["list"] }
            path "paged/" { capabilities = ["list"] pagination_limit = 20 }
            path "paged/" { pagination_limit = 10 }
            path "must/"  { capabilities = ["list"] pagination_limit = 10 required_parameters = ["limit"] }
        "#]);
        for (path, query, limit) in [
            ("free/", "", Some(None)),
            ("free/", "limit=100", Some(None)),
            ("free/", "limit=max", Some(Some(0))),
            ("paged/", "", Some(Some(10))),
            ("paged/", "limit=0", Some(Some(10))),
            ("paged/", "limit=max", Some(Some(10))),
            ("paged/", "limit=10", Some(None)),
            ("paged/", "limit=11", None),
            ("paged/", "limit=-1", None),
            ("paged/", "limit=all", None),
            ("must/", "after=a", None),
            ("must/", "limit=max", Some(Some(10))),
        ] {
            let mut request = request(List, path);
            request.parameters = Parameters::Query(query);
            let decided = acl.decide(&request).map(|allowed| allowed.limit);
            assert_eq!(decided, limit, "{path} {query}");
        }
    }

    #[test]
    fn the_keys_filter_hides_unreadable_keys() {
        let acl = acl(&[r#"
            path "kv/metadata/*"   { capabilities = ["list"] list_scan_response_keys_filter_path = "{{ .path }}{{ .key }}" }
            path "kv/metadata/a"   { capabilities = ["read"] }
            path "kv/metadata/b/*" { capabilities = ["deny"] }
        "#]);
        let list = request(List, "kv/metadata/");
        let keys = acl
            .decide(&list)
            .and_then(|allowed| allowed.keys)
            .expect("a filter");
        let visibility = ["a", "b", "b/", "c/"].map(|key| acl.passes_keys_filter(keys, &list, key));
        assert_eq!(visibility, [true, false, false, true]);
        assert!(
            acl.decide(&request(Read, "kv/metadata/a"))
                .is_some_and(|allowed| allowed.keys.is_none())
        );
    }

    #[test]
    fn a_policy_reaches_no_further_than_its_namespace() {
        let [root, team, below, teams] =
            ["", "team", "team/a", "teams"].map(|path| NamespacePath::new(path).unwrap());
        let ruled = acl_at(
            0,
            &team,
            &[
                "path \"secret/*\" { policy = \"read\" }",
                "path \"a/secret/x\" { policy = \"sudo\" }",
            ],
        );
        for (namespace, path, capabilities) in [
            (&root, "secret/x", &["deny"][..]),
            (&root, "/team/secret/x", &["list", "read"]),
            (&team, "/secret/x", &["list", "read"]),
            (
                &below,
                "secret/x",
                &["create", "delete", "list", "read", "sudo", "update"],
            ),
            (&below, "secret/y", &["deny"]),
            (&teams, "secret/x", &["deny"]),
        ] {
            assert_eq!(ruled.capabilities(namespace, path), capabilities, "{path}");
        }
        let everything = Acl::root(&team);
        for (namespace, capabilities) in [
            (&root, "deny"),
            (&team, "root"),
            (&below, "root"),
            (&teams, "deny"),
        ] {
            assert_eq!(everything.capabilities(namespace, "any/path"), [capabilities]);
            let may = capabilities == "root";
            let request = Request {
                namespace,
                ..request(Update, "sys/mounts/foo")
            };
            assert_eq!(
                everything
                    .decide(&request)
                    .is_some_and(|allowed| allowed.with_sudo),
                may
            );
            assert_eq!(everything.may_allow(namespace, "a", Read), may);
            assert_eq!(everything.has_capability_below(namespace, "secret/"), may);
        }
    }

    #[test]
    fn a_capability_below_a_mount_makes_it_visible() {
        for (rules, mount, is_reached) in [
            ("path \"secret/data/a\" { policy = \"read\" }", "secret/", true),
            ("path \"secret/data/*\" { policy = \"read\" }", "secret/", true),
            ("path \"sec*\" { policy = \"read\" }", "secret/", true),
            ("path \"secret/*\" { policy = \"deny\" }", "secret/", false),
            ("path \"secret/a\" {}", "secret/", false),
            ("path \"secrets/a\" { policy = \"read\" }", "secret/", false),
            ("path \"+\" { policy = \"read\" }", "foo/", true),
            ("path \"+/*\" { policy = \"read\" }", "foo/", true),
            ("path \"foo/+/+/*\" { policy = \"read\" }", "foo/bar/", true),
            (
                "path \"foo/+/+/baz\" { policy = \"read\" }",
                "foo/bar/bar/baz/",
                true,
            ),
            (
                "path \"foo/bar/+/b*\" { policy = \"read\" }",
                "foo/bar/bar/baz/",
                true,
            ),
            ("path \"foo/+/data\" { policy = \"read\" }", "bar/", false),
            ("path \"foo/+/data\" { policy = \"read\" }", "foo/a/b/", false),
        ] {
            assert_eq!(
                acl(&[rules]).has_capability_below(&ROOT, mount),
                is_reached,
                "{rules} {mount}"
            );
        }
    }

    #[test]
    fn expired_rules_give_way_to_others() {
        let text = r#"
            path "a/*" { policy = "read" }
            path "a/b" { policy = "write" expiration = 10 }
            path "a/c" { policy = "write" expiration = 20 }
        "#;
        for (now_ms, capabilities, valid_until_ms) in [
            (10_000, 5, Some(10_000)),
            (10_001, 2, Some(20_000)),
            (20_001, 2, None),
        ] {
            let acl = acl_at(now_ms, &ROOT, &[text]);
            assert_eq!(acl.capabilities(&ROOT, "a/b").len(), capabilities);
            assert_eq!(acl.valid_until_ms(), valid_until_ms);
        }
    }

    /// A rule of the reference model: its path and capabilities, or `None` for `deny`.
    type ModelRule = (String, Option<Vec<&'static str>>);

    /// The reference model: applies Vault's five documented priority criteria to every pair of rules.
    fn reference_capabilities(rules: &[ModelRule], path: &str) -> Vec<&'static str> {
        let bare = path.strip_suffix('/').unwrap_or(path);
        let has_wildcard = |pattern: &str| pattern.contains(['+', '*']);
        let exact = |path: &str| {
            rules
                .iter()
                .find(|(pattern, _)| pattern == path && !has_wildcard(pattern))
        };
        let specificity = |pattern: &str| {
            let pluses = std::cmp::Reverse(pattern.matches('+').count());
            (
                pattern.find(['+', '*']),
                !pattern.ends_with('*'),
                pluses,
                pattern.len(),
            )
        };
        let inexact = |path: &str| {
            let matching = rules.iter().filter(|(pattern, _)| {
                has_wildcard(pattern) && reference_matches(pattern.as_bytes(), path.as_bytes(), true)
            });
            matching.max_by_key(|(pattern, _)| (specificity(pattern), pattern.clone()))
        };
        let granted = |deciding_rule: &str| -> Vec<&'static str> {
            let same = || rules.iter().filter(|(pattern, _)| pattern == deciding_rule);
            if same().any(|(_, names)| names.is_none()) {
                return Vec::new();
            }
            same().filter_map(|(_, names)| names.clone()).flatten().collect()
        };
        let Some((deciding_rule, _)) = exact(path).or(exact(bare)).or(inexact(path)).or(inexact(bare)) else {
            return vec!["deny"];
        };
        let mut names = granted(deciding_rule);
        if let Some((second, _)) = inexact(bare)
            && has_wildcard(deciding_rule)
            && specificity(second) > specificity(deciding_rule)
            && !granted(second).contains(&"list")
        {
            names.retain(|name| *name != "list");
        }
        names.sort_unstable();
        names.dedup();
        if names.is_empty() { vec!["deny"] } else { names }
    }

    /// Matches byte by byte, trying every segment length for a `+`.
    fn reference_matches(pattern: &[u8], path: &[u8], begins_part: bool) -> bool {
        match pattern {
            [] => path.is_empty(),
            [b'*'] => true,
            [b'+', rest @ ..] if begins_part => {
                let part = path.iter().take_while(|byte| **byte != b'/').count();
                (0..=part).any(|length| reference_matches(rest, &path[length..], false))
            }
            [first, rest @ ..] => {
                path.first() == Some(first) && reference_matches(rest, &path[1..], *first == b'/')
            }
        }
    }

    fn rules() -> impl Strategy<Value = Vec<ModelRule>> {
        let names = proptest::sample::subsequence(vec!["create", "list", "read"], 0..=3);
        let pattern = "((a|b|ab|é|\\+)/){0,3}((a|b|ab|é)\\*?|\\+|\\*|)";
        proptest::collection::vec((pattern, proptest::option::weighted(0.9, names)), 0..9)
    }

    proptest! {
        #[test]
        fn the_acl_agrees_with_the_reference_model(rules in rules(), paths in proptest::collection::vec("((a|b|ab|é)/){0,4}(a|b|ab|è|)", 9)) {
            let texts: Vec<String> = rules
                .iter()
                .map(|(pattern, names)| format!("path {pattern:?} {{ capabilities = {:?} }}", names.clone().unwrap_or(vec!["deny"])))
                .collect();
            let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
            let acl = acl(&texts);
            for path in paths {
                prop_assert_eq!(acl.capabilities(&ROOT, &path), reference_capabilities(&rules, &path), "{}", path);
            }
        }

        #[test]
        fn the_shortcuts_agree_with_single_decisions(rules in rules(), paths in proptest::collection::vec("((a|b|ab|é)/){1,3}", 9)) {
            let texts: Vec<String> = rules
                .iter()
                .map(|(pattern, names)| format!("path {pattern:?} {{ capabilities = {:?} }}", names.clone().unwrap_or(vec!["deny"])))
                .collect();
            let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
            let acl = acl(&texts);
            for namespace in [NamespacePath::root(), NamespacePath::new("a").unwrap()] {
                let allows_all = acl.allows_all_reads_below(&namespace, "b/");
                for path in &paths {
                    prop_assert!(is_mount_visited(&acl, &namespace, path) || !acl.has_capability_below(&namespace, path), "{}", path);
                    let below = format!("b/{}", path.trim_end_matches('/'));
                    let read = Request { namespace: &namespace, ..request(Read, &below) };
                    prop_assert!(!allows_all || acl.decide(&read).is_some(), "{}", below);
                }
            }
        }
    }

    fn is_mount_visited(acl: &Acl, namespace: &NamespacePath, mount: &str) -> bool {
        let prefixes = acl.mount_prefixes(namespace);
        prefixes
            .iter()
            .any(|prefix| prefix.starts_with(mount) || mount.starts_with(prefix.as_str()))
    }

    #[test]
    fn mount_prefixes_exclude_the_mounts_that_no_rule_allows() {
        let acl = acl(&[
            DEFAULT,
            r#"path "kv-7/+/app/*" { capabilities = ["read"] }"#,
            r#"path "kv-8/*" { capabilities = ["deny"] }"#,
            r#"path "auth/Apps/role/Web/*" { capabilities = ["read"] }"#,
        ]);
        let mounts = (0..100).flat_map(|number| [format!("kv-{number}/"), format!("auth/m{number}/")]);
        let visited: Vec<String> = mounts
            .filter(|mount| is_mount_visited(&acl, &ROOT, mount))
            .collect();
        assert_eq!(visited, ["kv-7/"]);
        let folded_mount = "auth/Apps/role/WEB/";
        assert!(acl.has_capability_below(&ROOT, folded_mount) && is_mount_visited(&acl, &ROOT, folded_mount));
    }

    #[test]
    fn an_auth_mount_is_named_by_any_rule_that_can_tell_it_from_others() {
        let all = r#"path "*" { capabilities = ["read"] } path "+/*" { capabilities = ["read"] }"#;
        for (path, expected) in [
            ("secret/+/x", &[][..]),
            ("auth/*", &[]),
            ("auth/eu/Apps/role/Web", &["auth/eu/"]),
            ("auth/team-*", &["auth/team-"]),
            ("auth/+/role/*", &["auth/"]),
            ("auth/ldap/groups/+", &["auth/ldap/"]),
            ("+/Apps/role/web", &["auth/Apps/", "auth/apps/"]),
        ] {
            let exception = format!("path {path:?} {{ capabilities = [\"deny\"] }}");
            let prefixes = acl(&[all])
                .limited_by(acl(&[all, exception.as_str()]))
                .named_mounts(&ROOT, "auth/");
            assert_eq!(Vec::from_iter(BTreeSet::from_iter(prefixes)), expected, "{path}");
        }
    }

    #[test]
    fn all_reads_are_allowed_only_if_no_rule_makes_an_exception() {
        let all = r#"path "identity/*" { capabilities = ["read"] }"#;
        let allows_all = |acl: Acl| acl.allows_all_reads_below(&ROOT, "identity/entity/id/");
        assert!(allows_all(acl(&[DEFAULT, all])));
        assert!(!allows_all(acl(&[DEFAULT])));
        assert!(!allows_all(acl(&[all]).limited_by(acl(&[DEFAULT]))));
        assert!(!acl(&[all]).allows_all_reads_below(&ROOT, "identity/entity/"));
        for path in [
            "identity/entity/id/x",
            "identity/entity/id/x*",
            "identity/entity/*",
            "identity/+/id/x",
        ] {
            let exception = format!("path {path:?} {{ capabilities = [\"list\"] }}");
            assert!(!allows_all(acl(&[all, exception.as_str()])), "{path}");
        }
    }

    #[test]
    fn an_exception_for_a_role_applies_in_every_spelling() {
        let all = r#"path "*" { capabilities = ["read"] }"#;
        let allows_all = |acl: Acl| acl.allows_all_reads_below(&ROOT, "auth/Apps/role/");
        assert!(allows_all(acl(&[DEFAULT, all])));
        assert!(!allows_all(acl(&[DEFAULT])));
        assert!(!acl(&[all]).allows_all_reads_below(&ROOT, "auth/Apps/"));
        for (path, is_exception) in [
            ("auth/Apps/role/Web", true),
            ("auth/Apps/role/W*", true),
            ("auth/Apps/*", true),
            ("auth/+/role/Web", true),
            ("auth/Apps/+/Web", true),
            ("auth/apps/role/Web", false),
        ] {
            let denial = format!("path {path:?} {{ capabilities = [\"deny\"] }}");
            let acl = acl(&[all, denial.as_str()]);
            let is_denied = acl.decide(&request(Read, "auth/Apps/role/web")).is_none();
            assert_eq!(
                (is_denied, !allows_all(acl)),
                (is_exception, is_exception),
                "{path}"
            );
        }
    }

    #[test]
    #[ignore = "a benchmark; run it on an idle machine"]
    fn a_million_decisions_a_second() {
        let mut team = String::new();
        for number in 0..100 {
            team += &format!("path \"secret/data/team-{number}/*\" {{ policy = \"write\" }}\n");
            team += &format!("path \"secret/metadata/team-{number}/app\" {{ policy = \"read\" }}\n");
        }
        for number in 0..10 {
            team += &format!("path \"secret/+/shared-{number}/*\" {{ policy = \"read\" }}\n");
        }
        let acl = acl(&[DEFAULT, &team]);
        let paths: Vec<String> = (0..1_000)
            .map(|number| match number % 4 {
                0 => format!("secret/data/team-{}/app/{number}", number % 100),
                1 => format!("secret/metadata/team-{}/app", number % 100),
                2 => format!("secret/data/shared-{}/x", number % 10),
                _ => format!("other/{number}"),
            })
            .collect();
        let (begin, mut allowed) = (Instant::now(), 0);
        const ROUNDS: usize = 3_000;
        for _ in 0..ROUNDS {
            for path in &paths {
                allowed += usize::from(allows(black_box(&acl), Read, black_box(path)));
            }
        }
        let rate = (ROUNDS * paths.len()) as f64 / begin.elapsed().as_secs_f64();
        assert_eq!(allowed, ROUNDS * paths.len() * 3 / 4);
        println!("{rate:.0} decisions a second");
        assert!(rate > 1e6);
    }
}
