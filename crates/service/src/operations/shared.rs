//! Requests that share a record: refusals and equal looks beyond a rate, and looks at the status that could not be
//! recorded when they were served. They are written in the background, and before the node stops.
//! Until then they are in this process's memory alone: what a crash takes of them is gone, and so is
//! what a sealed node counted if it stops before it has keys.

use super::{
    Caller, OperationError, Operations,
    call::{at, outcome},
    known_rules::propose,
};
use conclave_audit::{
    AnonymousBudget, NewRecord, PlainRecord, SharedLook, SharedLooks, SharedRecord, SharedRecords, Subject,
    Verdict,
};
use conclave_cluster::{
    command::{Command, Look, Operation, Refusing},
    model::Action,
};
use conclave_types::name::FullName;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::operations::shared";

/// How often what shares a record is looked through, and how long writing it may take.
const PAUSE: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(10);

/// What shares records, by what the records say. Cheap to clone; clones share the counts.
#[derive(Clone)]
pub(super) struct Shared {
    refusals: Arc<Mutex<SharedRecords>>,
    over_rate: Arc<Mutex<SharedRecords>>,
    looks: Arc<Mutex<SharedRecords>>,
    equal_looks: Arc<Mutex<SharedLooks>>,
    /// Locked after the counts above.
    anonymous_budget: Arc<Mutex<AnonymousBudget>>,
}

/// What the records say.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// For want of a right.
    Refusals,
    /// Over the caller's limits, before anything else was looked at.
    OverRate,
    Looks,
}

impl Shared {
    /// With so many refusals of one caller and action that get a record of their own at once.
    pub(super) fn new(own_refusal_records: u32) -> Self {
        Self {
            refusals: Arc::new(Mutex::new(SharedRecords::new(own_refusal_records))),
            over_rate: Arc::new(Mutex::new(SharedRecords::new(0))),
            looks: Arc::new(Mutex::new(SharedRecords::new(0))),
            equal_looks: Arc::default(),
            anonymous_budget: Arc::new(Mutex::new(AnonymousBudget::new(
                own_refusal_records,
                Instant::now(),
            ))),
        }
    }

    /// Counts a refusal, unless it gets a record of its own.
    pub(super) fn count_refusal(&self, caller: &Caller, action: Action, subject: Subject<'_>) -> Verdict {
        let (mut refusals, now) = (self.of(Kind::Refusals), Instant::now());
        if AnonymousBudget::applies_to(caller) {
            self.anonymous_budget()
                .count(&mut refusals, caller, action, subject, now)
        } else {
            refusals.count(caller, action, subject, now)
        }
    }

    /// Counts a refusal that cannot have a record of its own now. Beyond the callers that are counted
    /// at once it is only in the node's log.
    pub(super) fn share_refusal(&self, caller: &Caller, action: Action, subject: Subject<'_>) {
        if !self.share(Kind::Refusals, caller, action, subject) {
            tracing::warn!(target: LOG_TARGET, "a refusal could not be counted: too many callers are refused");
        }
    }

    /// Counts a request over one of its caller's limits. Beyond the callers that are counted at once it is
    /// only in the metrics.
    pub(super) fn share_over_rate(&self, caller: &Caller, action: Action, limit: &str) {
        let subject = Subject::Other(limit);
        self.share(Kind::OverRate, caller, action, subject);
    }

    /// Counts a look. Refused beyond the callers that are counted at once.
    pub(super) fn share_look(
        &self,
        caller: &Caller,
        action: Action,
        subject: Subject<'_>,
    ) -> Result<(), OperationError> {
        if self
            .of(Kind::Looks)
            .share(caller, action, subject, Instant::now())
        {
            Ok(())
        } else {
            Err(OperationError::Overloaded)
        }
    }

    /// Looks at a secret's metadata or a store's list: equal ones beyond a rate share a record.
    pub(super) fn equal_looks(&self) -> MutexGuard<'_, SharedLooks> {
        self.equal_looks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many requests are counted and not yet recorded.
    pub(super) fn attempts(&self) -> u64 {
        let counted = [Kind::Refusals, Kind::OverRate, Kind::Looks].map(|kind| self.of(kind).attempts());
        counted.iter().sum::<u64>() + self.equal_looks().attempts()
    }

    /// Counts a request in an aggregated entry. Returns false if too many callers are counted already.
    fn share(&self, kind: Kind, caller: &Caller, action: Action, subject: Subject<'_>) -> bool {
        let (mut counts, now) = (self.of(kind), Instant::now());
        if AnonymousBudget::applies_to(caller) {
            self.anonymous_budget()
                .share(&mut counts, caller, action, subject, now)
        } else {
            counts.share(caller, action, subject, now)
        }
    }

    fn anonymous_budget(&self) -> MutexGuard<'_, AnonymousBudget> {
        self.anonymous_budget
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn of(&self, kind: Kind) -> MutexGuard<'_, SharedRecords> {
        let counts = match kind {
            Kind::Refusals => &self.refusals,
            Kind::OverRate => &self.over_rate,
            Kind::Looks => &self.looks,
        };
        counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes shared records as their windows end, until the last handle is dropped.
pub(super) async fn keep_writing(operations: Weak<Operations>) {
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(operations) = operations.upgrade() else {
            return;
        };
        // A sealed node counts on until it has keys.
        if operations.sealer.keyring().is_err() {
            continue;
        }
        let deadline = Instant::now() + PATIENCE;
        operations
            .write_shared(deadline, |counts| counts.take_ended(Instant::now()))
            .await;
        operations
            .write_equal_looks(deadline, |looks| looks.take_ended(Instant::now()))
            .await;
    }
}

impl Operations {
    /// Takes audit entries for an unauthenticated caller, if the budget can spare them.
    pub fn take_anonymous_entries(&self, entries: u32) -> bool {
        self.shared.anonymous_budget().take_spare(entries, Instant::now())
    }

    /// Counts a successful request of an unauthenticated caller in an aggregated audit entry.
    pub fn count_anonymous(&self, caller: &Caller, action: Action, detail: &str) {
        self.shared
            .share(Kind::Looks, caller, action, Subject::Other(detail));
    }

    /// Writes what `take` takes. What cannot be written is kept for the next time.
    pub(super) async fn write_shared(
        &self,
        deadline: Instant,
        take: impl Fn(&mut SharedRecords) -> Vec<SharedRecord>,
    ) {
        for kind in [Kind::Refusals, Kind::OverRate, Kind::Looks] {
            let taken = take(&mut self.shared.of(kind));
            for shared in taken {
                if let Err(error) = self.write_one(kind, &shared, deadline).await {
                    tracing::warn!(target: LOG_TARGET, %error, ?kind, attempts = shared.attempts, "could not be recorded yet");
                    self.shared.of(kind).put_back(shared, Instant::now());
                }
            }
        }
    }

    /// The same for equal looks.
    pub(super) async fn write_equal_looks(
        &self,
        deadline: Instant,
        take: impl Fn(&mut SharedLooks) -> Vec<SharedLook>,
    ) {
        let taken = take(&mut self.shared.equal_looks());
        for look in taken {
            if let Err(error) = self.write_look(&look, deadline).await {
                tracing::warn!(target: LOG_TARGET, %error, attempts = look.record.attempts, "looks could not be recorded yet");
                self.shared.equal_looks().put_back(look, Instant::now());
            }
        }
    }

    async fn write_one(
        &self,
        kind: Kind,
        shared: &SharedRecord,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let keyring = self.sealer.keyring()?;
        let subject = shared.subject.subject();
        let name: Option<&FullName> = match subject {
            Subject::Secret(name) => Some(name),
            Subject::Store(_) | Subject::Other(_) | Subject::Several => None,
        };
        let operation = match kind {
            Kind::Refusals | Kind::OverRate => Operation::Refuse(Refusing {
                place: name.map(|name| keyring.place(name)),
                version: None,
                attempts: shared.attempts,
            }),
            Kind::Looks => Operation::Look(Look::Several {
                looks: shared.attempts,
            }),
        };
        let record = PlainRecord::new(&shared.caller, &self.node_name, subject);
        self.record_shared(shared, record, operation, deadline).await
    }

    /// It lies with the records of what was looked at, as each of these looks would. Their count is sealed, for there
    /// is no such command with a count in clear.
    async fn write_look(
        &self,
        SharedLook {
            place,
            record: shared,
        }: &SharedLook,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let subject = shared.subject.subject();
        let look = match subject {
            Subject::Store(_) => Look::Store(*place),
            Subject::Secret(_) | Subject::Other(_) | Subject::Several => Look::Secret(at(*place)),
        };
        let record = PlainRecord::new(&shared.caller, &self.node_name, subject).standing_for(shared.attempts);
        match self
            .record_shared(shared, record, Operation::Look(look), deadline)
            .await
        {
            // That nothing lies there is recorded as well.
            Err(OperationError::NotFound) => Ok(()),
            recorded => recorded,
        }
    }

    async fn record_shared(
        &self,
        shared: &SharedRecord,
        record: NewRecord<'_>,
        operation: Operation,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let keyring = self.sealer.keyring()?;
        let step = record.step(&keyring, &shared.caller, shared.action, operation, self.raft_id());
        let command = Command {
            guards: Vec::new(),
            steps: vec![step],
        };
        let answer = propose(&self.cluster, command, deadline).await?;
        outcome(answer.outcome)??;
        Ok(())
    }
}
