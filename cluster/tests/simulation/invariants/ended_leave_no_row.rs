//! Invariant: long after the last lease ended, no lease row remains, even on an idle cluster (rule 16 of
//! docs/architecture.md).

use super::Invariant;
use crate::history::{Event, Moment};

pub struct EndedLeaveNoRow;

impl Invariant for EndedLeaveNoRow {
    fn see(&mut self, _at: Moment, event: &Event) -> Result<(), String> {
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
    fn nothing_is_left() {
        let rows = |rows| [(0, Event::LeaseRows { node: 1, rows })];
        assert!(holds(EndedLeaveNoRow, &rows(0)).is_ok());
        assert!(holds(EndedLeaveNoRow, &rows(1)).is_err());
    }
}
