//! Generates a password, uniformly among all that satisfy the policy.
//!
//! Rejection sampling would give the same distribution, but may never finish for strict rules. So this first
//! draws how many characters come from each group, weighted by the number of such passwords, and then the
//! characters and their order.

use conclave_types::random::random_bytes;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// Characters that belong to exactly the same character sets.
pub(super) struct CharacterGroup {
    /// The indexes of those sets.
    pub(super) sets: Vec<usize>,
    pub(super) characters: Vec<char>,
}

/// Generates a password. `set_minimums` has the minimum number of characters from each set. Returns `None` if the
/// sets overlap in too many ways.
pub(super) fn generate_password(
    length: usize,
    groups: &[CharacterGroup],
    set_minimums: Vec<usize>,
) -> Option<Zeroizing<String>> {
    let mut passwords = PasswordCounter {
        groups,
        memo: BTreeMap::new(),
    };
    let mut characters = Zeroizing::new(Vec::with_capacity(length));
    let mut missing = Remainder {
        group: 0,
        characters: length,
        set_minimums,
    };
    for group in groups {
        let group_count = passwords.sample_group_count(&missing)?;
        for _ in 0..group_count {
            characters.push(group.characters[random_below(group.characters.len())]);
        }
        missing = missing.after(group, group_count);
    }
    for last in (1..characters.len()).rev() {
        characters.swap(last, random_below(last + 1));
    }
    // Reserve four bytes per character, because a reallocation would leave a copy in freed memory.
    let mut password = Zeroizing::new(String::with_capacity(4 * length));
    password.extend(characters.iter());
    Some(password)
}

/// What a partly chosen password still needs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Remainder {
    /// The index of the next group to draw from.
    group: usize,
    characters: usize,
    /// The number of characters that each set still requires.
    set_minimums: Vec<usize>,
}

impl Remainder {
    /// What remains after `group_count` characters come from the next group.
    fn after(&self, group: &CharacterGroup, group_count: usize) -> Self {
        let mut set_minimums = self.set_minimums.clone();
        for set in &group.sets {
            set_minimums[*set] = set_minimums[*set].saturating_sub(group_count);
        }
        Self {
            group: self.group + 1,
            characters: self.characters - group_count,
            set_minimums,
        }
    }
}

/// Counts passwords, with memoization. Counts reach 256^100, which `f64` holds with negligible error.
struct PasswordCounter<'g> {
    groups: &'g [CharacterGroup],
    memo: BTreeMap<Remainder, f64>,
}

impl PasswordCounter<'_> {
    /// The maximum number of memoized counts. Sets that do not overlap need about 100 each.
    const MEMO_ENTRIES_MAX: usize = 4_000;

    /// The number of ways to complete a password.
    fn count(&mut self, missing: &Remainder) -> Option<f64> {
        let later = self.groups.get(missing.group..).unwrap_or_default();
        let is_lost = |(set, minimum): (usize, &usize)| {
            *minimum > 0 && !later.iter().any(|group| group.sets.contains(&set))
        };
        if missing.set_minimums.iter().enumerate().any(is_lost) {
            return Some(0.0);
        }
        if later.is_empty() {
            return Some(if missing.characters == 0 { 1.0 } else { 0.0 });
        }
        if let Some(cached_count) = self.memo.get(missing) {
            return Some(*cached_count);
        }
        let mut count = 0.0;
        for group_count in 0..=missing.characters {
            count += self.count_taking(missing, group_count)?;
        }
        if self.memo.len() == Self::MEMO_ENTRIES_MAX {
            return None;
        }
        self.memo.insert(missing.clone(), count);
        Some(count)
    }

    /// Like [`Self::count`], if `group_count` characters come from the next group.
    fn count_taking(&mut self, missing: &Remainder, group_count: usize) -> Option<f64> {
        let group = &self.groups[missing.group];
        let rest = self.count(&missing.after(group, group_count))?;
        let mut combinations = rest;
        // Choose their positions, and the character at each.
        for number in 0..group_count {
            combinations *= (missing.characters - number) as f64 / (number + 1) as f64;
            combinations *= group.characters.len() as f64;
        }
        Some(combinations)
    }

    /// Draws how many characters come from the next group.
    fn sample_group_count(&mut self, missing: &Remainder) -> Option<usize> {
        let mut sample = random_fraction() * self.count(missing)?;
        let mut last_possible = 0;
        for group_count in 0..=missing.characters {
            let combinations = self.count_taking(missing, group_count)?;
            if combinations > 0.0 {
                last_possible = group_count;
                if sample < combinations {
                    break;
                }
            }
            sample -= combinations;
        }
        Some(last_possible)
    }
}

/// A uniformly random number below `bound`.
fn random_below(bound: usize) -> usize {
    let bound = bound as u64;
    // Reject values above the last multiple of `bound`, which would cause modulo bias.
    let fair = u64::MAX - u64::MAX % bound;
    loop {
        let sample = u64::from_be_bytes(random_bytes());
        if sample < fair {
            return (sample % bound) as usize;
        }
    }
}

/// A uniformly random number in `[0, 1)`.
fn random_fraction() -> f64 {
    const BITS: u32 = f64::MANTISSA_DIGITS;
    let sample = u64::from_be_bytes(random_bytes()) >> (u64::BITS - BITS);
    sample as f64 / (1_u64 << BITS) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(sets: &[usize], characters: &str) -> CharacterGroup {
        CharacterGroup {
            sets: sets.to_vec(),
            characters: characters.chars().collect(),
        }
    }

    /// Compares with an enumeration of all valid passwords: one character of "ab" and one of "bc" are
    /// required, and "d" is optional.
    #[test]
    fn passwords_are_uniformly_distributed() {
        let groups = [
            group(&[0], "a"),
            group(&[0, 1], "b"),
            group(&[1], "c"),
            group(&[], "d"),
        ];
        let letters = ['a', 'b', 'c', 'd'];
        let all = (0..4_usize.pow(3)).map(|number| -> String {
            let digits = (0..3).map(|at| letters[number / 4_usize.pow(at) % 4]);
            digits.collect()
        });
        let mut counts: BTreeMap<String, u32> = all
            .filter(|password| password.contains(['a', 'b']) && password.contains(['b', 'c']))
            .map(|password| (password, 0))
            .collect();
        const EACH: u32 = 100;
        let draws = EACH * u32::try_from(counts.len()).unwrap();
        for _ in 0..draws {
            let password = generate_password(3, &groups, vec![1, 1]).unwrap();
            *counts
                .get_mut(&*password)
                .expect("the password satisfies the rules") += 1;
        }
        // Chi-squared has a mean of the number of passwords minus one, and a variance of twice that. Seven
        // standard deviations do not happen by chance.
        let squares = counts.values().map(|count| {
            let difference = f64::from(*count) - f64::from(EACH);
            difference * difference / f64::from(EACH)
        });
        let freedom = counts.len() as f64 - 1.0;
        let (sum, limit) = (squares.sum::<f64>(), freedom + 7.0 * (2.0 * freedom).sqrt());
        assert!(sum < limit, "{sum} of {limit}");
    }

    #[test]
    fn strict_rules_take_no_longer() {
        let letters: String = ('a'..='z').collect();
        let groups = [group(&[0], "-"), group(&[1], &letters)];
        let password = generate_password(100, &groups, vec![99, 1]).unwrap();
        assert_eq!(password.matches('-').count(), 99);
    }

    /// Sixteen sets, of which every pair shares a character.
    #[test]
    fn too_many_overlapping_sets_are_rejected() {
        let pairs = (0..16).flat_map(|one| (0..one).map(move |other| vec![other, one]));
        let groups: Vec<CharacterGroup> = pairs
            .zip('!'..)
            .map(|(sets, character)| CharacterGroup {
                sets,
                characters: vec![character],
            })
            .collect();
        assert!(generate_password(100, &groups, vec![6; 16]).is_none());
    }
}
