//! Rejects changes to a secret that a secrets engine writes, such as the published password of a static role.
//!
//! The lock is a secret without versions in the system namespace. The engine also makes the locked secret require
//! check-and-set, so the state machine rejects an ordinary put, which therefore needs no check here. Every other change has
//! the precondition that there is no lock. The engine's own commands are about its mount, and pass.

use super::{Caller, OperationError, Operations, call::Call};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{Operation, Outcome, Precondition, SecretRef, Step, StepRejection},
    model::{NameHmac, NameKey},
};
use conclave_seal::SYSTEM_NAMESPACE;
use conclave_types::name::FullName;

impl Operations {
    /// Whether a secret is locked in this node's state.
    pub fn is_locked(&self, name: &FullName) -> Result<bool, OperationError> {
        let lock_key = Self::write_lock_key(self.sealer.keyring()?.name_key(name));
        Ok(self.cluster.view().secret_at(&lock_key)?.is_some())
    }

    /// The name key of the lock on the secret with this name key.
    pub fn write_lock_key(secret: NameKey) -> NameKey {
        // The three HMACs are independent, so the result identifies the secret as well as they do.
        let byte = |at: usize| secret.namespace.0[at] ^ secret.store.0[at] ^ secret.name.0[at];
        NameKey {
            namespace: SYSTEM_NAMESPACE,
            store: NameHmac(*b"write locks....."),
            name: NameHmac(std::array::from_fn(byte)),
        }
    }
}

/// Where a command's lock preconditions are: the positions of the step and of the precondition.
pub(super) type LockChecks = Vec<(usize, usize)>;

impl Call<'_> {
    /// Adds the precondition to each step that changes a secret, other than an ordinary put.
    pub(super) fn add_lock_checks(&self, steps: &mut [Step]) -> LockChecks {
        let mut checks = Vec::new();
        let Subject::Secret(name) = self.subject else {
            return checks;
        };
        for (position, step) in steps.iter_mut().enumerate() {
            if !step.operation.changes_a_secret() || is_ordinary_put(step) || self.is_by_node() {
                continue;
            }
            let secret = match step.operation.target().at {
                Some(SecretRef::At(name_key)) => name_key,
                Some(SecretRef::Id(_)) | None => self.keyring.name_key(name),
            };
            checks.push((position, step.preconditions.len()));
            let place = Operations::write_lock_key(secret);
            step.preconditions.push(Precondition::Absent { place });
        }
        checks
    }

    /// Fails if a command was rejected because of a lock.
    pub(super) fn check_lock_rejection(
        &self,
        checks: &LockChecks,
        outcome: &Outcome,
    ) -> Result<(), OperationError> {
        let Outcome::Refused { step, refusal } = outcome else {
            return Ok(());
        };
        let is_locked = match refusal {
            StepRejection::Precondition { number } => {
                checks.contains(&(usize::from(*step), usize::from(*number)))
            }
            StepRejection::CheckAndSetRequired => self.is_locked_locally(),
            _ => false,
        };
        if is_locked { Err(locked_error()) } else { Ok(()) }
    }

    /// Replaces the advice to use check-and-set, which would not help with a locked secret.
    pub(super) fn explain_lock(&self, error: OperationError) -> OperationError {
        match error {
            OperationError::CheckAndSetRequired if self.is_locked_locally() => locked_error(),
            error => error,
        }
    }

    /// Fails as a change of a locked secret would.
    pub(super) fn check_unlocked(&self) -> Result<(), OperationError> {
        match self.is_locked_locally() {
            true => Err(locked_error()),
            false => Ok(()),
        }
    }

    fn is_locked_locally(&self) -> bool {
        let Subject::Secret(name) = self.subject else {
            return false;
        };
        matches!(self.operations.is_locked(name), Ok(true))
    }

    /// Whether the node itself calls, as it does to destroy versions after their recovery period.
    fn is_by_node(&self) -> bool {
        let operations = self.operations;
        // A client has grants, so the principal is rarely built.
        self.caller.grants.is_empty()
            && self.caller.principal
                == Caller::node_itself(operations.cluster.name(), &operations.node_name).principal
    }
}

fn is_ordinary_put(step: &Step) -> bool {
    let names_active = |precondition: &Precondition| matches!(precondition, Precondition::ActiveIs { .. });
    matches!(&step.operation, Operation::Put(put) if put.check_and_set.is_none())
        && !step.preconditions.iter().any(names_active)
}

fn locked_error() -> OperationError {
    let reason = "a static role publishes its password to this secret, so nothing else may change it; rotate the \
                  role, or clear its publish_to";
    OperationError::Invalid(reason.to_owned())
}
