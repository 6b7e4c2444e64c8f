//! Identifies a state by the number of log entries that it contains.

use conclave_raft::state_machine::LogPosition;

/// A version of the state: the number of log entries applied to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Moment(pub(super) u64);

impl Moment {
    /// The moment after applying this position.
    #[inline]
    pub fn after(last_applied: Option<LogPosition>) -> Self {
        Self(last_applied.map_or(0, |position| position.index + 1))
    }

    /// Number of applied entries.
    #[inline]
    pub fn entries(self) -> u64 {
        self.0
    }
}
