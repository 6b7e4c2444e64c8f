//! Generates the random alphanumeric text of bearers and handles.

pub use conclave_types::random::random_characters;

use zeroize::Zeroizing;

pub(super) const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// 142 bits.
const CHARACTERS: usize = 24;

/// Unguessable text between a prefix that names its kind and a suffix that names its scope.
pub(super) fn random_text(prefix: &str, suffix: &str) -> Zeroizing<String> {
    // Allocate once: a reallocation would leave copies that are not zeroized.
    let mut text = Zeroizing::new(String::with_capacity(prefix.len() + CHARACTERS + suffix.len()));
    text.push_str(prefix);
    text.push_str(&random_characters(ALPHABET, CHARACTERS));
    text.push_str(suffix);
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn random_text_has_its_prefix_and_uses_the_whole_alphabet() {
        let texts: Vec<_> = (0..200).map(|_| random_text("s.", ".t")).collect();
        let mut seen = BTreeSet::new();
        for text in &texts {
            let random = text.strip_prefix("s.").unwrap().strip_suffix(".t").unwrap();
            assert_eq!(random.len(), CHARACTERS);
            seen.extend(random.bytes());
        }
        assert!(seen.iter().eq(ALPHABET));
        assert_ne!(texts[0], texts[1]);
    }
}
