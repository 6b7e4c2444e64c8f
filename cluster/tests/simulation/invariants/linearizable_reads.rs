//! Invariant: a linearizable read, on any node, sees every write acknowledged before it started (rule 6 of
//! docs/dev/rules.md; read indexes: Ongaro's thesis, section 6.4).

use super::{AcknowledgedIndexes, Invariant, UNORDERED_US};
use crate::history::{Event, SimTimeUs};

#[derive(Default)]
pub(crate) struct LinearizableReads {
    acknowledged: AcknowledgedIndexes,
}

impl Invariant for LinearizableReads {
    fn see(&mut self, at: SimTimeUs, event: &Event) -> Result<(), String> {
        self.acknowledged.observe(at, event);
        match event {
            Event::Read { node, asked, applied } => {
                let due = self.acknowledged.at(asked.saturating_sub(UNORDERED_US));
                if *applied < due {
                    return Err(format!(
                        "node {node} answered a read from index {applied}; {due} was acknowledged before it was asked"
                    ));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::made_up::holds, *};
    use crate::history::ClientResponse;

    #[test]
    fn a_read_sees_previously_acknowledged_writes() {
        let response = ClientResponse::Done { index: 5 };
        let response_event = (
            10_000,
            Event::Answered {
                operation: 1,
                answer: response,
            },
        );
        let read = |request_time, applied| {
            let event = Event::Read {
                node: 1,
                asked: request_time,
                applied,
            };
            (30_000, event)
        };
        let holds = |read| holds(LinearizableReads::default(), &[response_event.clone(), read]).is_ok();
        assert!(holds(read(20_000, 5)));
        assert!(holds(read(9_000, 4)));
        assert!(!holds(read(20_000, 4)));
    }
}
