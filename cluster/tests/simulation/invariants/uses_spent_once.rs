//! Invariant: each use of a lease is spent once, and none on a rejected step (rule 16 of
//! docs/dev/rules.md).

use super::Invariant;
use crate::history::{Event, LeaseAction, Operation, SimTimeUs};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct UsesSpentOnce {
    leases: BTreeMap<u64, UseCounts>,
    /// Leases to check at the end of this step.
    changed: BTreeSet<u64>,
}

#[derive(Default)]
struct UseCounts {
    uses: Option<u32>,
    /// Operations that requested a use and may have spent one.
    asked: BTreeSet<Operation>,
    /// The operation that reported each count of remaining uses.
    told: BTreeMap<u32, Operation>,
}

impl Invariant for UsesSpentOnce {
    fn see(&mut self, _at: SimTimeUs, event: &Event) -> Result<(), String> {
        let Event::Lease {
            lease,
            operation,
            deed,
            ..
        } = event
        else {
            return Ok(());
        };
        let counted = self.leases.entry(*lease).or_default();
        match deed {
            LeaseAction::Granted { uses, .. } => counted.uses = *uses,
            LeaseAction::UseAsked => {
                counted.asked.insert(*operation);
            }
            LeaseAction::UseRefused => {
                counted.asked.remove(operation);
            }
            LeaseAction::Used {
                uses_left: Some(left),
            } => {
                let first = *counted.told.entry(*left).or_insert(*operation);
                if first != *operation {
                    return Err(format!(
                        "operations {first} and {operation} had the same use of lease {lease:016x}"
                    ));
                }
            }
            _ => return Ok(()),
        }
        self.changed.insert(*lease);
        Ok(())
    }

    fn settle(&mut self) -> Result<(), String> {
        for lease in std::mem::take(&mut self.changed) {
            let counted = &self.leases[&lease];
            let (Some(uses), Some((left, _))) = (counted.uses, counted.told.first_key_value()) else {
                continue;
            };
            let (spent, request_count) = (uses - left, counted.asked.len());
            if spent as usize > request_count {
                return Err(format!(
                    "{spent} uses of lease {lease:016x} are spent, and {request_count} were asked for and not refused"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::made_up::holds, *};

    fn lease_event(operation: Operation, deed: LeaseAction) -> (SimTimeUs, Event) {
        let event = Event::Lease {
            lease: 1,
            operation,
            deed,
        };
        (0, event)
    }

    fn used(operation: Operation, left: u32) -> (SimTimeUs, Event) {
        let uses_left = Some(left);
        lease_event(operation, LeaseAction::Used { uses_left })
    }

    #[test]
    fn each_use_is_spent_once_and_none_on_a_rejection() {
        let granted = lease_event(
            1,
            LeaseAction::Granted {
                parent: None,
                uses: Some(3),
            },
        );
        let use_request = |operation| lease_event(operation, LeaseAction::UseAsked);
        let right = [
            granted.clone(),
            use_request(2),
            used(2, 2),
            use_request(3),
            use_request(4),
            used(4, 0),
        ];
        assert!(holds(UsesSpentOnce::default(), &right).is_ok());
        let same = [
            granted.clone(),
            use_request(2),
            used(2, 2),
            use_request(3),
            used(3, 2),
        ];
        assert!(holds(UsesSpentOnce::default(), &same).is_err());
        let refused = lease_event(2, LeaseAction::UseRefused);
        let in_vain = [granted, use_request(2), refused, use_request(3), used(3, 1)];
        assert!(holds(UsesSpentOnce::default(), &in_vain).is_err());
    }
}
