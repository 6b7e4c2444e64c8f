//! Changing the records of our own that decide rights, or say who somebody is.

use super::{
    Caller, OperationError, Operations,
    call::{Applied, Call},
    tries::Tries,
};
use conclave_audit::Subject;
use conclave_catalog::registry::{
    DamagedRecord, Draft, Plan, Record, Records, Registry, RegistryError, told,
};
use conclave_cluster::{
    apply::FETCH,
    command::{Look, Outcome, Refusal, Step},
    model::Action,
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_types::{grants::Action as Right, name::NamespacePath};
use std::sync::Arc;
use tokio::time::Instant;

/// The most records that decide every call in one namespace: every node holds them in memory.
const RECORDS_MAX: usize = 65_536;

/// What becomes of a record, made of what is there.
pub type ChangeRecord<'a, R> =
    dyn Fn(Result<Option<Arc<R>>, DamagedRecord>) -> Result<Option<R>, OperationError> + Send + Sync + 'a;

impl Operations {
    /// What decides rights in the cluster, to judge by.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Records that somebody is to be shown records, namely `what`, and waits until this node has applied all that was
    /// committed before. Needs `operate`.
    pub async fn look_at_records(
        &self,
        caller: &Caller,
        what: &str,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let call = Call::begin(self, caller, Action::Info, Subject::Other(what), deadline).await?;
        call.require(Right::Operate, None).await?;
        call.record_look(Look::Other).await
    }

    /// The same, and answers the records that decide every call of a namespace.
    pub async fn see_records(
        &self,
        caller: &Caller,
        namespace: &NamespacePath,
        what: &str,
        deadline: Instant,
    ) -> Result<Arc<Records>, OperationError> {
        self.look_at_records(caller, what, deadline).await?;
        Ok(self.registry.records(namespace, deadline).await?)
    }

    /// Makes, replaces or takes away one record, as [`Self::change_records`] does. `change` is given the present one and
    /// returns what is to be there, or nothing.
    pub async fn change_record<R: Record>(
        &self,
        caller: &Caller,
        namespace: &NamespacePath,
        name: &str,
        change: &ChangeRecord<'_, R>,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let drafted = |draft: &mut Draft<'_>| {
            let present = match draft.get::<R>(namespace, name) {
                Err(RegistryError::Damaged(damaged)) => Err(damaged),
                present => Ok(present?),
            };
            match change(present)? {
                Some(record) => draft.put(namespace, name, &record)?,
                None => draft.delete::<R>(namespace, name)?,
            }
            Ok(())
        };
        let what = told::<R>(namespace, name);
        self.change_records(caller, &what, drafted, deadline).await
    }

    /// Changes records in one command, all or none. `change` looks at what is there and drafts what is to be; it is asked
    /// again where somebody else changed any of it meanwhile. `what` it is about is recorded where the caller may not do
    /// it: this needs `operate`. Whatever is judged from then on, on any node, is judged by the new ones.
    pub async fn change_records<T: Send>(
        &self,
        caller: &Caller,
        what: &str,
        change: impl Fn(&mut Draft<'_>) -> Result<T, OperationError> + Send + Sync,
        deadline: Instant,
    ) -> Result<T, OperationError> {
        let mut call = Call::begin(self, caller, Action::Put, Subject::Other(what), deadline).await?;
        call.require(Right::Operate, None).await?;
        self.wait_briefly_for_rules(FETCH, deadline).await?;
        let _turn = self.changes.take_for(what, deadline).await?;
        let mut tries = Tries::default();
        let mut namespace_turn = None;
        loop {
            let index = self.cluster.read_barrier(deadline).await?.index;
            let view = self.cluster.view();
            call.wait_applied(view.applied_index().unwrap_or(index)).await?;
            let (mut drafted, lacks_keys) = self.draft(&view, &call.keyring, &change);
            if lacks_keys {
                call.keyring = self.sealer.keyring_as_of(index, deadline).await?;
                (drafted, _) = self.draft(&view, &call.keyring, &change);
            }
            drop(view);
            let (
                result,
                Plan {
                    steps,
                    grows,
                    exclusive_in,
                },
            ) = drafted?;
            if steps.is_empty() {
                // No command finds out whether the caller still may.
                call.read_barrier().await?;
                return Ok(result);
            }
            // Of several such commands only one could succeed, so they are proposed one after the other.
            if namespace_turn.is_none()
                && let Some(namespace) = &exclusive_in
            {
                namespace_turn = self.namespace_changes.try_take_for(namespace.as_str());
                if namespace_turn.is_none() {
                    namespace_turn = Some(
                        self.namespace_changes
                            .take_for(namespace.as_str(), deadline)
                            .await?,
                    );
                    continue;
                }
            }
            for namespace in &grows {
                self.check_room(namespace, deadline).await?;
            }
            let is_in_vain = steps.len() == 1 && steps[0].action == Action::Delete;
            let steps = steps.into_iter().map(|planned| Step {
                preconditions: planned.preconditions,
                ..call.step_about(Subject::Other(&planned.what), planned.action, planned.operation)
            });
            let answer = call.propose_steps(steps.collect()).await?;
            let applied = Applied::from(&answer);
            match answer.outcome {
                // Whoever asks here next is judged by it.
                Outcome::Done(_) => {
                    let applied = call.wait_applied(applied.index).await;
                    return applied
                        .map(|()| result)
                        .map_err(|_| OperationError::OutcomeUnknown);
                }
                // There was none to be taken away: that somebody tried is recorded.
                Outcome::Refused {
                    refusal: Refusal::NotFound,
                    ..
                } if is_in_vain => return Ok(result),
                Outcome::Refused {
                    refusal:
                        Refusal::Changed
                        | Refusal::AlreadyExists
                        | Refusal::OtherSecret { .. }
                        | Refusal::NotFound,
                    ..
                } => {}
                Outcome::Refused { refusal, .. } => return Err(refusal.into()),
            }
            tries.again(deadline).await?;
        }
    }

    /// What is to be done to the records that are there now, and whether some were sealed with keys that are not known here.
    fn draft<T>(
        &self,
        view: &StateView,
        keyring: &Arc<Keyring>,
        change: &impl Fn(&mut Draft<'_>) -> Result<T, OperationError>,
    ) -> (Result<(T, Plan), OperationError>, bool) {
        let mut draft = self.registry.draft(view, keyring);
        let result = change(&mut draft);
        let lacks_keys = draft.lacks_keys();
        (result.and_then(|result| Ok((result, draft.plan()?))), lacks_keys)
    }

    async fn check_room(&self, namespace: &NamespacePath, deadline: Instant) -> Result<(), OperationError> {
        if self.registry.records(namespace, deadline).await?.len() < RECORDS_MAX {
            return Ok(());
        }
        Err(OperationError::Invalid(format!(
            "the namespace has {RECORDS_MAX} records that decide rights, as many as there may be"
        )))
    }
}
