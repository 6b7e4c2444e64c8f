//! Decides whether the rules that someone has between two writes may allow what they may do neither before nor after.
//!
//! The most specific rule decides a request, so losing one can allow more, even if it does not deny. A token may also have
//! any other policy. The comparison errs on the side of yes.

use super::Fields;
use conclave_proto::tasks::undo::ParsedRule;
use conclave_tasks::{Api, digest_text};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The rules that someone has between two writes, before the undo, and after it.
pub(super) struct Access<'a> {
    rules: [Rules<'a>; 3],
    /// The rules that are not in all three, and whether they are there before and after.
    changes: Vec<(&'a Rule, [bool; 2])>,
}

pub(super) type Rules<'a> = BTreeSet<&'a Rule>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule {
    pattern: String,
    kind: RuleKind,
    capabilities: BTreeSet<&'static str>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RuleKind {
    Plain,
    Deny,
    /// Its constraints are identified by its policy's digest and its position.
    Constrained(String, usize),
    /// It stands for a policy that may have any rules.
    Unknown(String),
}

impl<'a> Access<'a> {
    pub(super) fn new(rules: [Rules<'a>; 3]) -> Self {
        let [between, before, after] = &rules;
        let differing = &(between ^ before) | &(between ^ after);
        let changes = differing
            .into_iter()
            .map(|rule| (rule, [before.contains(&rule), after.contains(&rule)]))
            .collect();
        Self { rules, changes }
    }

    pub(super) fn may_expose(&self) -> bool {
        let [between, before, after] = &self.rules;
        !self.changes.is_empty() && may_expose(between, before, after)
    }

    /// The same for a token that has both, if neither exposes anything alone.
    pub(super) fn may_expose_with(&self, other: &Access<'_>) -> bool {
        let interferes = self.changes.iter().any(|own| {
            let mut changes = other.changes.iter();
            changes.any(|change| own.0.may_overlap(change.0) && own != change)
        });
        interferes && {
            let [between, before, after] = [0, 1, 2].map(|side| &self.rules[side] | &other.rules[side]);
            may_expose(&between, &before, &after)
        }
    }
}

/// The text of a policy. Empty if it does not exist.
pub(super) fn text_of(policy: Option<&Fields>) -> &str {
    let text = policy.and_then(|fields| fields.get("policy")?.as_str());
    text.unwrap_or_default()
}

/// A policy that allows no more than either of these does, whichever others a token has. It keeps all their paths, so no wider
/// rule takes over. Writing it only takes access away, and replacing it with `target` only gives access.
pub(super) fn interim_policy(api: &Api, current: Option<&Fields>, target: Option<&Fields>) -> Option<Fields> {
    let old = Rule::parse(api, text_of(current))?;
    let new = Rule::parse(api, text_of(target))?;
    let mut paths = BTreeMap::new();
    for rule in old.iter().chain(&new) {
        let (mut restricts, mut sides) = (false, [BTreeSet::<&str>::new(), BTreeSet::new()]);
        for (capabilities, rules) in sides.iter_mut().zip([&old, &new]) {
            for other in rules.iter().filter(|other| other.pattern == rule.pattern) {
                restricts |= other.restricts();
                capabilities.extend(other.capabilities.iter().copied());
            }
        }
        let capabilities = match restricts {
            true => BTreeSet::from(["deny"]),
            false => &sides[0] & &sides[1],
        };
        paths.insert(rule.pattern.as_str(), json!({ "capabilities": capabilities }));
    }
    let mut fields = current.or(target)?.clone();
    let text = format!("{:#}", json!({ "path": paths }));
    fields.insert("policy".to_owned(), text.into());
    Some(fields)
}

impl Rule {
    pub(super) fn unknown(id: String) -> Self {
        Self {
            pattern: "*".to_owned(),
            kind: RuleKind::Unknown(id),
            capabilities: BTreeSet::new(),
        }
    }

    /// `None` if the rules are unknown.
    pub(super) fn parse(api: &Api, text: &str) -> Option<Vec<Self>> {
        if text.is_empty() {
            return Some(Vec::new());
        }
        let (rules, digest) = (api.node().parse_policy(text)?, digest_text(text));
        let rules = rules.into_iter().enumerate();
        Some(Vec::from_iter(
            rules.map(|(position, rule)| Self::new(rule, &digest, position)),
        ))
    }

    fn new(rule: ParsedRule, digest: &str, position: usize) -> Self {
        Self {
            pattern: rule.path.strip_prefix('/').unwrap_or(&rule.path).to_owned(),
            kind: match (rule.is_restrictive, rule.capabilities.is_empty()) {
                (false, _) => RuleKind::Plain,
                (true, true) => RuleKind::Deny,
                (true, false) => RuleKind::Constrained(digest.to_owned(), position),
            },
            capabilities: rule.capabilities.into_iter().collect(),
        }
    }

    pub(super) fn is_unknown(&self) -> bool {
        matches!(self.kind, RuleKind::Unknown(_))
    }

    /// Whether it takes something from another rule for the same path.
    fn restricts(&self) -> bool {
        self.kind != RuleKind::Plain
    }

    /// Whether `rules` have this rule, or one that only adds capabilities to it.
    fn is_among(&self, rules: &Rules<'_>) -> bool {
        rules.iter().any(|other| {
            other.pattern == self.pattern
                && other.kind == self.kind
                && other.capabilities.is_superset(&self.capabilities)
        })
    }

    /// Whether `rules` have one for the same path, which keeps wider rules from deciding.
    fn is_replaced_in(&self, rules: &Rules<'_>) -> bool {
        rules
            .iter()
            .any(|rule| !rule.is_unknown() && rule.pattern == self.pattern)
    }

    /// Whether some rule may allow more among `rules`, which lack this rule, than it does next to it.
    fn may_limit_any(&self, rules: &Rules<'_>) -> bool {
        self.restricts() || !self.is_replaced_in(rules)
    }

    /// The same for `other`.
    fn may_limit(&self, other: &Self, rules: &Rules<'_>) -> bool {
        if self.is_unknown() || other.is_unknown() {
            return self.may_limit_any(rules);
        }
        if self.pattern == other.pattern {
            return self.restricts();
        }
        if !self.restricts() && self.capabilities.is_superset(&other.capabilities) {
            return false;
        }
        let may_win = self.pattern.contains('{') || stem(&self.pattern).len() >= stem(&other.pattern).len();
        may_win && self.may_overlap(other) && !self.is_replaced_in(rules)
    }

    /// Whether merging the two may allow a request that neither allows: allowed parameters add up, and `sudo` applies to both.
    fn may_combine(&self, other: &Self) -> bool {
        let is_constrained = |rule: &Self| matches!(rule.kind, RuleKind::Constrained(..));
        let has_sudo = |rule: &Self| rule.capabilities.contains("sudo");
        self.pattern == other.pattern
            && ((is_constrained(self) && is_constrained(other)) || has_sudo(self) != has_sudo(other))
    }

    /// Whether a path may match both.
    fn may_overlap(&self, other: &Self) -> bool {
        let is_open = |segment: &str| segment.contains(['*', '{']);
        let covers = |wide: &str, narrow: &str| stem(wide) != wide && stem(narrow).starts_with(stem(wide));
        for (lhs, rhs) in self.pattern.split('/').zip(other.pattern.split('/')) {
            if is_open(lhs) || is_open(rhs) {
                return covers(lhs, rhs) || covers(rhs, lhs);
            }
            if lhs != rhs && lhs != "+" && rhs != "+" {
                return false;
            }
        }
        self.pattern.matches('/').count() == other.pattern.matches('/').count()
    }
}

/// The text before the first wildcard or template.
fn stem(pattern: &str) -> &str {
    pattern.split(['*', '+', '{']).next().unwrap_or_default()
}

fn may_expose(between: &Rules<'_>, before: &Rules<'_>, after: &Rules<'_>) -> bool {
    let (lost, awaited) = (missing(before, between), missing(after, between));
    // A token's other policies may allow whatever a missing rule limits.
    let lifts_limit = lost.iter().any(|old| {
        let mut rules = awaited.iter();
        rules.any(|new| old.may_overlap(new) && old.may_limit_any(between) && new.may_limit_any(between))
    });
    let mut granting = between.clone();
    granting.retain(|rule| rule.is_unknown() || !rule.capabilities.is_empty());
    lifts_limit
        || granting.iter().any(|&rule| {
            let later = excess(rule, after, &awaited, between);
            let is_combined =
                |old: &&Rule| rule.may_combine(old) && !rule.is_among(before) && !old.is_among(after);
            excess(rule, before, &lost, between)
                .iter()
                .any(|old| later.iter().any(|new| old.may_overlap(new)))
                || granting.iter().any(is_combined)
        })
}

/// The rules of `side` that `between` lacks, unless it denies their paths.
fn missing<'a>(side: &Rules<'a>, between: &Rules<'a>) -> Vec<&'a Rule> {
    let mut rules: Vec<&Rule> = side.difference(between).copied().collect();
    rules.retain(|rule| {
        let is_denial = |other: &&Rule| other.pattern == rule.pattern && other.kind == RuleKind::Deny;
        rule.is_unknown() || !between.iter().any(is_denial)
    });
    rules
}

/// The rules on whose paths `rule` may allow more in `between` than `side` does.
fn excess<'a>(rule: &'a Rule, side: &Rules<'a>, missing: &[&'a Rule], between: &Rules<'a>) -> Vec<&'a Rule> {
    if !rule.is_among(side) {
        return vec![rule];
    }
    let limits = missing.iter().filter(|other| other.may_limit(rule, between));
    limits.copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(path: &str, capabilities: &[&'static str]) -> Rule {
        let rule = ParsedRule {
            path: path.to_owned(),
            capabilities: capabilities.to_vec(),
            is_restrictive: false,
        };
        Rule::new(rule, "", 0)
    }

    /// Even one that equals the wide rule, because a token's other policies may add to that.
    #[test]
    fn a_narrow_rule_that_is_there_before_and_after_must_not_be_missing() {
        for capability in ["read", "list"] {
            let rules = [rule("a/*", &["read"]), rule("a/b", &[capability])];
            let (wide, both) = (Rules::from([&rules[0]]), Rules::from_iter(&rules));
            assert!(may_expose(&wide, &both, &both), "{capability}");
            assert!(!may_expose(&wide, &both, &wide), "{capability}");
            assert!(!may_expose(&wide, &wide, &both), "{capability}");
        }
    }

    #[test]
    fn a_rule_that_moves_to_another_policy_is_added_first() {
        let rule = rule("a/*", &["read"]);
        let access =
            |sides: [bool; 3]| Access::new(sides.map(|has_rule| Rules::from_iter(has_rule.then_some(&rule))));
        for is_between in [false, true] {
            let (source, destination) = (
                access([is_between, true, false]),
                access([is_between, false, true]),
            );
            assert_eq!(source.may_expose_with(&destination), !is_between);
        }
    }
}
