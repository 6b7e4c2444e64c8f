//! Compares this node's state digests with those of the other voters. No I/O.

use std::collections::BTreeMap;

/// A digest of the whole state.
pub(super) type Digest = [u8; 32];

/// The result of a comparison.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct DigestComparison {
    /// Indexes at which this node matches a quorum.
    pub(super) agreed_indexes: Vec<u64>,
    /// The first index at which a quorum agrees on a digest that differs from this node's.
    pub(super) alone_at: Option<u64>,
    /// The first index at which nodes differ and no digest has a quorum.
    pub(super) undecided_at: Option<u64>,
}

/// Compares at every index for which this node saved a digest. `others` has one map per other voter that
/// responded; `is_voter` is whether this node is a voter.
pub(super) fn compare_digests(
    local_digests: &BTreeMap<u64, Digest>,
    others: &[BTreeMap<u64, Digest>],
    voters: usize,
    is_voter: bool,
) -> DigestComparison {
    let majority = voters / 2 + 1;
    let mut comparison = DigestComparison::default();
    for (&index, local_digest) in local_digests {
        let mut votes: BTreeMap<&Digest, usize> = BTreeMap::new();
        if is_voter {
            votes.insert(local_digest, 1);
        }
        for digest in others.iter().filter_map(|digests| digests.get(&index)) {
            *votes.entry(digest).or_default() += 1;
        }
        match votes.iter().find(|&(_, &count)| count >= majority) {
            Some((&digest, _)) if digest == local_digest => comparison.agreed_indexes.push(index),
            Some(_) => comparison.alone_at = comparison.alone_at.or(Some(index)),
            None if votes.keys().any(|&digest| digest != local_digest) => {
                comparison.undecided_at = comparison.undecided_at.or(Some(index));
            }
            // Too few voters have reached this index; the next exchange tries again.
            None => {}
        }
    }
    comparison
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved_digests(pairs: &[(u64, u8)]) -> BTreeMap<u64, Digest> {
        pairs.iter().map(|&(index, byte)| (index, [byte; 32])).collect()
    }

    #[test]
    fn only_the_diverged_node_is_flagged() {
        let (good, bad) = (
            saved_digests(&[(256, 1), (512, 2)]),
            saved_digests(&[(256, 1), (512, 9)]),
        );
        let of_bad = compare_digests(&bad, &[good.clone(), good.clone()], 3, true);
        assert_eq!(of_bad.alone_at, Some(512));
        assert_eq!(of_bad.agreed_indexes, [256]);
        let of_good = compare_digests(&good, &[good.clone(), bad], 3, true);
        assert_eq!(
            of_good,
            DigestComparison {
                agreed_indexes: vec![256, 512],
                ..DigestComparison::default()
            }
        );
    }

    #[test]
    fn without_a_quorum_no_node_is_flagged() {
        let verdict = compare_digests(
            &saved_digests(&[(256, 1)]),
            &[saved_digests(&[(256, 2)])],
            3,
            true,
        );
        assert_eq!(
            verdict,
            DigestComparison {
                undecided_at: Some(256),
                ..DigestComparison::default()
            }
        );
        let waiting = compare_digests(&saved_digests(&[(256, 1)]), &[saved_digests(&[])], 3, true);
        assert_eq!(waiting, DigestComparison::default());
    }

    #[test]
    fn a_learner_is_compared_with_the_voters() {
        let verdict = compare_digests(
            &saved_digests(&[(256, 1)]),
            &[saved_digests(&[(256, 2)]), saved_digests(&[(256, 2)])],
            3,
            false,
        );
        assert_eq!(verdict.alone_at, Some(256));
    }
}
