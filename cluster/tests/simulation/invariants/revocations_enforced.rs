//! Invariant: after a revocation, neither the lease nor a descendant is accepted, whichever node authorized
//! the request. Once the revocation is acknowledged, every node reports it, polls within the staleness bound
//! (rules 6 and 16 of docs/dev/rules.md).

use super::{Invariant, UNORDERED_US};
use crate::history::{Event, LeaseAction, Operation, SimTimeUs};
use std::{collections::BTreeMap, time::Duration};

pub(crate) struct RevocationsEnforced {
    bound_us: u64,
    leases: BTreeMap<u64, LeaseHistory>,
    /// The entry that applied each operation. A repeated response names a later one.
    entries: BTreeMap<Operation, u64>,
    /// Operations acknowledged in this step.
    answered: Vec<(SimTimeUs, u64, Operation, LeaseAction)>,
}

#[derive(Default)]
struct LeaseHistory {
    parent: Option<u64>,
    revoked: Option<Revocation>,
    /// The index of the last entry that accepted the lease.
    last_used: u64,
}

#[derive(Clone, Copy)]
struct Revocation {
    index: u64,
    answered: SimTimeUs,
    /// The lease's children stay valid.
    is_released: bool,
}

impl RevocationsEnforced {
    pub(crate) fn new(staleness_bound: Duration) -> Self {
        Self {
            bound_us: u64::try_from(staleness_bound.as_micros()).expect("a bound of seconds"),
            leases: BTreeMap::new(),
            entries: BTreeMap::new(),
            answered: Vec::new(),
        }
    }

    /// The revocations that invalidate a lease.
    fn revocations_affecting(&self, lease: u64) -> Vec<Revocation> {
        let mut deaths = Vec::new();
        let mut next = Some(lease);
        while let Some(state) = next.and_then(|lease| self.leases.get(&lease)) {
            if let Some(revoked) = state.revoked {
                let is_above = next != Some(lease);
                if revoked.is_released && is_above {
                    break;
                }
                deaths.push(revoked);
            }
            next = state.parent;
        }
        deaths
    }
}

impl Invariant for RevocationsEnforced {
    fn see(&mut self, at: SimTimeUs, event: &Event) -> Result<(), String> {
        match event {
            Event::Recorded {
                key,
                operation,
                done: true,
                ..
            } => {
                self.entries.entry(*operation).or_insert(key.index);
            }
            Event::Lease {
                deed: LeaseAction::UseAsked | LeaseAction::UseRefused,
                ..
            } => {}
            Event::Lease {
                lease,
                operation,
                deed,
            } => self.answered.push((at, *lease, *operation, *deed)),
            Event::LeaseSeen {
                node,
                lease,
                asked,
                is_polled,
                is_living: true,
            } => {
                let bound_us = if *is_polled { self.bound_us } else { 0 };
                let known = |revoked: &Revocation| revoked.answered + bound_us + UNORDERED_US < *asked;
                if let Some(revoked) = self
                    .revocations_affecting(*lease)
                    .iter()
                    .find(|revoked| known(revoked))
                {
                    return Err(format!(
                        "node {node} says that lease {lease:016x} lives; it was asked at {asked} us, and the revocation \
                         was answered at {} us",
                        revoked.answered
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn settle(&mut self) -> Result<(), String> {
        if self.answered.is_empty() {
            return Ok(());
        }
        for (at, lease, operation, deed) in std::mem::take(&mut self.answered) {
            let state = self.leases.entry(lease).or_default();
            // Another invariant checks that acknowledged operations were applied.
            let index = self.entries.get(&operation).copied().unwrap_or_default();
            match deed {
                LeaseAction::Granted { parent, .. } => state.parent = parent,
                LeaseAction::Revoked | LeaseAction::Released => {
                    state.revoked.get_or_insert(Revocation {
                        index,
                        answered: at,
                        is_released: deed == LeaseAction::Released,
                    });
                }
                _ => state.last_used = state.last_used.max(index),
            }
        }
        for (lease, state) in &self.leases {
            let last_used = state.last_used;
            let before = |revoked: &Revocation| revoked.index < last_used;
            if let Some(revoked) = self
                .revocations_affecting(*lease)
                .iter()
                .find(|revoked| before(revoked))
            {
                return Err(format!(
                    "entry {last_used} accepted lease {lease:016x}, which entry {} had revoked",
                    revoked.index
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::made_up::holds, *};
    use conclave_cluster::model::{Action, AuditKey};

    /// The audit entry at this index, and the acknowledgement `index` seconds into the run.
    fn lease_events(lease: u64, index: u64, deed: LeaseAction) -> [(SimTimeUs, Event); 2] {
        let recorded = Event::Recorded {
            key: AuditKey {
                index,
                position: 0,
                step: 0,
            },
            operation: index,
            action: Action::Operate,
            place: None,
            version: None,
            done: true,
        };
        let client_event = Event::Lease {
            lease,
            operation: index,
            deed,
        };
        let at = index * 1_000_000;
        [(at, recorded), (at, client_event)]
    }

    fn granted(lease: u64, parent: Option<u64>) -> [(SimTimeUs, Event); 2] {
        lease_events(lease, lease, LeaseAction::Granted { parent, uses: None })
    }

    fn used(lease: u64, index: u64) -> [(SimTimeUs, Event); 2] {
        lease_events(lease, index, LeaseAction::Used { uses_left: None })
    }

    fn check(events: &[(SimTimeUs, Event)]) -> Result<(), String> {
        holds(RevocationsEnforced::new(Duration::from_secs(2)), events)
    }

    #[test]
    fn a_revoked_lease_and_its_descendants_are_never_accepted() {
        let tree = [granted(1, None), granted(2, Some(1)), granted(3, Some(2))].concat();
        let with = |more: &[[(SimTimeUs, Event); 2]]| check(&[tree.clone(), more.concat()].concat());
        assert!(with(&[used(3, 4), lease_events(1, 5, LeaseAction::Revoked)]).is_ok());
        assert!(with(&[lease_events(1, 5, LeaseAction::Revoked), used(3, 6)]).is_err());
        // The revocation is acknowledged after the use.
        assert!(with(&[used(1, 6), lease_events(1, 5, LeaseAction::Revoked)]).is_err());
        assert!(
            with(&[
                lease_events(2, 5, LeaseAction::Released),
                lease_events(1, 6, LeaseAction::Revoked),
                used(3, 7)
            ])
            .is_ok()
        );
        assert!(with(&[lease_events(2, 5, LeaseAction::Released), used(2, 7)]).is_err());
    }

    #[test]
    fn every_node_reports_an_acknowledged_revocation() {
        let seen = |asked_ms: u64, is_polled| {
            let event = Event::LeaseSeen {
                node: 1,
                lease: 1,
                asked: asked_ms * 1_000,
                is_polled,
                is_living: true,
            };
            (asked_ms * 1_000, event)
        };
        let revoked = [granted(1, None), lease_events(1, 5, LeaseAction::Revoked)].concat();
        let with = |last| check(&[&revoked[..], &[last]].concat());
        assert!(with(seen(5_001, false)).is_ok());
        assert!(with(seen(5_100, false)).is_err());
        assert!(with(seen(6_900, true)).is_ok());
        assert!(with(seen(7_100, true)).is_err());
    }
}
