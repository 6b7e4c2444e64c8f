//! The names of users and roles, and of the records that store them.

use super::super::{address::Address, errors::Refusal, paths::Rest};

const NAME_BYTES_MAX: usize = 512;

/// Whether a name is valid: letters, digits and `_`, with `-` and `.` allowed except at the ends.
pub fn is_name(name: &str) -> bool {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let is_inner = |character: char| is_word(character) || matches!(character, '-' | '.');
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(is_word)
        && name.ends_with(is_word)
        && name.chars().all(is_inner)
}

/// The registry name of a mount's record.
pub fn record(address: &Address, name: &str) -> String {
    format!("{}/{name}", address.mounted.mount.accessor)
}

/// The user or role name in a path, in lowercase.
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
    fn names_use_only_safe_characters() {
        for name in ["a", "A1", "web-app.prod", "_", "a__b"] {
            assert!(is_name(name), "{name}");
        }
        for name in ["", "-a", "a-", ".", "a b", "ü", "a/b", "a@b", &"a".repeat(513)] {
            assert!(!is_name(name), "{name}");
        }
    }
}
