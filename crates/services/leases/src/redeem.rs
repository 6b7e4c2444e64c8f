//! Spends a use of a lease, to read its content or exchange it for a new lease. Content is returned only
//! after the audit entry is committed.

use super::{
    GrantedLease, Lease, LeaseContent, LeaseIdentifiers, Leases, NewLease,
    change::{MAX_ATTEMPTS, audit_subject, unexpected_response},
    path_index::subgroup_in,
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{MetadataRead, Operation, Outcome, StepRejection, StepResult},
    model::{Action, LeaseId},
};
use conclave_operations::operations::{Call, Caller, OperationError};
use conclave_types::name::{FullName, NamespacePath};
use tokio::time::Instant;

impl Leases {
    /// Spends a use of a presented lease and returns its content. `None`: the lease is no longer valid,
    /// perhaps because a concurrent request used it. If a leader change loses the result, only this caller
    /// gets it again.
    ///
    /// `secret` names the secret whose value the lease contains. A read of that secret is audited too.
    pub async fn redeem<T: LeaseContent>(
        &self,
        caller: &Caller,
        lease: &Lease<T>,
        secret: Option<&FullName>,
        deadline: Instant,
    ) -> Result<Option<Lease<T>>, OperationError> {
        let lease_subject = audit_subject::<T>(&lease.handle);
        let call = self
            .begin_call(caller, Action::Redeem, &lease_subject, deadline)
            .await?;
        let redemption = Operation::Redeem {
            lease: lease.id,
            disclose: true,
        };
        let mut steps = vec![call.step(redemption)];
        if let Some(secret) = secret {
            let subject = Subject::Secret(secret);
            let mut get_call = Call::begin_now(&self.operations, caller, Action::Get, subject, deadline)?;
            get_call.detail = Some(format!("out of {lease_subject}"));
            steps.push(get_call.step(Operation::Look(MetadataRead::Store(
                call.keyring.name_key(secret),
            ))));
        }
        let response = call.propose_steps(steps).await?;
        match response.outcome {
            Outcome::Done(mut results) if !results.is_empty() => match results.remove(0) {
                StepResult::Lease(view) => {
                    let decryption = self.decrypt(&call.keyring, &view, response.time_ms, deadline);
                    decryption.await.map(Some)
                }
                _ => Err(unexpected_response()),
            },
            Outcome::Done(_) => Err(unexpected_response()),
            Outcome::Refused {
                refusal: StepRejection::LeaseEnded { lease: ended_id },
                ..
            } if ended_id == lease.id => Ok(None),
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }

    /// Spends a use of a lease and grants a new one in the same command. The new bearer starts with `prefix`.
    /// If the old lease is indexed, the new one takes its position. `None`: the old lease is no longer valid.
    pub async fn exchange<T: LeaseContent>(
        &self,
        caller: &Caller,
        (old_id, handle): (LeaseId, &str),
        namespace: &NamespacePath,
        prefix: &str,
        new: NewLease<T>,
        deadline: Instant,
    ) -> Result<Option<GrantedLease<T>>, OperationError> {
        let mut names = LeaseIdentifiers::random(prefix);
        if let Some(subgroup) = subgroup_in::<T>(handle) {
            let keyring = self.sealer.keyring_by(deadline).await?;
            let store = keyring.lease_store(T::KIND, namespace);
            names.handle = self.unused_handle::<T>(&keyring, store, subgroup)?;
        }
        let (old_subject, new_subject) = (audit_subject::<T>(handle), audit_subject::<T>(&names.handle));
        let redeem_call = self
            .begin_call(caller, Action::Redeem, &old_subject, deadline)
            .await?;
        let grant_call = self
            .begin_call(caller, Action::Grant, &new_subject, deadline)
            .await?;
        for _ in 0..MAX_ATTEMPTS {
            let (id, grant) = self.granting(&grant_call.keyring, namespace, &names, &new);
            let redemption = Operation::Redeem {
                lease: old_id,
                disclose: false,
            };
            let steps = vec![redeem_call.step(redemption), grant_call.step(grant)];
            let response = grant_call.propose_steps(steps).await?;
            match response.outcome {
                Outcome::Done(results) => {
                    let Some(StepResult::Until { ends_ms }) = results.last() else {
                        return Err(unexpected_response());
                    };
                    let times = (response.time_ms, *ends_ms);
                    return Ok(Some(GrantedLease::new(id, names, new, times)));
                }
                Outcome::Refused {
                    refusal: StepRejection::LeaseEnded { lease },
                    ..
                } if lease == old_id => return Ok(None),
                Outcome::Refused {
                    refusal: StepRejection::Changed,
                    ..
                } => {
                    self.cluster.read_barrier(deadline).await?;
                }
                Outcome::Refused { refusal, .. } => return Err(refusal.into()),
            }
        }
        Err(OperationError::Overloaded)
    }
}
