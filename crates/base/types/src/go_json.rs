//! Case-insensitive matching of JSON keys, as Go's `encoding/json` does it. Requests and policies written for
//! setec rely on it.

/// Whether `key` matches the field `name`, which must be in lower case.
pub fn is_key(key: &str, name: &str) -> bool {
    folded(key).eq(name.chars())
}

/// Whether `key` starts with the field `name`, and so may be a misspelling of it.
pub(crate) fn starts_with_field(key: &str, name: &str) -> bool {
    let mut key = folded(key);
    name.chars().all(|character| key.next() == Some(character))
}

/// Applies Unicode simple case folding, in which two non-ASCII characters fold to ASCII letters.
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
    fn keys_are_case_insensitive() {
        for key in ["secret", "Secret", "SECRET", "\u{17f}ecret"] {
            assert!(is_key(key, "secret"), "{key}");
        }
        assert!(!is_key("secrets", "secret") && !is_key("secre", "secret"));
    }
}
