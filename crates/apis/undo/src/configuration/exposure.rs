//! Decides whether the rules that someone has between two writes may allow what they may do neither before nor after.
//!
//! The most specific rule decides a request, so losing one can allow more, even if it does not deny. This crate may not use
//! the parser of policies. So it compares rules by their paths and texts, and errs on the side of yes.

use std::collections::BTreeSet;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule {
    pattern: String,
    /// The letters and digits of its block, or what identifies an unknown rule.
    body: String,
    /// Whether it stands for a policy that may have any rules.
    pub(super) is_unknown: bool,
}

pub(super) type Rules<'a> = BTreeSet<&'a Rule>;

impl Rule {
    pub(super) fn unknown(id: String) -> Self {
        Self {
            pattern: "*".to_owned(),
            body: id,
            is_unknown: true,
        }
    }

    /// The rules of a policy in HCL or JSON, which both quote a path. `None` if it has a block comment.
    pub(super) fn scan(text: &str) -> Option<Vec<Self>> {
        let mut rules: Vec<Self> = Vec::new();
        for line in text.lines() {
            for (position, part) in line.split('"').enumerate() {
                let is_quoted = position % 2 == 1;
                if !is_quoted && part.contains("/*") && !part.contains('#') {
                    return None;
                }
                if is_quoted && part.contains(['/', '*']) {
                    rules.push(Self {
                        pattern: part.trim_start_matches('/').to_owned(),
                        body: String::new(),
                        is_unknown: false,
                    });
                    continue;
                }
                let comment_start = part.find(['#', '/']).filter(|_| !is_quoted);
                let code = &part[..comment_start.unwrap_or(part.len())];
                if let Some(rule) = rules.last_mut() {
                    let words = code.split(|character: char| !character.is_alphanumeric());
                    rule.body.extend(words.filter(|word| *word != "path"));
                }
                if comment_start.is_some() {
                    break;
                }
            }
        }
        Some(rules)
    }

    fn denies(&self) -> bool {
        !self.is_unknown && self.body.contains("deny")
    }

    /// Whether it takes something from another rule for the same path.
    fn restricts(&self) -> bool {
        let words = ["deny", "parameters", "wrapping", "pagination", "filter"];
        self.is_unknown || words.iter().any(|word| self.body.contains(word))
    }

    /// Whether `other` may allow more among `rules`, which lack this rule, than it does next to it.
    fn may_limit(&self, other: &Self, rules: &Rules<'_>) -> bool {
        if self.is_unknown || other.is_unknown {
            return true;
        }
        if self.pattern == other.pattern {
            return self.restricts();
        }
        if self.body == other.body && !self.restricts() {
            return false;
        }
        let may_win = self.pattern.contains('{') || stem(&self.pattern).len() >= stem(&other.pattern).len();
        let is_replaced = |rule: &&Self| !rule.is_unknown && rule.pattern == self.pattern;
        may_win && self.may_overlap(other) && !rules.iter().any(is_replaced)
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

pub(super) fn may_expose(between: &Rules<'_>, before: &Rules<'_>, after: &Rules<'_>) -> bool {
    let (lost, awaited) = (missing(before, between), missing(after, between));
    // A token's own policies are unknown, and may allow whatever a missing rule restricts.
    let lifts_restriction = lost.iter().any(|old| {
        awaited
            .iter()
            .any(|new| (old.restricts() || new.restricts()) && old.may_overlap(new))
    });
    lifts_restriction
        || between.iter().filter(|rule| !rule.denies()).any(|&rule| {
            let later = excess(rule, after, &awaited, between);
            excess(rule, before, &lost, between)
                .iter()
                .any(|old| later.iter().any(|new| old.may_overlap(new)))
        })
}

/// The rules of `side` that `between` lacks, unless it denies their paths.
fn missing<'a>(side: &Rules<'a>, between: &Rules<'a>) -> Vec<&'a Rule> {
    let mut rules: Vec<&Rule> = side.difference(between).copied().collect();
    rules.retain(|rule| {
        let is_denial = |other: &&Rule| other.pattern == rule.pattern && other.denies();
        rule.is_unknown || !between.iter().any(is_denial)
    });
    rules
}

/// The rules on whose paths `rule` may allow more in `between` than `side` does.
fn excess<'a>(rule: &'a Rule, side: &Rules<'a>, missing: &[&'a Rule], between: &Rules<'a>) -> Vec<&'a Rule> {
    if !side.contains(&rule) {
        return vec![rule];
    }
    let limits = missing.iter().filter(|other| other.may_limit(rule, between));
    limits.copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_narrow_rule_matters_only_if_it_differs_from_the_wide_one() {
        for (capability, is_exposed) in [("read", false), ("list", true)] {
            let text = format!(
                "path \"a/*\" {{ capabilities = [\"read\"] }}\npath \"a/b\" {{ capabilities = [\"{capability}\"] }}"
            );
            let rules = Rule::scan(&text).expect("no block comment");
            let (wide, both) = (Rules::from([&rules[0]]), Rules::from_iter(&rules));
            assert_eq!(may_expose(&wide, &both, &both), is_exposed, "{capability}");
        }
    }
}
