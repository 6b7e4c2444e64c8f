//! The retry window's short form of the most common outcome: a single read of a version without an expiry or
//! a read limit. From state machine version 12, the window stores only the secret's ID and the version
//! number, so a node that sends no response needs nothing else.
//!
//! ```text
//! 0xfe ‖ secret ID (16) ‖ version number (4, big-endian)
//! ```
//!
//! A duplicate is resolved again, without an audit entry. It gets a response only if that finds the version
//! that the first attempt audited, and the whole response then describes the current state. The old value
//! with the current revision would make a check-and-set lose an update. Such a read spends nothing, so the
//! API layer can otherwise send a new one.

use super::{
    fetch,
    machine::{Machine, StepError},
    precondition, resolve, secret_read,
    state_machine_versions::AUDIT_SEGMENTS,
};
use crate::{
    command::{Command, Operation, Outcome, SecretRef, Step, StepRejection, StepResult, VersionRef},
    model::{SecretId, Version},
};
use bytes::Bytes;
use conclave_raft::codec;
use std::io;

/// The first byte. Every other stored outcome begins with a format byte of the codec.
const TAG: u8 = 0xfe;

/// The version that a read returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SmallOutcome {
    pub(super) secret: SecretId,
    pub(super) version: Version,
}

/// A command whose outcome may be stored in the short form.
pub(super) struct SingleRead<'c> {
    pub(super) step: &'c Step,
    pub(super) secret_ref: SecretRef,
    pub(super) version_ref: VersionRef,
}

impl SmallOutcome {
    /// The short form of a command's outcome, if it has one.
    pub(super) fn of(machine: &Machine<'_, '_>, command: &Command, outcome: &Outcome) -> Option<Self> {
        SingleRead::of(machine, command)?;
        let Outcome::Done(results) = outcome else {
            return None;
        };
        let (secret, version, expires_ms, reads_left) = match results.first()? {
            StepResult::Disclosed(read) => {
                (read.secret, read.version, read.expires_ms, read.disclosures_left)
            }
            StepResult::Fetched(read) if read.value.is_some() => {
                let view = &read.version;
                (read.secret, view.version, view.expires_ms, view.disclosures_left)
            }
            _ => return None,
        };
        (expires_ms.is_none() && reads_left.is_none()).then_some(Self { secret, version })
    }

    pub(super) fn encode(self) -> Bytes {
        let mut bytes = [TAG; 21];
        bytes[1..17].copy_from_slice(&self.secret.0);
        bytes[17..].copy_from_slice(&self.version.get().to_be_bytes());
        Bytes::copy_from_slice(&bytes)
    }

    /// Returns `None` for anything but the short form.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (secret, number) = bytes.strip_prefix(&[TAG])?.split_first_chunk()?;
        Some(Self {
            secret: SecretId(*secret),
            version: Version::new(u32::from_be_bytes(number.try_into().ok()?))?,
        })
    }

    /// The outcome of a duplicate, whose encoded command is `command`.
    pub(super) fn replay(self, machine: &Machine<'_, '_>, command: &[u8]) -> io::Result<Outcome> {
        match self.read_again(machine, command) {
            Ok(result) => Ok(Outcome::Done(vec![result])),
            // Any other rejection would be a response without an audit entry.
            Err(StepError::Refused(_)) => Ok(Outcome::Refused {
                step: 0,
                refusal: StepRejection::ReadSuperseded,
            }),
            Err(StepError::Damage(error)) => Err(error),
        }
    }

    fn read_again(self, machine: &Machine<'_, '_>, command: &[u8]) -> Result<StepResult, StepError> {
        // Nothing guarantees that a duplicate carries the same command as the first attempt.
        let command: Command = codec::decode(command).map_err(|_| StepRejection::ReadSuperseded)?;
        let read = SingleRead::of(machine, &command).filter(|_| super::command::is_within_limits(&command));
        let read = read.ok_or(StepRejection::ReadSuperseded)?;
        // A read by ID relies on them for the secret's name.
        precondition::check(machine, &read.step.preconditions)?;
        let (id, secret) = resolve::undeleted_secret(machine, read.secret_ref)?;
        let (number, version) = resolve::requested_version(machine, (id, &secret), read.version_ref)?;
        if (id, number) != (self.secret, self.version) || !version.is_available_without_limits() {
            return Err(StepRejection::ReadSuperseded.into());
        }
        let (secret, version) = ((id, &secret), (number, &version));
        match read.step.operation {
            Operation::Fetch { .. } => fetch::build_result(machine, secret, version, machine.is_answered),
            _ => secret_read::build_result(machine, secret, version, machine.is_answered),
        }
    }
}

impl<'c> SingleRead<'c> {
    /// Returns `None` unless the command is one read without guards, and the state machine version has the
    /// short form.
    pub(super) fn of(machine: &Machine<'_, '_>, command: &'c Command) -> Option<Self> {
        let ([], [step]) = (command.guards.as_slice(), command.steps.as_slice()) else {
            return None;
        };
        let (Operation::Disclose {
            at: secret_ref,
            which: version_ref,
            ..
        }
        | Operation::Fetch {
            at: secret_ref,
            which: version_ref,
        }) = step.operation
        else {
            return None;
        };
        (machine.meta.rules_version >= AUDIT_SEGMENTS).then_some(Self {
            step,
            secret_ref,
            version_ref,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_never_changes() {
        let outcome = SmallOutcome {
            secret: SecretId([7; 16]),
            version: Version::new(0x0102_0304).unwrap(),
        };
        let stored = [&[0xfe][..], &[7; 16], &[1, 2, 3, 4]].concat();
        assert_eq!(outcome.encode(), stored);
        assert_eq!(SmallOutcome::decode(&stored), Some(outcome));
    }

    #[test]
    fn other_bytes_are_not_a_small_outcome() {
        let stored = [&[TAG][..], &[7; 16], &[0, 0, 0, 1]].concat();
        for length in 0..stored.len() {
            assert_eq!(SmallOutcome::decode(&stored[..length]), None);
        }
        assert_eq!(SmallOutcome::decode(&[&stored[..], &[0]].concat()), None);
        assert_eq!(SmallOutcome::decode(&[&stored[..20], &[0]].concat()), None);
        let of_the_codec = [&[codec::FORMAT_BINCODE_2][..], &stored[1..]].concat();
        assert_eq!(SmallOutcome::decode(&of_the_codec), None);
    }
}
