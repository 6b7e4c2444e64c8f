//! Reauthorizes requests whose permissions come from replicated state, such as tokens, policies and devices.
//!
//! Each command has preconditions on that state. If they fail, the request is authorized again and retried. A
//! response without a command checks them after a read barrier.

use super::{
    Caller, OperationError, Operations,
    call::{Call, single_step_result, unexpected_response},
    version_gate::propose,
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{Command, Operation, Outcome, Precondition, Step, StepRejection, StepResult},
    model::{Action, LeaseId},
    node::{CommandResponse, Freshness},
    state::StateView,
};
use conclave_identity::PreconditionGranularity;
#[cfg(feature = "planted-faults")]
use conclave_raft::planted::is_planted;
use conclave_types::grants::Action as Right;
use futures::FutureExt;
use std::io;
#[cfg(feature = "planted-faults")]
use std::sync::Arc;
use std::sync::{MutexGuard, PoisonError};
use tokio::time::Instant;

/// The number of attempts while permissions keep changing.
const MAX_ATTEMPTS: usize = 8;
/// From this attempt on, preconditions name individual records instead of a namespace's change counter.
const FIRST_ATTEMPT_BY_RECORDS: usize = 2;

impl Operations {
    /// Spends a use of the caller's lease, for a request that the API serves without an operation. Returns
    /// the uses left.
    pub async fn spend_use(
        &self,
        caller: &Caller,
        subject: Subject<'_>,
        deadline: Instant,
    ) -> Result<Option<u32>, OperationError> {
        let call = Call::begin(self, caller, Action::Redeem, subject, deadline).await?;
        call.spend_use().await
    }

    /// Whether the caller's authorization preconditions still hold in this node's applied state. For work
    /// that outlasts a request, such as a stream.
    pub fn is_still_authorized(&self, caller: &Caller) -> bool {
        let view = self.cluster.view();
        preconditions_hold(caller, &view, view.time_ms()).unwrap_or(false)
    }

    /// Audits a denial that an API decided after a read barrier, individually or aggregated. Returns the
    /// error to send.
    pub async fn deny(
        &self,
        caller: &Caller,
        action: Action,
        subject: Subject<'_>,
        deadline: Instant,
    ) -> OperationError {
        let denial = async {
            let call = Call::begin(self, caller, action, subject, deadline).await?;
            call.deny(None).await
        };
        denial.await.err().unwrap_or(OperationError::Denied)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_still_authorized`")]
    pub fn still_stands(&self, caller: &Caller) -> bool {
        self.is_still_authorized(caller)
    }
}

/// Whether the caller's authorization preconditions hold.
fn preconditions_hold(caller: &Caller, view: &StateView, now_ms: u64) -> io::Result<bool> {
    if caller.basis.is_empty() {
        return Ok(true);
    }
    for precondition in &*caller.basis.preconditions() {
        let is_satisfied = match *precondition {
            Precondition::Living { lease } => view.lease(lease, now_ms)?.is_some_and(|lease| lease.is_living),
            Precondition::Unchanged { secret, revision } => view
                .secret(&secret)?
                .is_some_and(|record| record.revision == revision),
            Precondition::StillThere { place, secret } => view.secret_at(&place)? == secret,
            // Authorization uses no other kinds of precondition.
            _ => false,
        };
        if !is_satisfied {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether the command's guard step succeeded. If so, it is removed from the outcome, which then describes
/// only the steps.
fn take_guard_result(outcome: &mut Outcome) -> bool {
    match outcome {
        Outcome::Done(results) => {
            results.remove(0);
            true
        }
        Outcome::Refused { step: 0, .. } => false,
        Outcome::Refused { step, .. } => {
            *step -= 1;
            true
        }
    }
}

impl Call<'_> {
    /// Proposes steps with the caller's authorization preconditions, and reauthorizes and retries if they
    /// fail. If the caller's lease has limited uses, the same command first spends one, which stays spent
    /// even if the steps are rejected.
    pub(super) async fn propose_authorized(
        &self,
        steps: Vec<Step>,
    ) -> Result<CommandResponse, OperationError> {
        let basis = &self.caller.basis;
        for attempt in 1..=MAX_ATTEMPTS {
            let (preconditions, limited_lease) = (basis.preconditions(), basis.to_spend());
            #[cfg(feature = "planted-faults")]
            let (preconditions, limited_lease) = self.with_planted_faults(preconditions, limited_lease);
            let mut command = Command {
                guards: Vec::new(),
                steps: steps.clone(),
            };
            let spend_step = limited_lease.map(|lease| self.spend_use_step(lease));
            if self.spends_last {
                command.steps.extend(spend_step);
            } else {
                command.guards.extend(spend_step);
            }
            let first = command.guards.iter_mut().chain(&mut command.steps).next();
            if let Some(first) = first {
                first.preconditions.splice(0..0, preconditions.iter().copied());
            }
            let mut response = propose(&self.operations.cluster, command, self.deadline).await?;
            let is_spent = match &mut response.outcome {
                _ if limited_lease.is_none() => false,
                Outcome::Done(results) if self.spends_last => results.pop().is_some(),
                outcome => !self.spends_last && take_guard_result(outcome),
            };
            if is_spent {
                basis.note_use_spent();
                return Ok(response);
            }
            if let Outcome::Refused {
                step: 0,
                refusal: StepRejection::Precondition { number },
            } = &mut response.outcome
            {
                // Renumber: the operation knows only its own preconditions, which follow the added ones.
                *number = number.saturating_sub(u16::try_from(preconditions.len()).unwrap_or(u16::MAX));
            }
            if !self.is_outdated(&response, &preconditions).await? {
                return Ok(response);
            }
            self.reauthorize(attempt).await?;
        }
        Err(OperationError::JudgedAnew)
    }

    /// Spends a use of the caller's lease in a command of its own. Returns the uses left.
    async fn spend_use(&self) -> Result<Option<u32>, OperationError> {
        let basis = &self.caller.basis;
        for attempt in 1..=MAX_ATTEMPTS {
            let Some(lease) = basis.to_spend() else {
                return Ok(None);
            };
            let (preconditions, mut step) = (basis.preconditions(), self.spend_use_step(lease));
            step.preconditions = preconditions.to_vec();
            let response = self.propose_unchecked(vec![step]).await?;
            if self.is_outdated(&response, &preconditions).await? {
                self.reauthorize(attempt).await?;
                continue;
            }
            return match single_step_result(response.outcome)?? {
                StepResult::Redeemed { uses_left } => {
                    basis.note_use_spent();
                    Ok(uses_left)
                }
                _ => Err(unexpected_response()),
            };
        }
        Err(OperationError::JudgedAnew)
    }

    /// Planted faults that omit the token's preconditions or its use from the command.
    #[cfg(feature = "planted-faults")]
    fn with_planted_faults(
        &self,
        preconditions: Arc<[Precondition]>,
        limited_lease: Option<LeaseId>,
    ) -> (Arc<[Precondition]>, Option<LeaseId>) {
        let is_counted = !is_planted("uncounted-uses") || self.operations.believes_it_is_leader();
        let is_looked_at = !is_planted("remembered-tokens");
        let preconditions = if is_looked_at {
            preconditions
        } else {
            Arc::default()
        };
        (preconditions, limited_lease.filter(|_| is_counted))
    }

    fn spend_use_step(&self, lease: LeaseId) -> Step {
        let disclose = false;
        self.step_as(Action::Redeem, Operation::Redeem { lease, disclose })
    }

    /// Whether a command was rejected because the request's authorization is out of date.
    async fn is_outdated(
        &self,
        response: &CommandResponse,
        preconditions: &[Precondition],
    ) -> Result<bool, OperationError> {
        let Outcome::Refused { refusal, .. } = &response.outcome else {
            return Ok(false);
        };
        Ok(match refusal {
            StepRejection::LeaseEnded { lease } => {
                preconditions.contains(&Precondition::Living { lease: *lease })
            }
            // `Changed` has other causes too, such as data that was encrypted for another revision.
            StepRejection::Changed => {
                self.wait_applied(response.index).await?;
                !self.preconditions_hold(&self.operations.cluster.view(), response.time_ms)?
            }
            _ => false,
        })
    }

    /// A read barrier that also checks the caller's authorization, for responses without an audit entry.
    pub async fn read_barrier(&self) -> Result<Freshness, OperationError> {
        if self.caller.basis.to_spend().is_some() {
            // Boxed to keep the future small: few leases have limited uses.
            self.spend_use().boxed().await?;
        }
        for attempt in 1..=MAX_ATTEMPTS {
            let freshness = self.operations.cluster.read_barrier(self.deadline).await?;
            if self.preconditions_hold(&self.operations.cluster.view(), freshness.now_ms())? {
                return Ok(freshness);
            }
            self.reauthorize(attempt).await?;
        }
        Err(OperationError::JudgedAnew)
    }

    /// Refreshes the caller's permissions. Call it before a denial, because another node may just have
    /// granted the permission.
    pub(super) async fn refresh_permissions(&self) -> Result<(), OperationError> {
        if self.caller.basis.is_empty() {
            return Ok(());
        }
        let freshness = self.operations.cluster.read_barrier(self.deadline).await?;
        if !self.preconditions_hold(&self.operations.cluster.view(), freshness.now_ms())? {
            let reauthorization = self
                .caller
                .basis
                .reauthorize(PreconditionGranularity::Records, self.deadline);
            reauthorization.await?;
        }
        Ok(())
    }

    /// Whether the call's authorization preconditions hold in this state at `now_ms`.
    pub(crate) fn preconditions_hold(&self, view: &StateView, now_ms: u64) -> io::Result<bool> {
        preconditions_hold(self.caller, view, now_ms)
    }

    /// Remembers a permission that the call needs, if the caller's permissions can change.
    pub(super) fn remember_required(&self, right: Right) {
        if !self.caller.basis.is_empty() {
            self.lock_required().push(right);
        }
    }

    fn has_all_required(&self) -> bool {
        self.lock_required()
            .iter()
            .all(|right| self.has_permission(*right))
    }

    fn lock_required(&self) -> MutexGuard<'_, Vec<Right>> {
        self.required_permissions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    async fn reauthorize(&self, attempt: usize) -> Result<(), OperationError> {
        let granularity = if attempt < FIRST_ATTEMPT_BY_RECORDS {
            PreconditionGranularity::Namespaces
        } else {
            PreconditionGranularity::Records
        };
        let is_allowed = self.caller.basis.reauthorize(granularity, self.deadline).await?;
        if is_allowed && self.has_all_required() {
            Ok(())
        } else {
            self.deny(None).await
        }
    }
}
