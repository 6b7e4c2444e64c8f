//! The simulation's seeded random number generator.

use rand::{Rng, SeedableRng, rngs::SmallRng};

/// A seeded random number generator.
pub(crate) struct SeededRng(SmallRng);

impl SeededRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SmallRng::seed_from_u64(seed))
    }

    /// Forks an independent generator.
    pub(crate) fn child(&mut self) -> Self {
        Self::new(self.number())
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// From `low` to `high`, both included. The tiny bias of the remainder does not matter here.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.number() % (high - low + 1)
    }

    /// True with this probability in percent.
    pub(crate) fn percent(&mut self, percent: u64) -> bool {
        self.between(1, 100) <= percent
    }

    /// A random index below `length`, which must not be 0.
    pub(crate) fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.between(0, length as u64 - 1)).expect("it is less than a length")
    }

    /// `count` distinct numbers below `below`, in order.
    pub(crate) fn sample_distinct(&mut self, below: usize, count: usize) -> Vec<usize> {
        let mut rest: Vec<usize> = (0..below).collect();
        while rest.len() > count {
            let gone = self.index(rest.len());
            rest.remove(gone);
        }
        rest
    }
}
