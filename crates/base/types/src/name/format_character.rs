//! Detects Unicode format characters. They are invisible or change how others are displayed, so they can make
//! two names look alike.

use icu_properties::{CodePointMapData, props::GeneralCategory};

/// Whether a character is in the Unicode category Cf, Zl or Zp, such as a zero-width space or a direction
/// mark.
pub fn is_format_character(character: char) -> bool {
    !character.is_ascii()
        && matches!(
            CodePointMapData::<GeneralCategory>::new().get(character),
            GeneralCategory::Format | GeneralCategory::LineSeparator | GeneralCategory::ParagraphSeparator
        )
}

/// Whether it is a control character or a format character.
pub fn is_invisible(character: char) -> bool {
    character.is_control() || is_format_character(character)
}

/// The first format character that the name does not need. Persian and Indic words and many emoji need
/// joiners, but next to ASCII a joiner only disguises a name.
pub(super) fn needless_format_character(name: &str) -> Option<char> {
    const JOINERS: [char; 2] = ['\u{200c}', '\u{200d}'];
    let joins = |character: Option<char>| {
        character.is_some_and(|character| !character.is_ascii() && !is_format_character(character))
    };
    let is_needless = |(offset, character): &(usize, char)| {
        is_format_character(*character) && {
            let (before, after) = (&name[..*offset], &name[offset + character.len_utf8()..]);
            let can_join = joins(before.chars().next_back()) && joins(after.chars().next());
            !(can_join && JOINERS.contains(character))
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
    fn letters_and_emoji_are_not_format_characters() {
        assert!(
            "aé ١木\u{301}🔑\u{fe0f}\n"
                .chars()
                .all(|character| !is_format_character(character))
        );
    }

    proptest! {
        #[test]
        fn format_characters_are_the_categories_cf_zl_and_zp(format in "[\\p{Cf}\\p{Zl}\\p{Zp}]", other in "[^\\p{Cf}\\p{Zl}\\p{Zp}]") {
            prop_assert!(format.chars().all(is_format_character));
            prop_assert!(!other.chars().any(is_format_character));
        }
    }
}
