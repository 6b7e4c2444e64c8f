//! Invariant: a poll, on any node, sees every write acknowledged longer ago than the staleness bound (rule 6
//! of docs/dev/rules.md).

use super::{AcknowledgedIndexes, Invariant, UNORDERED_US};
use crate::history::{Event, SimTimeUs};
use std::time::Duration;

pub(crate) struct StalenessBound {
    bound_us: u64,
    acknowledged: AcknowledgedIndexes,
}

impl StalenessBound {
    pub(crate) fn new(bound: Duration) -> Self {
        Self {
            bound_us: u64::try_from(bound.as_micros()).expect("a bound of seconds"),
            acknowledged: AcknowledgedIndexes::default(),
        }
    }
}

impl Invariant for StalenessBound {
    fn see(&mut self, at: SimTimeUs, event: &Event) -> Result<(), String> {
        self.acknowledged.observe(at, event);
        match event {
            Event::Polled { node, applied } => {
                let due = self
                    .acknowledged
                    .at(at.saturating_sub(self.bound_us + UNORDERED_US));
                if *applied < due {
                    return Err(format!(
                        "node {node} answered a poll from index {applied}; {due} was acknowledged a bound ago"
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
    fn a_poll_may_be_stale_within_the_bound() {
        let response_event = |at, index| {
            let response = ClientResponse::Done { index };
            (
                at,
                Event::Answered {
                    operation: 1,
                    answer: response,
                },
            )
        };
        let polled = |at, applied| (at, Event::Polled { node: 1, applied });
        let bound = || StalenessBound::new(Duration::from_secs(1));
        let within = [
            response_event(1_000_000, 5),
            polled(1_900_000, 4),
            polled(2_100_000, 5),
        ];
        assert!(holds(bound(), &within).is_ok());
        let beyond = [response_event(1_000_000, 5), polled(2_100_000, 4)];
        assert!(holds(bound(), &beyond).is_err());
    }
}
