//! `list_scan_response_keys_filter_path`, which hides the keys of a list that the token may not read.
//!
//! A template maps each key to the path that is checked. Only the documented subset of Go's template language
//! is supported.

/// A template that builds a key's path from the list's path and the key.
#[derive(Clone)]
pub struct KeysFilter(Vec<Piece>);

#[derive(Clone)]
enum Piece {
    Text(String),
    Path(Vec<Change>),
    Key(Vec<Change>),
}

#[derive(Clone)]
enum Change {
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
            pieces.push(Piece::Text(text.to_owned()));
            pieces.push(Piece::parse(inner).ok_or(UNKNOWN)?);
            rest = after;
        }
        pieces.push(Piece::Text(rest.to_owned()));
        if !pieces.iter().any(|piece| matches!(piece, Piece::Key(_))) {
            return Err("expected {{ .key }} in the template");
        }
        Ok(Self(pieces))
    }

    pub(super) fn path_of(&self, list: &str, key: &str) -> String {
        let written = self.0.iter().map(|piece| match piece {
            Piece::Text(text) => text.clone(),
            Piece::Path(changes) => changed(list, changes),
            Piece::Key(changes) => changed(key, changes),
        });
        written.collect()
    }
}

impl Piece {
    fn parse(inner: &str) -> Option<Self> {
        let mut words = words(inner)?.into_iter();
        let what = words.next()?;
        let mut changes = Vec::new();
        while let Some(bar) = words.next() {
            let change = match (bar, words.next()?) {
                ("|", "replace") => Change::Replace {
                    from: quoted(words.next()?)?,
                    to: quoted(words.next()?)?,
                },
                ("|", "lowercase") => Change::Lowercase,
                ("|", "uppercase") => Change::Uppercase,
                _ => return None,
            };
            changes.push(change);
        }
        match what {
            ".path" => Some(Self::Path(changes)),
            ".key" => Some(Self::Key(changes)),
            _ => None,
        }
    }
}

/// Splits an action into words, pipes and quoted strings.
fn words(inner: &str) -> Option<Vec<&str>> {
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

fn quoted(word: &str) -> Option<String> {
    let inner = |mark: char| word.strip_prefix(mark)?.strip_suffix(mark);
    let text = inner('"')
        .filter(|text| !text.contains('\\'))
        .or_else(|| inner('`'))?;
    Some(text.to_owned())
}

fn changed(text: &str, changes: &[Change]) -> String {
    changes.iter().fold(text.to_owned(), |text, change| match change {
        Change::Replace { from, to } => text.replace(from, to),
        Change::Lowercase => text.to_lowercase(),
        Change::Uppercase => text.to_uppercase(),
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
