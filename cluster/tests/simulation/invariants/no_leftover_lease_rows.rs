//! Invariant: long after the last lease ended, no lease row remains, even on an idle cluster (rule 16 of
//! docs/dev/rules.md).

use super::Invariant;
use crate::history::{Event, SimTimeUs};

pub(crate) struct NoLeftoverLeaseRows;

impl Invariant for NoLeftoverLeaseRows {
    fn see(&mut self, _at: SimTimeUs, event: &Event) -> Result<(), String> {
        match event {
            Event::LeaseRows { node, rows: 1.. } => Err(format!("node {node} has {event:?}")),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::made_up::holds, *};

    #[test]
    fn leftover_rows_are_a_violation() {
        let rows = |rows| [(0, Event::LeaseRows { node: 1, rows })];
        assert!(holds(NoLeftoverLeaseRows, &rows(0)).is_ok());
        assert!(holds(NoLeftoverLeaseRows, &rows(1)).is_err());
    }
}
