//! Activates a version. That changes what readers get, so it obeys check-and-set as a write does.

use crate::operations::{
    Caller, CasCondition, OperationError, Operations,
    call::{Call, by_name_key, single_step_result},
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::FETCH,
    command::{Operation, StepRejection},
    model::{Action, NameKey, Version},
};
use conclave_types::{
    grants::Action as Right,
    name::{FullName, StorePath},
};
use tokio::time::Instant;

impl Operations {
    /// Activates a version, without check-and-set. Requires `activate`.
    pub async fn activate(
        &self,
        caller: &Caller,
        name: &FullName,
        version: Version,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        self.activate_checked(caller, name, version, CasCondition::Anything, deadline)
            .await
    }

    /// Activates a version if `cas` holds. Requires `activate`.
    ///
    /// # Errors
    /// [`OperationError::CheckAndSet`] if another version is active. [`OperationError::CheckAndSetRequired`] if the secret
    /// or its mount requires a condition and there is none.
    pub async fn activate_checked(
        &self,
        caller: &Caller,
        name: &FullName,
        version: Version,
        cas: CasCondition,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let call = Call::begin(self, caller, Action::Activate, Subject::Secret(name), deadline).await?;
        call.require(Right::Activate, Some(version)).await?;
        let result = self.propose_activation(&call, name, version, cas).await;
        #[cfg(feature = "planted-faults")]
        if conclave_raft::planted::is_planted("early-acknowledgement")
            && let Err(OperationError::NoMajority | OperationError::OutcomeUnknown) = result
        {
            return Ok(());
        }
        result
    }

    async fn propose_activation(
        &self,
        call: &Call<'_>,
        name: &FullName,
        version: Version,
        cas: CasCondition,
    ) -> Result<(), OperationError> {
        let name_key = call.keyring.name_key(name);
        let precondition = cas.precondition(name_key);
        if precondition.is_some() {
            self.wait_briefly_for_version(FETCH, call.deadline).await?;
        } else if self.requires_cas(call, name, name_key).await? {
            return Err(call
                .audit_failure(name_key, OperationError::CheckAndSetRequired)
                .await);
        }
        let secret_ref = by_name_key(name_key);
        let mut step = call.step(Operation::Activate {
            at: secret_ref,
            version,
        });
        step.preconditions.extend(precondition);
        match single_step_result(call.propose_steps(vec![step]).await?.outcome)? {
            Ok(_) => Ok(()),
            Err(StepRejection::Precondition { .. }) if precondition.is_some() => {
                Err(OperationError::CheckAndSet)
            }
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// Whether the secret or its mount requires check-and-set, as of a read barrier.
    async fn requires_cas(
        &self,
        call: &Call<'_>,
        name: &FullName,
        name_key: NameKey,
    ) -> Result<bool, OperationError> {
        let store = name.store_path();
        let settings = self.current_store_settings(call, &store).await?;
        // Only the default mount exempts these writes from its settings.
        if settings.check_and_set_required && (settings.applies_to_setec || store != StorePath::setec()) {
            return Ok(true);
        }
        let view = self.cluster.view();
        let secret = view.secret_at(&name_key)?;
        let record = secret.map(|secret| view.secret(&secret)).transpose()?.flatten();
        Ok(record.is_some_and(|record| record.settings.check_and_set_required))
    }
}
