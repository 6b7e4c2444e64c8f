//! Ranges of keys, and the direction of a scan.

use std::cmp;

/// A range of keys in a table.
#[derive(Clone, Debug, Default)]
pub struct KeyRange {
    /// The start, inclusive.
    pub start: Vec<u8>,
    /// The end, exclusive; `None` for the table's end.
    pub end: Option<Vec<u8>>,
}

/// The order in which keys are visited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Ascending,
    Descending,
}

impl Direction {
    /// Which of two keys is visited first.
    #[inline]
    pub fn compare(self, first: &[u8], other: &[u8]) -> cmp::Ordering {
        match self {
            Self::Ascending => first.cmp(other),
            Self::Descending => other.cmp(first),
        }
    }
}

impl KeyRange {
    /// Every key that begins with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Self {
        Self {
            start: prefix.to_vec(),
            end: after_prefix(prefix),
        }
    }

    /// Every key from `start` on.
    pub fn from(start: Vec<u8>) -> Self {
        Self { start, end: None }
    }
}

/// The first key after every key that begins with `prefix`; `None` if there is none.
fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != 0xff)?;
    let mut after = prefix[..=last].to_vec();
    after[last] += 1;
    Some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_prefix() {
        assert_eq!(after_prefix(&[1, 2]), Some(vec![1, 3]));
        assert_eq!(after_prefix(&[1, 0xff]), Some(vec![2]));
        assert_eq!(after_prefix(&[0xff, 0xff]), None);
    }
}
