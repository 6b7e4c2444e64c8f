//! What lies within a lease: only whoever presents that one finds it, by a name, and it goes with it. Each thing is a lease of
//! its own that hangs on the other.

use super::{Kept, Leases, Names, NewLease, change::unexpected_answer, content, random_text::random_text};
use crate::operations::{Call, Caller, OperationError, outcome};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{Done, LeaseView, Look, Operation, Refusal},
    model::{Action, LeaseId, Token},
};
use conclave_seal::Keyring;
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The lease within which things lie.
#[derive(Clone, Copy)]
pub struct Within {
    /// Its id.
    pub lease: LeaseId,
    /// False for the root token of a development cluster, which is no lease: what lies within it hangs on nothing.
    pub is_lease: bool,
}

/// How often a change is tried while others change the same.
const TRIES: usize = 8;

impl Leases {
    /// So many things of a kind lie within a lease; more only where several are put there at the same moment.
    pub const WITHIN_MAX: usize = 256;
    /// So many bytes, sealed, in the same sense.
    pub const WITHIN_BYTES_MAX: usize = 16 << 20;

    /// What lies there under a name, once it is recorded who got it. It stays there.
    pub async fn get_within<T: Kept>(
        &self,
        caller: &Caller,
        within: Within,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<Arc<T>>, OperationError> {
        let call = self.call_within::<T>(caller, Action::Redeem, deadline).await?;
        let Some(found) = self.find_within::<T>(&call, within, name).await? else {
            return Ok(None);
        };
        let redeeming = Operation::Redeem {
            lease: found.lease,
            disclose: true,
        };
        let answer = call.propose(redeeming).await?;
        match outcome(answer.outcome)? {
            Ok(Done::Lease(view)) => {
                let opened = self.open::<T>(&call.keyring, &view, answer.time_ms, deadline);
                Ok(Some(opened.await?.content))
            }
            Ok(_) => Err(unexpected_answer()),
            // It was deleted meanwhile.
            Err(Refusal::LeaseEnded { .. }) => {
                call.read_barrier().await?;
                Ok(None)
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Puts something there, in the place of what lay there under this name.
    pub async fn put_within<T: Kept>(
        &self,
        caller: &Caller,
        within: Within,
        name: &str,
        content: T,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let mut call = self.call_within::<T>(caller, Action::Grant, deadline).await?;
        let new = NewLease {
            parent: Some(within.lease).filter(|_| within.is_lease),
            lifetime_ms: None,
            last_ms: None,
            uses: None,
            content,
        };
        // What was put there before counts, whichever node did it.
        self.cluster.read_barrier(deadline).await?;
        for _ in 0..TRIES {
            self.check_room::<T>(&call.keyring, within, name)?;
            let operation = match self.seen_within::<T>(&call.keyring, within, name)? {
                Some(found) => {
                    call.action = Action::Refill;
                    content::refilling(&call.keyring, &found, name, &new.content)
                }
                None => {
                    call.action = Action::Grant;
                    let store = store::<T>(&call.keyring, within);
                    let names = Names {
                        bearer: random_text("", ""),
                        handle: Zeroizing::new(name.to_owned()),
                    };
                    self.granting_in(&call.keyring, store, &names, &new).1
                }
            };
            match outcome(call.propose(operation).await?.outcome)? {
                Ok(_) => return Ok(()),
                // Others put something there, or took it away.
                Err(Refusal::Changed | Refusal::AlreadyExists | Refusal::LeaseEnded { .. }) => {
                    self.cluster.read_barrier(deadline).await?;
                }
                Err(refusal) => return Err(refusal.into()),
            }
        }
        Err(OperationError::Overloaded)
    }

    /// Takes away what lies there under a name, if anything does.
    pub async fn delete_within<T: Kept>(
        &self,
        caller: &Caller,
        within: Within,
        name: &str,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let call = self.call_within::<T>(caller, Action::Revoke, deadline).await?;
        let Some(found) = self.find_within::<T>(&call, within, name).await? else {
            return Ok(());
        };
        let revoking = Operation::Revoke {
            lease: found.lease,
            release: false,
        };
        match outcome(call.propose(revoking).await?.outcome)? {
            Ok(_) | Err(Refusal::NotFound) => Ok(()),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// The names of all that lies there, in their order, once it is recorded who got them.
    pub async fn names_within<T: Kept>(
        &self,
        caller: &Caller,
        within: Within,
        deadline: Instant,
    ) -> Result<Vec<String>, OperationError> {
        let call = self.call_within::<T>(caller, Action::List, deadline).await?;
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let (view, store) = (self.cluster.view(), store::<T>(&call.keyring, within));
        let (mut names, mut after) = (Vec::new(), None);
        loop {
            let some = view.leases_of(store, after, Self::READ_AT_ONCE, now_ms)?;
            let Some(last) = some.last() else { break };
            after = Some(last.handle);
            for seen in &some {
                if Instant::now() >= deadline {
                    return Err(OperationError::Overloaded);
                }
                // Others have their turn: opening a large one is work.
                tokio::task::yield_now().await;
                let lease = self.open::<T>(&call.keyring, seen, now_ms, deadline).await?;
                names.push(lease.handle.to_string());
            }
        }
        // Only now: the last use of what they lie in, spent by this, ends them.
        call.record_look(Look::Other).await?;
        names.sort_unstable();
        Ok(names)
    }

    /// Refuses to put something there under a name where the others leave no room.
    fn check_room<T: Kept>(
        &self,
        keyring: &Keyring,
        within: Within,
        name: &str,
    ) -> Result<(), OperationError> {
        let (view, store) = (self.cluster.view(), store::<T>(keyring, within));
        let own = keyring.lease_handle(store, name);
        let (mut others, mut bytes, mut after) = (0, 0, None);
        loop {
            let some = view.leases_of(store, after, Self::READ_AT_ONCE, 0)?;
            let Some(last) = some.last() else { return Ok(()) };
            after = Some(last.handle);
            for other in some.iter().filter(|other| other.handle != own) {
                others += 1;
                bytes += other.content.ciphertext.len();
            }
            let (most, most_mib) = (Self::WITHIN_MAX, Self::WITHIN_BYTES_MAX >> 20);
            if others >= most || bytes >= Self::WITHIN_BYTES_MAX {
                let reason = format!("at most {most} lie there at once, with at most {most_mib} MiB in all");
                return Err(OperationError::Invalid(reason));
            }
        }
    }

    /// What lies there under a name. Who looks in vain has spent a use as well.
    async fn find_within<T: Kept>(
        &self,
        call: &Call<'_>,
        within: Within,
        name: &str,
    ) -> Result<Option<LeaseView>, OperationError> {
        if let Some(found) = self.seen_within::<T>(&call.keyring, within, name)? {
            return Ok(Some(found));
        }
        self.cluster.read_barrier(call.deadline).await?;
        let found = self.seen_within::<T>(&call.keyring, within, name)?;
        if found.is_none() {
            call.read_barrier().await?;
        }
        Ok(found)
    }

    /// The same as this node has applied it.
    fn seen_within<T: Kept>(
        &self,
        keyring: &Keyring,
        within: Within,
        name: &str,
    ) -> Result<Option<LeaseView>, OperationError> {
        let store = store::<T>(keyring, within);
        let handle = keyring.lease_handle(store, name);
        Ok(self.cluster.view().lease_by_handle(store, handle, 0)?)
    }

    async fn call_within<'a, T: Kept>(
        &'a self,
        caller: &'a Caller,
        action: Action,
        deadline: Instant,
    ) -> Result<Call<'a>, OperationError> {
        let subject = Subject::Other(T::KIND);
        let mut call = Call::begin(&self.operations, caller, action, subject, deadline).await?;
        // The last use of a lease ends all that lies within it.
        call.spends_last = true;
        Ok(call)
    }
}

fn store<T: Kept>(keyring: &Keyring, within: Within) -> Token {
    keyring.lease_store_within(T::KIND, within.lease.0)
}
