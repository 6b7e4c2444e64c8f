//! Quotes the words of commands that messages suggest.

use std::borrow::Cow;

/// Quotes `text` if a POSIX shell would interpret any of it.
pub fn shell_word(text: &str) -> Cow<'_, str> {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "/._-:@+,".contains(character);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r"'\''")).into()
}
