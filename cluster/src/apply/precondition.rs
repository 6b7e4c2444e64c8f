//! Checks a step's preconditions. They can refer to any record, including ones that the step does not write.

use super::machine::{Machine, StepError};
use crate::{
    command::{Precondition, StepRejection},
    model::NameKey,
    state::valid_lease,
};
use std::io;

/// Rejects the step with the first precondition that fails.
pub(super) fn check(machine: &Machine<'_, '_>, preconditions: &[Precondition]) -> Result<(), StepError> {
    for (number, precondition) in (0..).zip(preconditions) {
        if !is_satisfied(machine, *precondition)? {
            let refusal = match *precondition {
                Precondition::Living { lease } => StepRejection::LeaseEnded { lease },
                Precondition::Unchanged { .. } | Precondition::StillThere { .. } => StepRejection::Changed,
                _ => StepRejection::Precondition { number },
            };
            return Err(refusal.into());
        }
    }
    Ok(())
}

/// Whether a precondition names the active version of `at`, which makes a put there a check-and-set.
pub(super) fn is_check_and_set(preconditions: &[Precondition], at: NameKey) -> bool {
    let is_one = |precondition: &Precondition| matches!(precondition, Precondition::ActiveIs { place, .. } if *place == at);
    preconditions.iter().any(is_one)
}

fn is_satisfied(machine: &Machine<'_, '_>, precondition: Precondition) -> io::Result<bool> {
    Ok(match precondition {
        Precondition::Absent { place } => machine.name_key_record(place)?.secret.is_none(),
        Precondition::Present { place, secret } => match machine.name_key_record(place)?.secret {
            Some(present) => secret.is_none_or(|secret| secret == present),
            None => false,
        },
        Precondition::Living { lease } => valid_lease(&*machine.rows, lease, machine.now_ms())?.is_some(),
        Precondition::StillThere { place, secret } => machine.name_key_record(place)?.secret == secret,
        Precondition::AtRevision { secret, revision } | Precondition::Unchanged { secret, revision } => {
            machine
                .secret(secret)?
                .is_some_and(|record| record.revision == revision)
        }
        Precondition::AtSealedRevision {
            secret,
            sealed_revision,
        } => machine
            .secret(secret)?
            .is_some_and(|record| record.sealed_revision == sealed_revision),
        Precondition::Available { secret, version } => {
            let is_living = machine
                .secret(secret)?
                .is_some_and(|record| record.deleted.is_none());
            is_living
                && machine
                    .version(secret, version)?
                    .is_some_and(|version| version.is_available(machine.now_ms()))
        }
        Precondition::ActiveIs { place, version } => {
            let secret = machine.name_key_record(place)?.secret;
            let record = secret.map(|secret| machine.secret(secret)).transpose()?;
            record.flatten().and_then(|record| record.active) == version
        }
    })
}
