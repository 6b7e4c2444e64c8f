//! A label selector for namespaces: `{"matchLabels": {"team": "a"}}` in JSON, or the same in YAML.

use serde::Deserialize;
use std::collections::BTreeMap;

/// The labels that a namespace must have.
#[derive(PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Selector {
    #[serde(rename = "matchLabels", default)]
    labels: BTreeMap<String, String>,
}

impl Selector {
    /// Returns `None` if the text is invalid or uses more than `matchLabels`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        if text.trim_start().starts_with('{') {
            return serde_json::from_str(text).ok();
        }
        let mut lines = text.lines().filter(|line| {
            let line = line.trim();
            !line.is_empty() && !line.starts_with('#') && line != "---"
        });
        if lines.next()?.trim_end() != "matchLabels:" {
            return None;
        }
        let labels = lines.map(|line| {
            let (name, value) = line.strip_prefix([' ', '\t'])?.split_once(':')?;
            let plain = |text: &str| {
                let text = text.trim();
                let quoted = ['"', '\'']
                    .into_iter()
                    .find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
                let text = quoted.unwrap_or(text);
                (!text.contains(['"', '\'', '{', '[', '#', '&', '*', '|', '>'])).then(|| text.to_owned())
            };
            Some((plain(name).filter(|name| !name.is_empty())?, plain(value)?))
        });
        let labels = labels.collect::<Option<_>>()?;
        Some(Self { labels })
    }

    /// Whether a namespace with these labels matches.
    pub(super) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.labels
            .iter()
            .all(|(name, value)| labels.get(name) == Some(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_are_json_or_yaml() {
        let labels = BTreeMap::from([("team", "a"), ("stage", "live")]);
        let labels: BTreeMap<String, String> = labels
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        for (text, is_selected) in [
            (r#"{"matchLabels": {"team": "a"}}"#, true),
            (r#"{"matchLabels": {"team": "a", "stage": "test"}}"#, false),
            ("matchLabels:\n  team: a\n  stage: \"live\"\n", true),
            ("# ours\nmatchLabels:\n  team: b", false),
            ("{}", true),
        ] {
            let selector = Selector::parse(text).unwrap_or_else(|| panic!("{text}"));
            assert_eq!(selector.selects(&labels), is_selected, "{text}");
        }
        for wrong in [
            "",
            "team=a",
            "[]",
            r#"{"matchExpressions": []}"#,
            r#"{"matchLabels": {"team": ["a"]}}"#,
            "matchLabels:\nteam: a",
            "matchLabels:\n  team: [a]",
            "matchLabels:\n  - team",
            "matchExpressions:\n  - key: a",
        ] {
            assert_eq!(Selector::parse(wrong), None, "{wrong}");
        }
    }
}
