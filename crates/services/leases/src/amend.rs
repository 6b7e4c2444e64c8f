//! Read-modify-write for leases that store shared, mutable state. They have no holder and are found by
//! handle. Each update is a compare-and-swap, so concurrent updates are not lost.

use super::{LeaseContent, LeaseIdentifiers, Leases, NewLease, change::audit_subject, content};
use conclave_cluster::{
    apply::CHECKED_RETENTION,
    command::{Operation, Outcome, Step, StepRejection},
    model::{Action, LeaseId},
};
use conclave_operations::operations::{Caller, OperationError};
use conclave_types::{name::NamespacePath, random::random_bytes};
use tokio::time::Instant;

/// The update to apply to a lease.
pub enum LeaseUpdate<T> {
    /// Set this content and TTL.
    Says { content: T, lifetime_ms: u64 },
    /// Revoke the lease.
    Ends,
    /// Change nothing, whether or not the lease exists.
    Stays,
}

/// The number of attempts during concurrent updates.
const MAX_ATTEMPTS: usize = 16;

impl Leases {
    /// Updates or creates the lease with this handle. `change` gets the current content, if the lease is
    /// valid, and returns the update and the result. It is called again after a conflict.
    pub async fn amend<T: LeaseContent, A>(
        &self,
        caller: &Caller,
        namespace: &NamespacePath,
        (handle, parent): (&str, Option<LeaseId>),
        change: impl Fn(Option<&T>) -> (LeaseUpdate<T>, A) + Send + Sync,
        deadline: Instant,
    ) -> Result<A, OperationError> {
        let subject = audit_subject::<T>(handle);
        for _ in 0..MAX_ATTEMPTS {
            let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
            let keyring = self.sealer.keyring_by(deadline).await?;
            let store = keyring.lease_store(T::KIND, namespace);
            let view = self.cluster.view();
            let now_ms = now_ms.max(view.time_ms());
            let lease_view = view.lease_by_handle(store, keyring.lease_handle(store, handle), now_ms)?;
            let lease_view = lease_view.filter(|lease_view| lease_view.is_living);
            let stored_content = match &lease_view {
                Some(lease_view) => Some(
                    self.decrypt::<T>(&keyring, lease_view, now_ms, deadline)
                        .await?
                        .content,
                ),
                None => None,
            };
            let lease = match &lease_view {
                Some(lease_view) => lease_view.lease,
                None if !T::IS_AUDITED && self.cluster.state_machine_version() >= CHECKED_RETENTION => {
                    LeaseId::unaudited(random_bytes())
                }
                None => LeaseId(random_bytes()),
            };
            let (update, output) = change(stored_content.as_deref());
            let refill = |content: &T| {
                let lease_view = lease_view.as_ref()?;
                Some(content::replace_operation(&keyring, lease_view, handle, content))
            };
            let steps = match (update, &lease_view, &stored_content) {
                (LeaseUpdate::Says { content, lifetime_ms }, Some(_), _) => {
                    let renewal = Operation::Renew { lease, lifetime_ms };
                    vec![(Action::Refill, refill(&content)), (Action::Renew, Some(renewal))]
                }
                (LeaseUpdate::Says { content, lifetime_ms }, None, _) => {
                    let new = NewLease {
                        parent,
                        lifetime_ms: Some(lifetime_ms),
                        last_ms: None,
                        uses: None,
                        content,
                    };
                    let names = LeaseIdentifiers {
                        handle: handle.to_owned().into(),
                        ..LeaseIdentifiers::random("")
                    };
                    let (_, grant) = self.grant_operation_with_id(&keyring, store, lease, &names, &new);
                    vec![(Action::Grant, Some(grant))]
                }
                // The refill checks the revision, so content written since the read is not revoked.
                (LeaseUpdate::Ends, Some(_), Some(stored_content)) => {
                    let revocation = Operation::Revoke {
                        lease,
                        release: false,
                    };
                    vec![
                        (Action::Refill, refill(stored_content)),
                        (Action::Revoke, Some(revocation)),
                    ]
                }
                _ => return Ok(output),
            };
            let call = self.begin_call(caller, steps[0].0, &subject, deadline).await?;
            let step = |action, operation| match lease.is_unaudited() {
                true => Step {
                    preconditions: Vec::new(),
                    operation,
                    audit: None,
                },
                false => call.step_as(action, operation),
            };
            let steps = steps.into_iter();
            let steps = steps.filter_map(|(action, operation)| Some(step(action, operation?)));
            let rejection = match call.propose_steps(steps.collect()).await?.outcome {
                Outcome::Done(_) => return Ok(output),
                Outcome::Refused { refusal, .. } => refusal,
            };
            match rejection {
                // A concurrent request changed, created or revoked the lease.
                StepRejection::Changed
                | StepRejection::AlreadyExists
                | StepRejection::LeaseEnded { .. }
                | StepRejection::NotFound => {}
                rejection => return Err(rejection.into()),
            }
        }
        Err(OperationError::Overloaded)
    }
}
