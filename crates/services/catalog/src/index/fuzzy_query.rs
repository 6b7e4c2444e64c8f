//! Matches and ranks secrets by what a user has typed so far.
//!
//! Each word of the query must match the path, a tag or the description, in any case. A secret's rank is the sum of
//! [its words' costs](super::fuzzy_word).

use super::{
    entry::ListingMetadata,
    fuzzy_word::{SCATTERED_COST, find_word_start, fold, match_in_metadata, match_in_path},
};
use std::ops::Range;

/// A parsed query.
#[derive(Clone)]
pub struct FuzzyQuery {
    /// Case-folded and distinct.
    words: Vec<String>,
}

/// Why a secret matches. Each word counts only where it matches best.
#[derive(Default)]
pub struct MatchReason {
    /// The matched parts of the path in ascending order: each a start and an exclusive end, counted in characters.
    pub ranges: Vec<[usize; 2]>,
    /// The matched tags.
    pub tags: Vec<String>,
    /// The part of the description around its first match.
    pub description: Option<String>,
}

/// A query, prepared for the paths of one store.
pub(super) struct StoreQuery<'q> {
    words: Vec<QueryWord<'q>>,
}

struct QueryWord<'q> {
    typed: &'q str,
    /// The secret's path, if the word is a path of Vault's API in this store.
    without_route: Option<String>,
}

/// The quality of a match. Lower is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Rank {
    /// Whether a word matches only with its characters scattered over the path.
    pub(super) is_scattered: bool,
    cost: usize,
    /// Of two equal matches, the shorter path is the more likely one.
    path_bytes: usize,
}

/// What a path of Vault's API has between a mount and a secret's name.
const ROUTES: [&str; 2] = ["data/", "metadata/"];
/// The size of a description's excerpt, and how much of it may precede the match.
const EXCERPT_BYTES: usize = 120;
const EXCERPT_LEAD_BYTES: usize = 32;

impl FuzzyQuery {
    pub fn new(text: &str) -> Self {
        let mut words: Vec<String> = text.split_whitespace().map(folded).collect();
        words.sort_unstable();
        words.dedup();
        Self { words }
    }

    /// The matched parts of a path in ascending order: each a start and an exclusive end, counted in characters.
    pub fn matched_ranges(&self, path: &str) -> Vec<[usize; 2]> {
        self.for_store("").reason(path, None).ranges
    }

    /// The query for all stores, unless a word may be a path of Vault's API, whose meaning depends on the store.
    pub(super) fn for_any_store(&self) -> Option<StoreQuery<'_>> {
        let is_plain = |word: &String| {
            api_path(word) == Some(word.as_str()) && !ROUTES.iter().any(|route| word.contains(route))
        };
        self.words.iter().all(is_plain).then(|| self.for_store(""))
    }

    /// Prepares the query for the paths that start with a store's `prefix`.
    pub(super) fn for_store(&self, prefix: &str) -> StoreQuery<'_> {
        let prefix = folded(prefix);
        let words = self.words.iter().map(|typed| QueryWord {
            typed,
            without_route: without_route(typed, &prefix),
        });
        StoreQuery {
            words: words.collect(),
        }
    }
}

impl StoreQuery<'_> {
    /// The rank of a secret with this [folded](push_folded) path. `None` if it does not match. Metadata never
    /// makes a rank worse.
    pub(super) fn rank(&self, path: &str, metadata: Option<&ListingMetadata>) -> Option<Rank> {
        let mut rank = Rank {
            is_scattered: false,
            cost: 0,
            // Without a query, paths stay in order.
            path_bytes: if self.words.is_empty() { 0 } else { path.len() },
        };
        for word in &self.words {
            let path_cost = word.best_spelling(path).map(|(cost, _)| cost);
            let metadata_cost =
                metadata.and_then(|metadata| match_in_metadata(word.typed, metadata, path_cost));
            let cost = metadata_cost.or(path_cost)?;
            rank.is_scattered |= cost >= SCATTERED_COST;
            rank.cost += cost;
        }
        Some(rank)
    }

    /// Where the words match a secret.
    pub(super) fn reason(&self, path: &str, metadata: Option<&ListingMetadata>) -> MatchReason {
        let (path, mut byte_ranges, mut metadata_words) = (folded(path), Vec::new(), Vec::new());
        for word in &self.words {
            let in_path = word.best_spelling(&path);
            let path_cost = in_path.map(|(cost, _)| cost);
            if metadata.is_some_and(|metadata| match_in_metadata(word.typed, metadata, path_cost).is_some()) {
                metadata_words.push(word.typed);
            } else if let Some((_, spelling)) = in_path {
                match_in_path(spelling, &path, |range| byte_ranges.push(range));
            }
        }
        let mut reason = MatchReason {
            ranges: character_ranges(&path, &byte_ranges),
            ..MatchReason::default()
        };
        if let Some(metadata) = metadata {
            let first_match = |text: &str| {
                let offsets = metadata_words
                    .iter()
                    .filter_map(|word| find_word_start(word, text));
                offsets.min()
            };
            let tags = metadata.tags.iter().filter(|tag| first_match(tag).is_some());
            reason.tags = tags.map(ToString::to_string).collect();
            reason.description =
                first_match(&metadata.description).map(|offset| excerpt(&metadata.description, offset));
        }
        reason
    }
}

impl QueryWord<'_> {
    /// The spelling that matches a folded path best, after its cost.
    fn best_spelling(&self, path: &str) -> Option<(usize, &str)> {
        let spellings = [self.typed].into_iter().chain(self.without_route.as_deref());
        let matches = spellings.filter_map(|spelling| Some((match_in_path(spelling, path, drop)?, spelling)));
        matches.min()
    }
}

/// Turns a path of Vault's API or of a policy, such as `/v1/secret/data/app/*`, into `secret/app/`, if it is in the store
/// with this prefix. It may omit namespaces, which clients can send in a header.
fn without_route(word: &str, prefix: &str) -> Option<String> {
    let path = api_path(word)?;
    let starts = prefix.match_indices('/').map(|(slash, _)| slash + 1);
    let mounts = [0].into_iter().chain(starts).map(|start| &prefix[start..]);
    let (mount, name) = mounts
        .filter(|mount| !mount.is_empty())
        .find_map(|mount| Some((mount, path.strip_prefix(mount)?)))?;
    let without_route = ROUTES.iter().find_map(|route| name.strip_prefix(route));
    let path = format!("{mount}{}", without_route.unwrap_or(name));
    (path != word).then_some(path)
}

/// A word without a URL's origin, the API's version and a policy's wildcard.
fn api_path(word: &str) -> Option<&str> {
    let path = match word.split_once("://") {
        Some((_, address)) => address.split_once('/')?.1,
        None => word.trim_start_matches('/'),
    };
    Some(path.strip_prefix("v1/").unwrap_or(path).trim_end_matches('*'))
}

/// Merges byte ranges of a text into ascending ranges of characters.
fn character_ranges(text: &str, byte_ranges: &[Range<usize>]) -> Vec<[usize; 2]> {
    let mut ranges: Vec<[usize; 2]> = Vec::new();
    for (position, (offset, _)) in text.char_indices().enumerate() {
        if byte_ranges.iter().any(|range| range.contains(&offset)) {
            match ranges.last_mut() {
                Some([_, end]) if *end == position => *end += 1,
                _ => ranges.push([position, position + 1]),
            }
        }
    }
    ranges
}

/// The text around a byte offset, with an ellipsis where it is cut.
fn excerpt(text: &str, offset: usize) -> String {
    let boundary = |from: usize| (from..text.len()).find(|index| text.is_char_boundary(*index));
    let start = boundary(offset.saturating_sub(EXCERPT_LEAD_BYTES)).unwrap_or(offset);
    let end = boundary(start + EXCERPT_BYTES).unwrap_or(text.len());
    let ellipsis = |is_cut: bool| if is_cut { "…" } else { "" };
    [ellipsis(start > 0), &text[start..end], ellipsis(end < text.len())].concat()
}

/// Appends text in lower case. Each character stays one character, so that positions carry over to the original.
pub(super) fn push_folded(buffer: &mut String, text: &str) {
    if text.is_ascii() {
        let start = buffer.len();
        buffer.push_str(text);
        buffer[start..].make_ascii_lowercase();
    } else {
        buffer.extend(text.chars().map(fold));
    }
}

fn folded(text: &str) -> String {
    let mut buffer = String::new();
    push_folded(&mut buffer, text);
    buffer
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn rank(query: &str, path: &str) -> Option<Rank> {
        FuzzyQuery::new(query).for_store("").rank(path, None)
    }

    fn metadata(tags: &[&str], description: &str) -> ListingMetadata {
        ListingMetadata {
            tags: tags.iter().map(|tag| Box::from(*tag)).collect(),
            description: description.into(),
            ..ListingMetadata::default()
        }
    }

    #[test]
    fn closer_matches_rank_higher() {
        let best_first = [
            "kv/db",
            "kv/app/db",
            "kv/db/url",
            "kv/app/db-url",
            "kv/dbx",
            "kv/mongodb",
            "kv/d-b",
            "kv/app/database",
            "kv/d/b",
            "kv/d/a/b",
        ];
        let ranks = best_first.map(|path| rank("DB", path).unwrap());
        assert!(ranks.is_sorted_by(|a, b| a < b), "{ranks:?}");
        assert_eq!(rank("DB", "kv/b-d"), None);
    }

    #[test]
    fn an_abbreviation_starts_a_word_and_stays_in_its_segment() {
        for (query, path, is_scattered) in [
            ("pwd", "kv/db-password", false),
            ("prod/db", "kv/prod/database", false),
            ("db", "kv/prod/webhook", true),
            ("gate", "kv/signing-certificate", true),
            ("gate", "kv/grafana-token", true),
        ] {
            assert_eq!(rank(query, path).unwrap().is_scattered, is_scattered, "{path}");
        }
    }

    #[test]
    fn every_word_must_match_in_any_order() {
        assert!(rank(" stripe  prod ", "kv/prod/stripe-key").is_some());
        assert_eq!(rank(" stripe  prod ", "kv/test/stripe-key"), None);
    }

    #[test]
    fn a_path_of_vaults_api_matches_its_secret_in_that_mount() {
        for pasted in [
            "eu/kv/data/app/db",
            "kv/metadata/app/db",
            "/v1/eu/kv/data/app/db",
            "https://vault.example.org:8200/v1/kv/data/app/db",
            "kv/data/app/*",
        ] {
            let query = FuzzyQuery::new(pasted);
            let rank = query.for_store("eu/KV/").rank("eu/kv/app/db", None);
            assert_eq!(rank.map(|rank| rank.cost), Some(0), "{pasted}");
            assert_eq!(query.for_store("mykv/").rank("mykv/app/db", None), None);
        }
        // A directory can be named `data`.
        let query = FuzzyQuery::new("kv/data/db");
        let rank = query.for_store("kv/").rank("kv/data/db", None);
        assert_eq!(rank.map(|rank| rank.cost), Some(0));
    }

    #[test]
    fn words_match_the_start_of_a_word_in_metadata() {
        let query = FuzzyQuery::new("prod post");
        let query = query.for_store("kv/");
        let rank =
            |tags: &[&str], description: &str| query.rank("kv/prod/db", Some(&metadata(tags, description)));
        assert!(rank(&["Post"], "").unwrap() < rank(&["postgres"], "").unwrap());
        assert_eq!(rank(&[], "The PostgreSQL primary"), rank(&["postgres"], ""));
        assert_eq!(rank(&["outpost"], "compost"), None);

        let description = format!("{} postgres {}", "é".repeat(100), "ü".repeat(100));
        let metadata = metadata(&["prod", "postgres", "pci"], &description);
        let reason = query.reason("kv/prod/db", Some(&metadata));
        assert_eq!(
            (reason.ranges, reason.tags),
            (vec![[3, 7]], vec!["postgres".to_owned()])
        );
        let expected = format!("…{} postgres {}…", "é".repeat(15), "ü".repeat(40));
        assert_eq!(reason.description, Some(expected));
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
            prop_assert_eq!(rank(&word, &lower).is_some(), is_match);
            let characters: Vec<char> = lower.chars().collect();
            let ranges = query.matched_ranges(&path).into_iter();
            let marked: String = ranges.flat_map(|[start, end]| &characters[start..end]).collect();
            prop_assert_eq!(marked, if is_match { folded(&word) } else { String::new() });
        }
    }
}
