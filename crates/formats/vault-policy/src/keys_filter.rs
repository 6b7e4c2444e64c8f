//! `list_scan_response_keys_filter_path`, which hides the keys of a list that the token may not read.
//!
//! A template maps each key to the path that is checked. Only the documented subset of Go's template language
//! is supported.

/// A template that builds a key's path from the list's path and the key.
#[derive(Clone, PartialEq)]
pub struct KeysFilter(Vec<TemplatePart>);

#[derive(Clone, PartialEq)]
enum TemplatePart {
    Text(String),
    Path(Vec<Transform>),
    Key(Vec<Transform>),
}

#[derive(Clone, PartialEq)]
enum Transform {
    Replace { from: String, to: String },
    Lowercase,
    Uppercase,
}

const UNKNOWN: &str = "\
    expected {{ .path }} or {{ .key }}, each optionally with `| replace \"a\" \"b\"`, `| lowercase` or \
    `| uppercase`";

impl KeysFilter {
    /// Parses a template. It must use `.key`, or all keys would have the same path.
    pub(super) fn parse(template: &str) -> Result<Self, &'static str> {
        let mut pieces = Vec::new();
        let mut rest = template;
        while let Some((text, after)) = rest.split_once("{{") {
            let (inner, after) = after.split_once("}}").ok_or("expected `}}` after `{{`")?;
            pieces.push(TemplatePart::Text(text.to_owned()));
            pieces.push(TemplatePart::parse(inner).ok_or(UNKNOWN)?);
            rest = after;
        }
        pieces.push(TemplatePart::Text(rest.to_owned()));
        if !pieces.iter().any(|piece| matches!(piece, TemplatePart::Key(_))) {
            return Err("expected {{ .key }} in the template");
        }
        Ok(Self(pieces))
    }

    pub(super) fn path_of(&self, list: &str, key: &str) -> String {
        let parts = self.0.iter().map(|piece| match piece {
            TemplatePart::Text(text) => text.clone(),
            TemplatePart::Path(changes) => apply_transforms(list, changes),
            TemplatePart::Key(changes) => apply_transforms(key, changes),
        });
        parts.collect()
    }
}

impl TemplatePart {
    fn parse(inner: &str) -> Option<Self> {
        let mut words = split_words(inner)?.into_iter();
        let variable = words.next()?;
        let mut changes = Vec::new();
        while let Some(bar) = words.next() {
            let change = match (bar, words.next()?) {
                ("|", "replace") => Transform::Replace {
                    from: unquote(words.next()?)?,
                    to: unquote(words.next()?)?,
                },
                ("|", "lowercase") => Transform::Lowercase,
                ("|", "uppercase") => Transform::Uppercase,
                _ => return None,
            };
            changes.push(change);
        }
        match variable {
            ".path" => Some(Self::Path(changes)),
            ".key" => Some(Self::Key(changes)),
            _ => None,
        }
    }
}

/// Splits an action into words, pipes and quoted strings.
fn split_words(inner: &str) -> Option<Vec<&str>> {
    let mut words = Vec::new();
    let mut rest = inner.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '|' => 1,
            '"' | '`' => rest[1..].find(first)? + 2,
            _ => rest.find([' ', '|']).unwrap_or(rest.len()),
        };
        let (word, after) = rest.split_at(length);
        words.push(word);
        rest = after.trim_start();
    }
    Some(words)
}

fn unquote(word: &str) -> Option<String> {
    let inner = |mark: char| word.strip_prefix(mark)?.strip_suffix(mark);
    let text = inner('"')
        .filter(|text| !text.contains('\\'))
        .or_else(|| inner('`'))?;
    Some(text.to_owned())
}

fn apply_transforms(text: &str, changes: &[Transform]) -> String {
    changes.iter().fold(text.to_owned(), |text, change| match change {
        Transform::Replace { from, to } => text.replace(from, to),
        Transform::Lowercase => text.to_lowercase(),
        Transform::Uppercase => text.to_uppercase(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_made_of_list_and_key() {
        for (template, path) in [
            ("{{ .path }}{{ .key }}", "test/metadata/A b/"),
            (
                "{{.path|replace `test/metadata/` \"test/data/\"}}{{.key}}",
                "test/data/A b/",
            ),
            ("x/{{ .key | lowercase | replace \" \" \"|\" }}", "x/a|b/"),
        ] {
            let filter = KeysFilter::parse(template).unwrap();
            assert_eq!(filter.path_of("test/metadata/", "A b/"), path);
        }
        for template in [
            "",
            "a",
            "{{ .path }}",
            "{{ .key",
            "{{ key }}",
            "{{ .key lowercase }}",
            "{{ .key | random }}",
            "{{ .key | replace a b }}",
            "{{ .key | replace \"a }}",
            "{{ }}{{ .key }}",
        ] {
            assert!(KeysFilter::parse(template).is_err(), "{template}");
        }
    }
}
