//! Identifies a state by the number of log entries that it contains.

use conclave_raft::state_machine::LogPosition;

/// A state: how many entries of the log are in it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Moment(pub(super) u64);

impl Moment {
    /// With everything applied up to this position.
    pub fn after(applied: Option<LogPosition>) -> Self {
        Self(applied.map_or(0, |position| position.index + 1))
    }

    /// How many entries those are.
    pub fn entries(self) -> u64 {
        self.0
    }
}
