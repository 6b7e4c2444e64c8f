//! The name patterns of grants, as in setec: `*` matches any run of characters including `/`, and everything
//! else matches itself. Matching never backtracks and is linear in the name for each literal piece, so no
//! pattern is expensive.

use std::fmt;

/// A pattern of secret names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pattern(String);

impl Pattern {
    /// Matches every name.
    pub const EVERYTHING: &str = "*";

    /// Every string is a pattern.
    pub fn new(pattern: impl Into<String>) -> Self {
        Self(pattern.into())
    }

    /// The pattern as written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        matches_glob(&self.0, name)
    }
}

/// Whether `glob` matches all of `text`. Each `*` matches any run of characters, including an empty one.
pub fn matches_glob(glob: &str, text: &str) -> bool {
    let mut pieces = glob.split('*');
    let first = pieces.next().expect("split yields at least one piece");
    let Some(mut rest) = text.strip_prefix(first) else {
        return false;
    };
    let Some(last) = pieces.next_back() else {
        return rest.is_empty();
    };
    // Between two stars the leftmost match is always safe, because it leaves the most text for the rest.
    for piece in pieces {
        let Some(offset) = rest.find(piece) else {
            return false;
        };
        rest = &rest[offset + piece.len()..];
    }
    rest.ends_with(last)
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pattern(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn naive(pattern: &[char], name: &[char]) -> bool {
        match pattern.split_first() {
            None => name.is_empty(),
            Some(('*', rest)) => (0..=name.len()).any(|skip| naive(rest, &name[skip..])),
            Some((expected, rest)) => name
                .split_first()
                .is_some_and(|(c, name)| c == expected && naive(rest, name)),
        }
    }

    #[test]
    fn stars_match_slashes_too() {
        assert!(Pattern::new("dev/*").matches("dev/a/b"));
        assert!(Pattern::new("dev/*").matches("dev/"));
        assert!(!Pattern::new("dev/*").matches("dev"));
        assert!(!Pattern::new("a*a").matches("a"));
        assert!(Pattern::new("a*a").matches("aa"));
        assert!(Pattern::new("*").matches("anything"));
        assert!(!Pattern::new("").matches("a"));
        assert!(!Pattern::new("A").matches("a"));
    }

    proptest! {
        #[test]
        fn agrees_with_the_naive_matcher(pattern in "[ab*é/]{0,9}", name in "[abé/]{0,12}") {
            let (p, n): (Vec<char>, Vec<char>) = (pattern.chars().collect(), name.chars().collect());
            prop_assert_eq!(Pattern::new(pattern).matches(&name), naive(&p, &n));
        }
    }
}
