//! The steps and the proposal that the operations on keys share.

use super::record::{KeyRecord, record_name};
use crate::operations::{Call, Caller, LogPosition, OperationError, Operations};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::KEY_USES,
    command::{Operation, Outcome, Precondition, Step, StepRejection, StepResult},
    model::Action,
};
use conclave_types::{grants::Action as Right, name::FullName};
use tokio::time::Instant;

/// The maximum number of versions that one command stores or reads. Their largest response fits its limit.
pub(super) const VERSIONS_PER_COMMAND_MAX: usize = 256;

impl Operations {
    /// Begins and authorizes a call about a key or a mount's keys.
    pub(super) async fn begin_key_call<'a>(
        &'a self,
        caller: &'a Caller,
        action: Action,
        subject: Subject<'a>,
        deadline: Instant,
    ) -> Result<Call<'a>, OperationError> {
        self.wait_briefly_for_version(KEY_USES, deadline).await?;
        let call = Call::begin(self, caller, action, subject, deadline).await?;
        call.require(Right::Operate, None).await?;
        Ok(call)
    }

    /// The time of the cluster's last restore or recovery; 0 if there was none.
    pub(super) fn last_restore_us(&self) -> Result<u64, OperationError> {
        let restore_points = self.cluster.view().restore_points()?;
        Ok(restore_points
            .last()
            .map_or(0, |restore_point| restore_point.time_us))
    }
}

/// A step about the call's secret, with a detail for its audit entry.
pub(super) fn described_step(call: &Call<'_>, action: Action, detail: &str, operation: Operation) -> Step {
    call.step_with_detail(action, Some(detail.to_owned()), operation)
}

/// The steps that store a key's record, or delete it.
pub(super) fn record_steps(
    call: &Call<'_>,
    name: &FullName,
    record: Option<&KeyRecord>,
) -> Result<Vec<Step>, OperationError> {
    let view = call.operations.cluster.view();
    let mut draft = call.operations.registry().draft(&view, &call.keyring);
    match record {
        Some(record) => draft.put(&name.namespace, &record_name(name), record)?,
        None => draft.delete::<KeyRecord>(&name.namespace, &record_name(name))?,
    }
    call.operations
        .steps_of_plan(call.caller, &call.keyring, draft.plan()?)
}

/// Proposes steps on a precondition, and returns their results. Fails with `Changing` if they were built from outdated
/// state, once this node has applied what changed.
pub(super) async fn execute(
    call: &Call<'_>,
    precondition: Precondition,
    mut steps: Vec<Step>,
) -> Result<(Vec<StepResult>, LogPosition), OperationError> {
    if let Some(first) = steps.first_mut() {
        first.preconditions.insert(0, precondition);
    }
    let response = call.propose_steps(steps).await?;
    let applied = LogPosition::from(&response);
    match response.outcome {
        Outcome::Done(results) => Ok((results, applied)),
        Outcome::Refused {
            refusal: StepRejection::Changed | StepRejection::ReadSuperseded,
            ..
        } => {
            call.operations.refund_audit_entry(call.caller);
            call.wait_applied(applied.index).await?;
            Err(OperationError::Changing)
        }
        Outcome::Refused { refusal, .. } => Err(refusal.into()),
    }
}

/// Like [`execute`], for a change. It waits until this node has applied it, so that the next lookup finds it.
pub(super) async fn commit(
    call: &Call<'_>,
    precondition: Precondition,
    steps: Vec<Step>,
) -> Result<(), OperationError> {
    let (_, applied) = execute(call, precondition, steps).await?;
    let wait_result = call.wait_applied(applied.index).await;
    wait_result.map_err(|_| OperationError::OutcomeUnknown)
}
