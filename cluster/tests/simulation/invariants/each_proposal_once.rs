//! Invariant: each proposal is applied at most once, and an acknowledged one exactly once (rule 5 of
//! docs/dev/rules.md). Each application writes an audit entry that identifies the proposal.

use super::Invariant;
use crate::history::{Event, Operation, SimTimeUs};
use conclave_cluster::model::AuditKey;
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct EachProposalOnce {
    recorded: BTreeMap<Operation, AuditKey>,
    /// Acknowledged in this step.
    acknowledged: Vec<Operation>,
}

impl Invariant for EachProposalOnce {
    fn see(&mut self, _at: SimTimeUs, event: &Event) -> Result<(), String> {
        match event {
            Event::Recorded { key, operation, .. } => {
                if let Some(before) = self.recorded.insert(*operation, *key) {
                    return Err(format!(
                        "operation {operation} was applied at {before:?} and {key:?}"
                    ));
                }
            }
            Event::Answered { operation, answer } if answer.is_success() => {
                self.acknowledged.push(*operation);
            }
            _ => {}
        }
        Ok(())
    }

    fn settle(&mut self) -> Result<(), String> {
        for operation in self.acknowledged.drain(..) {
            if !self.recorded.contains_key(&operation) {
                return Err(format!("operation {operation} was acknowledged and not applied"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::made_up::{holds, holds_in_one_step},
        *,
    };
    use crate::history::ClientResponse;
    use conclave_cluster::model::Action;

    fn audit_event(index: u64) -> (SimTimeUs, Event) {
        let event = Event::Recorded {
            key: AuditKey {
                index,
                position: 0,
                step: 0,
            },
            operation: 1,
            action: Action::Put,
            place: Some(1),
            version: Some(1),
            done: true,
        };
        (0, event)
    }

    fn response_event() -> (SimTimeUs, Event) {
        let response = ClientResponse::Done { index: 5 };
        (
            0,
            Event::Answered {
                operation: 1,
                answer: response,
            },
        )
    }

    #[test]
    fn a_proposal_is_applied_at_most_once() {
        assert!(holds(EachProposalOnce::default(), &[audit_event(5), response_event()]).is_ok());
        assert!(holds(EachProposalOnce::default(), &[audit_event(5), audit_event(6)]).is_err());
    }

    #[test]
    fn an_acknowledged_proposal_was_applied() {
        assert!(holds_in_one_step(EachProposalOnce::default(), &[response_event(), audit_event(5)]).is_ok());
        assert!(holds(EachProposalOnce::default(), &[response_event(), audit_event(5)]).is_err());
    }
}
