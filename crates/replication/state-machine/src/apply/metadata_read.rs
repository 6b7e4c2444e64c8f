//! The `MetadataRead` operation: an audited metadata read.

use super::{
    machine::{Machine, StepError},
    resolve,
    response_limits::COMMAND_RESPONSE_BYTES_MAX,
};
use crate::{
    command::{MetadataRead, SecretView, StepRejection, StepResult},
    model::{SecretId, SecretRecord},
    state::Direction,
};
use std::ops::ControlFlow;

/// Reads metadata. Writes nothing except the audit entry.
pub(super) fn read_metadata(
    machine: &mut Machine<'_, '_>,
    read: MetadataRead,
) -> Result<StepResult, StepError> {
    match read {
        MetadataRead::Secret(secret_ref) => {
            let (id, secret) = resolve::secret(machine, secret_ref)?;
            Ok(StepResult::Secret(Box::new(view(machine, id, secret)?)))
        }
        MetadataRead::Store(_)
        | MetadataRead::Other
        | MetadataRead::Several { .. }
        | MetadataRead::KeyUses { .. }
        | MetadataRead::RepeatedReads { .. } => Ok(StepResult::Recorded),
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
        if bytes > COMMAND_RESPONSE_BYTES_MAX {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })?;
    if bytes > COMMAND_RESPONSE_BYTES_MAX {
        return Err(StepRejection::AnswerTooLarge.into());
    }
    Ok(secret.view(id, versions))
}
