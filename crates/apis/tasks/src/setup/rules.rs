//! The rules of a task's policy, one per line.

use std::collections::{BTreeMap, BTreeSet};

/// Capabilities by path. A path has no character that needs escaping, and no wildcard but a final `*`.
///
/// A rule without capabilities overrides broader rules. Unlike `deny`, it merges with another policy's rule for the same path.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Rules(BTreeMap<String, BTreeSet<String>>);

impl Rules {
    pub(crate) fn allow(&mut self, path: &str, capabilities: &[&str]) {
        let rule = self.0.entry(path.to_owned()).or_default();
        rule.extend(capabilities.iter().map(|name| (*name).to_owned()));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &BTreeSet<String>)> {
        self.0.iter()
    }

    pub(super) fn get(&self, path: &str) -> Option<&BTreeSet<String>> {
        self.0.get(path)
    }

    /// Adds those rules of `other` whose paths have none, unless `other` allows more than this. Returns whether it added any.
    pub(crate) fn narrow(&mut self, other: Self) -> bool {
        let (count, nothing) = (self.0.len(), BTreeSet::new());
        if other
            .iter()
            .all(|(path, capabilities)| capabilities.is_subset(self.deciding_rule(path).unwrap_or(&nothing)))
        {
            for (path, capabilities) in other.0 {
                self.0.entry(path).or_insert(capabilities);
            }
        }
        self.0.len() > count
    }

    /// Keeps only what `accepted` or `stored` has for the same path. A rule that narrows one of `accepted` stays, even if empty.
    pub(super) fn limit_to(&mut self, accepted: &Self, stored: &Self) {
        self.0.retain(|path, capabilities| {
            let outer = accepted.deciding_rule(path);
            let narrows = outer.is_some_and(|outer| !outer.is_subset(capabilities));
            let limits = [accepted.0.get(path), stored.0.get(path)];
            capabilities.retain(|name| limits.iter().flatten().any(|limit| limit.contains(name)));
            narrows || limits.iter().any(Option::is_some)
        });
    }

    /// Adds what each rule of `old` loses in `new`. With `stored`, only for the rules that it has too.
    pub(super) fn add_lost(&mut self, [old, new]: [Self; 2], stored: Option<&Self>) {
        for (path, mut capabilities) in old.0 {
            let kept = new.0.get(&path);
            let is_stored = stored.is_none_or(|stored| stored.0.get(&path) == Some(&capabilities));
            if is_stored && kept != Some(&capabilities) {
                capabilities.retain(|name| kept.is_none_or(|kept| !kept.contains(name)));
                self.0.entry(path).or_default().extend(capabilities);
            }
        }
    }

    /// The rules of `new` that lack a capability that `old` has for the same path.
    pub(super) fn lowered([old, mut new]: [Self; 2]) -> Self {
        new.0
            .retain(|path, kept| old.get(path).is_some_and(|former| !former.is_subset(kept)));
        new
    }

    /// The rules that allow only what both allow.
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        let mut rules = BTreeMap::new();
        for path in self.0.keys().chain(other.0.keys()) {
            if let (Some(own), Some(others)) = (self.deciding_rule(path), other.deciding_rule(path)) {
                rules.insert(path.clone(), own & others);
            }
        }
        Self(rules)
    }

    pub(super) fn deciding_rule(&self, path: &str) -> Option<&BTreeSet<String>> {
        let mut prefix_rules = (0..path.len())
            .rev()
            .filter_map(|end| self.0.get(&format!("{}*", path.get(..end)?)));
        self.0.get(path).or_else(|| prefix_rules.next())
    }

    pub(crate) fn to_text(&self) -> String {
        let line = |(path, capabilities): (&String, &BTreeSet<String>)| {
            let capabilities: Vec<&String> = capabilities.iter().collect();
            format!("path \"{path}\" {{ capabilities = {capabilities:?} }}\n")
        };
        self.0.iter().map(line).collect()
    }

    /// Reads what [`Self::to_text`] wrote, and skips all other lines.
    pub(crate) fn from_text(text: &str) -> Self {
        let rule = |line: &str| {
            let line = line.trim_end().strip_prefix("path \"")?.strip_suffix(" }")?;
            let (path, capabilities) = line.split_once("\" { capabilities = ")?;
            Some((path.to_owned(), serde_json::from_str(capabilities).ok()?))
        };
        Self(text.lines().filter_map(rule).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(entries: &[(&str, &[&str])]) -> Rules {
        let mut rules = Rules::default();
        for (path, capabilities) in entries {
            rules.allow(path, capabilities);
        }
        rules
    }

    #[test]
    fn the_intersection_allows_what_both_allow() {
        let old = rules(&[
            ("kv/ä/*", &["read", "update"]),
            ("kv/b/x/*", &["read"]),
            ("kv/c/*", &["read"]),
            ("kv/b/x/y/*", &[]),
        ]);
        let new = rules(&[
            ("kv/ä/x/*", &["read"]),
            ("kv/b/*", &["read", "update"]),
            ("kv/c-2/*", &["read"]),
        ]);
        let expected = rules(&[
            ("kv/ä/x/*", &["read"]),
            ("kv/b/x/*", &["read"]),
            ("kv/b/x/y/*", &[]),
        ]);
        assert_eq!(old.intersection(&new), expected);
        assert_eq!(new.intersection(&old), expected);
        assert_eq!(old.intersection(&Rules::default()), Rules::default());
        assert_eq!(Rules::from_text(&format!("# comment\n{}", old.to_text())), old);
    }
}
