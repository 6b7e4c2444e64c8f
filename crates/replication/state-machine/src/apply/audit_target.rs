//! The target of a step (name key, secret and version), as its audit entry records it.

use super::machine::Machine;
use crate::{
    command::{MetadataRead, Operation, OperationTarget, SecretRef},
    model::{LeaseId, NameKey, OutcomeKind, SecretId, Version},
};
use std::io;

/// The audit entry's fields that apply determines while it executes a step.
#[derive(Clone, Copy, Debug)]
pub(super) struct AuditTarget {
    pub(super) name_key: Option<NameKey>,
    pub(super) secret: Option<SecretId>,
    pub(super) version: Option<Version>,
    /// Number of attempts that the audit entry represents.
    pub(super) attempts: u32,
    /// The audited outcome if the step succeeds.
    pub(super) outcome: OutcomeKind,
    /// False if the step writes no audit entry.
    pub(super) is_recorded: bool,
}

impl AuditTarget {
    /// The subject as far as it is known before the step runs.
    pub(super) fn of(machine: &Machine<'_, '_>, operation: &Operation) -> io::Result<Self> {
        let OperationTarget {
            at,
            version,
            attempts,
        } = operation.target();
        let (name_key, secret) = match (operation, at) {
            (_, None) => (None, operation.lease().map(|LeaseId(id)| SecretId(id))),
            // These refer to the name key, not to the secret that it points to.
            (Operation::Look(MetadataRead::Store(name_key)), _) => (Some(*name_key), None),
            (Operation::Refuse(denial), _) => (denial.place, None),
            // The secret may have been renamed or destroyed since it was read.
            (Operation::Look(MetadataRead::RepeatedReads { place, secret, .. }), _) => {
                (Some(*place), Some(*secret))
            }
            (_, Some(secret_ref)) => locate_secret(machine, secret_ref)?,
        };
        Ok(Self {
            name_key,
            secret,
            version,
            attempts,
            outcome: match operation {
                Operation::Refuse(_) => OutcomeKind::Denied,
                _ => OutcomeKind::Done,
            },
            is_recorded: true,
        })
    }
}

/// A secret's name key (its former one, if it is soft-deleted) and ID.
pub(super) fn locate_secret(
    machine: &Machine<'_, '_>,
    secret_ref: SecretRef,
) -> io::Result<(Option<NameKey>, Option<SecretId>)> {
    match secret_ref {
        SecretRef::At(name_key) => Ok((Some(name_key), machine.secret_at(name_key)?)),
        SecretRef::Id(secret) => Ok(match machine.secret(secret)? {
            Some(record) => (
                record.place.or(record.deleted.map(|deletion| deletion.place)),
                Some(secret),
            ),
            None => (None, None),
        }),
    }
}
