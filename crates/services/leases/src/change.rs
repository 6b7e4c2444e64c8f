//! Grants, renews and revokes leases. Each operation is audited with the lease's handle, never its bearer.

use super::{
    Lease, LeaseContent, Leases,
    audit_identity::issuing,
    content::{self, UnencryptedFields},
    path_index::{PathIndexed, Subgroup, handle_key},
    random_text::random_text,
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::CHECKED_RETENTION,
    command::{Grant, MetadataRead, Operation, Outcome, Step, StepRejection, StepResult},
    model::{Action, LeaseId, NameHmac},
};
use conclave_operations::operations::{Call, Caller, OperationError, single_step_result};
use conclave_seal::Keyring;
use conclave_types::name::NamespacePath;
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The parameters of a new lease.
pub struct NewLease<T> {
    /// Its parent. The lease is valid only while the parent is.
    pub parent: Option<LeaseId>,
    /// Its TTL. `None`: it does not expire.
    pub lifetime_ms: Option<u64>,
    /// Its maximum TTL, counted from creation. `None`: it can be renewed indefinitely.
    pub last_ms: Option<u64>,
    /// How often it can be used. `None`: without limit.
    pub uses: Option<u32>,
    /// The content that the API stores in it.
    pub content: T,
}

/// The two identifiers of a new lease.
pub struct LeaseIdentifiers {
    /// The credential that its holder presents.
    pub bearer: Zeroizing<String>,
    /// The identifier by which it is found without the credential, like a Vault accessor.
    pub handle: Zeroizing<String>,
}

impl LeaseIdentifiers {
    /// Generates random identifiers. The bearer starts with `prefix`.
    pub fn random(prefix: &str) -> Self {
        Self::random_within(prefix, "")
    }

    /// Like [`Self::random`], and the bearer ends in `suffix`, which is not secret.
    pub fn random_within(prefix: &str, suffix: &str) -> Self {
        Self {
            bearer: random_text(prefix, suffix),
            handle: random_text("", ""),
        }
    }
}

/// A newly granted lease.
pub struct GrantedLease<T> {
    /// The credential that its holder presents. It is not stored.
    pub bearer: Zeroizing<String>,
    /// The lease.
    pub lease: Lease<T>,
}

impl<T> GrantedLease<T> {
    /// The last argument has the state times of creation and expiry, in milliseconds.
    pub(super) fn new(
        id: LeaseId,
        names: LeaseIdentifiers,
        new: NewLease<T>,
        (created_ms, ends_ms): (u64, Option<u64>),
    ) -> Self {
        let lease = Lease {
            id,
            handle: names.handle.as_str().into(),
            parent: new.parent,
            depth: 0,
            made_ms: created_ms,
            ends_ms,
            last_ms: new.last_ms.map(|last_ms| created_ms.saturating_add(last_ms)),
            uses_left: new.uses,
            seen_ms: created_ms,
            content: Arc::new(new.content),
        };
        Self {
            bearer: names.bearer,
            lease,
        }
    }
}

/// The ID of a new lease, and the state times of its creation and expiry.
struct AppliedGrant {
    id: LeaseId,
    created_ms: u64,
    ends_ms: Option<u64>,
}

/// The number of attempts. A grant that a lagging node encrypted is rejected and must be encrypted again.
pub(super) const MAX_ATTEMPTS: usize = 4;

impl Leases {
    /// Grants a lease whose bearer starts with `prefix`.
    pub async fn grant<T: LeaseContent>(
        &self,
        caller: &Caller,
        namespace: &NamespacePath,
        prefix: &str,
        new: NewLease<T>,
        deadline: Instant,
    ) -> Result<GrantedLease<T>, OperationError> {
        let names = LeaseIdentifiers::random(prefix);
        self.grant_as(caller, Action::Grant, namespace, names, new, deadline)
            .await
    }

    /// Grants a lease with the given identifiers, and audits it as `action`.
    ///
    /// # Errors
    /// Fails if another lease has one of the identifiers, or had it within the last minute.
    pub async fn grant_as<T: LeaseContent>(
        &self,
        caller: &Caller,
        action: Action,
        namespace: &NamespacePath,
        names: LeaseIdentifiers,
        new: NewLease<T>,
        deadline: Instant,
    ) -> Result<GrantedLease<T>, OperationError> {
        let subject = audit_subject::<T>(&names.handle);
        let issuer = issuing(caller, &new.content, &names);
        let build_grant = |keyring: &Keyring| self.granting(keyring, namespace, &names, &new);
        let AppliedGrant {
            id,
            created_ms,
            ends_ms,
        } = self
            .propose_grant(&issuer, action, &subject, &build_grant, deadline)
            .await?;
        Ok(GrantedLease::new(id, names, new, (created_ms, ends_ms)))
    }

    /// Proposes a grant, and builds it again if this node lagged too far.
    fn propose_grant<'a>(
        &'a self,
        issuer: &'a Caller,
        action: Action,
        subject: &'a str,
        build_grant: &'a (dyn Fn(&Keyring) -> (LeaseId, Operation) + Sync),
        deadline: Instant,
    ) -> BoxFuture<'a, Result<AppliedGrant, OperationError>> {
        Box::pin(async move {
            let call = self.begin_call(issuer, action, subject, deadline).await?;
            for _ in 0..MAX_ATTEMPTS {
                let (id, grant) = build_grant(&call.keyring);
                let response = call.propose(grant).await?;
                match single_step_result(response.outcome)? {
                    Ok(StepResult::Until { ends_ms }) => {
                        return Ok(AppliedGrant {
                            id,
                            created_ms: response.time_ms,
                            ends_ms,
                        });
                    }
                    Ok(_) => return Err(unexpected_response()),
                    Err(StepRejection::Changed) => {
                        self.cluster.read_barrier(deadline).await?;
                    }
                    Err(rejection) => return Err(rejection.into()),
                }
            }
            Err(OperationError::Overloaded)
        })
    }

    /// Grants a lease as [`Self::grant_as`] does, and indexes it. The handle in `names` is used only during a rolling
    /// upgrade, because older nodes cannot read indexed leases.
    pub async fn grant_indexed<T: PathIndexed>(
        &self,
        caller: &Caller,
        action: Action,
        (namespace, subgroup): (&NamespacePath, &Subgroup),
        mut names: LeaseIdentifiers,
        new: NewLease<T>,
        deadline: Instant,
    ) -> Result<GrantedLease<T>, OperationError> {
        let keyring = self.sealer.keyring_by(deadline).await?;
        let store = keyring.lease_store(T::KIND, namespace);
        let keys = subgroup.keys(&keyring, store);
        if self.cluster.view().meta().rules_version >= CHECKED_RETENTION {
            names.handle = self.unused_handle::<T>(&keyring, store, keys)?;
        }
        self.grant_as(caller, action, namespace, names, new, deadline)
            .await
    }

    /// Builds the operation that grants a lease, for use in a larger command. If this node lags too far, the
    /// command is rejected with [`StepRejection::Changed`] and the operation must be built again.
    pub fn granting<T: LeaseContent>(
        &self,
        keyring: &Keyring,
        namespace: &NamespacePath,
        names: &LeaseIdentifiers,
        new: &NewLease<T>,
    ) -> (LeaseId, Operation) {
        self.grant_operation_in(keyring, keyring.lease_store(T::KIND, namespace), names, new)
    }

    /// Like [`Self::granting`], in the given lease store.
    pub(super) fn grant_operation_in<T: LeaseContent>(
        &self,
        keyring: &Keyring,
        store: NameHmac,
        names: &LeaseIdentifiers,
        new: &NewLease<T>,
    ) -> (LeaseId, Operation) {
        let lease = LeaseId(keyring.lease_id(names.bearer.as_bytes()));
        self.grant_operation_with_id(keyring, store, lease, names, new)
    }

    /// Like [`Self::grant_operation_in`], with an ID that is not derived from the bearer.
    pub(super) fn grant_operation_with_id<T: LeaseContent>(
        &self,
        keyring: &Keyring,
        store: NameHmac,
        lease: LeaseId,
        names: &LeaseIdentifiers,
        new: &NewLease<T>,
    ) -> (LeaseId, Operation) {
        let clear = UnencryptedFields {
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
            content: content::encrypt(keyring, lease, store, &names.handle, &clear, &new.content),
            sealed_at_index: clear.sealed_at_index,
        };
        (lease, Operation::Grant(grant))
    }

    /// Sets a lease to expire `lifetime_ms` from now, capped by its maximum TTL. Returns the updated lease.
    ///
    /// # Errors
    /// `NotFound`: the lease is no longer valid.
    pub async fn renew<T: LeaseContent>(
        &self,
        caller: &Caller,
        lease: Lease<T>,
        lifetime_ms: u64,
        deadline: Instant,
    ) -> Result<Lease<T>, OperationError> {
        let subject = audit_subject::<T>(&lease.handle);
        let call = self.begin_call(caller, Action::Renew, &subject, deadline).await?;
        let renewal = Operation::Renew {
            lease: lease.id,
            lifetime_ms,
        };
        let response = call.propose(renewal).await?;
        match single_step_result(response.outcome)?? {
            StepResult::Until { ends_ms } => Ok(Lease {
                ends_ms,
                seen_ms: response.time_ms,
                ..lease
            }),
            _ => Err(unexpected_response()),
        }
    }

    /// Renews a lease as [`Self::renew`] does, and replaces its content in the same command. If other writers keep
    /// changing the content, the lease is only renewed.
    pub async fn renew_with_content<T: LeaseContent>(
        &self,
        caller: &Caller,
        lease: Lease<T>,
        lifetime_ms: u64,
        new_content: T,
        deadline: Instant,
    ) -> Result<Lease<T>, OperationError> {
        let subject = audit_subject::<T>(&lease.handle);
        let call = self.begin_call(caller, Action::Renew, &subject, deadline).await?;
        for _ in 0..MAX_ATTEMPTS {
            let lease_view = self.cluster.view().lease(lease.id, 0)?;
            let lease_view = lease_view.ok_or(OperationError::NotFound)?;
            let renewal = call.step(Operation::Renew {
                lease: lease.id,
                lifetime_ms,
            });
            // The renewal's audit entry covers both steps.
            let replacement = Step {
                preconditions: Vec::new(),
                operation: content::replace_operation(
                    &call.keyring,
                    &lease_view,
                    &lease.handle,
                    &new_content,
                ),
                audit: None,
            };
            let response = call.propose_steps(vec![renewal, replacement]).await?;
            match response.outcome {
                Outcome::Done(results) => {
                    let Some(&StepResult::Until { ends_ms }) = results.first() else {
                        return Err(unexpected_response());
                    };
                    return Ok(Lease {
                        ends_ms,
                        seen_ms: response.time_ms,
                        content: Arc::new(new_content),
                        ..lease
                    });
                }
                Outcome::Refused {
                    refusal: StepRejection::Changed,
                    ..
                } => {
                    self.cluster.read_barrier(deadline).await?;
                }
                Outcome::Refused { refusal, .. } => return Err(refusal.into()),
            }
        }
        self.renew(caller, lease, lifetime_ms, deadline).await
    }

    /// Revokes a lease and its descendants. With `release`, its children become orphans and stay valid. Once
    /// this returns, no node accepts a revoked lease.
    ///
    /// # Errors
    /// `NotFound`: the lease is no longer valid.
    pub async fn revoke<T: LeaseContent>(
        &self,
        caller: &Caller,
        lease: &Lease<T>,
        release: bool,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let subject = audit_subject::<T>(&lease.handle);
        self.revoke_boxed(caller, &subject, lease.id, release, deadline)
            .await
    }

    fn revoke_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        subject: &'a str,
        lease: LeaseId,
        release: bool,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            let call = self.begin_call(caller, Action::Revoke, subject, deadline).await?;
            call.execute(Operation::Revoke { lease, release }).await.map(drop)
        })
    }

    /// Audits a lookup of another caller's lease. Call it before returning the lease.
    pub async fn record_look<T: LeaseContent>(
        &self,
        caller: &Caller,
        lease: &Lease<T>,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let subject = audit_subject::<T>(&lease.handle);
        self.audit_read(caller, Action::Info, &subject, deadline).await
    }

    /// Audits a listing of leases. Call it before returning the list.
    pub async fn record_listing<T: LeaseContent>(
        &self,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let subject = format!("all {}s", T::KIND);
        self.audit_read(caller, Action::List, &subject, deadline).await
    }

    fn audit_read<'a>(
        &'a self,
        caller: &'a Caller,
        action: Action,
        subject: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            let call = self.begin_call(caller, action, subject, deadline).await?;
            call.audit_read(MetadataRead::Other).await
        })
    }

    pub(super) async fn begin_call<'a>(
        &'a self,
        caller: &'a Caller,
        action: Action,
        subject: &'a str,
        deadline: Instant,
    ) -> Result<Call<'a>, OperationError> {
        Call::begin(
            &self.operations,
            caller,
            action,
            Subject::Other(subject),
            deadline,
        )
        .await
    }
}

/// How audit entries name a lease.
pub(super) fn audit_subject<T: LeaseContent>(handle: &str) -> String {
    format!("{} {handle}", T::KIND)
}

pub(super) fn unexpected_response() -> OperationError {
    OperationError::Damaged("the state machine returned an unexpected result".to_owned())
}
