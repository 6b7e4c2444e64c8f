//! One call: who asks, about what, with which keys and until when. Its methods are the steps that
//! every operation is made of.

use super::{
    Caller, OperationError, Operations,
    aim::{Aim, Found},
    known_rules::propose,
};
use conclave_audit::{PlainRecord, Subject, Verdict};
use conclave_cluster::{
    command::{Command, Done, Expected, Look, Operation, Outcome, Precondition, Refusal, Refusing, Step},
    model::{Action, Place, Version},
    node::{Answer, Freshness},
};
use conclave_seal::Keyring;
use conclave_types::{grants, name::FullName};
use std::sync::{Arc, Mutex};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::operations::call";

/// A call, with keys to serve it.
pub struct Call<'a> {
    pub operations: &'a Operations,
    pub caller: &'a Caller,
    pub action: Action,
    pub subject: Subject<'a>,
    /// What its records say beside that, where it is not in clear.
    pub detail: Option<String>,
    pub keyring: Arc<Keyring>,
    pub deadline: Instant,
    /// Whether it spends a use of what its caller presented only after its steps, if they are done: where these need that it
    /// lives, which the last use ends.
    pub spends_last: bool,
    /// The secret that it is about, where that was asked for by id.
    pub(super) found: Option<Found>,
    /// What all its steps were made of. If that is no longer so, nothing is done or recorded, and it fails with
    /// [`OperationError::Changing`]: whoever began the call begins it again.
    pub(super) made_of: Option<Precondition>,
    /// What the caller needed for it, where its rights may change meanwhile.
    pub(super) required: Mutex<Vec<grants::Action>>,
}

/// How a look was recorded, before anything is answered.
pub enum Looked {
    /// By itself, with this answer.
    Recorded(Done, Applied),
    /// With an equal one shortly before. This node has applied everything up to now.
    Again(Freshness),
}

/// Where and when a command was applied.
#[derive(Clone, Copy)]
pub struct Applied {
    /// The entry's index.
    pub index: u64,
    /// State time in milliseconds.
    pub time_ms: u64,
}

impl From<&Answer> for Applied {
    fn from(answer: &Answer) -> Self {
        Self {
            index: answer.index,
            time_ms: answer.time_ms,
        }
    }
}

impl<'a> Call<'a> {
    /// Begins a call, on an unsealed node. One that has just started may have to wait for its keys, as it does for a
    /// leader.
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
            // On the heap: almost no call comes here.
            let awaited = Box::pin(operations.sealer.keyring_by(deadline)).await;
            if awaited.is_err_and(|reason| reason.is_awaited()) {
                return Err(OperationError::NoMajority);
            }
        }
        Self::begin_now(operations, caller, action, subject, deadline)
    }

    /// As [`Self::begin`], and fails where there are no keys yet.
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
            found: None,
            made_of: None,
            required: Mutex::default(),
        })
    }

    /// Begins a call about a secret that was asked for by name or by id.
    pub(super) async fn about(
        operations: &'a Operations,
        caller: &'a Caller,
        action: Action,
        aim: &'a Aim<'_>,
        deadline: Instant,
    ) -> Result<Self, OperationError> {
        let call = Self::begin(operations, caller, action, Subject::Secret(&aim.name), deadline).await?;
        Ok(Self {
            found: aim.found,
            ..call
        })
    }

    /// What lies where the call's secret does. `name` is its.
    pub(super) fn expected(&self, name: &FullName) -> Expected {
        let by_name = || at(self.keyring.place(name));
        self.found.as_ref().map_or_else(by_name, Found::expected)
    }

    /// Whether the secret was asked for by id, and is deleted recoverably.
    pub(super) fn is_about_a_deleted_one(&self) -> bool {
        self.found.as_ref().is_some_and(Found::is_deleted)
    }

    /// The secret that it is about.
    fn name(&self) -> Option<&'a FullName> {
        match self.subject {
            Subject::Secret(name) => Some(name),
            Subject::Store(_) | Subject::Other(_) | Subject::Several => None,
        }
    }

    /// Goes on only if the caller has the right; else records the refusal.
    pub async fn require(
        &self,
        right: grants::Action,
        version: Option<Version>,
    ) -> Result<(), OperationError> {
        if !self.has(right) {
            self.look_at_rights_again().await?;
            if !self.has(right) {
                return self.refuse(version).await;
            }
        }
        self.note_required(right);
        Ok(())
    }

    /// Whether the caller has a right to what the call is about.
    pub(super) fn has(&self, right: grants::Action) -> bool {
        let rights = self.caller.rights();
        match self.name() {
            Some(name) => rights.allows(right, name),
            None => rights.allows_cluster(right),
        }
    }

    /// Goes on only if the caller has any right at all: to others not even an empty list is shown.
    pub async fn require_any(&self) -> Result<(), OperationError> {
        if self.caller.rights().is_empty() {
            self.look_at_rights_again().await?;
            if self.caller.rights().is_empty() {
                return self.refuse(None).await;
            }
        }
        Ok(())
    }

    /// Records the refusal, alone or with others.
    pub(super) async fn refuse(&self, version: Option<Version>) -> Result<(), OperationError> {
        let verdict = self
            .operations
            .shared
            .count_refusal(self.caller, self.action, self.subject);
        if verdict == Verdict::Record {
            let place = self.name().map(|name| self.keyring.place(name));
            let refusing = Operation::Refuse(Refusing {
                place,
                version,
                attempts: 1,
            });
            let answer = self.propose(refusing).await?;
            // The audit is full: it is recorded with others once there is room again.
            if let Err(refusal) = outcome(answer.outcome)? {
                tracing::warn!(target: LOG_TARGET, %refusal, "a refusal could not be recorded yet");
                self.operations
                    .shared
                    .share_refusal(self.caller, self.action, self.subject);
            }
        }
        Err(OperationError::Denied)
    }

    /// Proposes one operation with the record of who asks, unless the caller has had its records of the day.
    pub async fn propose(&self, operation: Operation) -> Result<Answer, OperationError> {
        self.propose_steps(vec![self.step(operation)]).await
    }

    /// The same for steps that are done all or none.
    pub async fn propose_steps(&self, mut steps: Vec<Step>) -> Result<Answer, OperationError> {
        let is_refusal = |step: &Step| matches!(step.operation, Operation::Refuse(_));
        let refuses = steps.iter().all(is_refusal);
        // Refusals have a limit of their own, and who operates the cluster has to be able to end this one.
        let is_audited = steps.iter().any(|step| step.audit.is_some());
        let is_counted = self.action != Action::Operate && !refuses && is_audited;
        if is_counted {
            self.operations.take_record(self.caller, self.action)?;
        }
        let still_there = self.found.as_ref().map(Found::is_still_there);
        let conditions: Vec<Precondition> = still_there.into_iter().chain(self.made_of).collect();
        let added = if refuses { 0 } else { conditions.len() };
        if added > 0
            && let Some(first) = steps.first_mut()
        {
            first.preconditions.splice(0..0, conditions);
        }
        // On the heap: a poll, which seldom comes here, is the smaller for it.
        let answer = if refuses || self.caller.basis.is_empty() {
            Box::pin(self.propose_as_it_is(steps)).await
        } else {
            Box::pin(self.propose_as_judged(steps)).await
        };
        // Nothing was proposed, so nothing was recorded.
        let left_none = matches!(&answer, Err(error) if !matches!(error, OperationError::OutcomeUnknown));
        if is_counted && left_none {
            self.operations.give_record_back(self.caller);
        }
        let mut answer = answer?;
        if let Outcome::Refused { step, refusal } = &mut answer.outcome
            && added > 0
        {
            match refusal {
                Refusal::Changed => return Err(OperationError::Changing),
                // The operation knows only conditions of its own, which come behind.
                Refusal::Precondition { number } if *step == 0 => {
                    *number = number.saturating_sub(u16::try_from(added).unwrap_or(u16::MAX));
                }
                _ => {}
            }
        }
        Ok(answer)
    }

    pub(super) async fn propose_as_it_is(&self, steps: Vec<Step>) -> Result<Answer, OperationError> {
        let command = Command {
            guards: Vec::new(),
            steps,
        };
        propose(&self.operations.cluster, command, self.deadline).await
    }

    /// An operation with the record of who asks.
    pub fn step(&self, operation: Operation) -> Step {
        self.step_as(self.action, operation)
    }

    /// The same for one that its records call by another word.
    pub fn step_as(&self, action: Action, operation: Operation) -> Step {
        self.step_saying(action, self.detail.clone(), operation)
    }

    /// The same with a detail of its own.
    pub(super) fn step_saying(&self, action: Action, detail: Option<String>, operation: Operation) -> Step {
        let mut record = PlainRecord::new(self.caller, &self.operations.node_name, self.subject);
        if let Some(detail) = detail {
            record.detail = Some(detail.into());
        }
        let node = self.operations.raft_id();
        record.step(&self.keyring, self.caller, action, operation, node)
    }

    /// The same for one that is about something else than the call itself.
    pub fn step_about(&self, subject: Subject<'_>, action: Action, operation: Operation) -> Step {
        let record = PlainRecord::new(self.caller, &self.operations.node_name, subject);
        record.step(
            &self.keyring,
            self.caller,
            action,
            operation,
            self.operations.raft_id(),
        )
    }

    /// As [`Self::propose`], and takes a refusal for an error.
    pub async fn carry_out(&self, operation: Operation) -> Result<(Done, u64), OperationError> {
        let answer = self.propose(operation).await?;
        let index = answer.index;
        Ok((outcome(answer.outcome)??, index))
    }

    /// Records a look at what lies at this place, alone or with equal ones. Answers the index from which on this look
    /// is to be answered, and the time that it is then.
    pub async fn look_at(&self, place: Place, look: Look) -> Result<Looked, OperationError> {
        let shared = &self.operations.shared;
        let subject = (self.subject, place);
        let verdict = shared
            .equal_looks()
            .count(self.caller, self.action, subject, Instant::now());
        if verdict == Verdict::Counted {
            return Ok(Looked::Again(self.read_barrier().await?));
        }
        let answer = self.propose(Operation::Look(look)).await?;
        let applied = Applied::from(&answer);
        let looked = outcome(answer.outcome)?;
        if matches!(looked, Ok(_) | Err(Refusal::NotFound)) {
            shared
                .equal_looks()
                .note_recorded(self.caller, place, Instant::now());
        }
        Ok(Looked::Recorded(looked?, applied))
    }

    /// Records that somebody asked for what the edge cannot do as things stand at this place: that too tells what lies
    /// there. Returns why, or why it could not be recorded.
    pub async fn record_failure(&self, place: Place, reason: OperationError) -> OperationError {
        let expected = self.found.as_ref().map_or(at(place), Found::expected);
        let look = self.step_as(Action::Info, Operation::Look(Look::Secret(expected)));
        let looked = async { outcome(self.propose_steps(vec![look]).await?.outcome) };
        match looked.await {
            // That nothing lies there is recorded as well.
            Ok(Ok(_) | Err(Refusal::NotFound)) => reason,
            Ok(Err(refusal)) => refusal.into(),
            Err(error) => error,
        }
    }

    /// Records a look at something that is no secret, and waits until it is applied here.
    pub async fn record_look(&self, look: Look) -> Result<(), OperationError> {
        let (_, index) = self.carry_out(Operation::Look(look)).await?;
        self.wait_applied(index).await
    }

    /// Waits until this node has applied what was answered.
    pub async fn wait_applied(&self, index: u64) -> Result<(), OperationError> {
        if self.operations.cluster.wait_applied(index, self.deadline).await {
            Ok(())
        } else {
            Err(OperationError::NoMajority)
        }
    }
}

/// The answer of a command with one step.
pub fn outcome(outcome: Outcome) -> Result<Result<Done, Refusal>, OperationError> {
    match outcome {
        Outcome::Done(mut answers) if answers.len() == 1 => Ok(Ok(answers.remove(0))),
        Outcome::Done(_) => Err(unexpected_answer()),
        Outcome::Refused { refusal, .. } => Ok(Err(refusal)),
    }
}

/// The machine answered with something that the operation cannot have.
pub fn unexpected_answer() -> OperationError {
    OperationError::Damaged("the cluster gave an answer of another kind".to_owned())
}

/// Whatever lies at a place.
pub fn at(place: Place) -> Expected {
    Expected::At(place)
}
