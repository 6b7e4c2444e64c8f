//! Deletes or moves a secret only if it is still as the caller saw it.

use super::{
    USER_DELETION,
    scheduled_deletion::SecretsAtName,
    versions::{audit_action_and_verb, detail},
};
use crate::operations::{
    Caller, OperationError, Operations, SecretFacts,
    call::{Call, by_name_key, single_step_result},
    cas_retry::ConflictBackoff,
    target::audit_name,
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::FETCH,
    command::{MetadataRead, Operation, Outcome, Precondition, Step},
    model::{Action, NameKey, SecretId, SecretRecord, Tombstone, Version},
};
use conclave_proto::store::STATE_CHANGED;
use conclave_types::{grants::Action as Right, name::FullName};
use futures::future::BoxFuture;
use tokio::time::Instant;

/// A change that can depend on a secret's state. Each requires `delete`.
#[derive(Clone, Copy)]
pub enum CheckedChange<'a> {
    /// Soft-deletes these versions, or the active one if there are none. `cas` is the version that must be active, or 0 for none.
    SoftDelete {
        versions: &'a [Version],
        cas: Option<u32>,
    },
    /// As [`Operations::delete`].
    Destroy,
    /// Renames the secret within its store. It also requires `get`, because other users may be able to read the new
    /// name, and `put` on that name.
    Move { to: &'a FullName, is_dry_run: bool },
}

/// The text that identifies a secret's current state.
pub fn state_of(facts: &SecretFacts) -> String {
    state_text(facts.secret, facts.revision)
}

fn state_text(secret: SecretId, revision: u64) -> String {
    format!("{}-{revision}", hex::encode(secret.0))
}

impl Operations {
    /// Changes a secret if it has the state `expected` ([`state_of`]), or in any state without one.
    ///
    /// # Errors
    /// [`OperationError::PreconditionFailed`] if it has another state, and [`OperationError::NotFound`] if it is gone.
    pub fn change_checked<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        change: CheckedChange<'a>,
        expected: Option<&'a str>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            let mut backoff = ConflictBackoff::default();
            loop {
                match self
                    .change_checked_once(caller, name, change, expected, deadline)
                    .await
                {
                    Err(OperationError::Changing) => backoff.wait(deadline).await?,
                    result => return result,
                }
            }
        })
    }

    async fn change_checked_once(
        &self,
        caller: &Caller,
        name: &FullName,
        change: CheckedChange<'_>,
        expected: Option<&str>,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let action = match change {
            CheckedChange::SoftDelete { .. } => Action::DeleteVersion,
            CheckedChange::Destroy => Action::Delete,
            CheckedChange::Move { .. } => Action::Move,
        };
        let mut call = Call::begin(self, caller, action, Subject::Secret(name), deadline).await?;
        call.require(Right::Delete, None).await?;
        if let CheckedChange::Move { to, .. } = change {
            call.require(Right::Get, None).await?;
            let destination_call = Call::begin(self, caller, action, Subject::Secret(to), deadline).await?;
            destination_call.require(Right::Put, None).await?;
            check_destination(name, to)?;
        }
        self.wait_briefly_for_version(FETCH, deadline).await?;
        let name_key = call.keyring.name_key(name);
        let freshness = self.cluster.read_barrier(deadline).await?;
        let view = self.cluster.view();
        let secret = view.secret_at(&name_key)?;
        let record = secret.map(|secret| view.secret(&secret)).transpose()?.flatten();
        let Some((secret, record)) = secret.zip(record) else {
            return Err(call.audit_failure(name_key, OperationError::NotFound).await);
        };
        call.check_name(name, secret, &record.name, freshness.index)
            .await?;
        let active = record.active.map_or(0, Version::get);
        if expected.is_some_and(|expected| expected != state_text(secret, record.revision))
            || matches!(change, CheckedChange::SoftDelete { cas: Some(cas), .. } if cas != active)
        {
            let error = OperationError::PreconditionFailed(STATE_CHANGED.to_owned());
            return Err(call.audit_failure(name_key, error).await);
        }
        if let CheckedChange::Move { to, is_dry_run: true } = change {
            let destination = view
                .name_key_secrets(&call.keyring.name_key(to))?
                .unwrap_or_default();
            let overlaps = |tombstone: &Tombstone| {
                tombstone.secret != Some(secret) && tombstone.used.intersects(&record.used)
            };
            let error = if destination.secret.is_some() {
                OperationError::AlreadyExists
            } else if destination.tombstones.iter().any(overlaps) {
                OperationError::NumbersOverlap
            } else {
                let read = call.step_as(
                    Action::Info,
                    Operation::Look(MetadataRead::Secret(by_name_key(name_key))),
                );
                single_step_result(call.propose_steps(vec![read]).await?.outcome)??;
                return call.check_unlocked();
            };
            return Err(call.audit_failure(name_key, error).await);
        }
        let steps = steps(&mut call, name_key, (secret, &record), change).await?;
        // A move or deletion raises the revision too, so the secret also still has its name.
        call.precondition = Some(Precondition::Unchanged {
            secret,
            revision: record.revision,
        });
        match call.propose_steps(steps).await?.outcome {
            Outcome::Done(_) => Ok(()),
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }
}

fn check_destination(from: &FullName, to: &FullName) -> Result<(), OperationError> {
    if from == to || from.store_path() != to.store_path() {
        let reason = "the new name must be another name in the same mount";
        return Err(OperationError::Invalid(reason.to_owned()));
    }
    to.check_new()
        .map_err(|error| OperationError::Invalid(error.to_string()))
}

async fn steps(
    call: &mut Call<'_>,
    name_key: NameKey,
    (secret, record): (SecretId, &SecretRecord),
    change: CheckedChange<'_>,
) -> Result<Vec<Step>, OperationError> {
    let at = by_name_key(name_key);
    let operation = match change {
        CheckedChange::Destroy => {
            let secrets = SecretsAtName::read(call, name_key).await?;
            return Ok(secrets.steps(call, |at| Operation::Delete {
                at,
                recoverable_ms: None,
            }));
        }
        CheckedChange::SoftDelete { versions, .. } => {
            let (_, verb) = audit_action_and_verb(USER_DELETION);
            let change = USER_DELETION;
            if versions.is_empty() {
                let versions = Vec::from_iter(record.active);
                call.detail = Some(detail(verb, &versions));
                Operation::ChangeKnownVersions { at, versions, change }
            } else {
                call.detail = Some(detail(verb, versions));
                Operation::ChangeVersions {
                    at,
                    versions: versions.to_vec(),
                    change,
                    spare_active: false,
                    refuse_destroyed: false,
                }
            }
        }
        CheckedChange::Move { to, .. } => {
            call.detail = Some(format!("to {}", audit_name(to)));
            Operation::Move {
                at,
                to: call.keyring.name_key(to),
                name: call.keyring.encrypt_name(secret, to),
            }
        }
    };
    Ok(vec![call.step(operation)])
}
