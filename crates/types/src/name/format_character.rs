//! Characters that nobody sees, or that change how others are shown: with them two names look alike.

use icu_properties::{CodePointMapData, props::GeneralCategory};

/// Whether it is of Unicode's categories Cf, Zl or Zp, such as a zero-width space or a change of direction.
pub fn is_format_character(character: char) -> bool {
    !character.is_ascii()
        && matches!(
            CodePointMapData::<GeneralCategory>::new().get(character),
            GeneralCategory::Format | GeneralCategory::LineSeparator | GeneralCategory::ParagraphSeparator
        )
}

/// A format character that words do not need. Persian and Indic words, and many emoji, need joiners between their
/// characters; beside ASCII a joiner only makes a name look like another.
pub(super) fn needless_format_character(name: &str) -> Option<char> {
    const JOINERS: [char; 2] = ['\u{200c}', '\u{200d}'];
    let joins = |character: Option<char>| {
        character.is_some_and(|character| !character.is_ascii() && !is_format_character(character))
    };
    let is_needless = |(at, character): &(usize, char)| {
        is_format_character(*character) && {
            let (before, after) = (&name[..*at], &name[at + character.len_utf8()..]);
            let joined = joins(before.chars().next_back()) && joins(after.chars().next());
            !(joined && JOINERS.contains(character))
        }
    };
    name.char_indices()
        .find(is_needless)
        .map(|(_, character)| character)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn letters_and_emoji_are_none() {
        assert!(
            "aé ١木\u{301}🔑\u{fe0f}\n"
                .chars()
                .all(|character| !is_format_character(character))
        );
    }

    proptest! {
        #[test]
        fn it_is_those_categories(format in "[\\p{Cf}\\p{Zl}\\p{Zp}]", other in "[^\\p{Cf}\\p{Zl}\\p{Zp}]") {
            prop_assert!(format.chars().all(is_format_character));
            prop_assert!(!other.chars().any(is_format_character));
        }
    }
}
