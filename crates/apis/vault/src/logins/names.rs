//! The names of users and roles, and of the records that store them.

use super::super::{address::MountAddress, errors::VaultError, paths::PathParameter};

const NAME_BYTES_MAX: usize = 512;

/// Whether a name is valid: letters, digits and `_`, with `-` and `.` allowed except at the ends.
pub fn is_valid_name(name: &str) -> bool {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let is_inner = |character: char| is_word(character) || matches!(character, '-' | '.');
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(is_word)
        && name.ends_with(is_word)
        && name.chars().all(is_inner)
}

/// The registry name of a mount's record.
pub fn record_name(address: &MountAddress, name: &str) -> String {
    format!("{}/{name}", address.mounted.mount.accessor)
}

/// The user or role name in a path, in lowercase.
pub fn name_from_path(name: &PathParameter) -> Result<String, VaultError> {
    let name = name.as_str().to_lowercase();
    Some(name)
        .filter(|name| is_valid_name(name))
        .ok_or(VaultError::UnsupportedPath)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_use_only_safe_characters() {
        for name in ["a", "A1", "web-app.prod", "_", "a__b"] {
            assert!(is_valid_name(name), "{name}");
        }
        for name in ["", "-a", "a-", ".", "a b", "ü", "a/b", "a@b", &"a".repeat(513)] {
            assert!(!is_valid_name(name), "{name}");
        }
    }
}
