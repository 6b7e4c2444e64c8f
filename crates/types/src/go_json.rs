//! How Go's `encoding/json` finds the field that a key means: without regard to case. What was written for setec,
//! requests and policies, relies on it.

/// Whether a key means the field of this name, which is in lower case.
pub fn is_key(key: &str, name: &str) -> bool {
    folded(key).eq(name.chars())
}

/// Whether a key begins like a field's name: it may be that name, misspelt.
pub(crate) fn begins_like(key: &str, name: &str) -> bool {
    let mut key = folded(key);
    name.chars().all(|character| key.next() == Some(character))
}

/// Folds case by Unicode's simple folding, in which two characters outside of ASCII fold to a letter within.
fn folded(key: &str) -> impl Iterator<Item = char> + '_ {
    key.chars().map(|character| match character {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        character => character.to_ascii_lowercase(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_no_case() {
        for key in ["secret", "Secret", "SECRET", "\u{17f}ecret"] {
            assert!(is_key(key, "secret"), "{key}");
        }
        assert!(!is_key("secrets", "secret") && !is_key("secre", "secret"));
    }
}
