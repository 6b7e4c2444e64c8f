//! Reading the audit log, and the record of operating the cluster.

use super::{
    Caller, OperationError, Operations,
    call::{Call, outcome},
    known_rules::propose,
};
use conclave_audit::{AuditPage, AuditQuery, KeptSubject, PlainRecord, Subject};
use conclave_cluster::{
    apply::AUDIT_LIMIT_BYTES_MIN,
    command::{AtAuditLimit, AuditRetention, Command, Look, Operation, Step},
    model::{Action, AuditKey},
    state::StateView,
};
use conclave_process::telemetry::in_current_span;
use conclave_seal::Keyring;
use conclave_types::grants::Action as Right;
use std::{io, time::Duration};
use tokio::time::{Instant, timeout_at};
use tracing::Instrument;

const LOG_TARGET: &str = "conclave::operations::operate";

/// Whether an operation on the cluster may go on when its record cannot be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recording {
    /// It waits until the record is written, and fails without: also on a sealed node, which cannot
    /// write any.
    Required,
    /// The record is written in the background once that is possible, alone or shared with others: for
    /// what changes nothing and is wanted most when nothing can be recorded, the full status of a node
    /// and of its seal, and for trying the seal again.
    WhenPossible,
}

/// How long a record of the node's own is tried before it shares one.
const OWN_PATIENCE: Duration = Duration::from_secs(10);

impl Operations {
    /// Reads the audit log. Needs `audit`; the reading is recorded, and may find itself.
    pub async fn audit_list(
        &self,
        caller: &Caller,
        query: &AuditQuery,
        deadline: Instant,
    ) -> Result<AuditPage, OperationError> {
        if !(1..=AuditQuery::LIMIT).contains(&query.limit) {
            return Err(OperationError::Invalid(format!(
                "limit: 1 to {} records",
                AuditQuery::LIMIT
            )));
        }
        let call = Call::begin(
            self,
            caller,
            Action::AuditRead,
            Subject::Other("audit list"),
            deadline,
        )
        .await?;
        call.require(Right::Audit, None).await?;
        call.record_look(Look::Other).await?;
        let (query, commitments) = (query.clone(), self.commitments.clone());
        let read = move |view: &StateView, keyring: &Keyring| query.run(view, keyring, &commitments);
        self.read_audit(caller, deadline, read).await
    }

    /// Reads records in the background, a few readings at a time.
    pub(super) async fn read_audit<T: Send + 'static>(
        &self,
        caller: &Caller,
        deadline: Instant,
        read: impl FnOnce(&StateView, &Keyring) -> io::Result<T> + Send + 'static,
    ) -> Result<T, OperationError> {
        let cluster = self.cluster.clone();
        // What was recorded up to now may be under a term that became known meanwhile.
        let keyring = self.sealer.keyring()?;
        let turn = self.audit_readings.take(&caller.principal, deadline).await?;
        let reading = tokio::task::spawn_blocking(in_current_span(move || {
            let _turn = turn;
            read(&cluster.view(), &keyring)
        }));
        match timeout_at(deadline, reading).await {
            Err(_) => Err(OperationError::Overloaded),
            Ok(Err(_)) => Err(OperationError::Damaged("the reading was interrupted".to_owned())),
            Ok(Ok(read)) => Ok(read?),
        }
    }

    /// Sets how much audit is kept, what happens at that limit, and for how many days (0: for as long as there
    /// is room); what is left out stays as it is. Needs `operate`. Answers what holds from now on.
    pub async fn set_audit_limit(
        &self,
        caller: &Caller,
        limit_bytes: Option<u64>,
        at_limit: Option<AtAuditLimit>,
        keep_days: Option<u32>,
        deadline: Instant,
    ) -> Result<(AuditRetention, u32), OperationError> {
        // What another node was asked for just before counts as well.
        self.cluster.read_barrier(deadline).await?;
        let (present, present_days) = {
            let view = self.cluster.view();
            let keeping = view.audit_keeping()?.unwrap_or_default();
            (view.meta().retention, conclave_config::keep_days(keeping.keep_ms))
        };
        let wanted = AuditRetention {
            limit_bytes: limit_bytes.unwrap_or(present.limit_bytes),
            at_limit: at_limit.unwrap_or(present.at_limit),
        };
        if wanted.limit_bytes < AUDIT_LIMIT_BYTES_MIN {
            return Err(OperationError::Invalid(format!(
                "limit_bytes: at least {AUDIT_LIMIT_BYTES_MIN}"
            )));
        }
        let mut changes = Vec::new();
        if wanted != present || keep_days.is_none() {
            let at_limit = conclave_audit_retention::AtAuditLimit::from(wanted.at_limit);
            let what = format!("audit limit {} {at_limit}", wanted.limit_bytes);
            changes.push((what, Operation::SetAuditRetention(wanted)));
        }
        if let Some(days) = keep_days {
            let keep_ms = conclave_config::keep_ms(days);
            changes.push((format!("audit days {days}"), Operation::SetAuditAge { keep_ms }));
        }
        for (what, operation) in changes {
            let call = Call::begin(self, caller, Action::Operate, Subject::Other(&what), deadline).await?;
            call.require(Right::Operate, None).await?;
            self.wait_until_known(&operation, deadline).await?;
            call.carry_out(operation).await?;
        }
        Ok((wanted, keep_days.unwrap_or(present_days)))
    }

    /// Checks the right `operate` and records its use, before the dialect operates the cluster or
    /// the seal. `what` says which operation, for the sealed record; it names no secret.
    pub async fn record_operate(
        &self,
        caller: &Caller,
        what: &str,
        recording: Recording,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let (action, subject) = (Action::Operate, Subject::Other(what));
        let begun = match recording {
            Recording::Required => Call::begin(self, caller, action, subject, deadline).await,
            Recording::WhenPossible => Call::begin_now(self, caller, action, subject, deadline),
        };
        let call = match begun {
            Err(sealed @ OperationError::Sealed { .. }) => {
                return self.operate_sealed(caller, what, recording, sealed);
            }
            begun => begun?,
        };
        call.require(Right::Operate, None).await?;
        match recording {
            Recording::WhenPossible if caller.basis.is_empty() => self.record_in_background(&call),
            Recording::Required | Recording::WhenPossible => {
                call.carry_out(Operation::Look(Look::Other)).await.map(drop)
            }
        }
    }

    /// As [`Self::record_operate`] with [`Recording::Required`], for what the leader does only for the
    /// record of it: a change of the membership or of who leads. Answers where that lies.
    pub async fn record_change(
        &self,
        caller: &Caller,
        what: &str,
        deadline: Instant,
    ) -> Result<AuditKey, OperationError> {
        let call = match Call::begin(self, caller, Action::Operate, Subject::Other(what), deadline).await {
            Err(sealed @ OperationError::Sealed { .. }) => {
                return Err(self.refuse_sealed(caller, what, sealed));
            }
            begun => begun?,
        };
        call.require(Right::Operate, None).await?;
        // Before the record a use of the caller's token would lie where the leader looks for it.
        let call = Call {
            spends_last: true,
            ..call
        };
        loop {
            let answer = call.propose(Operation::Look(Look::Other)).await?;
            outcome(answer.outcome.clone())??;
            call.wait_applied(answer.index).await?;
            // None lies there if the outcome is that of an earlier try: once more, then.
            if let Some(record) = self.cluster.record_of(&answer)? {
                return Ok(record);
            }
        }
    }

    /// Counts something that a caller was refused, to be recorded with others as soon as this node has keys.
    pub fn note_refused(&self, caller: &Caller, what: &str) {
        self.shared
            .share_refusal(caller, Action::Operate, Subject::Other(what));
    }

    /// A step in the caller's name, recorded by keys that the same command stores.
    pub fn step_under(
        &self,
        keyring: &Keyring,
        (caller, action): (&Caller, Action),
        subject: Subject<'_>,
        operation: Operation,
    ) -> Step {
        let record = PlainRecord::new(caller, &self.node_name, subject);
        record.step(keyring, caller, action, operation, self.raft_id())
    }

    /// Records what this node does without being asked, once that is possible; the caller is the node itself.
    pub fn record_own(&self, caller: &Caller, what: &str) {
        let (action, subject) = (Action::Operate, Subject::Other(what));
        let recorded = match Call::begin_now(self, caller, action, subject, Instant::now() + OWN_PATIENCE) {
            Ok(call) => self.record_in_background(&call),
            // It is sealed.
            Err(_) => self.shared.share_look(caller, action, subject),
        };
        if let Err(error) = recorded {
            tracing::error!(target: LOG_TARGET, %error, what, "what this node did could not be recorded");
        }
    }

    /// A sealed node can make no record: whoever has the right is told so, anybody else is refused.
    fn refuse_sealed(&self, caller: &Caller, what: &str, sealed: OperationError) -> OperationError {
        if caller.grants.allows_cluster(Right::Operate) {
            return sealed;
        }
        self.shared
            .share_refusal(caller, Action::Operate, Subject::Other(what));
        OperationError::Denied
    }

    /// What need not be recorded at once goes on and is counted, to be recorded when the node has keys;
    /// anything else is refused.
    fn operate_sealed(
        &self,
        caller: &Caller,
        what: &str,
        recording: Recording,
        sealed: OperationError,
    ) -> Result<(), OperationError> {
        match recording {
            Recording::WhenPossible if caller.grants.allows_cluster(Right::Operate) => {
                tracing::info!(target: LOG_TARGET, what, api = %caller.api, "operated while sealed; recorded once unsealed");
                self.shared
                    .share_look(caller, Action::Operate, Subject::Other(what))
            }
            _ => Err(self.refuse_sealed(caller, what, sealed)),
        }
    }

    /// Records a look without waiting for it. What cannot be recorded alone is counted into a record
    /// that is shared; where that is not certain, twice rather than never.
    fn record_in_background(&self, call: &Call<'_>) -> Result<(), OperationError> {
        // Where a disk is nearly full, nobody's looks take what is left for emptying it.
        let has_space = !self.cluster.status().borrow().raft.out_of_space;
        let permit = self.background_records.clone().try_acquire_owned();
        let Some(permit) = permit.ok().filter(|_| has_space) else {
            return self.shared.share_look(call.caller, call.action, call.subject);
        };
        let step = call.step(Operation::Look(Look::Other));
        let (cluster, deadline, shared) = (self.cluster.clone(), call.deadline, self.shared.clone());
        let (caller, action, subject) = (call.caller.clone(), call.action, KeptSubject::from(call.subject));
        let recording = async move {
            let _permit = permit;
            let command = Command {
                guards: Vec::new(),
                steps: vec![step],
            };
            let recorded: Result<_, OperationError> = async {
                outcome(propose(&cluster, command, deadline).await?.outcome)??;
                Ok(())
            }
            .await;
            if let Err(error) = recorded {
                tracing::warn!(target: LOG_TARGET, %error, "a look at the status could not be recorded yet");
                if let Err(error) = shared.share_look(&caller, action, subject.subject()) {
                    tracing::error!(target: LOG_TARGET, %error, "a look at the status could not be recorded");
                }
            }
        };
        tokio::spawn(recording.in_current_span());
        Ok(())
    }
}
