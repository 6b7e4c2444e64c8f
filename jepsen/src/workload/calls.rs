//! The kinds of calls, and their weighted random selection.

use rand::{Rng, RngExt};

/// A kind of call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CallKind {
    Put,
    CreateVersion,
    Activate,
    Get,
    GetVersion,
    Poll,
    Info,
    DeleteVersion,
    Delete,
    List,
}

/// The relative frequency of each kind.
#[derive(Clone, Copy, Debug)]
pub(super) struct Weights(pub [(CallKind, u32); 10]);

impl Weights {
    /// Kinds that are not listed have weight 0.
    pub(super) fn of(some: &[(CallKind, u32)]) -> Self {
        let mut weights = [(CallKind::Put, 0); 10];
        weights[..some.len()].copy_from_slice(some);
        Self(weights)
    }

    pub(super) fn draw(&self, random: &mut impl Rng) -> CallKind {
        let total: u32 = self.0.iter().map(|(_, weight)| weight).sum();
        let mut left = random.random_range(0..total);
        for (kind, weight) in self.0 {
            if left < weight {
                return kind;
            }
            left -= weight;
        }
        unreachable!("the random number is below the sum of the weights")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{SeedableRng, rngs::StdRng};

    #[test]
    fn kinds_are_drawn_by_their_weights() {
        let weights = Weights::of(&[(CallKind::Get, 1), (CallKind::Poll, 9), (CallKind::Delete, 0)]);
        let mut random = StdRng::seed_from_u64(1);
        let drawn: Vec<CallKind> = (0..1_000).map(|_| weights.draw(&mut random)).collect();
        let count = |kind| drawn.iter().filter(|drawn| **drawn == kind).count();
        assert_eq!(count(CallKind::Get) + count(CallKind::Poll), 1_000);
        assert!((50..200).contains(&count(CallKind::Get)));
    }
}
