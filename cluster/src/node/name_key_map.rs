//! Updates the audit log's map of name keys in many small entries before a checkpoint. The checkpoint's own entry updates
//! whatever is left, and every request on every node waits for that.

use super::{Inner, joins};
use crate::{
    apply::{FETCH, MAPPED_PER_ENTRY_MAX, MaintenanceLimits},
    command::Operation,
};
use std::time::Duration;
use tokio::time::Instant;

/// The most entries before one checkpoint.
const ENTRIES_MAX: usize = 1024;

impl Inner {
    /// Uses at most half of the time until `deadline`. Errors are ignored: the checkpoint is correct in any case.
    pub(super) async fn update_name_key_map(&self, deadline: Instant) {
        let began = Instant::now();
        let until = began + deadline.saturating_duration_since(began) / 2;
        let (mut expected, mut round_trip) = (u64::MAX, Duration::ZERO);
        for entries in (1..).take(ENTRIES_MAX) {
            let Some((waiting, portion)) = self.outdated_name_keys() else {
                return;
            };
            let arrived = waiting.saturating_sub(expected);
            let time_left = until.saturating_duration_since(Instant::now());
            if waiting <= portion + arrived || time_left.is_zero() {
                return;
            }
            let places = name_keys_per_entry(waiting, arrived, time_left, round_trip);
            let portions = places.div_ceil(portion);
            let mut command = joins::internal_command(Operation::MapPlaces);
            command.steps = (0..portions).map(|_| command.steps[0].clone()).collect();
            let Ok(answer) = self.proposer.propose(&command, deadline).await else {
                return;
            };
            if !self.raft.wait_applied(answer.index, deadline).await {
                return;
            }
            expected = waiting.saturating_sub(portions * portion);
            round_trip = began.elapsed() / entries;
        }
    }

    /// How many name keys wait for the map, and how many one step updates.
    fn outdated_name_keys(&self) -> Option<(u64, u64)> {
        let view = self.store.view();
        let rules = view.meta().rules_version;
        let waiting = view.outdated_name_keys().ok().filter(|_| rules >= FETCH)?;
        Some((waiting, MaintenanceLimits::for_version(rules).mapped))
    }
}

/// The fewest name keys per entry that finish in time, although `arrived` more came during the last entry. Entries grow
/// only where nodes are far apart or busy, so they stay short compared with a round trip.
fn name_keys_per_entry(waiting: u64, arrived: u64, time_left: Duration, round_trip: Duration) -> u64 {
    let entries_left = time_left.as_micros() / round_trip.as_micros().max(1);
    let entries_left = u64::try_from(entries_left).unwrap_or(u64::MAX).max(1);
    (waiting.div_ceil(entries_left) + arrived).min(MAPPED_PER_ENTRY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_grow_only_to_finish_in_time() {
        let places = |arrived, round_trip_ms| {
            let round_trip = Duration::from_millis(round_trip_ms);
            name_keys_per_entry(24_000, arrived, Duration::from_secs(2), round_trip)
        };
        assert_eq!(places(0, 0), 1);
        assert_eq!(places(0, 2), 24);
        assert_eq!(places(100, 2), 124);
        assert_eq!(places(0, 50), 600);
        assert_eq!(places(0, 5_000), MAPPED_PER_ENTRY_MAX);
    }
}
