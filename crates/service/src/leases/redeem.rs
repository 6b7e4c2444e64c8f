//! Spends a use of a lease, to read its content or exchange it for a new lease. Content is returned only
//! after the audit entry is committed.

use super::{
    Granted, Kept, Lease, Leases, Names, NewLease,
    change::{MAX_ATTEMPTS, about, unexpected_answer},
    path_index::subgroup_in,
};
use crate::operations::{Call, Caller, OperationError};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{Done, Look, Operation, Outcome, Refusal},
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
    pub async fn redeem<T: Kept>(
        &self,
        caller: &Caller,
        lease: &Lease<T>,
        of: Option<&FullName>,
        deadline: Instant,
    ) -> Result<Option<Lease<T>>, OperationError> {
        let about = about::<T>(&lease.handle);
        let call = self.call(caller, Action::Redeem, &about, deadline).await?;
        let redeeming = Operation::Redeem {
            lease: lease.id,
            disclose: true,
        };
        let mut steps = vec![call.step(redeeming)];
        if let Some(secret) = of {
            let subject = Subject::Secret(secret);
            let mut getting = Call::begin_now(&self.operations, caller, Action::Get, subject, deadline)?;
            getting.detail = Some(format!("out of {about}"));
            steps.push(getting.step(Operation::Look(Look::Store(call.keyring.place(secret)))));
        }
        let answer = call.propose_steps(steps).await?;
        match answer.outcome {
            Outcome::Done(mut answers) if !answers.is_empty() => match answers.remove(0) {
                Done::Lease(view) => {
                    let opened = self.open(&call.keyring, &view, answer.time_ms, deadline);
                    opened.await.map(Some)
                }
                _ => Err(unexpected_answer()),
            },
            Outcome::Done(_) => Err(unexpected_answer()),
            Outcome::Refused {
                refusal: Refusal::LeaseEnded { lease: ended },
                ..
            } if ended == lease.id => Ok(None),
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }

    /// Spends a use of a lease and grants a new one in the same command. The new bearer starts with `prefix`.
    /// If the old lease is indexed, the new one takes its position. `None`: the old lease is no longer valid.
    pub async fn exchange<T: Kept>(
        &self,
        caller: &Caller,
        (former, handle): (LeaseId, &str),
        namespace: &NamespacePath,
        prefix: &str,
        new: NewLease<T>,
        deadline: Instant,
    ) -> Result<Option<Granted<T>>, OperationError> {
        let mut names = Names::random(prefix);
        if let Some(subgroup) = subgroup_in::<T>(handle) {
            let keyring = self.sealer.keyring_by(deadline).await?;
            let store = keyring.lease_store(T::KIND, namespace);
            names.handle = self.unused_handle::<T>(&keyring, store, subgroup)?;
        }
        let (about_former, about_new) = (about::<T>(handle), about::<T>(&names.handle));
        let spending = self.call(caller, Action::Redeem, &about_former, deadline).await?;
        let making = self.call(caller, Action::Grant, &about_new, deadline).await?;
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
                    let Some(Done::Until { ends_ms }) = answers.last() else {
                        return Err(unexpected_answer());
                    };
                    let times = (answer.time_ms, *ends_ms);
                    return Ok(Some(Granted::new(id, names, new, times)));
                }
                Outcome::Refused {
                    refusal: Refusal::LeaseEnded { lease },
                    ..
                } if lease == former => return Ok(None),
                Outcome::Refused {
                    refusal: Refusal::Changed,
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
