//! Reads and changes registry records: policies, roles, mounts, identities and other data that authorization
//! depends on.

use super::{
    Caller, OperationError, Operations,
    call::{Call, LogPosition},
    cas_retry::ConflictBackoff,
};
use conclave_audit::Subject;
use conclave_catalog::registry::{
    CorruptRecordError, Draft, Plan, Record, Records, Registry, RegistryError, audit_description,
};
use conclave_cluster::{
    apply::FETCH,
    command::{MetadataRead, Outcome, StepRejection},
    model::Action,
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_types::{grants::Action as Right, name::NamespacePath};
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;

/// The maximum number of cached records in one namespace. Every node holds them in memory.
const RECORDS_MAX: usize = 65_536;

/// Computes a record's new value from its current one. `None` deletes it.
pub type ChangeRecordFn<'a, R> = dyn Fn(Result<Option<Arc<R>>, CorruptRecordError>) -> Result<Option<R>, OperationError>
    + Send
    + Sync
    + 'a;

/// Drafts a change of records.
type DraftFn<'a> = dyn FnMut(&mut Draft<'_>) -> Result<(), OperationError> + Send + 'a;

impl Operations {
    /// The registry, for authorization decisions.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Audits a read of the records described by `subject`, and waits until this node has applied the entry.
    /// Requires `operate`.
    pub async fn look_at_records(
        &self,
        caller: &Caller,
        subject: &str,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let call = Call::begin(self, caller, Action::Info, Subject::Other(subject), deadline).await?;
        call.require(Right::Operate, None).await?;
        call.audit_read(MetadataRead::Other).await
    }

    /// Like [`Self::look_at_records`], and returns the cached records of a namespace.
    pub async fn see_records(
        &self,
        caller: &Caller,
        namespace: &NamespacePath,
        subject: &str,
        deadline: Instant,
    ) -> Result<Arc<Records>, OperationError> {
        self.look_at_records(caller, subject, deadline).await?;
        Ok(self.registry.records(namespace, deadline).await?)
    }

    /// Creates, replaces or deletes one record, as [`Self::change_records`] does.
    pub async fn change_record<R: Record>(
        &self,
        caller: &Caller,
        namespace: &NamespacePath,
        name: &str,
        change: &ChangeRecordFn<'_, R>,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let edit = |draft: &mut Draft<'_>| {
            let stored_record = match draft.get::<R>(namespace, name) {
                Err(RegistryError::Damaged(corruption)) => Err(corruption),
                stored_record => Ok(stored_record?),
            };
            match change(stored_record)? {
                Some(record) => draft.put(namespace, name, &record)?,
                None => draft.delete::<R>(namespace, name)?,
            }
            Ok(())
        };
        let subject = audit_description::<R>(namespace, name);
        self.change_records(caller, &subject, edit, deadline).await
    }

    /// Changes records atomically. `change` reads the current records and drafts the new ones, and is called
    /// again after a conflict. Requires `operate`; `subject` is the audit subject of a denial. The change
    /// applies to every later request on every node.
    pub async fn change_records<T: Send>(
        &self,
        caller: &Caller,
        subject: &str,
        change: impl Fn(&mut Draft<'_>) -> Result<T, OperationError> + Send + Sync,
        deadline: Instant,
    ) -> Result<T, OperationError> {
        let mut last_result = None;
        let mut edit = |draft: &mut Draft<'_>| {
            last_result = Some(change(draft)?);
            Ok(())
        };
        self.commit_draft(caller, subject, &mut edit, deadline).await?;
        Ok(last_result.expect("the committed draft has a result"))
    }

    /// Drafts and proposes a change until a draft is committed or is empty. That is always the last draft.
    fn commit_draft<'a>(
        &'a self,
        caller: &'a Caller,
        subject: &'a str,
        change: &'a mut DraftFn<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            let mut call = Call::begin(self, caller, Action::Put, Subject::Other(subject), deadline).await?;
            call.require(Right::Operate, None).await?;
            self.wait_briefly_for_version(FETCH, deadline).await?;
            let _guard = self.changes.lock_subject(subject, deadline).await?;
            let mut backoff = ConflictBackoff::default();
            let mut namespace_guard = None;
            loop {
                let index = self.cluster.read_barrier(deadline).await?.index;
                let view = self.cluster.view();
                call.wait_applied(view.applied_index().unwrap_or(index)).await?;
                let (mut plan, lacks_keys) = self.draft(&view, &call.keyring, change);
                if lacks_keys {
                    call.keyring = self.sealer.keyring_as_of(index, deadline).await?;
                    (plan, _) = self.draft(&view, &call.keyring, change);
                }
                drop(view);
                let plan = plan?;
                if plan.steps.is_empty() {
                    // No command follows that would check the caller's authorization.
                    call.read_barrier().await?;
                    return Ok(());
                }
                // Of several such commands only one could succeed, so they are proposed one after the other.
                if namespace_guard.is_none()
                    && let Some(namespace) = &plan.exclusive_in
                {
                    namespace_guard = self.namespace_changes.try_lock_subject(namespace.as_str());
                    if namespace_guard.is_none() {
                        namespace_guard = Some(
                            self.namespace_changes
                                .lock_subject(namespace.as_str(), deadline)
                                .await?,
                        );
                        continue;
                    }
                }
                for namespace in &plan.grows {
                    self.check_record_limit(namespace, deadline).await?;
                }
                let is_in_vain = plan.steps.len() == 1 && plan.steps[0].action == Action::Delete;
                let steps = self.steps_of_plan(caller, &call.keyring, plan)?;
                let response = call.propose_steps(steps).await?;
                let applied = LogPosition::from(&response);
                match response.outcome {
                    // Wait, so that this node's next request sees the change.
                    Outcome::Done(_) => {
                        let wait_result = call.wait_applied(applied.index).await;
                        return wait_result.map_err(|_| OperationError::OutcomeUnknown);
                    }
                    // The record to delete did not exist. The attempt has been audited.
                    Outcome::Refused {
                        refusal: StepRejection::NotFound,
                        ..
                    } if is_in_vain => return Ok(()),
                    Outcome::Refused {
                        refusal:
                            StepRejection::Changed
                            | StepRejection::AlreadyExists
                            | StepRejection::OtherSecret { .. }
                            | StepRejection::NotFound,
                        ..
                    } => {}
                    Outcome::Refused { refusal, .. } => return Err(refusal.into()),
                }
                backoff.wait(deadline).await?;
            }
        })
    }

    /// Runs `change` against a state. Also returns whether it met records whose data key this node has not
    /// loaded.
    fn draft(
        &self,
        view: &StateView,
        keyring: &Arc<Keyring>,
        change: &mut DraftFn<'_>,
    ) -> (Result<Plan, OperationError>, bool) {
        let mut draft = self.registry.draft(view, keyring);
        let result = change(&mut draft);
        let lacks_keys = draft.lacks_keys();
        (result.and_then(|()| Ok(draft.plan()?)), lacks_keys)
    }

    async fn check_record_limit(
        &self,
        namespace: &NamespacePath,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        if self.registry.records(namespace, deadline).await?.len() < RECORDS_MAX {
            return Ok(());
        }
        Err(OperationError::Invalid(format!(
            "the namespace has reached its limit of {RECORDS_MAX} policies, mounts and other authorization \
             records; delete some first"
        )))
    }
}
