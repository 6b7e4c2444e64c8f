//! The `Look` operation: an audited metadata read.

use super::{
    machine::{Machine, StepError},
    resolve,
    response_limits::COMMAND_ANSWER_BYTES_MAX,
};
use crate::{
    command::{Done, Look, Refusal, SecretView},
    model::{SecretId, SecretRecord},
    state::Direction,
};
use std::ops::ControlFlow;

/// Reads metadata. Writes nothing except the audit entry.
pub(super) fn look(machine: &mut Machine<'_, '_>, look: Look) -> Result<Done, StepError> {
    match look {
        Look::Secret(at) => {
            let (id, secret) = resolve::secret(machine, at)?;
            Ok(Done::Secret(Box::new(view(machine, id, secret)?)))
        }
        Look::Store(_) | Look::Other | Look::Several { .. } => Ok(Done::Recorded),
    }
}

/// The current view of a secret and its versions.
pub(super) fn view(
    machine: &Machine<'_, '_>,
    id: SecretId,
    secret: SecretRecord,
) -> Result<SecretView, StepError> {
    let now_ms = machine.now_ms();
    let (mut versions, mut bytes) = (Vec::new(), 0);
    machine.scan_versions(id, Direction::Ascending, |number, version| {
        let version = version.view(number, now_ms);
        bytes += version.large_bytes();
        versions.push(version);
        if bytes > COMMAND_ANSWER_BYTES_MAX {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })?;
    if bytes > COMMAND_ANSWER_BYTES_MAX {
        return Err(Refusal::AnswerTooLarge.into());
    }
    Ok(secret.view(id, versions))
}
