//! How users and roles are called.

use super::super::{address::Address, errors::Refusal, paths::Rest};

/// The longest name, in bytes.
const NAME_BYTES_MAX: usize = 512;

/// Whether a path can name a user or a role so: by letters, digits and `_`, and between them by `-` and `.`.
pub fn is_name(name: &str) -> bool {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let is_inner = |character: char| is_word(character) || matches!(character, '-' | '.');
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(is_word)
        && name.ends_with(is_word)
        && name.chars().all(is_inner)
}

/// Under which name a record of a mount is kept.
pub fn record(address: &Address, name: &str) -> String {
    format!("{}/{name}", address.mounted.mount.accessor)
}

/// The name of a user or a role that a path has. Capitals make no difference.
pub fn named(name: &Rest) -> Result<String, Refusal> {
    let name = name.as_str().to_lowercase();
    Some(name)
        .filter(|name| is_name(name))
        .ok_or(Refusal::UnsupportedPath)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_plain() {
        for name in ["a", "A1", "web-app.prod", "_", "a__b"] {
            assert!(is_name(name), "{name}");
        }
        for name in ["", "-a", "a-", ".", "a b", "ü", "a/b", "a@b", &"a".repeat(513)] {
            assert!(!is_name(name), "{name}");
        }
    }
}
