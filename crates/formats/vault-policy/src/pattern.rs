//! The path patterns of rules, and their priority when several match.

use super::name_ranges::NamePattern;
use std::{borrow::Cow, cmp::Reverse};

/// In a pattern, these stand for a `*` and a `+` that match only themselves. Each has the length of its character.
pub(super) const ESCAPES: [char; 2] = ['\u{1}', '\u{2}'];

/// The pattern that matches exactly this text.
pub(super) fn escape(text: &str) -> String {
    let characters = text.chars().map(|character| match character {
        '*' => ESCAPES[0],
        '+' => ESCAPES[1],
        other => other,
    });
    characters.collect()
}

/// The text that a pattern without wildcards matches.
pub(super) fn unescape(pattern: &str) -> Cow<'_, str> {
    match pattern.contains(ESCAPES) {
        true => pattern.replace(ESCAPES[0], "*").replace(ESCAPES[1], "+").into(),
        false => pattern.into(),
    }
}

/// The paths that a rule matches.
pub(super) enum Pattern<'p> {
    /// One path.
    Exact(&'p str),
    /// All paths with this prefix, as for `secret/*`.
    Prefix(&'p str),
    /// Those that [`Wildcards`] match.
    Wildcards(&'p str),
}

/// A pattern with `+`, which matches any one segment, and optionally a final `*`.
pub(super) struct Wildcards {
    weight: Priority,
    /// Without the star.
    path: String,
    /// The same with its [`ESCAPES`] replaced.
    text: String,
}

/// The priority of a pattern. The highest match decides: the one whose first wildcard comes last, then one
/// without `*`, then one with fewer `+`, then the longest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Priority {
    literal_bytes: usize,
    is_whole: bool,
    wildcards: Reverse<usize>,
    length_bytes: usize,
}

impl<'p> Pattern<'p> {
    pub(super) fn parse(path: &'p str) -> Self {
        if path == "+" || path.starts_with("+/") || path.contains("/+") {
            return Self::Wildcards(path);
        }
        match path.strip_suffix('*') {
            Some(prefix) => Self::Prefix(prefix),
            None => Self::Exact(path),
        }
    }
}

impl Priority {
    /// The priority of a prefix pattern. The length excludes the `*`.
    pub(super) fn for_prefix(length_bytes: usize) -> Self {
        Self {
            literal_bytes: length_bytes,
            is_whole: false,
            wildcards: Reverse(0),
            length_bytes,
        }
    }
}

impl Wildcards {
    pub(super) fn parse(pattern: &str) -> Self {
        let path = pattern.strip_suffix('*').unwrap_or(pattern);
        let weight = Priority {
            // Any `+` counts here, even one inside a segment.
            literal_bytes: path.find('+').unwrap_or(path.len()),
            is_whole: path.len() == pattern.len(),
            wildcards: Reverse(path.split('/').filter(|part| *part == "+").count()),
            length_bytes: path.len(),
        };
        Self {
            weight,
            path: path.to_owned(),
            text: unescape(path).into_owned(),
        }
    }

    pub(super) fn priority(&self) -> Priority {
        self.weight
    }

    /// The pattern's text, which breaks ties between equal weights.
    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// The pattern with its final `*`, if it has one.
    pub(super) fn as_written(&self) -> String {
        let star = if self.weight.is_whole { "" } else { "*" };
        format!("{}{star}", self.text)
    }

    /// The text before the first `+`, with which every match starts.
    pub(super) fn literal(&self) -> &str {
        &self.text[..self.weight.literal_bytes]
    }

    pub(super) fn matches(&self, path: &str) -> bool {
        if !path.starts_with(self.literal()) {
            return false;
        }
        let mut parts = path.split('/');
        let mut pattern_parts = self.path.split('/').zip(self.text.split('/')).peekable();
        while let Some((pattern_part, text)) = pattern_parts.next() {
            let Some(part) = parts.next() else { return false };
            let is_open = !self.weight.is_whole && pattern_parts.peek().is_none();
            if !(pattern_part == "+" || text == part || (is_open && part.starts_with(text))) {
                return false;
            }
        }
        !self.weight.is_whole || parts.next().is_none()
    }

    /// What the pattern requires of a name in a directory, which ends in a slash. `None` if it treats all names alike.
    pub(super) fn name_pattern(&self, directory: &str) -> Option<NamePattern<'_>> {
        let (mut path, mut text) = (self.path.as_str(), self.text.as_str());
        for part in directory.split_terminator('/') {
            let slash = path.find('/')?;
            if &path[..slash] != "+" && &text[..slash] != part {
                return None;
            }
            (path, text) = (&path[slash + 1..], &text[slash + 1..]);
        }
        Some(if path.split('/').any(|part| part == "+") {
            NamePattern::Segments(&text[..path.find('+')?])
        } else if self.weight.is_whole {
            NamePattern::Exact(text)
        } else {
            NamePattern::Prefix(text)
        })
    }

    /// Whether the pattern may match something in a directory, which ends in a slash.
    pub(super) fn may_match_below(&self, directory: &str) -> bool {
        let mut pattern_parts = self.path.split('/');
        let mut parts = directory.trim_end_matches('/').split('/');
        parts.all(|part| {
            pattern_parts
                .next()
                .is_some_and(|pattern_part| pattern_part == "+" || pattern_part == part)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, path: &str) -> bool {
        match Pattern::parse(pattern) {
            Pattern::Wildcards(pattern) => Wildcards::parse(pattern).matches(path),
            Pattern::Exact(_) | Pattern::Prefix(_) => panic!("{pattern} has no wildcards"),
        }
    }

    #[test]
    fn a_plus_matches_one_segment() {
        for (pattern, path) in [
            ("+", "a"),
            ("test/+/segment", "test/foo/segment"),
            ("+/segment/at/front", "test/segment/at/front"),
            ("at/end/v2/+/", "at/end/v2/foo/"),
            ("at/end/+", "at/end/"),
            ("test/+/wildcard/+/*", "test/a/wildcard/b/"),
            ("test/+/wildcard/+/*", "test/a/wildcard/b/c/d"),
            ("a/+/end*", "a/b/ending/c"),
            ("a/+b", "a/+b"),
        ] {
            assert!(matches(pattern, path), "{pattern} {path}");
        }
        for (pattern, path) in [
            ("+", "a/b"),
            ("test/+/segment", "test/foo/bar/segment"),
            ("at/end/+", "at/end/foo/"),
            ("test/+/wildcard/+/*", "test/a/wildcard/b"),
            ("a/+/end*", "a/b/en"),
            ("a/+b", "a/cb"),
        ] {
            assert!(!matches(pattern, path), "{pattern} {path}");
        }
    }
}
