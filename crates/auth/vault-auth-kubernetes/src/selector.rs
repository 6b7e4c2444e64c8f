//! A label selector for namespaces: `{"matchLabels": {"team": "a"}}` in JSON, or the same in YAML.

use saphyr_parser::{Event, Parser, ScalarStyle};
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
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let json = text
            .trim_start()
            .starts_with('{')
            .then(|| serde_json::from_str(text).ok());
        json.flatten().or_else(|| Self::from_yaml(text))
    }

    /// Parses the selector of a stored role, which may have one label per line without being valid YAML.
    pub(super) fn parse_stored(text: &str) -> Option<Self> {
        Self::parse(text).or_else(|| Self::from_lines(text))
    }

    /// Reads the parser's events directly, so that no alias is expanded and nothing nests.
    fn from_yaml(text: &str) -> Option<Self> {
        let mut events = Parser::new_from_str(text)
            .map_while(Result::ok)
            .map(|(event, _)| event);
        let mut next = || events.next();
        let (Event::StreamStart, Event::DocumentStart(_), Event::MappingStart(_, None)) =
            (next()?, next()?, next()?)
        else {
            return None;
        };
        if scalar(next()?)? != "matchLabels" {
            return None;
        }
        let labels = match next()? {
            Event::MappingStart(_, None) => string_mapping(&mut next)?,
            other => scalar(other)?.is_empty().then(BTreeMap::new)?,
        };
        let end = (next()?, next()?, next()?);
        matches!(end, (Event::MappingEnd, Event::DocumentEnd, Event::StreamEnd)).then_some(Self { labels })
    }

    fn from_lines(text: &str) -> Option<Self> {
        let mut lines = text.lines().filter(|line| {
            let line = line.trim();
            !line.is_empty() && !line.starts_with('#') && line != "---"
        });
        if lines.next()?.trim_end() != "matchLabels:" {
            return None;
        }
        let labels = lines.map(|line| {
            let (name, value) = line.strip_prefix([' ', '\t'])?.split_once(':')?;
            let unquote = |text: &str| {
                let text = text.trim();
                let inside_quotes = ['"', '\'']
                    .into_iter()
                    .find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
                let text = inside_quotes.unwrap_or(text);
                (!text.contains(['"', '\'', '{', '[', '#', '&', '*', '|', '>'])).then(|| text.to_owned())
            };
            Some((unquote(name).filter(|name| !name.is_empty())?, unquote(value)?))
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

/// Reads the rest of a mapping of strings. `None` if it has anything else, or a key twice.
fn string_mapping<'a>(next: &mut impl FnMut() -> Option<Event<'a>>) -> Option<BTreeMap<String, String>> {
    let mut pairs = BTreeMap::new();
    loop {
        let key = match next()? {
            Event::MappingEnd => return Some(pairs),
            event => scalar(event).filter(|key| !key.is_empty())?,
        };
        if pairs.insert(key, scalar(next()?)?).is_some() {
            return None;
        }
    }
}

/// The text of an untagged scalar. YAML's null is empty, as in Kubernetes.
fn scalar(event: Event<'_>) -> Option<String> {
    match event {
        Event::Scalar(text, ScalarStyle::Plain, _, None) if matches!(&*text, "~" | "null") => {
            Some(String::new())
        }
        Event::Scalar(text, _, _, None) => Some(text.into_owned()),
        _ => None,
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
            ("\"matchLabels\":\n  \"stage\": \"live\"\n", true),
            ("---\nmatchLabels: {team: b} # ours", false),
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
            "matchLabels:\n  team: a\nmatchExpressions:\n  - key: a",
            "matchLabels:\n  team: a\n  team: b",
            "matchLabels:\n  team: &name a\n  stage: *name",
            "matchLabels:\n  team: a\n---\nmatchLabels:\n  stage: live",
        ] {
            assert_eq!(Selector::parse(wrong), None, "{wrong}");
        }
        let stored = Selector::parse_stored("matchLabels:\n\tteam:a");
        assert!(
            stored.is_some_and(|selector| selector.selects(&labels) && !selector.selects(&BTreeMap::new()))
        );
    }
}
