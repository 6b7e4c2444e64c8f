//! Detects names that a reader could mistake for others (homographs).

use super::format_character::{is_format_character, needless_format_character};
use icu_properties::{
    CodePointMapData, CodePointSetData,
    props::{DefaultIgnorableCodePoint, Script},
};
use std::mem;

/// The character that makes a name misleading, if any: an invisible character, unusual white space, a leading
/// or trailing space, or a look-alike from another script in a Latin word, such as Cyrillic U+043E in
/// `operator`. A word entirely in another script is not misleading.
pub fn misleading_character(name: &str) -> Option<char> {
    let end_characters = [name.chars().next(), name.chars().next_back()];
    let blank = end_characters.into_iter().flatten().find(|end| *end == ' ');
    let mut words = name.split(|character: char| !character.is_alphanumeric());
    blank
        .or_else(|| needless_format_character(name))
        .or_else(|| other_invisible_character(name))
        .or_else(|| words.find_map(foreign_letter_in_latin_word))
}

/// Finds other invisible characters and unusual white space. A variation selector is legitimate after an
/// emoji, but not after ASCII.
fn other_invisible_character(name: &str) -> Option<char> {
    let ignorable_set = CodePointSetData::new::<DefaultIgnorableCodePoint>();
    let mut before = ' ';
    name.chars().find(|character| {
        let follows_ascii = mem::replace(&mut before, *character).is_ascii();
        let is_ignored = ignorable_set.contains(*character) && !is_format_character(*character);
        (is_ignored && follows_ascii) || (character.is_whitespace() && *character != ' ')
    })
}

fn foreign_letter_in_latin_word(word: &str) -> Option<char> {
    let script = |letter: char| CodePointMapData::<Script>::new().get(letter);
    let looks_latin = |letter: &char| {
        matches!(
            script(*letter),
            Script::Armenian
                | Script::Cherokee
                | Script::Coptic
                | Script::Cyrillic
                | Script::Greek
                | Script::Lisu
        )
    };
    let has_latin = word.chars().any(|letter| script(letter) == Script::Latin);
    word.chars().find(looks_latin).filter(|_| has_latin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_alike_names_are_detected() {
        for (name, expected) in [
            ("oper\u{200b}ator", '\u{200b}'),
            ("oper\u{34f}ator", '\u{34f}'),
            ("an\u{a0}operator", '\u{a0}'),
            ("operator ", ' '),
            ("\u{43e}perator", '\u{43e}'),
            ("app://\u{391}pi", '\u{391}'),
        ] {
            assert_eq!(misleading_character(name), Some(expected), "{name:?}");
        }
    }

    #[test]
    fn legitimate_names_of_all_languages_pass() {
        for name in [
            "operator",
            "spiffe://example.org/web",
            "Zoë Müller",
            "Иван Admin",
            "иван@example.org",
            "Ωμέγα",
            "運用チームA",
            "می\u{200c}خواهم",
            "🔑\u{fe0f}-service",
            "µ-service",
            "",
        ] {
            assert_eq!(misleading_character(name), None, "{name:?}");
        }
    }
}
