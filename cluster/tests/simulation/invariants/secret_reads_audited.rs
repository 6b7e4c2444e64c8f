//! Invariant: no value is returned before an audit entry with its name key and version is committed (rule 2
//! of docs/dev/rules.md).

use super::Invariant;
use crate::history::{ClientResponse, Event, Operation, SimTimeUs};
use conclave_cluster::model::Action;
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct SecretReadsAudited {
    /// The audited name key and version.
    recorded: BTreeMap<Operation, (Option<u32>, Option<u32>)>,
    /// Reads acknowledged in this step.
    answered: Vec<(Operation, u32, u32)>,
}

impl Invariant for SecretReadsAudited {
    fn see(&mut self, _at: SimTimeUs, event: &Event) -> Result<(), String> {
        match event {
            Event::Recorded {
                operation,
                action: Action::Get,
                place,
                version,
                done: true,
                ..
            } => {
                self.recorded.insert(*operation, (*place, *version));
            }
            Event::Answered {
                operation,
                answer: ClientResponse::Disclosed { place, version, .. },
            } => self.answered.push((*operation, *place, *version)),
            _ => {}
        }
        Ok(())
    }

    fn settle(&mut self) -> Result<(), String> {
        for (operation, place, version) in self.answered.drain(..) {
            let recorded = self.recorded.get(&operation);
            if recorded != Some(&(Some(place), Some(version))) {
                return Err(format!(
                    "operation {operation} disclosed version {version} at place {place}; recorded is {recorded:?}"
                ));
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
    use conclave_cluster::model::AuditKey;

    fn audit_event(version: u32, done: bool) -> (SimTimeUs, Event) {
        let key = AuditKey {
            index: 5,
            position: 0,
            step: 0,
        };
        let event = Event::Recorded {
            key,
            operation: 1,
            action: Action::Get,
            place: Some(3),
            version: Some(version),
            done,
        };
        (0, event)
    }

    fn read_event() -> (SimTimeUs, Event) {
        let response = ClientResponse::Disclosed {
            index: 5,
            place: 3,
            version: 2,
            value: 9,
        };
        (
            0,
            Event::Answered {
                operation: 1,
                answer: response,
            },
        )
    }

    #[test]
    fn a_read_is_audited_correctly_before_its_response() {
        assert!(
            holds(
                SecretReadsAudited::default(),
                &[audit_event(2, true), read_event()]
            )
            .is_ok()
        );
        assert!(
            holds_in_one_step(
                SecretReadsAudited::default(),
                &[read_event(), audit_event(2, true)]
            )
            .is_ok()
        );
        assert!(
            holds(
                SecretReadsAudited::default(),
                &[read_event(), audit_event(2, true)]
            )
            .is_err()
        );
        assert!(
            holds(
                SecretReadsAudited::default(),
                &[audit_event(1, true), read_event()]
            )
            .is_err()
        );
        assert!(
            holds(
                SecretReadsAudited::default(),
                &[audit_event(2, false), read_event()]
            )
            .is_err()
        );
    }
}
