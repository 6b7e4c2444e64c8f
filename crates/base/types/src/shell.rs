//! Builds the words of commands that messages suggest.

use std::borrow::Cow;

/// Quotes the argument `text` if a POSIX shell would interpret any of it.
pub fn shell_word(text: &str) -> Cow<'_, str> {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "/._-:@+,=".contains(character);
    // zsh replaces `=NAME` with a program's path.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r"'\''")).into()
}

/// The `--namespace` option after a space, for a command that a node suggests. An empty `path` is the root namespace, which
/// is named too, because a node does not know which namespace the reader's context or project selects.
pub fn namespace_option(path: &str) -> String {
    let path = if path.is_empty() { "root" } else { path };
    format!(" --namespace {}", shell_word(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_that_a_shell_would_change_are_quoted() {
        for (word, expected) in [
            ("--mount=a/b", "--mount=a/b"),
            ("", "''"),
            ("=ls", "'=ls'"),
            ("a=~", "'a=~'"),
            ("it's", r"'it'\''s'"),
        ] {
            assert_eq!(shell_word(word), expected);
        }
    }

    #[test]
    fn the_root_namespace_is_named_too() {
        assert_eq!(namespace_option(""), " --namespace root");
        assert_eq!(namespace_option("eu/prod"), " --namespace eu/prod");
    }
}
