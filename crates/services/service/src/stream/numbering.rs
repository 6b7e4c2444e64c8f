//! Maps positions in the audit log to event IDs. An entry's ID is its Merkle leaf index plus one.
//!
//! After a restore or recovery the IDs jump, so that the IDs of lost entries are never reused. Invariant: IDs
//! increase, are the same on every node, and a client that resumes from a lost ID gets everything since the
//! restore.

use conclave_cluster::state::{RestorePoint, StateView};
use std::io;

/// The mapping between positions and event IDs.
#[derive(Clone, Debug, Default)]
pub(super) struct EventNumbering(Vec<RestorePoint>);

impl EventNumbering {
    /// The mapping of a state.
    pub(super) fn from_state(view: &StateView) -> io::Result<Self> {
        view.restore_points().map(Self)
    }

    /// The event ID of the entry at this position, counted from 1.
    pub(super) fn event_id(&self, records: u64) -> u64 {
        let restore_point = self
            .0
            .iter()
            .rfind(|restore_point| restore_point.records < records);
        restore_point.map_or(records, |restore_point| {
            restore_point.time_us + (records - restore_point.records)
        })
    }

    /// The position at which a client resumes that last saw this ID.
    pub(super) fn position_of(&self, number: u64) -> u64 {
        let next = self
            .0
            .partition_point(|restore_point| restore_point.time_us < number);
        let records = match next.checked_sub(1).map(|last| self.0[last]) {
            Some(restore_point) => restore_point.records + (number - restore_point.time_us),
            None => number,
        };
        // Entries after that position were lost.
        self.0
            .get(next)
            .map_or(records, |restore_point| records.min(restore_point.records))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn restore_point(records: u64, time_us: u64) -> RestorePoint {
        RestorePoint { records, time_us }
    }

    #[test]
    fn ids_jump_where_entries_were_lost() {
        assert_eq!(EventNumbering::default().event_id(7), 7);
        assert_eq!(EventNumbering::default().position_of(7), 7);
        let restored = EventNumbering(vec![restore_point(5, 1_000)]);
        assert_eq!(
            [4, 5, 6, 7].map(|records| restored.event_id(records)),
            [4, 5, 1_001, 1_002]
        );
        // Entries 6 to 8 were lost.
        assert_eq!(
            [4, 5, 6, 8, 1_000, 1_001].map(|number| restored.position_of(number)),
            [4, 5, 5, 5, 5, 6]
        );
    }

    proptest! {
        #[test]
        fn each_entry_is_found_by_its_id(
            foundings in prop::collection::vec((0_u64..50, 1_u64..1_000), 0..4), records in 0_u64..300
        ) {
            let (mut known, mut last, mut time_us) = (Vec::new(), 0, 1_000);
            for (more, later) in foundings {
                last += more;
                time_us += 1_000 + later;
                known.push(restore_point(last, time_us));
            }
            let numbering = EventNumbering(known);
            prop_assert_eq!(numbering.position_of(numbering.event_id(records)), records);
            prop_assert!(numbering.event_id(records) < numbering.event_id(records + 1));
        }
    }
}
