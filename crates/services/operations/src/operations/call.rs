//! [`Call`], the context of one request: its caller, subject, keyring and deadline. Its methods are the
//! building blocks of every operation: authorize, build audited steps, propose.

use super::{
    Caller, OperationError, Operations,
    repeated_reads::WindowOpening,
    resolved_target::{ResolvedTarget, SecretById},
    version_gate::propose,
};
use crate::mounts::is_key_store;
use conclave_audit::{AggregationDecision, PlainRecord, Subject};
use conclave_cluster::{
    command::{
        AuditedDenial, Command, MetadataRead, Operation, Outcome, Precondition, SecretRef, Step,
        StepRejection, StepResult,
    },
    model::{Action, NameKey, Version},
    node::{CommandResponse, Freshness},
};
use conclave_seal::Keyring;
use conclave_types::{grants, name::FullName};
use futures::{FutureExt, future::BoxFuture};
use std::sync::{Arc, Mutex};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::operations::call";

/// The context of one request on an unsealed node.
///
/// It has the keyring and can propose any command. It is public for `conclave-leases`, and must not be re-exported to the APIs.
pub struct Call<'a> {
    pub(crate) operations: &'a Operations,
    pub(crate) caller: &'a Caller,
    pub action: Action,
    pub(crate) subject: Subject<'a>,
    /// Extra text for the encrypted part of its audit entries.
    pub detail: Option<String>,
    pub keyring: Arc<Keyring>,
    pub deadline: Instant,
    /// Whether a use of the caller's lease is spent after the steps, and only if they succeed. Steps that
    /// need the lease set this, because spending the last use ends it.
    pub spends_last: bool,
    /// The target secret, if the request named it by ID.
    pub(super) secret_by_id: Option<SecretById>,
    /// A precondition on the state from which the steps were built. If it fails, nothing is applied or
    /// audited, and the call fails with [`OperationError::Changing`] so that the operation can start over.
    pub(super) precondition: Option<Precondition>,
    /// The permissions checked so far. They are checked again if the caller is reauthorized.
    pub(super) required_permissions: Mutex<Vec<grants::Action>>,
}

/// How a metadata read was audited.
pub(crate) enum AuditedRead {
    /// It got its own audit entry, and this is the command's result.
    Recorded(StepResult, LogPosition),
    /// It was aggregated with an identical recent read. This node has passed a read barrier.
    Again(Freshness),
}

/// The log position and time at which a command was applied.
#[derive(Clone, Copy)]
pub(crate) struct LogPosition {
    /// The entry's index.
    pub index: u64,
    /// State time in milliseconds.
    pub time_ms: u64,
}

impl From<&CommandResponse> for LogPosition {
    fn from(response: &CommandResponse) -> Self {
        Self {
            index: response.index,
            time_ms: response.time_ms,
        }
    }
}

impl<'a> Call<'a> {
    /// Begins a call. Fails on a sealed node, but waits for the keyring on a node that has just started.
    pub async fn begin(
        operations: &'a Operations,
        caller: &'a Caller,
        action: Action,
        subject: Subject<'a>,
        deadline: Instant,
    ) -> Result<Self, OperationError> {
        if operations
            .sealer
            .keyring()
            .is_err_and(|reason| reason.is_awaited())
        {
            // Boxed to keep the future small: this path is rare.
            let keyring = operations.sealer.keyring_by(deadline).boxed().await;
            if keyring.is_err_and(|reason| reason.is_awaited()) {
                return Err(OperationError::NoMajority);
            }
        }
        Self::begin_now(operations, caller, action, subject, deadline)
    }

    /// As [`Self::begin`], but does not wait for the keyring.
    pub fn begin_now(
        operations: &'a Operations,
        caller: &'a Caller,
        action: Action,
        subject: Subject<'a>,
        deadline: Instant,
    ) -> Result<Self, OperationError> {
        let keyring = operations.sealer.keyring()?;
        Ok(Self {
            operations,
            caller,
            action,
            subject,
            detail: None,
            keyring,
            deadline,
            spends_last: false,
            secret_by_id: None,
            precondition: None,
            required_permissions: Mutex::default(),
        })
    }

    /// Begins a call about a resolved target secret.
    pub(super) async fn begin_for_target(
        operations: &'a Operations,
        caller: &'a Caller,
        action: Action,
        target: &'a ResolvedTarget<'_>,
        deadline: Instant,
    ) -> Result<Self, OperationError> {
        let call = Self::begin(
            operations,
            caller,
            action,
            Subject::Secret(&target.name),
            deadline,
        )
        .await?;
        Ok(Self {
            secret_by_id: target.secret_by_id,
            ..call
        })
    }

    /// How commands refer to the call's secret, whose name is `name`.
    pub(super) fn secret_ref(&self, name: &FullName) -> SecretRef {
        let by_name = || by_name_key(self.keyring.name_key(name));
        self.secret_by_id
            .as_ref()
            .map_or_else(by_name, SecretById::secret_ref)
    }

    /// Whether the secret was named by ID and is soft-deleted.
    pub(super) fn targets_deleted_secret(&self) -> bool {
        self.secret_by_id.as_ref().is_some_and(SecretById::is_deleted)
    }

    /// The name of the call's secret, if it is about one.
    fn name(&self) -> Option<&'a FullName> {
        match self.subject {
            Subject::Secret(name) => Some(name),
            Subject::Store(_) | Subject::Other(_) | Subject::Several => None,
        }
    }

    /// Checks a permission. A denial is audited.
    pub(crate) async fn require(
        &self,
        right: grants::Action,
        version: Option<Version>,
    ) -> Result<(), OperationError> {
        if !self.has_permission(right) {
            self.refresh_permissions().boxed().await?;
            if !self.has_permission(right) {
                return self.deny(version).await;
            }
        }
        self.remember_required(right);
        Ok(())
    }

    /// Whether the caller has a permission on the call's subject. `operate` applies to the whole cluster. No grant on secrets
    /// applies to the secrets that hold keys, so only the operations on keys can change those.
    pub(super) fn has_permission(&self, right: grants::Action) -> bool {
        let grants = self.caller.current_grants();
        match self.name() {
            Some(name) if right != grants::Action::Operate => {
                grants.allows(right, name) && !is_key_store(&name.store)
            }
            _ => grants.allows_cluster(right),
        }
    }

    /// Checks that the caller has at least one grant. Other callers do not even get an empty list.
    pub(crate) async fn require_any_grant(&self) -> Result<(), OperationError> {
        if self.caller.current_grants().is_empty() {
            self.refresh_permissions().boxed().await?;
            if self.caller.current_grants().is_empty() {
                return self.deny(None).await;
            }
        }
        Ok(())
    }

    /// Audits a denial, individually or aggregated, and fails with `Denied`. Boxed, because it is recursive: a denial
    /// is proposed too.
    pub(super) fn deny(&self, version: Option<Version>) -> BoxFuture<'_, Result<(), OperationError>> {
        self.audit_denial(version).boxed()
    }

    async fn audit_denial(&self, version: Option<Version>) -> Result<(), OperationError> {
        let decision = self
            .operations
            .aggregates
            .count_denial(self.caller, self.action, self.subject);
        if decision == AggregationDecision::Record {
            let name_key = self.name().map(|name| self.keyring.name_key(name));
            let denial = Operation::Refuse(AuditedDenial {
                place: name_key,
                version,
                attempts: 1,
            });
            let response = self.propose(denial).await?;
            // The audit log is full. The denial is aggregated and written when there is space again.
            if let Err(rejection) = single_step_result(response.outcome)? {
                tracing::warn!(target: LOG_TARGET, refusal = %rejection, "failed to audit a denial; will retry in an aggregated entry");
                self.operations
                    .aggregates
                    .aggregate_denial(self.caller, self.action, self.subject);
            }
        }
        Err(OperationError::Denied)
    }

    /// Proposes one audited operation. Fails if the caller is over its daily limit of audit entries.
    ///
    /// If the response to a read was lost and the secret has changed since, the read is proposed again, with
    /// an audit entry of its own (rule 5). The deadline ends the repetitions.
    pub async fn propose(&self, operation: Operation) -> Result<CommandResponse, OperationError> {
        self.propose_opening(operation, None).await
    }

    /// Like [`Self::propose`], for a read whose entry may open a window.
    pub(super) async fn propose_opening(
        &self,
        operation: Operation,
        opening: Option<WindowOpening>,
    ) -> Result<CommandResponse, OperationError> {
        loop {
            let step = match opening {
                Some(opening) => self.opening_step(operation.clone(), opening),
                None => self.step(operation.clone()),
            };
            let response = self.propose_steps(vec![step]).await?;
            let is_superseded = matches!(
                response.outcome,
                Outcome::Refused {
                    refusal: StepRejection::ReadSuperseded,
                    ..
                }
            );
            if !is_superseded {
                return Ok(response);
            }
        }
    }

    /// Like [`Self::propose`], for several steps that apply atomically.
    pub async fn propose_steps(&self, mut steps: Vec<Step>) -> Result<CommandResponse, OperationError> {
        let is_denial = |step: &Step| matches!(step.operation, Operation::Refuse(_));
        let has_only_denials = steps.iter().all(is_denial);
        // Denials have their own limit. `operate` is exempt, so that an operator can always intervene.
        let is_audited = steps.iter().any(|step| step.audit.is_some());
        let is_counted = self.action != Action::Operate && !has_only_denials && is_audited;
        if is_counted {
            self.operations.charge_audit_entry(self.caller, self.action)?;
        }
        let lock_checks = self.add_lock_checks(&mut steps);
        let target_unchanged = self.secret_by_id.as_ref().map(SecretById::unchanged_precondition);
        let conditions: Vec<Precondition> = target_unchanged.into_iter().chain(self.precondition).collect();
        let added_count = if has_only_denials { 0 } else { conditions.len() };
        if added_count > 0
            && let Some(first) = steps.first_mut()
        {
            first.preconditions.splice(0..0, conditions);
        }
        // Boxed to keep the future of a poll small, which rarely gets here.
        let response = if has_only_denials || self.caller.basis.is_empty() {
            self.propose_unchecked(steps).boxed().await
        } else {
            self.propose_authorized(steps).boxed().await
        };
        // Nothing was proposed, so nothing was audited.
        let was_not_audited =
            matches!(&response, Err(error) if !matches!(error, OperationError::OutcomeUnknown));
        if is_counted && was_not_audited {
            self.operations.refund_audit_entry(self.caller);
        }
        let mut response = response?;
        if let Outcome::Refused { step, refusal } = &mut response.outcome
            && added_count > 0
        {
            match refusal {
                StepRejection::Changed => return Err(OperationError::Changing),
                // Renumber: the operation knows only its own preconditions, which follow the added ones.
                StepRejection::Precondition { number } if *step == 0 => {
                    *number = number.saturating_sub(u16::try_from(added_count).unwrap_or(u16::MAX));
                }
                _ => {}
            }
        }
        self.check_lock_rejection(&lock_checks, &response.outcome)?;
        Ok(response)
    }

    pub(crate) async fn propose_unchecked(
        &self,
        steps: Vec<Step>,
    ) -> Result<CommandResponse, OperationError> {
        let command = Command {
            guards: Vec::new(),
            steps,
        };
        propose(&self.operations.cluster, command, self.deadline).await
    }

    /// Builds a step with an audit entry for this call.
    pub fn step(&self, operation: Operation) -> Step {
        self.step_as(self.action, operation)
    }

    /// Like [`Self::step`], audited as another action.
    pub fn step_as(&self, action: Action, operation: Operation) -> Step {
        self.step_with_detail(action, self.detail.clone(), operation)
    }

    /// Like [`Self::step_as`], with its own detail text.
    pub(crate) fn step_with_detail(
        &self,
        action: Action,
        detail: Option<String>,
        operation: Operation,
    ) -> Step {
        let mut record = PlainRecord::new(self.caller, &self.operations.node_name, self.subject);
        if let Some(detail) = detail {
            record.detail = Some(detail.into());
        }
        record.step_for(
            &self.operations.cluster,
            &self.keyring,
            self.caller,
            action,
            operation,
        )
    }

    /// Like [`Self::step_as`], with another subject than the call's.
    pub fn step_about(&self, subject: Subject<'_>, action: Action, operation: Operation) -> Step {
        let record = PlainRecord::new(self.caller, &self.operations.node_name, subject);
        record.step_for(
            &self.operations.cluster,
            &self.keyring,
            self.caller,
            action,
            operation,
        )
    }

    /// As [`Self::propose`], but a rejected command is an error. Also returns the log index.
    pub async fn execute(&self, operation: Operation) -> Result<(StepResult, u64), OperationError> {
        let response = self.propose(operation).await?;
        let index = response.index;
        Ok((single_step_result(response.outcome)??, index))
    }

    /// Audits a metadata read of a name key, individually or aggregated with identical reads. The result says
    /// from which state to respond.
    pub(crate) async fn audit_metadata_read(
        &self,
        name_key: NameKey,
        read: MetadataRead,
    ) -> Result<AuditedRead, OperationError> {
        let aggregates = &self.operations.aggregates;
        let subject = (self.subject, name_key);
        let decision = aggregates
            .identical_reads()
            .count(self.caller, self.action, subject, Instant::now());
        if decision == AggregationDecision::Counted {
            return Ok(AuditedRead::Again(self.read_barrier().await?));
        }
        let response = self.propose(Operation::Look(read)).await?;
        let applied = LogPosition::from(&response);
        let step_result = single_step_result(response.outcome)?;
        if matches!(step_result, Ok(_) | Err(StepRejection::NotFound)) {
            aggregates
                .identical_reads()
                .note_recorded(self.caller, name_key, Instant::now());
        }
        Ok(AuditedRead::Recorded(step_result?, applied))
    }

    /// Audits a request that fails because of the secret's state, since the error reveals that state. Returns
    /// `reason`, or the error that prevented auditing.
    pub(crate) async fn audit_failure(&self, name_key: NameKey, reason: OperationError) -> OperationError {
        let expected = self
            .secret_by_id
            .as_ref()
            .map_or(by_name_key(name_key), SecretById::secret_ref);
        let read_step = self.step_as(Action::Info, Operation::Look(MetadataRead::Secret(expected)));
        let step_result = async { single_step_result(self.propose_steps(vec![read_step]).await?.outcome) };
        match step_result.await {
            // A lookup of a missing secret is audited too.
            Ok(Ok(_) | Err(StepRejection::NotFound)) => self.explain_lock(reason),
            Ok(Err(rejection)) => rejection.into(),
            Err(error) => error,
        }
    }

    /// Audits a read of something other than a secret, and waits until this node has applied the entry.
    pub async fn audit_read(&self, read: MetadataRead) -> Result<(), OperationError> {
        let (_, index) = self.execute(Operation::Look(read)).await?;
        self.wait_applied(index).await
    }

    /// Waits until this node has applied the log index.
    pub(crate) async fn wait_applied(&self, index: u64) -> Result<(), OperationError> {
        if self.operations.cluster.wait_applied(index, self.deadline).await {
            Ok(())
        } else {
            Err(OperationError::NoMajority)
        }
    }
}

/// The result of a command with one step.
pub fn single_step_result(outcome: Outcome) -> Result<Result<StepResult, StepRejection>, OperationError> {
    match outcome {
        Outcome::Done(mut results) if results.len() == 1 => Ok(Ok(results.remove(0))),
        Outcome::Done(_) => Err(unexpected_response()),
        Outcome::Refused { refusal, .. } => Ok(Err(refusal)),
    }
}

/// The error for a result that does not fit the proposed operation.
pub(crate) fn unexpected_response() -> OperationError {
    OperationError::Damaged("the state machine returned an unexpected result".to_owned())
}

/// Refers to whichever secret has this name key.
pub(super) fn by_name_key(name_key: NameKey) -> SecretRef {
    SecretRef::At(name_key)
}
