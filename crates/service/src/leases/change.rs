//! Granting, renewing, redeeming and revoking. Each leaves a record that names the lease; what it says of it in words is the
//! handle, never what its holder presents.

use super::{
    Kept, Lease, Leases,
    content::{self, Clear},
    path_index::{Indexed, Subgroup, handle_key},
    random_text::random_text,
};
use crate::operations::{Call, Caller, OperationError, outcome};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::CHECKED_RETENTION,
    command::{Done, Grant, Look, Operation, Outcome, Refusal, Step},
    model::{Action, LeaseId, Token},
};
use conclave_seal::Keyring;
use conclave_types::name::NamespacePath;
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A lease that is to be.
pub struct NewLease<T> {
    /// What it hangs on: it dies with that.
    pub parent: Option<LeaseId>,
    /// `None`, and only without a parent: it does not end.
    pub lifetime_ms: Option<u64>,
    /// How long after it was made its end may lie. `None`: as long as somebody renews it.
    pub last_ms: Option<u64>,
    /// How often it can be used. `None`: that is not counted.
    pub uses: Option<u32>,
    /// What its dialect says in it.
    pub content: T,
}

/// By what a new lease is to be known.
pub struct Names {
    /// What its holder presents.
    pub bearer: Zeroizing<String>,
    /// By which it is found without that.
    pub handle: Zeroizing<String>,
}

impl Names {
    /// Some that nobody guesses; what its holder presents begins with `prefix`.
    pub fn random(prefix: &str) -> Self {
        Self::random_within(prefix, "")
    }

    /// The same, where what its holder presents also ends in something that everybody may know.
    pub fn random_within(prefix: &str, suffix: &str) -> Self {
        Self {
            bearer: random_text(prefix, suffix),
            handle: random_text("", ""),
        }
    }
}

/// A lease that was granted.
pub struct Granted<T> {
    /// What its holder presents. It is kept nowhere.
    pub bearer: Zeroizing<String>,
    /// The lease.
    pub lease: Lease<T>,
}

impl<T> Granted<T> {
    /// One that was made at the first state time in milliseconds, and ends at the other.
    pub(super) fn new(
        id: LeaseId,
        names: Names,
        new: NewLease<T>,
        (made_ms, ends_ms): (u64, Option<u64>),
    ) -> Self {
        let lease = Lease {
            id,
            handle: names.handle.as_str().into(),
            parent: new.parent,
            depth: 0,
            made_ms,
            ends_ms,
            last_ms: new.last_ms.map(|last_ms| made_ms.saturating_add(last_ms)),
            uses_left: new.uses,
            seen_ms: made_ms,
            content: Arc::new(new.content),
        };
        Self {
            bearer: names.bearer,
            lease,
        }
    }
}

/// How often a grant is sealed again because this node was far behind when it was.
pub(super) const TRIES: usize = 4;

impl Leases {
    /// Makes a lease; what its holder presents begins with `prefix`.
    pub async fn grant<T: Kept>(
        &self,
        caller: &Caller,
        namespace: &NamespacePath,
        prefix: &str,
        new: NewLease<T>,
        deadline: Instant,
    ) -> Result<Granted<T>, OperationError> {
        let names = Names::random(prefix);
        self.grant_as(caller, Action::Grant, namespace, names, new, deadline)
            .await
    }

    /// The same for one that is to be known by these, and as what the audit knows the making.
    ///
    /// # Errors
    /// Precondition failed: another one is known by one of them, or was until a minute ago.
    pub async fn grant_as<T: Kept>(
        &self,
        caller: &Caller,
        action: Action,
        namespace: &NamespacePath,
        names: Names,
        new: NewLease<T>,
        deadline: Instant,
    ) -> Result<Granted<T>, OperationError> {
        let about = about::<T>(&names.handle);
        let call = self.call(caller, action, &about, deadline).await?;
        for _ in 0..TRIES {
            let (id, grant) = self.granting(&call.keyring, namespace, &names, &new);
            let answer = call.propose(grant).await?;
            match outcome(answer.outcome)? {
                Ok(Done::Until { ends_ms }) => {
                    return Ok(Granted::new(id, names, new, (answer.time_ms, ends_ms)));
                }
                Ok(_) => return Err(unexpected_answer()),
                Err(Refusal::Changed) => {
                    self.cluster.read_barrier(deadline).await?;
                }
                Err(refusal) => return Err(refusal.into()),
            }
        }
        Err(OperationError::Overloaded)
    }

    /// Grants a lease as [`Self::grant_as`] does, and indexes it. The handle in `names` is used only during a rolling
    /// upgrade, because older nodes cannot read indexed leases.
    pub async fn grant_indexed<T: Indexed>(
        &self,
        caller: &Caller,
        action: Action,
        (namespace, subgroup): (&NamespacePath, &Subgroup),
        mut names: Names,
        new: NewLease<T>,
        deadline: Instant,
    ) -> Result<Granted<T>, OperationError> {
        let keyring = self.sealer.keyring_by(deadline).await?;
        let store = keyring.lease_store(T::KIND, namespace);
        let keys = subgroup.keys(&keyring, store);
        if self.cluster.view().meta().rules_version >= CHECKED_RETENTION {
            names.handle = self.unused_handle::<T>(&keyring, store, keys)?;
        }
        self.grant_as(caller, action, namespace, names, new, deadline)
            .await
    }

    /// The operation that makes a lease, for whoever has it done with others in one command. It is refused as
    /// [`Refusal::Changed`] where this node was far behind when it was sealed: then it has to be sealed anew.
    pub fn granting<T: Kept>(
        &self,
        keyring: &Keyring,
        namespace: &NamespacePath,
        names: &Names,
        new: &NewLease<T>,
    ) -> (LeaseId, Operation) {
        self.granting_in(keyring, keyring.lease_store(T::KIND, namespace), names, new)
    }

    /// The same in this store.
    pub(super) fn granting_in<T: Kept>(
        &self,
        keyring: &Keyring,
        store: Token,
        names: &Names,
        new: &NewLease<T>,
    ) -> (LeaseId, Operation) {
        let lease = LeaseId(keyring.lease_id(names.bearer.as_bytes()));
        self.granting_with_id(keyring, store, lease, names, new)
    }

    /// Like [`Self::granting_in`], with an ID that is not derived from the bearer.
    pub(super) fn granting_with_id<T: Kept>(
        &self,
        keyring: &Keyring,
        store: Token,
        lease: LeaseId,
        names: &Names,
        new: &NewLease<T>,
    ) -> (LeaseId, Operation) {
        let clear = Clear {
            parent: new.parent,
            last_ms: new.last_ms,
            uses: new.uses,
            sealed_at_index: self.cluster.view().applied_index().unwrap_or(0),
        };
        let grant = Grant {
            lease,
            store,
            handle: handle_key::<T>(keyring, store, &names.handle),
            parent: clear.parent,
            lifetime_ms: new.lifetime_ms,
            last_ms: clear.last_ms,
            uses: clear.uses,
            content: content::seal(keyring, lease, store, &names.handle, &clear, &new.content),
            sealed_at_index: clear.sealed_at_index,
        };
        (lease, Operation::Grant(grant))
    }

    /// Moves a lease's end to so many milliseconds from now, or as far as it may lie. Answers the lease as it is then.
    ///
    /// # Errors
    /// Not found: it lives no more.
    pub async fn renew<T: Kept>(
        &self,
        caller: &Caller,
        lease: Lease<T>,
        lifetime_ms: u64,
        deadline: Instant,
    ) -> Result<Lease<T>, OperationError> {
        let about = about::<T>(&lease.handle);
        let call = self.call(caller, Action::Renew, &about, deadline).await?;
        let renewing = Operation::Renew {
            lease: lease.id,
            lifetime_ms,
        };
        let answer = call.propose(renewing).await?;
        match outcome(answer.outcome)?? {
            Done::Until { ends_ms } => Ok(Lease {
                ends_ms,
                seen_ms: answer.time_ms,
                ..lease
            }),
            _ => Err(unexpected_answer()),
        }
    }

    /// Renews a lease as [`Self::renew`] does, and replaces its content in the same command. If other writers keep
    /// changing the content, the lease is only renewed.
    pub async fn renew_with_content<T: Kept>(
        &self,
        caller: &Caller,
        lease: Lease<T>,
        lifetime_ms: u64,
        new_content: T,
        deadline: Instant,
    ) -> Result<Lease<T>, OperationError> {
        let about = about::<T>(&lease.handle);
        let call = self.call(caller, Action::Renew, &about, deadline).await?;
        for _ in 0..TRIES {
            let stored = self.cluster.view().lease(lease.id, 0)?;
            let stored = stored.ok_or(OperationError::NotFound)?;
            let renewal = call.step(Operation::Renew {
                lease: lease.id,
                lifetime_ms,
            });
            // The renewal's audit entry covers both steps.
            let replacement = Step {
                preconditions: Vec::new(),
                operation: content::refilling(&call.keyring, &stored, &lease.handle, &new_content),
                audit: None,
            };
            let answer = call.propose_steps(vec![renewal, replacement]).await?;
            match answer.outcome {
                Outcome::Done(results) => {
                    let Some(&Done::Until { ends_ms }) = results.first() else {
                        return Err(unexpected_answer());
                    };
                    return Ok(Lease {
                        ends_ms,
                        seen_ms: answer.time_ms,
                        content: Arc::new(new_content),
                        ..lease
                    });
                }
                Outcome::Refused {
                    refusal: Refusal::Changed,
                    ..
                } => {
                    self.cluster.read_barrier(deadline).await?;
                }
                Outcome::Refused { refusal, .. } => return Err(refusal.into()),
            }
        }
        self.renew(caller, lease, lifetime_ms, deadline).await
    }

    /// Ends a lease with all that hangs on it; with `release` what hangs on it lives on. From the answer on no node lets any
    /// of them do anything.
    ///
    /// # Errors
    /// Not found: it lives no more.
    pub async fn revoke<T: Kept>(
        &self,
        caller: &Caller,
        lease: &Lease<T>,
        release: bool,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let about = about::<T>(&lease.handle);
        let call = self.call(caller, Action::Revoke, &about, deadline).await?;
        let lease = lease.id;
        call.carry_out(Operation::Revoke { lease, release })
            .await
            .map(drop)
    }

    /// Records that somebody looks at a lease which is not the own one, before it is shown.
    pub async fn record_look<T: Kept>(
        &self,
        caller: &Caller,
        lease: &Lease<T>,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let about = about::<T>(&lease.handle);
        let call = self.call(caller, Action::Info, &about, deadline).await?;
        call.record_look(Look::Other).await
    }

    /// Records that somebody lists leases, before they are shown.
    pub async fn record_listing<T: Kept>(
        &self,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let about = format!("all {}s", T::KIND);
        let call = self.call(caller, Action::List, &about, deadline).await?;
        call.record_look(Look::Other).await
    }

    pub(super) async fn call<'a>(
        &'a self,
        caller: &'a Caller,
        action: Action,
        about: &'a str,
        deadline: Instant,
    ) -> Result<Call<'a>, OperationError> {
        Call::begin(&self.operations, caller, action, Subject::Other(about), deadline).await
    }
}

/// As records call it.
pub(super) fn about<T: Kept>(handle: &str) -> String {
    format!("{} {handle}", T::KIND)
}

pub(super) fn unexpected_answer() -> OperationError {
    OperationError::Damaged("the cluster gave an answer of another kind".to_owned())
}
