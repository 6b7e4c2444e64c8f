//! Spends a use of a lease, to read its content or exchange it for a new lease. Content is returned only
//! after the audit entry is committed.

use super::{
    GrantedLease, Lease, LeaseContent, LeaseIdentifiers, Leases, NewLease,
    change::{MAX_ATTEMPTS, audit_subject, unexpected_response},
    path_index::subgroup_in,
};
use crate::operations::{Call, Caller, OperationError};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{MetadataRead, Operation, Outcome, StepRejection, StepResult},
    model::{Action, LeaseId},
};
use conclave_types::name::{FullName, NamespacePath};
use tokio::time::Instant;

impl Leases {
    /// Spends a use of a presented lease and returns its content. `None`: the lease is no longer valid,
    /// perhaps because a concurrent request used it. If a leader change loses the result, only this caller
    /// gets it again.
    ///
    /// `of` names the secret whose value the lease contains. A read of that secret is audited too.
    pub async fn redeem<T: LeaseContent>(
        &self,
        caller: &Caller,
        lease: &Lease<T>,
        of: Option<&FullName>,
        deadline: Instant,
    ) -> Result<Option<Lease<T>>, OperationError> {
        let about = audit_subject::<T>(&lease.handle);
        let call = self.begin_call(caller, Action::Redeem, &about, deadline).await?;
        let redeeming = Operation::Redeem {
            lease: lease.id,
            disclose: true,
        };
        let mut steps = vec![call.step(redeeming)];
        if let Some(secret) = of {
            let subject = Subject::Secret(secret);
            let mut getting = Call::begin_now(&self.operations, caller, Action::Get, subject, deadline)?;
            getting.detail = Some(format!("out of {about}"));
            steps.push(getting.step(Operation::Look(MetadataRead::Store(
                call.keyring.name_key(secret),
            ))));
        }
        let answer = call.propose_steps(steps).await?;
        match answer.outcome {
            Outcome::Done(mut answers) if !answers.is_empty() => match answers.remove(0) {
                StepResult::Lease(view) => {
                    let opened = self.decrypt(&call.keyring, &view, answer.time_ms, deadline);
                    opened.await.map(Some)
                }
                _ => Err(unexpected_response()),
            },
            Outcome::Done(_) => Err(unexpected_response()),
            Outcome::Refused {
                refusal: StepRejection::LeaseEnded { lease: ended },
                ..
            } if ended == lease.id => Ok(None),
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }

    /// Spends a use of a lease and grants a new one in the same command. The new bearer starts with `prefix`.
    /// If the old lease is indexed, the new one takes its position. `None`: the old lease is no longer valid.
    pub async fn exchange<T: LeaseContent>(
        &self,
        caller: &Caller,
        (former, handle): (LeaseId, &str),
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
        let (about_former, about_new) = (audit_subject::<T>(handle), audit_subject::<T>(&names.handle));
        let spending = self
            .begin_call(caller, Action::Redeem, &about_former, deadline)
            .await?;
        let making = self
            .begin_call(caller, Action::Grant, &about_new, deadline)
            .await?;
        for _ in 0..MAX_ATTEMPTS {
            let (id, grant) = self.granting(&making.keyring, namespace, &names, &new);
            let redeeming = Operation::Redeem {
                lease: former,
                disclose: false,
            };
            let steps = vec![spending.step(redeeming), making.step(grant)];
            let answer = making.propose_steps(steps).await?;
            match answer.outcome {
                Outcome::Done(answers) => {
                    let Some(StepResult::Until { ends_ms }) = answers.last() else {
                        return Err(unexpected_response());
                    };
                    let times = (answer.time_ms, *ends_ms);
                    return Ok(Some(GrantedLease::new(id, names, new, times)));
                }
                Outcome::Refused {
                    refusal: StepRejection::LeaseEnded { lease },
                    ..
                } if lease == former => return Ok(None),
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
