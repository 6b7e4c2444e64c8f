//! Invariant: under one name key, a version number never refers to two values, even after the secret is
//! deleted and recreated (rule 10 of docs/dev/rules.md). Here a value is the number of the operation that
//! put it.

use super::Invariant;
use crate::history::{ClientResponse, Event, Operation, SimTimeUs};
use conclave_cluster::model::Action;
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct VersionsNeverReused {
    values: BTreeMap<(u32, u32), Operation>,
}

impl Invariant for VersionsNeverReused {
    fn see(&mut self, _at: SimTimeUs, event: &Event) -> Result<(), String> {
        let (place, version, value) = match event {
            Event::Recorded {
                operation,
                action: Action::Put,
                place: Some(place),
                version: Some(version),
                done: true,
                ..
            } => (*place, *version, *operation),
            Event::Answered { operation, answer } => match answer {
                ClientResponse::Stored { place, version, .. } => (*place, *version, *operation),
                ClientResponse::Disclosed {
                    place,
                    version,
                    value,
                    ..
                } => (*place, *version, *value),
                _ => return Ok(()),
            },
            _ => return Ok(()),
        };
        let known = *self.values.entry((place, version)).or_insert(value);
        if known != value {
            return Err(format!(
                "version {version} of name key {place} refers to the values {known} and {value}"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::made_up::holds, *};

    #[test]
    fn one_value_per_version() {
        let stored = |operation, version| {
            let response = ClientResponse::Stored {
                index: operation,
                place: 3,
                version,
            };
            (
                0,
                Event::Answered {
                    operation,
                    answer: response,
                },
            )
        };
        let disclosed = |value| {
            let response = ClientResponse::Disclosed {
                index: 7,
                place: 3,
                version: 1,
                value,
            };
            (
                0,
                Event::Answered {
                    operation: 5,
                    answer: response,
                },
            )
        };
        let history = [stored(1, 1), stored(2, 2), disclosed(1)];
        assert!(holds(VersionsNeverReused::default(), &history).is_ok());
        assert!(holds(VersionsNeverReused::default(), &[stored(1, 1), stored(2, 1)]).is_err());
        assert!(holds(VersionsNeverReused::default(), &[stored(1, 1), disclosed(2)]).is_err());
    }
}
