//! Builds one atomic command from steps on secrets and changes of records.

use crate::scope::Scope;
use conclave_audit::{PlainRecord, Subject};
use conclave_catalog::registry::{Draft, Record};
use conclave_cluster::{
    command::{Operation, Outcome, Precondition, Step, StepRejection, StepResult},
    model::Action,
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_service::operations::{Caller, OperationError, Operations};
use conclave_types::name::StorePath;
use std::sync::Arc;
use tokio::time::Instant;

pub(super) struct Command<'a> {
    operations: &'a Operations,
    pub caller: &'a Caller,
    /// The database mount's store.
    pub store: StorePath,
    pub keyring: Arc<Keyring>,
    deadline: Instant,
    preconditions: Vec<Precondition>,
    steps: Vec<Step>,
}

/// A command that was applied.
pub(super) struct Applied {
    /// One for each step, in order.
    pub results: Vec<StepResult>,
    pub index: u64,
    pub time_ms: u64,
}

impl<'a> Command<'a> {
    pub(super) async fn begin(scope: Scope<'a>) -> Result<Self, OperationError> {
        let app = scope.app;
        Self::begin_in(&app.operations, scope.caller, scope.mount.store(), app.deadline()).await
    }

    pub(super) async fn begin_in(
        operations: &'a Operations,
        caller: &'a Caller,
        store: StorePath,
        deadline: Instant,
    ) -> Result<Self, OperationError> {
        let (cluster, sealer) = operations.cluster_and_sealer();
        let index = cluster.view().applied_index().unwrap_or(0);
        Ok(Self {
            operations,
            caller,
            store,
            keyring: sealer.keyring_as_of(index, deadline).await?,
            deadline,
            preconditions: Vec::new(),
            steps: Vec::new(),
        })
    }

    /// This node's applied state.
    pub(super) fn view(&self) -> Arc<StateView> {
        self.operations.cluster_and_sealer().0.view()
    }

    /// Adds a precondition on the state that the command is built from.
    pub(super) fn require(&mut self, precondition: Precondition) {
        self.preconditions.push(precondition);
    }

    /// Reads a record of the mount's namespace, and requires it to be unchanged.
    pub(super) async fn lookup<R: Record>(&mut self, name: &str) -> Result<Option<Arc<R>>, OperationError> {
        let lookup = self
            .operations
            .registry()
            .lookup(&self.store.namespace, name, self.deadline)
            .await?;
        self.require(lookup.unchanged);
        Ok(lookup.record)
    }

    /// Adds an audited step, and returns it.
    pub(super) fn push(
        &mut self,
        subject: Subject<'_>,
        action: Action,
        detail: Option<&str>,
        operation: Operation,
    ) -> &mut Step {
        let mut record = PlainRecord::new(self.caller, self.operations.node_name(), subject);
        if let Some(detail) = detail {
            record.detail = Some(detail.to_owned().into());
        }
        let (cluster, _) = self.operations.cluster_and_sealer();
        self.steps
            .push(record.step_for(cluster, &self.keyring, self.caller, action, operation));
        self.steps.last_mut().expect("a step was just added")
    }

    /// Adds the steps that change records. Everything that `change` reads becomes a precondition.
    pub(super) fn change_records<T>(
        &mut self,
        change: impl FnOnce(&mut Draft<'_>) -> Result<T, OperationError>,
    ) -> Result<T, OperationError> {
        let view = self.view();
        let mut draft = self.operations.registry().draft(&view, &self.keyring);
        let output = change(&mut draft)?;
        let steps = self
            .operations
            .steps_of_plan(self.caller, &self.keyring, draft.plan()?)?;
        self.steps.extend(steps);
        Ok(output)
    }

    /// Proposes a change, and waits until this node has applied it.
    pub(super) async fn commit(self) -> Result<Applied, OperationError> {
        let (cluster, deadline) = (self.operations.cluster_and_sealer().0, self.deadline);
        let applied = self.propose(Action::Put).await?;
        match cluster.wait_applied(applied.index, deadline).await {
            true => Ok(applied),
            false => Err(OperationError::OutcomeUnknown),
        }
    }

    /// Proposes the command. Fails with `Changing` if it was built from outdated state, once this node has what changed.
    pub(super) async fn propose(mut self, action: Action) -> Result<Applied, OperationError> {
        if let Some(first) = self.steps.first_mut() {
            first.preconditions.splice(0..0, self.preconditions);
        }
        let proposal =
            self.operations
                .propose_for_engine(self.caller, action, &self.store, self.steps, self.deadline);
        let response = proposal.await?.ok_or_else(unexpected_result)?;
        match response.outcome {
            Outcome::Done(results) => Ok(Applied {
                results,
                index: response.index,
                time_ms: response.time_ms,
            }),
            Outcome::Refused {
                refusal:
                    StepRejection::Changed | StepRejection::ReadSuperseded | StepRejection::OtherSecret { .. },
                ..
            } => {
                let (cluster, _) = self.operations.cluster_and_sealer();
                match cluster.wait_applied(response.index, self.deadline).await {
                    true => Err(OperationError::Changing),
                    false => Err(OperationError::NoMajority),
                }
            }
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }
}

pub(super) fn unexpected_result() -> OperationError {
    OperationError::Damaged("the state machine returned an unexpected result for a static role".to_owned())
}
