//! Resolves the target of a request, which is a secret's name or its ID.
//!
//! Permissions apply to names. So for an ID, the current name is looked up first, and the command applies
//! only if the secret still has it. After a concurrent rename, it is looked up again.

use super::{
    Caller, OperationError, Operations,
    call::Call,
    cas_retry::ConflictBackoff,
    resolved_target::{ResolvedTarget, SecretById},
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{MetadataRead, Operation, SecretRef},
    model::{Action, SecretId},
};
use conclave_types::name::{FullName, StorePath};
use futures::FutureExt;
use std::borrow::Cow;
use tokio::time::Instant;

/// The secret that a request refers to.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    /// The secret with this name.
    Named(&'a FullName),
    /// The secret with this ID, even if it is soft-deleted.
    Id {
        /// Its ID.
        secret: SecretId,
        /// The store that it must be in. A secret in another store is reported as missing.
        store: &'a StorePath,
    },
}

impl<'a> From<&'a FullName> for Target<'a> {
    fn from(name: &'a FullName) -> Self {
        Self::Named(name)
    }
}

/// Resolves a target for each attempt of an operation.
pub(super) struct TargetResolver<'a> {
    operations: &'a Operations,
    caller: &'a Caller,
    target: Target<'a>,
    deadline: Instant,
    backoff: Option<ConflictBackoff>,
}

impl<'a> TargetResolver<'a> {
    pub(super) fn new(
        operations: &'a Operations,
        caller: &'a Caller,
        target: Target<'a>,
        deadline: Instant,
    ) -> Self {
        Self {
            operations,
            caller,
            target,
            deadline,
            backoff: None,
        }
    }

    /// Resolves the target. Retries start with a backoff.
    pub(super) async fn next(&mut self) -> Result<ResolvedTarget<'a>, OperationError> {
        let is_again = self.backoff.is_some();
        match &mut self.backoff {
            None => self.backoff = Some(ConflictBackoff::default()),
            Some(backoff) => backoff.wait(self.deadline).await?,
        }
        let (name, secret_by_id) = match self.target {
            Target::Named(name) => (Cow::Borrowed(name), None),
            Target::Id { secret, store } => {
                // Boxed to keep the future small: most requests use names.
                let (caller, deadline) = (self.caller, self.deadline);
                let finding = self
                    .operations
                    .find_by_id(caller, secret, store, is_again, deadline);
                let (name, secret_by_id) = finding.boxed().await?;
                (Cow::Owned(name), Some(secret_by_id))
            }
        };
        Ok(ResolvedTarget { name, secret_by_id })
    }

    /// Whether the attempt failed because the target changed concurrently, and must be retried.
    pub(super) fn must_retry<T>(result: &Result<T, OperationError>) -> bool {
        matches!(result, Err(OperationError::Changing))
    }
}

impl Operations {
    /// Looks up a secret by ID. A hit may come from stale local state, because the command verifies it. A
    /// miss needs a read barrier and is audited, as for a name.
    async fn find_by_id(
        &self,
        caller: &Caller,
        secret: SecretId,
        store: &StorePath,
        is_again: bool,
        deadline: Instant,
    ) -> Result<(FullName, SecretById), OperationError> {
        let call = Call::begin(self, caller, Action::Info, Subject::Store(store), deadline).await?;
        if !is_again && let Ok(target) = self.find_by_id_local(&call, secret, store).await? {
            return Ok(target);
        }
        self.cluster.read_barrier(deadline).await?;
        match self.find_by_id_local(&call, secret, store).await? {
            Ok(target) => Ok(target),
            Err(MissReason::Nowhere) => {
                let operation = Operation::Look(MetadataRead::Secret(SecretRef::Id(secret)));
                Err(match call.execute(operation).await {
                    // It was just created.
                    Ok(_) => OperationError::Changing,
                    Err(error) => error,
                })
            }
            // The secret is in another store. Audit a denial, but do not reveal that it exists.
            Err(MissReason::Here) => Err(match call.deny(None).await {
                Err(OperationError::Denied) | Ok(()) => OperationError::NotFound,
                Err(error) => error,
            }),
        }
    }

    async fn find_by_id_local(
        &self,
        call: &Call<'_>,
        secret: SecretId,
        store: &StorePath,
    ) -> Result<Result<(FullName, SecretById), MissReason>, OperationError> {
        let view = self.cluster.view();
        let record = view.secret(&secret)?;
        let candidate = record.and_then(|record| Some((SecretById::new(secret, &record)?, record)));
        let Some((secret_by_id, record)) = candidate else {
            return Ok(Err(MissReason::Nowhere));
        };
        let index = view.applied_index().unwrap_or(0);
        let decryption = call.with_keys(index, |keyring| keyring.decrypt_name(secret, &record.name));
        // Internal records have no valid name in the store, and the name must match the name key.
        let name = decryption.await.ok().filter(|name| store.contains(name));
        let name = name.filter(|name| call.keyring.name_key(name) == secret_by_id.name_key);
        Ok(name.map(|name| (name, secret_by_id)).ok_or(MissReason::Here))
    }
}

/// Why a secret was not found.
enum MissReason {
    /// No secret has this ID.
    Nowhere,
    /// It is not in the required store.
    Here,
}

/// How audit entries write the source or destination of a move or copy.
pub(super) fn audit_name(name: &FullName) -> String {
    let store = name.store_path().store_field();
    let name = name.name.as_str();
    store.map_or_else(|| name.to_owned(), |store| format!("{store}: {name}"))
}
