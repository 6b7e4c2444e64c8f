//! Identifies a state by the number of log entries that it contains.

use conclave_raft::state_machine::LogPosition;

/// A version of the state: the number of log entries applied to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Moment(pub(super) u64);

impl Moment {
    /// The moment after applying this position.
    pub(crate) fn after(last_applied: Option<LogPosition>) -> Self {
        Self(last_applied.map_or(0, |position| position.index + 1))
    }

    /// Number of applied entries.
    pub(crate) fn entries(self) -> u64 {
        self.0
    }
}
