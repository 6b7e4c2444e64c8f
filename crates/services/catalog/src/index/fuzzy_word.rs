//! Matches one word of a query against a path or against metadata, and gives the match a cost. Lower is better.
//!
//! | Cost | The word is | Example for `db` |
//! |---|---|---|
//! | 0, 1 | a whole segment | `app/db`, `db/url` |
//! | 2, 3 | a whole word of a segment | `app/db-url` |
//! | 4 | a whole tag | |
//! | 5, 6 | the start of a word of a segment | `app/dba` |
//! | 7, 8 | any other part of a segment | `app/mongodb` |
//! | 10 | the start of a word of a tag or of the description | |
//! | from 12 | an abbreviation within one segment | `app/database` |
//! | from 32 | scattered over the path | `prod/webhook` |
//!
//! Of two costs, the lower is for the last segment.

use super::entry::ListingMetadata;
use std::ops::Range;

const WHOLE_TAG_COST: usize = 4;
const METADATA_COST: usize = 10;
const ABBREVIATION_COST: usize = 12;
pub(super) const SCATTERED_COST: usize = 32;

/// How many characters an abbreviation may leave out between its first and its last: `pwd` for `password` needs five.
const SKIPPED_MAX: usize = 5;

/// A character in lower case. It stays one character, so that positions carry over to the original.
pub(super) fn fold(character: char) -> char {
    if character.is_ascii() {
        return character.to_ascii_lowercase();
    }
    character.to_lowercase().next().unwrap_or(character)
}

/// The cost of a folded word's best match in a folded path. `on_match` receives its byte ranges.
pub(super) fn match_in_path(word: &str, path: &str, mut on_match: impl FnMut(Range<usize>)) -> Option<usize> {
    // Most paths fail here, which is the cheapest test.
    let mut end = 0;
    for character in word.chars() {
        end += path[end..].find(character)? + character.len_utf8();
    }
    let substrings = path
        .match_indices(word)
        .map(|(start, _)| start..start + word.len());
    let substrings = substrings.map(|range| (substring_cost(path, &range), range));
    if let Some((cost, range)) = substrings.min_by_key(|(cost, _)| *cost) {
        on_match(range);
        return Some(cost);
    }
    let starts = path.match_indices(word.chars().next()?).map(|(start, _)| start);
    let abbreviations = starts.filter_map(|start| Some((abbreviation_cost(word, path, start, drop)?, start)));
    if let Some((_, start)) = abbreviations.min() {
        return abbreviation_cost(word, path, start, on_match);
    }
    // Matching backwards from the earliest end gives the shortest span with that end.
    let (mut start, mut gaps) = (end, 0);
    for character in word.chars().rev() {
        let offset = path[..start].rfind(character)?;
        gaps += usize::from(offset + character.len_utf8() != start);
        on_match(offset..offset + character.len_utf8());
        start = offset;
    }
    Some(SCATTERED_COST + 4 * gaps + (end - start - word.len()))
}

fn substring_cost(path: &str, range: &Range<usize>) -> usize {
    let (before, matched, after) = (&path[..range.start], &path[range.clone()], &path[range.end..]);
    let starts_segment = before.is_empty() || before.ends_with('/') || matched.starts_with('/');
    let ends_segment = after.is_empty() || after.starts_with('/') || matched.ends_with('/');
    let starts_word = starts_segment || !before.ends_with(char::is_alphanumeric);
    let ends_word = ends_segment || !after.starts_with(char::is_alphanumeric);
    let cost = match (starts_word, ends_word) {
        (true, true) if starts_segment && ends_segment => 0,
        (true, true) => 2,
        (true, false) => 5,
        (false, _) => 7,
    };
    cost + usize::from(after.contains('/'))
}

/// The cost of the word as an abbreviation that begins at `start`, where a word of the path must begin.
fn abbreviation_cost(
    word: &str,
    path: &str,
    start: usize,
    mut on_match: impl FnMut(Range<usize>),
) -> Option<usize> {
    if path[..start].ends_with(char::is_alphanumeric) {
        return None;
    }
    let (mut remaining, mut skipped) = (word.chars().peekable(), 0);
    for (offset, character) in path[start..].char_indices() {
        if remaining.next_if_eq(&character).is_some() {
            on_match(start + offset..start + offset + character.len_utf8());
            if remaining.peek().is_none() {
                return Some(ABBREVIATION_COST + skipped);
            }
        } else if character == '/' || skipped == SKIPPED_MAX {
            return None;
        } else {
            skipped += 1;
        }
    }
    None
}

/// The cost of a folded word's best match in the tags and the description, if it is below `path_cost`.
pub(super) fn match_in_metadata(
    word: &str,
    metadata: &ListingMetadata,
    path_cost: Option<usize>,
) -> Option<usize> {
    let is_better = |cost: usize| path_cost.is_none_or(|path_cost| cost < path_cost);
    let is_whole = |tag: &str| tag.chars().map(fold).eq(word.chars());
    let has_word = |text: &str| find_word_start(word, text).is_some();
    if is_better(WHOLE_TAG_COST) && metadata.tags.iter().any(|tag| is_whole(tag)) {
        return Some(WHOLE_TAG_COST);
    }
    let is_match = is_better(METADATA_COST)
        && (metadata.tags.iter().any(|tag| has_word(tag)) || has_word(&metadata.description));
    is_match.then_some(METADATA_COST)
}

/// The byte offset of the first word of `text` that starts with the folded `word`. Only ASCII continues a word,
/// because some scripts do not separate theirs.
pub(super) fn find_word_start(word: &str, text: &str) -> Option<usize> {
    let mut is_inside_word = false;
    for (offset, character) in text.char_indices() {
        if !is_inside_word {
            let mut rest = text[offset..].chars().map(fold);
            if word.chars().all(|letter| rest.next() == Some(letter)) {
                return Some(offset);
            }
        }
        is_inside_word = character.is_ascii_alphanumeric();
    }
    None
}
