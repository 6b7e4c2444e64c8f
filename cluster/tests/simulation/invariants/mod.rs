//! The invariants of the simulation. Each sees every event in order, and is checked again at the end of each
//! step.
//!
//! | module | source |
//! |---|---|
//! | `election_safety` | Raft paper, section 5.2 |
//! | `log_matching` | Raft paper, section 5.3 |
//! | `leader_completeness` | Raft paper, section 5.4 |
//! | `state_machine_safety` | Raft paper, section 5.4.3; rules 2 and 9 |
//! | `each_proposal_once` | rule 5 |
//! | `secret_reads_audited` | rule 2 |
//! | `versions_never_reused` | rule 10 |
//! | `incarnations_never_reused` | rule 4 |
//! | `full_disks` | rule 7 |
//! | `staleness_bound` | rule 6 |
//! | `linearizable_reads` | rule 6; Ongaro 2014 (thesis), section 6.4 |
//! | `revocations_enforced` | rule 16 |
//! | `uses_spent_once` | rule 16 |
//! | `never_granted_twice` | rule 16 |
//! | `no_leftover_lease_rows` | rule 16 |
//!
//! The Raft paper is Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", USENIX
//! ATC 2014. The rules are those of docs/dev/rules.md.

mod each_proposal_once;
mod election_safety;
mod full_disks;
mod incarnations_never_reused;
mod leader_completeness;
mod linearizable_reads;
mod log_matching;
mod never_granted_twice;
mod no_leftover_lease_rows;
mod revocations_enforced;
mod secret_reads_audited;
mod staleness_bound;
mod state_machine_safety;
mod uses_spent_once;
mod versions_never_reused;

use super::history::{Event, SimTimeUs};
use std::time::Duration;

/// A property of histories.
pub(crate) trait Invariant {
    /// Processes the next event.
    ///
    /// # Errors
    /// A description of the violation.
    fn see(&mut self, at: SimTimeUs, event: &Event) -> Result<(), String>;

    /// Checks the invariant at the end of a step.
    ///
    /// # Errors
    /// A description of the violation.
    fn settle(&mut self) -> Result<(), String> {
        Ok(())
    }
}

/// All invariants, by name.
pub(crate) struct Invariants(Vec<(&'static str, Box<dyn Invariant>)>);

impl Invariants {
    pub(crate) fn new(staleness_bound: Duration) -> Self {
        Self(vec![
            (
                "election safety",
                Box::new(election_safety::ElectionSafety::default()),
            ),
            ("log matching", Box::new(log_matching::LogMatching::default())),
            (
                "leader completeness",
                Box::new(leader_completeness::LeaderCompleteness::default()),
            ),
            (
                "state machine safety",
                Box::new(state_machine_safety::StateMachineSafety::default()),
            ),
            (
                "each proposal once",
                Box::new(each_proposal_once::EachProposalOnce::default()),
            ),
            (
                "each disclosure recorded before it is answered",
                Box::new(secret_reads_audited::SecretReadsAudited::default()),
            ),
            (
                "versions never reused",
                Box::new(versions_never_reused::VersionsNeverReused::default()),
            ),
            (
                "incarnations never reused",
                Box::new(incarnations_never_reused::IncarnationsNeverReused::default()),
            ),
            ("full disks", Box::new(full_disks::FullDisks::default())),
            (
                "staleness bound",
                Box::new(staleness_bound::StalenessBound::new(staleness_bound)),
            ),
            (
                "linearizable reads",
                Box::new(linearizable_reads::LinearizableReads::default()),
            ),
            (
                "revocations hold",
                Box::new(revocations_enforced::RevocationsEnforced::new(staleness_bound)),
            ),
            (
                "uses spent once",
                Box::new(uses_spent_once::UsesSpentOnce::default()),
            ),
            (
                "never granted twice",
                Box::new(never_granted_twice::NeverGrantedTwice::default()),
            ),
            (
                "ended leases leave no row",
                Box::new(no_leftover_lease_rows::NoLeftoverLeaseRows),
            ),
        ])
    }

    /// Processes the events of a step.
    ///
    /// # Errors
    /// The violated invariant, the time and a description.
    pub(crate) fn step(&mut self, events: &[(SimTimeUs, Event)]) -> Result<(), String> {
        for (name, invariant) in &mut self.0 {
            for (at, event) in events {
                let result = invariant.see(*at, event);
                result.map_err(|wrong| format!("{name} does not hold at {at} us: {wrong}"))?;
            }
            let settled = invariant.settle();
            settled.map_err(|wrong| format!("{name} does not hold: {wrong}"))?;
        }
        Ok(())
    }
}

/// Machines take turns within a 1 ms tick, so events closer together than this have no order.
pub(crate) const UNORDERED_US: u64 = 2_000;

/// The highest index that had been acknowledged at each moment.
#[derive(Default)]
pub(crate) struct AcknowledgedIndexes {
    highest: Vec<(SimTimeUs, u64)>,
}

impl AcknowledgedIndexes {
    pub(crate) fn observe(&mut self, at: SimTimeUs, event: &Event) {
        if let Event::Answered { answer, .. } = event
            && let Some(index) = answer.index()
        {
            self.record(at, index);
        }
    }

    fn record(&mut self, at: SimTimeUs, index: u64) {
        let place = self.highest.partition_point(|(moment, _)| *moment <= at);
        let before = place.checked_sub(1).map_or(0, |before| self.highest[before].1);
        if index > before {
            self.highest.insert(place, (at, index));
            // Keep the list monotonic. Machines' times differ by less than a tick.
            for later in &mut self.highest[place..] {
                later.1 = later.1.max(index);
            }
        }
    }

    /// The highest index acknowledged by a moment.
    pub(crate) fn at(&self, moment: SimTimeUs) -> u64 {
        let place = self.highest.partition_point(|(at, _)| *at <= moment);
        place.checked_sub(1).map_or(0, |before| self.highest[before].1)
    }
}

#[cfg(test)]
pub(crate) mod made_up {
    //! Helpers for tests with constructed histories.

    use super::Invariant;
    use crate::history::{Event, SimTimeUs};

    /// Whether an invariant holds of a history in which each event is a step.
    pub(crate) fn holds(mut invariant: impl Invariant, events: &[(SimTimeUs, Event)]) -> Result<(), String> {
        for (at, event) in events {
            invariant.see(*at, event)?;
            invariant.settle()?;
        }
        Ok(())
    }

    /// Like [`holds`], with all events in one step.
    pub(crate) fn holds_in_one_step(
        mut invariant: impl Invariant,
        events: &[(SimTimeUs, Event)],
    ) -> Result<(), String> {
        for (at, event) in events {
            invariant.see(*at, event)?;
        }
        invariant.settle()
    }

    #[test]
    fn acknowledged_indexes_are_tracked_over_time() {
        let mut acknowledged = super::AcknowledgedIndexes::default();
        for (at, index) in [(10, 5), (30, 9), (20, 7), (25, 6), (40, 8)] {
            acknowledged.record(at, index);
        }
        let seen = [9, 10, 19, 20, 29, 30, 100].map(|moment| acknowledged.at(moment));
        assert_eq!(seen, [0, 5, 5, 7, 7, 9, 9]);
    }
}
