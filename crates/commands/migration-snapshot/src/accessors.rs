//! Auth mount accessors in policies. If a mount could not keep the source's, a copied policy must name the destination's.

use conclave_vault_policy::RuleOutline;
use std::collections::BTreeMap;

/// The destination's accessor for each source mount that exists on both servers.
#[derive(Default)]
pub struct AccessorMap(BTreeMap<String, String>);

impl AccessorMap {
    pub fn insert(&mut self, source: &str, destination: &str) {
        if !source.is_empty() {
            self.0.insert(source.to_owned(), destination.to_owned());
        }
    }

    /// The destination's accessor for one of the source's.
    pub fn get(&self, source: &str) -> Option<&str> {
        self.0.get(source).map(String::as_str)
    }

    /// The first accessor in these rules' templates that has no counterpart.
    pub fn unresolved<'a>(&self, rules: &'a [RuleOutline]) -> Option<&'a str> {
        let accessors = rules
            .iter()
            .flat_map(RuleOutline::selectors)
            .filter_map(alias_selector);
        accessors
            .map(|(accessor, _)| accessor)
            .find(|accessor| !self.0.contains_key(*accessor))
    }

    /// A policy's text with the destination's accessors, also where they are parameter values.
    pub fn rewrite(&self, text: &str) -> String {
        let is_separator = |letter: char| !(letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-'));
        let mut output = String::with_capacity(text.len());
        for piece in text.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            output.push_str(self.0.get(word).map_or(word, String::as_str));
            output.push_str(&piece[word.len()..]);
        }
        output
    }
}

/// The accessor and the field of a selector `identity.entity.aliases.ACCESSOR.FIELD`.
pub fn alias_selector(selector: &str) -> Option<(&str, &str)> {
    selector.strip_prefix("identity.entity.aliases.")?.split_once('.')
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_vault_policy::Policy;

    #[test]
    fn only_complete_accessors_are_rewritten_and_unresolved_ones_are_reported() {
        let mut map = AccessorMap::default();
        map.insert("auth_approle_1", "auth_approle_f");
        let policy = |first: &str| {
            format!(
                r#"path "ä/{{{{ identity.entity.aliases.{first}.name }}}}" {{ capabilities = ["read"] }}
                path "b/{{{{identity.entity.aliases.auth_approle_12.name}}}}" {{ capabilities = ["deny"] }}"#
            )
        };
        assert_eq!(map.rewrite(&policy("auth_approle_1")), policy("auth_approle_f"));
        let rules = Policy::parse(&policy("auth_approle_1")).unwrap().outline();
        assert_eq!(map.unresolved(&rules), Some("auth_approle_12"));
        assert_eq!(map.unresolved(&rules[..1]), None);
    }
}
