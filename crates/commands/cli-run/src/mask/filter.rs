//! Replaces byte strings in a stream. The result does not depend on how the stream is split into reads.

use super::forms::Form;
use aho_corasick::{
    Anchored,
    automaton::{Automaton, StateID},
    nfa::noncontiguous::NFA,
};
use std::{ops::Range, sync::Arc};
use zeroize::Zeroizing;

/// What replaces a run of overlapping or adjacent matches.
const REPLACEMENT: &[u8] = b"***";

/// The state of one stream.
pub(super) struct Filter {
    matcher: Arc<Matcher>,
    state: StateID,
    /// The end of the stream that could begin a match. It is no longer than the longest form.
    window: Zeroizing<Vec<u8>>,
    /// How much of the window has been written or replaced.
    released_bytes: usize,
    /// The matches in the window that are not replaced yet, merged and in order.
    matches: Vec<Range<usize>>,
    ends_with_replacement: bool,
}

impl Filter {
    pub(super) fn new(matcher: Arc<Matcher>) -> Self {
        Self {
            state: matcher.start,
            matcher,
            window: Zeroizing::default(),
            released_bytes: 0,
            matches: Vec::new(),
            ends_with_replacement: false,
        }
    }

    /// Continues with other forms. A match that has begun is still found if its form remains.
    pub(super) fn set_matcher(&mut self, matcher: Arc<Matcher>) {
        if !Arc::ptr_eq(&matcher, &self.matcher) {
            let next = |state, byte: &u8| matcher.next(state, *byte);
            self.state = self.window.iter().fold(matcher.start, next);
            self.matcher = matcher;
        }
    }

    /// Returns all output that later input cannot change.
    pub(super) fn push(&mut self, input: &[u8]) -> Vec<u8> {
        for &byte in input {
            self.window.push(byte);
            self.state = self.matcher.next(self.state, byte);
            if let Some(match_bytes) = self.matcher.longest_match_bytes(self.state) {
                let end = self.window.len();
                let mut start = end - match_bytes;
                while let Some(previous) = self.matches.pop_if(|previous| previous.end >= start) {
                    start = start.min(previous.start);
                }
                self.matches.push(start..end);
            }
        }
        self.release(self.window.len() - self.matcher.depths[self.state.as_usize()] as usize)
    }

    /// Returns the rest of the output.
    pub(super) fn finish(mut self) -> Vec<u8> {
        self.release(self.window.len())
    }

    /// Removes the window's first `settled_bytes`, in which no further match can begin, and returns their output. A match
    /// that directly follows them is replaced too, because it can only grow.
    fn release(&mut self, settled_bytes: usize) -> Vec<u8> {
        let mut output = Vec::new();
        let mut matches = std::mem::take(&mut self.matches).into_iter().peekable();
        while let Some(range) = matches.next_if(|range| range.start <= settled_bytes.max(self.released_bytes))
        {
            self.copy_until(range.start, &mut output);
            if !self.ends_with_replacement {
                output.extend_from_slice(REPLACEMENT);
            }
            (self.released_bytes, self.ends_with_replacement) = (range.end, true);
        }
        self.copy_until(settled_bytes, &mut output);
        self.window.drain(..settled_bytes);
        self.released_bytes -= settled_bytes;
        self.matches = matches
            .map(|range| range.start - settled_bytes..range.end - settled_bytes)
            .collect();
        output
    }

    fn copy_until(&mut self, end: usize, output: &mut Vec<u8>) {
        if end > self.released_bytes {
            output.extend_from_slice(&self.window[self.released_bytes..end]);
            (self.released_bytes, self.ends_with_replacement) = (end, false);
        }
    }
}

/// An automaton for a set of forms. The library cannot wipe it.
pub(super) struct Matcher {
    automaton: NFA,
    start: StateID,
    /// For each state, how many bytes of a form lead to it. The library does not expose that.
    depths: Vec<u32>,
}

impl Matcher {
    pub(super) fn new(forms: &[Form]) -> Self {
        let mut builder = NFA::builder();
        // A dense state takes 1 KiB, and a long value has thousands of lines.
        let automaton = builder.prefilter(false).dense_depth(1).build(forms);
        let automaton = automaton.expect("the forms are far below the library's limit of 2 GiB");
        let start = automaton.start_state(Anchored::No);
        let start = start.expect("this NFA supports unanchored searches");
        let mut depths = vec![0; start.as_usize() + 1];
        for form in forms {
            let mut state = start;
            for (depth, &byte) in (1..).zip(form.iter()) {
                state = automaton.next_state(Anchored::No, state, byte);
                depths.resize(depths.len().max(state.as_usize() + 1), 0);
                depths[state.as_usize()] = depth;
            }
        }
        Self {
            automaton,
            start,
            depths,
        }
    }

    fn next(&self, state: StateID, byte: u8) -> StateID {
        self.automaton.next_state(Anchored::No, state, byte)
    }

    /// The length of the longest form that ends in this state. A state lists its matches from the longest to the shortest.
    fn longest_match_bytes(&self, state: StateID) -> Option<usize> {
        let automaton = &self.automaton;
        let first_match_bytes = || automaton.pattern_len(automaton.match_pattern(state, 0));
        automaton.is_match(state).then(first_match_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn matcher(texts: &[impl AsRef<str>]) -> Arc<Matcher> {
        let forms = texts.iter().map(|text| text.as_ref().as_bytes().to_vec().into());
        Arc::new(Matcher::new(&forms.collect::<Vec<Form>>()))
    }

    /// The definition of masking, without an automaton.
    fn masked(forms: &[String], input: &str) -> Vec<u8> {
        let is_covered = |index: usize| {
            let covers =
                |start: usize, form: &String| start + form.len() > index && input[start..].starts_with(form);
            (0..=index).any(|start| forms.iter().any(|form| covers(start, form)))
        };
        let mut output = Vec::new();
        for (index, byte) in input.bytes().enumerate() {
            if !is_covered(index) {
                output.push(byte);
            } else if index == 0 || !is_covered(index - 1) {
                output.extend_from_slice(REPLACEMENT);
            }
        }
        output
    }

    #[test]
    fn only_a_possible_start_of_a_match_is_held_back() {
        let mut filter = Filter::new(matcher(&["password"]));
        assert_eq!(filter.push(b"Name: "), b"Name: ");
        assert_eq!(filter.push(b"a pass"), b"a ");
        assert_eq!(filter.push(b"port, password"), b"passport, ***");
        assert_eq!(filter.push(b" pa"), b" ");
        assert_eq!(filter.finish(), b"pa");
    }

    #[test]
    fn a_match_can_span_a_rotation() {
        let mut filter = Filter::new(matcher(&["old value"]));
        assert_eq!(filter.push(b"old v"), b"");
        filter.set_matcher(matcher(&["new value", "old value"]));
        assert_eq!(filter.push(b"alue, new value."), b"***, ***.");
    }

    #[test]
    fn an_endless_match_needs_no_more_memory() {
        let mut filter = Filter::new(matcher(&["aaaaaaaa"]));
        assert_eq!(filter.push(&[b'a'; 100]), REPLACEMENT);
        assert_eq!(filter.push(&[b'a'; 100]), b"");
        assert_eq!((filter.window.len(), filter.matches.len()), (8, 0));
    }

    proptest! {
        #[test]
        fn every_split_gives_the_defined_output(forms in vec("[ab]{1,6}", 0..4), input in "[abc]{0,4}[ab]{0,20}[abc]{0,8}") {
            let (matcher, expected) = (matcher(&forms), masked(&forms, &input));
            let bytes = input.as_bytes();
            let halves = (0..=bytes.len()).map(|index| vec![&bytes[..index], &bytes[index..]]);
            for reads in halves.chain([bytes.chunks(1).collect()]) {
                let mut filter = Filter::new(matcher.clone());
                let mut output: Vec<u8> = reads.iter().flat_map(|read| filter.push(read)).collect();
                output.extend(filter.finish());
                prop_assert_eq!(&output, &expected);
            }
        }
    }
}
