//! Keeps the guides short and about the current release. A guide is a page directly in `docs`, except the
//! architecture. Details belong in `docs/reference`.

use conclave_testkit::repository;
use std::fs;

const TOTAL_WORDS_MAX: usize = 40_000;
const PAGE_WORDS_MAX: usize = 1_200;
/// Readers look up one section of these pages.
const LONG_PAGES: [&str; 2] = ["performance.md", "troubleshooting.md"];

#[test]
fn the_guides_together_are_short() {
    let words: usize = guides().iter().map(|(_, text)| word_count(text)).sum();
    assert!(words <= TOTAL_WORDS_MAX, "the guides have {words} words");
}

#[test]
fn each_guide_is_short() {
    let counts = guides().into_iter().map(|(name, text)| (name, word_count(&text)));
    let too_long: Vec<_> = counts
        .filter(|(name, words)| *words > PAGE_WORDS_MAX && !LONG_PAGES.contains(&name.as_str()))
        .collect();
    assert!(too_long.is_empty(), "over {PAGE_WORDS_MAX} words: {too_long:?}");
}

#[test]
fn no_guide_names_a_commit() {
    for (name, text) in guides() {
        let hashes = commit_hashes(&text);
        assert!(hashes.is_empty(), "{name} should name releases, not {hashes:?}");
    }
}

#[test]
fn commit_hashes_are_found_outside_code_blocks() {
    let text =
        "Since 96c3294 (`21be7b9a`), defaced 1000000 ed25519 1234abcd-12ab.\n```\n76e2fa7e\n```\n93c5e20.";
    assert_eq!(commit_hashes(text), ["96c3294", "21be7b9a", "93c5e20"]);
}

/// The file name and text of each guide.
fn guides() -> Vec<(String, String)> {
    let directory = repository().join("docs");
    let entries = fs::read_dir(&directory).expect("the manual");
    let guides: Vec<_> = entries
        .map(|entry| entry.expect("an entry").file_name().display().to_string())
        .filter(|name| name.ends_with(".md") && name != "architecture.md")
        .map(|name| {
            let text = fs::read_to_string(directory.join(&name)).expect("a guide");
            (name, text)
        })
        .collect();
    assert!(guides.len() > 20, "the guides were not found");
    guides
}

/// Counts as `wc -w` does, including code.
fn word_count(text: &str) -> usize {
    text.split_whitespace().count()
}

/// The words that look like a full or abbreviated hash. Code blocks are skipped, because output has IDs of that form.
fn commit_hashes(text: &str) -> Vec<&str> {
    let prose = text.split("```").step_by(2);
    let words = prose.flat_map(|part| part.split(|letter: char| !letter.is_alphanumeric() && letter != '-'));
    words
        .filter(|word| matches!(word.len(), 7..=12 | 40) && *word != "ed25519")
        .filter(|word| word.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')))
        .filter(|word| word.contains(char::is_numeric) && word.contains(char::is_alphabetic))
        .collect()
}
