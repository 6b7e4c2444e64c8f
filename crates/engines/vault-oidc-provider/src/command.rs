//! Proposes commands whose audit entries say in plain words what was done.

use conclave_api::AppState;
use conclave_audit::{PlainRecord, Subject};
use conclave_cluster::{
    command::{MetadataRead, Operation, Outcome, Precondition, Step, StepRejection},
    model::Action,
};
use conclave_seal::Keyring;
use conclave_service::{
    leases::{LeaseContent, LeaseIdentifiers, NewLease},
    operations::{Caller, OperationError},
};
use conclave_vault::{address::MountAddress, call::Call};
use std::sync::Arc;

/// Steps that apply atomically.
pub(crate) struct AuditedCommand<'a> {
    app: &'a AppState,
    address: &'a MountAddress,
    caller: &'a Caller,
    keyring: Arc<Keyring>,
    /// The first step takes them.
    preconditions: Vec<Precondition>,
    steps: Vec<Step>,
}

impl<'a> AuditedCommand<'a> {
    pub(crate) fn new<B>(
        call: &'a Call<B>,
        caller: &'a Caller,
        preconditions: Vec<Precondition>,
    ) -> Result<Self, OperationError> {
        Ok(Self {
            app: &call.app,
            address: &call.address,
            caller,
            keyring: call.app.sealer.keyring()?,
            preconditions,
            steps: Vec::new(),
        })
    }

    pub(crate) fn add(&mut self, action: Action, detail: &str, operation: Operation) {
        let entry = PlainRecord::new(
            self.caller,
            self.app.operations.node_name(),
            Subject::Other(detail),
        );
        let mut step = entry.step_for(&self.app.cluster, &self.keyring, self.caller, action, operation);
        step.preconditions.append(&mut self.preconditions);
        self.steps.push(step);
    }

    /// Logs a secret read of a value that the identity mount stores.
    pub(crate) fn add_disclosure(&mut self, detail: &str) {
        let mount = self.keyring.store_name_key(&self.address.store());
        self.add(Action::Get, detail, Operation::Look(MetadataRead::Store(mount)));
    }

    pub(crate) fn add_grant<T: LeaseContent>(
        &mut self,
        action: Action,
        detail: &str,
        identifiers: &LeaseIdentifiers,
        lease: &NewLease<T>,
    ) {
        let (_, grant) =
            self.app
                .leases
                .granting(&self.keyring, self.address.namespace_path(), identifiers, lease);
        self.add(action, detail, grant);
    }

    /// Proposes the steps on the preconditions of the caller's authorization. A denial is audited as `action`.
    ///
    /// # Errors
    /// `Changing`: a precondition failed or a lease has ended. Nothing was done, and the caller must decide again.
    pub(crate) async fn propose(self, action: Action) -> Result<(), OperationError> {
        let (store, deadline) = (self.address.store(), self.app.deadline());
        let response =
            self.app
                .operations
                .propose_for_engine(self.caller, action, &store, self.steps, deadline);
        match response.await?.map(|response| response.outcome) {
            None | Some(Outcome::Done(_)) => Ok(()),
            Some(Outcome::Refused { refusal, .. }) => Err(match refusal {
                StepRejection::Changed
                | StepRejection::Precondition { .. }
                | StepRejection::OtherSecret { .. }
                | StepRejection::LeaseEnded { .. }
                | StepRejection::NotFound => OperationError::Changing,
                rejection => rejection.into(),
            }),
        }
    }
}

/// Audits a denial, possibly aggregated with similar ones. It fails only if that cannot be done.
pub(crate) async fn audit_denial(
    app: &AppState,
    caller: &Caller,
    action: Action,
    detail: &str,
) -> Result<(), OperationError> {
    match app
        .operations
        .deny(caller, action, Subject::Other(detail), app.deadline())
        .await
    {
        OperationError::Denied => Ok(()),
        error => Err(error),
    }
}
