//! Secrets that are asked for by name or by id.
//!
//! Rights are judged by the name that a secret has. So where one is asked for by id, its name is looked up first, and the
//! command is done only if the secret still lies there: after a rename in between it is looked up anew.

use super::{
    Caller, OperationError, Operations,
    aim::{Aim, Found},
    call::Call,
    tries::Tries,
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{Expected, Look, Operation},
    model::{Action, SecretId},
};
use conclave_types::name::{FullName, StorePath};
use std::borrow::Cow;
use tokio::time::Instant;

/// Which secret is meant.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    /// The one that has this name.
    Named(&'a FullName),
    /// The one with this id, whatever its name is, also while it is deleted recoverably.
    Id {
        /// Its id.
        secret: SecretId,
        /// Where it has to lie: from elsewhere it is as good as none.
        store: &'a StorePath,
    },
}

impl<'a> From<&'a FullName> for Target<'a> {
    fn from(name: &'a FullName) -> Self {
        Self::Named(name)
    }
}

/// Tries to do something to a target.
pub(super) struct Aiming<'a> {
    operations: &'a Operations,
    caller: &'a Caller,
    target: Target<'a>,
    deadline: Instant,
    tries: Option<Tries>,
}

impl<'a> Aiming<'a> {
    pub(super) fn at(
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
            tries: None,
        }
    }

    /// Finds the target, the second time after a pause.
    pub(super) async fn next(&mut self) -> Result<Aim<'a>, OperationError> {
        let is_again = self.tries.is_some();
        match &mut self.tries {
            None => self.tries = Some(Tries::default()),
            Some(tries) => tries.again(self.deadline).await?,
        }
        let (name, found) = match self.target {
            Target::Named(name) => (Cow::Borrowed(name), None),
            Target::Id { secret, store } => {
                // On the heap: most are asked for by name.
                let (caller, deadline) = (self.caller, self.deadline);
                let finding = self.operations.find(caller, secret, store, is_again, deadline);
                let (name, found) = Box::pin(finding).await?;
                (Cow::Owned(name), Some(found))
            }
        };
        Ok(Aim { name, found })
    }

    /// Whether somebody else changed the target meanwhile: nothing was done, and it is to be tried again.
    pub(super) fn missed<T>(answer: &Result<T, OperationError>) -> bool {
        matches!(answer, Err(OperationError::Changing))
    }
}

impl Operations {
    /// Looks up what has this id. Almost always this node knows it: the command finds out whether it is still so, and only
    /// that there is none has to be sure. That is recorded, as it is of a name.
    async fn find(
        &self,
        caller: &Caller,
        secret: SecretId,
        store: &StorePath,
        is_again: bool,
        deadline: Instant,
    ) -> Result<(FullName, Found), OperationError> {
        let call = Call::begin(self, caller, Action::Info, Subject::Store(store), deadline).await?;
        if !is_again && let Ok(found) = self.find_here(&call, secret, store).await? {
            return Ok(found);
        }
        self.cluster.read_barrier(deadline).await?;
        match self.find_here(&call, secret, store).await? {
            Ok(found) => Ok(found),
            Err(Missing::Nowhere) => {
                let look = Operation::Look(Look::Secret(Expected::Id(secret)));
                Err(match call.carry_out(look).await {
                    // It was made just now.
                    Ok(_) => OperationError::Changing,
                    Err(error) => error,
                })
            }
            // Whoever asks for what lies elsewhere has no right to it, and is not told that it is there.
            Err(Missing::Here) => Err(match call.refuse(None).await {
                Err(OperationError::Denied) | Ok(()) => OperationError::NotFound,
                Err(error) => error,
            }),
        }
    }

    async fn find_here(
        &self,
        call: &Call<'_>,
        secret: SecretId,
        store: &StorePath,
    ) -> Result<Result<(FullName, Found), Missing>, OperationError> {
        let view = self.cluster.view();
        let record = view.secret(&secret)?;
        let found = record.and_then(|record| Some((Found::new(secret, &record)?, record)));
        let Some((found, record)) = found else {
            return Ok(Err(Missing::Nowhere));
        };
        let index = view.applied_index().unwrap_or(0);
        let opening = call.with_keys(index, |keyring| keyring.open_name(secret, &record.name));
        // What is no client's has no such name, and a name is no proof of what lies at its place.
        let name = opening.await.ok().filter(|name| store.contains(name));
        let name = name.filter(|name| call.keyring.place(name) == found.place);
        Ok(name.map(|name| (name, found)).ok_or(Missing::Here))
    }
}

/// Where a secret was not found.
enum Missing {
    /// Anywhere.
    Nowhere,
    /// In the store where it has to lie.
    Here,
}

/// A name, as the sealed part of records says where a secret went or came from.
pub(super) fn told(name: &FullName) -> String {
    let store = name.store_path().told();
    let name = name.name.as_str();
    store.map_or_else(|| name.to_owned(), |store| format!("{store}: {name}"))
}
