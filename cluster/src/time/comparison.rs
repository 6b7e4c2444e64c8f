//! Compares this node's wall clock with the median of the voters' clocks. No I/O.

/// The offset of a voter's wall clock from this node's, in milliseconds; positive if the voter is ahead. This
/// node's own is 0.
pub(crate) type ClockOffset = i64;

/// The result of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClockAgreement {
    /// A quorum of the voters is within the bound of the median.
    Agreed {
        /// The median's offset from this node's clock.
        median_ms: ClockOffset,
        /// Whether this node's clock is within the bound of the median.
        within_bound: bool,
    },
    /// Too few voters responded, or their clocks are too far apart.
    NoMajority,
}

/// Compares the clocks of the voters that responded, including this node's if it votes. `voters` is their
/// total number.
pub(crate) fn compare(distances: &[ClockOffset], voters: usize, bound_ms: i64) -> ClockAgreement {
    let majority = voters / 2 + 1;
    let mut sorted = distances.to_vec();
    sorted.sort_unstable();
    if sorted.len() < majority {
        return ClockAgreement::NoMajority;
    }
    let median_ms = match (
        sorted.get(sorted.len() / 2),
        sorted.get(sorted.len().saturating_sub(1) / 2),
    ) {
        (Some(&upper), Some(&lower)) => lower.midpoint(upper),
        _ => return ClockAgreement::NoMajority,
    };
    let agreeing_count = sorted
        .iter()
        .filter(|distance| distance.abs_diff(median_ms) <= bound_ms.unsigned_abs())
        .count();
    if agreeing_count < majority {
        return ClockAgreement::NoMajority;
    }
    ClockAgreement::Agreed {
        median_ms,
        within_bound: median_ms.unsigned_abs() <= bound_ms.unsigned_abs(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BOUND_MS: i64 = 5_000;
    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn one_wrong_clock_of_three_is_found() {
        // This node's clock is right, another's is an hour ahead.
        assert_eq!(
            compare(&[0, 3, HOUR_MS], 3, BOUND_MS),
            ClockAgreement::Agreed {
                median_ms: 3,
                within_bound: true
            }
        );
        // This node's clock is an hour ahead of the two others.
        assert_eq!(
            compare(&[0, -HOUR_MS, -HOUR_MS + 2], 3, BOUND_MS),
            ClockAgreement::Agreed {
                median_ms: -HOUR_MS + 2,
                within_bound: false
            }
        );
    }

    #[test]
    fn two_differing_clocks_are_no_quorum_of_three() {
        assert_eq!(compare(&[0, HOUR_MS], 3, BOUND_MS), ClockAgreement::NoMajority);
        assert_eq!(
            compare(&[0, HOUR_MS, -HOUR_MS], 3, BOUND_MS),
            ClockAgreement::NoMajority
        );
        assert_eq!(compare(&[0], 3, BOUND_MS), ClockAgreement::NoMajority);
        assert_eq!(compare(&[], 0, BOUND_MS), ClockAgreement::NoMajority);
    }

    #[test]
    fn a_single_voter_agrees_with_itself() {
        assert_eq!(
            compare(&[0], 1, BOUND_MS),
            ClockAgreement::Agreed {
                median_ms: 0,
                within_bound: true
            }
        );
    }

    proptest! {
        /// While a quorum's clocks agree, a wrong minority cannot make a correct node transfer leadership, or
        /// move the median outside the quorum's spread.
        #[test]
        fn a_minority_cannot_depose_a_correct_clock(
            right in prop::collection::vec(-1_000_i64..1_000, 2..4),
            wrong in prop::collection::vec(prop_oneof![Just(HOUR_MS), Just(-HOUR_MS)], 0..2),
        ) {
            let distances: Vec<_> = std::iter::once(0).chain(right).chain(wrong).collect();
            match compare(&distances, distances.len(), BOUND_MS) {
                ClockAgreement::Agreed { median_ms, within_bound } => {
                    prop_assert!(within_bound);
                    prop_assert!(median_ms.abs() <= 1_000);
                }
                ClockAgreement::NoMajority => prop_assert!(false, "a majority is together"),
            }
        }
    }
}
