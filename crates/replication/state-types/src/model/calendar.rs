//! Converts between state time and dates (rule 3).
//!
//! State time never goes back, so it stays ahead after the hosts' clocks were. A correction records by how much. Expiry,
//! counters and the order of the audit log use state time. Whatever a caller sees or supplies is a date.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The corrections that are in effect, oldest first. Their offsets never decrease. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Calendar(Arc<[TimeCorrection]>);

/// One correction of the cluster's time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TimeCorrection {
    /// The state time from which it applies.
    pub from_ms: u64,
    /// State time minus the date, from then on.
    pub offset_ms: u64,
    /// How far the dates were ahead of the hosts' clocks. If it is negative, the offset stayed and the state time advanced.
    pub ahead_ms: i64,
    /// The state time from which audit entries may be misdated.
    pub misdated_from_ms: u64,
}

/// A stored change of the calendar. None is ever deleted, so that all nodes sign the same calendar for a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CalendarChange {
    /// The index of its Raft entry.
    pub index: u64,
    /// The correction to add. `None` undoes the last one that is in effect.
    pub correction: Option<TimeCorrection>,
}

impl Calendar {
    /// The maximum number of changes in the life of a cluster.
    pub const CHANGES_MAX: usize = 256;

    /// The calendar after these changes.
    pub fn after(changes: &[CalendarChange]) -> Self {
        let mut corrections = Vec::new();
        for change in changes {
            match change.correction {
                Some(correction) => corrections.push(correction),
                None => corrections.truncate(corrections.len().saturating_sub(1)),
            }
        }
        corrections.into()
    }

    /// The corrections, oldest first.
    pub fn corrections(&self) -> &[TimeCorrection] {
        &self.0
    }

    /// State time minus the date, since the last correction.
    pub fn offset_ms(&self) -> u64 {
        self.offset_ms_at(u64::MAX)
    }

    /// State time minus the date, at a state time.
    pub fn offset_ms_at(&self, state_ms: u64) -> u64 {
        let correction = self.0.iter().rfind(|correction| correction.from_ms <= state_ms);
        correction.map_or(0, |correction| correction.offset_ms)
    }

    /// The current date, from an estimate of the current state time, which may be slightly before the last correction.
    pub fn now_ms(&self, state_now_ms: u64) -> u64 {
        state_now_ms.saturating_sub(self.offset_ms())
    }

    /// The inverse of [`Self::now_ms`]: estimates the current state time from a host's clock.
    pub fn state_now_ms(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add(self.offset_ms())
    }

    /// The date of a state time. A misdated event keeps its wrong date.
    pub fn date_ms(&self, state_ms: u64) -> u64 {
        state_ms.saturating_sub(self.offset_ms_at(state_ms))
    }

    /// Like [`Self::date_ms`], but in the order of state time: an event that is dated after a later correction is placed
    /// just before that. Periods select by this date.
    pub fn ordered_date_ms(&self, state_ms: u64) -> u64 {
        let later = self.0.iter().filter(|correction| correction.from_ms > state_ms);
        later
            .map(|correction| correction.first_date_ms().saturating_sub(1))
            .fold(self.date_ms(state_ms), u64::min)
    }

    /// The earliest real time of an event, for the start of a gap. One that is dated late can have happened at any time since the
    /// cluster's time became wrong.
    pub fn earliest_date_ms(&self, state_ms: u64) -> u64 {
        let is_dated_late = |correction: &&TimeCorrection| {
            correction.ahead_ms > 0 && (correction.misdated_from_ms..correction.from_ms).contains(&state_ms)
        };
        let corrections = self.0.iter().filter(is_dated_late);
        corrections
            .map(|correction| correction.misdated_from_ms.saturating_sub(correction.offset_ms))
            .fold(self.ordered_date_ms(state_ms), u64::min)
    }

    /// The first state time whose [ordered date](Self::ordered_date_ms) is `date_ms`.
    pub fn state_ms(&self, date_ms: u64) -> u64 {
        let correction = self
            .0
            .iter()
            .rfind(|correction| correction.first_date_ms() <= date_ms);
        date_ms.saturating_add(correction.map_or(0, |correction| correction.offset_ms))
    }

    /// Converts the optional start or end of a period to state time.
    pub fn state_bound_ms(&self, date_ms: Option<u64>) -> Option<u64> {
        date_ms.map(|date_ms| self.state_ms(date_ms))
    }

    /// The inverse of [`Self::state_bound_ms`].
    pub fn date_bound_ms(&self, state_ms: Option<u64>) -> Option<u64> {
        state_ms.map(|state_ms| self.ordered_date_ms(state_ms))
    }
}

impl From<Vec<TimeCorrection>> for Calendar {
    fn from(corrections: Vec<TimeCorrection>) -> Self {
        Self(corrections.into())
    }
}

impl TimeCorrection {
    /// The date of `from_ms`.
    pub fn first_date_ms(&self) -> u64 {
        self.from_ms.saturating_sub(self.offset_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// A node selects a period's entries in state time, and a verifier checks them by date.
        #[test]
        fn a_period_has_the_same_events_in_state_time_and_by_date(
            steps in prop::collection::vec((0_u64..20, 0_u64..20), 0..4),
            date_ms in 50_u64..200,
        ) {
            let (mut from_ms, mut offset_ms, mut corrections) = (100, 0, Vec::new());
            for (later_ms, ahead_ms) in steps {
                from_ms += later_ms;
                offset_ms += ahead_ms;
                corrections.push(TimeCorrection { from_ms, offset_ms, ahead_ms: 0, misdated_from_ms: 0 });
            }
            let calendar = Calendar::from(corrections);
            let bound_ms = calendar.state_ms(date_ms);
            prop_assert_eq!(calendar.date_ms(bound_ms), date_ms);
            prop_assert_eq!(calendar.ordered_date_ms(bound_ms), date_ms);
            for state_ms in 0..300 {
                prop_assert_eq!(calendar.ordered_date_ms(state_ms) >= date_ms, state_ms >= bound_ms);
            }
        }
    }
}
