//! Matches and ranks paths by what a user has typed so far.
//!
//! Each word of the query must occur in the path, in any case: as a substring, or with other characters in between. A substring
//! ranks higher, and more so if it is a whole word and in the last segment.

use std::ops::Range;

/// A parsed query.
#[derive(Clone)]
pub struct FuzzyQuery {
    /// Case-folded and distinct.
    words: Vec<String>,
}

/// The cost of a scattered match starts above that of every substring.
const SCATTERED_COST: usize = 16;

impl FuzzyQuery {
    pub fn new(text: &str) -> Self {
        let mut words: Vec<String> = text.split_whitespace().map(folded).collect();
        words.sort_unstable();
        words.dedup();
        Self { words }
    }

    /// The matched parts of a path in ascending order: each a start and an exclusive end, counted in characters.
    pub fn matched_ranges(&self, path: &str) -> Vec<[usize; 2]> {
        let (path, mut byte_ranges) = (folded(path), Vec::new());
        for word in &self.words {
            match_word(word, &path, |range| byte_ranges.push(range));
        }
        let mut ranges: Vec<[usize; 2]> = Vec::new();
        for (position, (offset, _)) in path.char_indices().enumerate() {
            if byte_ranges.iter().any(|range| range.contains(&offset)) {
                match ranges.last_mut() {
                    Some([_, end]) if *end == position => *end += 1,
                    _ => ranges.push([position, position + 1]),
                }
            }
        }
        ranges
    }

    /// The rank of a [folded](push_folded) path; lower is better. `None` if it does not match.
    pub(super) fn rank(&self, path: &str) -> Option<(usize, usize)> {
        let costs = self.words.iter().map(|word| match_word(word, path, drop));
        // Of two equal matches, the shorter path is the more likely one. Without a query, paths stay in order.
        let length = if self.words.is_empty() { 0 } else { path.len() };
        Some((costs.sum::<Option<usize>>()?, length))
    }
}

/// Appends text in lower case. Each character stays one character, so that positions carry over to the original.
pub(super) fn push_folded(buffer: &mut String, text: &str) {
    if text.is_ascii() {
        let start = buffer.len();
        buffer.push_str(text);
        buffer[start..].make_ascii_lowercase();
    } else {
        buffer.extend(
            text.chars()
                .map(|character| character.to_lowercase().next().unwrap_or(character)),
        );
    }
}

fn folded(text: &str) -> String {
    let mut buffer = String::new();
    push_folded(&mut buffer, text);
    buffer
}

/// The cost of a word's best match. `on_match` receives its byte ranges.
fn match_word(word: &str, path: &str, mut on_match: impl FnMut(Range<usize>)) -> Option<usize> {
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
    let (before, after) = (&path[..range.start], &path[range.end..]);
    let starts_inside_word = before.ends_with(char::is_alphanumeric);
    let ends_inside_word = after.starts_with(char::is_alphanumeric);
    let is_last_segment = before.ends_with('/') && after.is_empty();
    4 * usize::from(starts_inside_word)
        + 2 * usize::from(after.contains('/'))
        + usize::from(ends_inside_word)
        + usize::from(!is_last_segment)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn closer_matches_rank_higher() {
        let query = FuzzyQuery::new("DB");
        let best_first = [
            "kv/db",
            "kv/app/db",
            "kv/app/db-url",
            "kv/dbx",
            "kv/db/url",
            "kv/mongodb",
            "kv/d-b",
            "kv/d/a/b",
        ];
        let ranks = best_first.map(|path| query.rank(path).unwrap());
        assert!(ranks.is_sorted_by(|a, b| a < b), "{ranks:?}");
        assert_eq!(query.rank("kv/b-d"), None);
    }

    #[test]
    fn every_word_must_match_in_any_order() {
        let query = FuzzyQuery::new(" stripe  prod ");
        assert!(query.rank("kv/prod/stripe-key").is_some());
        assert_eq!(query.rank("kv/test/stripe-key"), None);
    }

    #[test]
    fn ranges_count_characters() {
        assert_eq!(
            FuzzyQuery::new("äb ky").matched_ranges("İ🔑/ÄB/key"),
            [[3, 5], [6, 7], [8, 9]]
        );
    }

    proptest! {
        #[test]
        fn a_word_matches_exactly_the_paths_that_contain_its_characters_in_order(word in "[abÉé/]{1,4}", path in "[abÉé/İ-]{0,10}") {
            let (query, lower) = (FuzzyQuery::new(&word), folded(&path));
            let mut rest = lower.chars();
            let is_match = folded(&word).chars().all(|letter| rest.any(|other| other == letter));
            prop_assert_eq!(query.rank(&lower).is_some(), is_match);
            let characters: Vec<char> = lower.chars().collect();
            let ranges = query.matched_ranges(&path).into_iter();
            let marked: String = ranges.flat_map(|[start, end]| &characters[start..end]).collect();
            prop_assert_eq!(marked, if is_match { folded(&word) } else { String::new() });
        }
    }
}
