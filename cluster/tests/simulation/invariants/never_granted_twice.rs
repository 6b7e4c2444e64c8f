//! Invariant: a lease is granted once. No duplicate of its grant, however late, recreates a revoked lease
//! (rule 16 of docs/dev/rules.md).

use super::Invariant;
use crate::history::{Event, LeaseAction, Operation, SimTimeUs};
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct NeverGrantedTwice {
    granted: BTreeMap<u64, Operation>,
}

impl Invariant for NeverGrantedTwice {
    fn see(&mut self, _at: SimTimeUs, event: &Event) -> Result<(), String> {
        let Event::Lease {
            lease,
            operation,
            deed: LeaseAction::Granted { .. },
            ..
        } = event
        else {
            return Ok(());
        };
        let first = *self.granted.entry(*lease).or_insert(*operation);
        if first != *operation {
            return Err(format!(
                "lease {lease:016x} was granted by operations {first} and {operation}"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::made_up::holds, *};

    #[test]
    fn a_lease_is_granted_at_most_once() {
        let granted = |operation| {
            let deed = LeaseAction::Granted {
                parent: None,
                uses: None,
            };
            let event = Event::Lease {
                lease: 1,
                operation,
                deed,
            };
            (0, event)
        };
        assert!(holds(NeverGrantedTwice::default(), &[granted(1), granted(1)]).is_ok());
        assert!(holds(NeverGrantedTwice::default(), &[granted(1), granted(2)]).is_err());
    }
}
