//! Named entries that are private to a lease, such as a token's cubbyhole. Each entry is a child lease, so it
//! is deleted with its owner.

use super::{
    LeaseContent, LeaseIdentifiers, Leases, NewLease, change::unexpected_response, content,
    random_text::random_text,
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{LeaseView, MetadataRead, Operation, StepRejection, StepResult},
    model::{Action, LeaseId, NameHmac},
};
use conclave_operations::operations::{Call, Caller, OperationError, single_step_result};
use conclave_seal::Keyring;
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The lease that owns the entries.
#[derive(Clone, Copy)]
pub struct EntryOwner {
    /// Its ID.
    pub lease: LeaseId,
    /// False for the root token of a development cluster, which is not a lease. Its entries have no parent.
    pub is_lease: bool,
}

/// The number of attempts during concurrent writes.
const MAX_ATTEMPTS: usize = 8;

impl Leases {
    /// The maximum number of entries of one kind per lease. Concurrent writes can exceed it slightly.
    pub const WITHIN_MAX: usize = 256;
    /// The maximum total size of their ciphertexts, with the same tolerance.
    pub const WITHIN_BYTES_MAX: usize = 16 << 20;

    /// Returns an entry after auditing the read.
    pub async fn get_within<T: LeaseContent>(
        &self,
        caller: &Caller,
        owner: EntryOwner,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<Arc<T>>, OperationError> {
        let call = self
            .begin_entry_call::<T>(caller, Action::Redeem, deadline)
            .await?;
        let Some(entry) = self.find_entry::<T>(&call, owner, name).await? else {
            return Ok(None);
        };
        let operation = Operation::Redeem {
            lease: entry.lease,
            disclose: true,
        };
        let response = call.propose(operation).await?;
        match single_step_result(response.outcome)? {
            Ok(StepResult::Lease(view)) => {
                let decryption = self.decrypt::<T>(&call.keyring, &view, response.time_ms, deadline);
                Ok(Some(decryption.await?.content))
            }
            Ok(_) => Err(unexpected_response()),
            // It was deleted concurrently.
            Err(StepRejection::LeaseEnded { .. }) => {
                call.read_barrier().await?;
                Ok(None)
            }
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// Creates or replaces an entry.
    pub async fn put_within<T: LeaseContent>(
        &self,
        caller: &Caller,
        owner: EntryOwner,
        name: &str,
        content: T,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let mut call = self
            .begin_entry_call::<T>(caller, Action::Grant, deadline)
            .await?;
        let new = NewLease {
            parent: Some(owner.lease).filter(|_| owner.is_lease),
            lifetime_ms: None,
            last_ms: None,
            uses: None,
            content,
        };
        // The limits must include earlier writes through any node.
        self.cluster.read_barrier(deadline).await?;
        for _ in 0..MAX_ATTEMPTS {
            self.check_entry_limits::<T>(&call.keyring, owner, name)?;
            let operation = match self.find_entry_local::<T>(&call.keyring, owner, name)? {
                Some(entry) => {
                    call.action = Action::Refill;
                    content::replace_operation(&call.keyring, &entry, name, &new.content)
                }
                None => {
                    call.action = Action::Grant;
                    let store = entry_store::<T>(&call.keyring, owner);
                    let names = LeaseIdentifiers {
                        bearer: random_text("", ""),
                        handle: Zeroizing::new(name.to_owned()),
                    };
                    self.grant_operation_in(&call.keyring, store, &names, &new).1
                }
            };
            match single_step_result(call.propose(operation).await?.outcome)? {
                Ok(_) => return Ok(()),
                // A concurrent request wrote or deleted the entry.
                Err(
                    StepRejection::Changed | StepRejection::AlreadyExists | StepRejection::LeaseEnded { .. },
                ) => {
                    self.cluster.read_barrier(deadline).await?;
                }
                Err(rejection) => return Err(rejection.into()),
            }
        }
        Err(OperationError::Overloaded)
    }

    /// Deletes an entry, if it exists.
    pub async fn delete_within<T: LeaseContent>(
        &self,
        caller: &Caller,
        owner: EntryOwner,
        name: &str,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let call = self
            .begin_entry_call::<T>(caller, Action::Revoke, deadline)
            .await?;
        let Some(entry) = self.find_entry::<T>(&call, owner, name).await? else {
            return Ok(());
        };
        let revocation = Operation::Revoke {
            lease: entry.lease,
            release: false,
        };
        match single_step_result(call.propose(revocation).await?.outcome)? {
            Ok(_) | Err(StepRejection::NotFound) => Ok(()),
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// Returns the sorted names of all entries, after auditing the listing.
    pub async fn names_within<T: LeaseContent>(
        &self,
        caller: &Caller,
        owner: EntryOwner,
        deadline: Instant,
    ) -> Result<Vec<String>, OperationError> {
        let call = self.begin_entry_call::<T>(caller, Action::List, deadline).await?;
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let (view, store) = (self.cluster.view(), entry_store::<T>(&call.keyring, owner));
        let (mut names, mut after) = (Vec::new(), None);
        loop {
            let page = view.leases_of(store, after, Self::READ_PAGE_SIZE, now_ms)?;
            let Some(last) = page.last() else { break };
            after = Some(last.handle);
            for entry in &page {
                if Instant::now() >= deadline {
                    return Err(OperationError::Overloaded);
                }
                // Decrypting a large entry takes CPU time, so other tasks run between entries.
                tokio::task::yield_now().await;
                let lease = self.decrypt::<T>(&call.keyring, entry, now_ms, deadline).await?;
                names.push(lease.handle.to_string());
            }
        }
        // Audit last: this may spend the owner's last use, which deletes the entries.
        call.audit_read(MetadataRead::Other).await?;
        names.sort_unstable();
        Ok(names)
    }

    /// Fails if the entries other than `name` have reached a limit.
    fn check_entry_limits<T: LeaseContent>(
        &self,
        keyring: &Keyring,
        owner: EntryOwner,
        name: &str,
    ) -> Result<(), OperationError> {
        let (view, store) = (self.cluster.view(), entry_store::<T>(keyring, owner));
        let entry_handle = keyring.lease_handle(store, name);
        let (mut others, mut bytes, mut after) = (0, 0, None);
        loop {
            let page = view.leases_of(store, after, Self::READ_PAGE_SIZE, 0)?;
            let Some(last) = page.last() else { return Ok(()) };
            after = Some(last.handle);
            for other in page.iter().filter(|other| other.handle != entry_handle) {
                others += 1;
                bytes += other.content.ciphertext.len();
            }
            let (entries_max, most_mib) = (Self::WITHIN_MAX, Self::WITHIN_BYTES_MAX >> 20);
            if others >= entries_max || bytes >= Self::WITHIN_BYTES_MAX {
                let reason = format!(
                    "a token can store at most {entries_max} entries and {most_mib} MiB; delete some first"
                );
                return Err(OperationError::Invalid(reason));
            }
        }
    }

    /// Looks up an entry. A miss also spends a use of the owner.
    async fn find_entry<T: LeaseContent>(
        &self,
        call: &Call<'_>,
        owner: EntryOwner,
        name: &str,
    ) -> Result<Option<LeaseView>, OperationError> {
        if let Some(entry) = self.find_entry_local::<T>(&call.keyring, owner, name)? {
            return Ok(Some(entry));
        }
        self.cluster.read_barrier(call.deadline).await?;
        let entry = self.find_entry_local::<T>(&call.keyring, owner, name)?;
        if entry.is_none() {
            call.read_barrier().await?;
        }
        Ok(entry)
    }

    /// Looks up an entry in this node's applied state.
    fn find_entry_local<T: LeaseContent>(
        &self,
        keyring: &Keyring,
        owner: EntryOwner,
        name: &str,
    ) -> Result<Option<LeaseView>, OperationError> {
        let store = entry_store::<T>(keyring, owner);
        let handle = keyring.lease_handle(store, name);
        Ok(self.cluster.view().lease_by_handle(store, handle, 0)?)
    }

    async fn begin_entry_call<'a, T: LeaseContent>(
        &'a self,
        caller: &'a Caller,
        action: Action,
        deadline: Instant,
    ) -> Result<Call<'a>, OperationError> {
        let subject = Subject::Other(T::KIND);
        let mut call = Call::begin(&self.operations, caller, action, subject, deadline).await?;
        // Spending the owner's last use deletes its entries, so it must be the last step.
        call.spends_last = true;
        Ok(call)
    }
}

fn entry_store<T: LeaseContent>(keyring: &Keyring, owner: EntryOwner) -> NameHmac {
    keyring.lease_store_within(T::KIND, owner.lease.0)
}
