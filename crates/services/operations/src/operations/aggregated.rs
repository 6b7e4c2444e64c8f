//! Aggregated audit entries, which stand for several requests: denials and identical reads above a rate, and
//! status reads that could not be audited immediately. The same task logs the counts of key uses and repeated reads.
//!
//! They are written in the background and at shutdown. Until then they exist only in memory, so a crash loses
//! them, and so does stopping a node that is still sealed.

mod rejected_credentials;

use super::{
    Caller, OperationError, Operations,
    call::{by_name_key, single_step_result},
    version_gate::propose,
};
use conclave_audit::{
    AggregatedEntry, AggregatedRead, AggregationDecision, AnonymousBudget, EntryAggregator, NewRecord,
    PlainRecord, ReadAggregator, Subject,
};
use conclave_cluster::{
    apply::RECORDED_GAPS,
    command::{AuditedDenial, Command, MetadataRead, Operation},
    model::Action,
};
use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const LOG_TARGET: &str = "conclave::operations::shared";

/// How often due entries are written.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for writing them. It outlasts an outage, because only a retry of the same proposal is recognized as a
/// duplicate (rule 5). An entry that timed out is retried as a new proposal, and can be logged twice.
const TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// The pending aggregated entries, by kind. Clones share the counts.
#[derive(Clone)]
pub(super) struct AggregatedEntries {
    denials: Arc<Mutex<EntryAggregator>>,
    rejected_credentials: Arc<Mutex<EntryAggregator>>,
    over_rate: Arc<Mutex<EntryAggregator>>,
    reads: Arc<Mutex<EntryAggregator>>,
    equal_looks: Arc<Mutex<ReadAggregator>>,
    /// The actions of the denials that were taken from the counts and are being written. Locked after those.
    writing_denials: Arc<Mutex<BTreeSet<Action>>>,
    /// Locked after the counts above.
    anonymous_budget: Arc<Mutex<AnonymousBudget>>,
    /// Held while the background task has taken entries, so that a shutdown can wait for them.
    pub(super) flush_lock: Arc<tokio::sync::Mutex<()>>,
}

/// The kinds of aggregated entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AggregateKind {
    /// Requests that lacked a permission.
    Refusals,
    /// Requests with an invalid credential. They are counted apart, so that they do not hide the names of failed logins.
    RejectedCredentials,
    /// Requests over one of the caller's limits.
    OverRate,
    Looks,
}

impl AggregateKind {
    const ALL: [Self; 4] = [
        Self::Refusals,
        Self::RejectedCredentials,
        Self::OverRate,
        Self::Looks,
    ];
}

impl AggregatedEntries {
    /// `individual_denials_max` is the burst of denials per caller and action that get their own entries.
    pub(super) fn new(individual_denials_max: u32) -> Self {
        Self {
            denials: Arc::new(Mutex::new(EntryAggregator::new(individual_denials_max))),
            rejected_credentials: Arc::new(Mutex::new(EntryAggregator::new(individual_denials_max))),
            over_rate: Arc::new(Mutex::new(EntryAggregator::new(0))),
            reads: Arc::new(Mutex::new(EntryAggregator::new(0))),
            equal_looks: Arc::default(),
            writing_denials: Arc::default(),
            flush_lock: Arc::default(),
            anonymous_budget: Arc::new(Mutex::new(AnonymousBudget::new(
                individual_denials_max,
                Instant::now(),
            ))),
        }
    }

    /// Counts a denial, unless it gets its own entry.
    pub(super) fn count_denial(
        &self,
        caller: &Caller,
        action: Action,
        subject: Subject<'_>,
    ) -> AggregationDecision {
        self.count(AggregateKind::Refusals, caller, action, subject)
    }

    fn count(
        &self,
        kind: AggregateKind,
        caller: &Caller,
        action: Action,
        subject: Subject<'_>,
    ) -> AggregationDecision {
        let (mut denials, now) = (self.entries_of_kind(kind), Instant::now());
        if AnonymousBudget::applies_to(caller) {
            self.anonymous_budget()
                .count(&mut denials, caller, action, subject, now)
        } else {
            denials.count(caller, action, subject, now)
        }
    }

    /// Counts a denial that cannot get its own entry now. If too many callers are tracked, it is only logged.
    pub(super) fn aggregate_denial(&self, caller: &Caller, action: Action, subject: Subject<'_>) {
        if !self.aggregate(AggregateKind::Refusals, caller, action, subject) {
            tracing::warn!(target: LOG_TARGET, "a denial was not audited because too many callers are being denied");
        }
    }

    /// Counts a request over one of its caller's limits. If too many callers are tracked, it appears only in
    /// the metrics.
    pub(super) fn aggregate_rate_limited(&self, caller: &Caller, action: Action, limit: &str) {
        let subject = Subject::Other(limit);
        self.aggregate(AggregateKind::OverRate, caller, action, subject);
    }

    /// Counts a read. Fails if too many callers are tracked.
    pub(super) fn aggregate_read(
        &self,
        caller: &Caller,
        action: Action,
        subject: Subject<'_>,
    ) -> Result<(), OperationError> {
        if self
            .entries_of_kind(AggregateKind::Looks)
            .share(caller, action, subject, Instant::now())
        {
            Ok(())
        } else {
            Err(OperationError::Overloaded)
        }
    }

    /// The counts of identical metadata reads and listings, which are aggregated above a rate.
    pub(super) fn identical_reads(&self) -> MutexGuard<'_, ReadAggregator> {
        self.equal_looks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of requests that are counted but not yet audited.
    pub(super) fn pending_requests(&self) -> u64 {
        let counts = AggregateKind::ALL.map(|kind| self.entries_of_kind(kind).attempts());
        counts.iter().sum::<u64>() + self.identical_reads().attempts()
    }

    /// Counts a request in an aggregated entry. Returns false if too many callers are counted already.
    fn aggregate(&self, kind: AggregateKind, caller: &Caller, action: Action, subject: Subject<'_>) -> bool {
        let (mut counts, now) = (self.entries_of_kind(kind), Instant::now());
        if AnonymousBudget::applies_to(caller) {
            self.anonymous_budget()
                .share(&mut counts, caller, action, subject, now)
        } else {
            counts.share(caller, action, subject, now)
        }
    }

    fn writing_denials(&self) -> MutexGuard<'_, BTreeSet<Action>> {
        self.writing_denials
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes entries to write them. Denials stay pending until `writing_denials` is cleared.
    fn take_for_writing(
        &self,
        kind: AggregateKind,
        take: &dyn Fn(&mut EntryAggregator) -> Vec<AggregatedEntry>,
    ) -> Vec<AggregatedEntry> {
        let mut counts = self.entries_of_kind(kind);
        let entries = take(&mut counts);
        if kind != AggregateKind::Looks {
            self.writing_denials()
                .extend(entries.iter().map(|entry| entry.action));
        }
        entries
    }

    fn anonymous_budget(&self) -> MutexGuard<'_, AnonymousBudget> {
        self.anonymous_budget
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn entries_of_kind(&self, kind: AggregateKind) -> MutexGuard<'_, EntryAggregator> {
        let counts = match kind {
            AggregateKind::Refusals => &self.denials,
            AggregateKind::RejectedCredentials => &self.rejected_credentials,
            AggregateKind::OverRate => &self.over_rate,
            AggregateKind::Looks => &self.reads,
        };
        counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes aggregated entries as their windows end, until [`Operations`] is dropped.
pub(super) async fn write_periodically(operations: Weak<Operations>) {
    loop {
        sleep(FLUSH_INTERVAL).await;
        let Some(operations) = operations.upgrade() else {
            return;
        };
        operations.end_windows();
        // A sealed node keeps counting until it is unsealed.
        if operations.sealer.keyring().is_err() {
            continue;
        }
        // Windows end, and their keys are wiped, also while the write waits for a quorum.
        let mut write = pin!(operations.write_due_entries(Instant::now() + TIMEOUT));
        while timeout(FLUSH_INTERVAL, &mut write).await.is_err() {
            operations.end_windows();
        }
    }
}

impl Operations {
    fn end_windows(&self) {
        self.end_key_windows();
        self.end_read_windows();
    }

    async fn write_due_entries(&self, deadline: Instant) {
        let _flush_guard = self.aggregates.flush_lock.lock().await;
        self.write_aggregated(deadline, |counts| counts.take_ended(Instant::now()))
            .await;
        self.write_identical_reads(deadline, |reads| reads.take_ended(Instant::now()))
            .await;
        self.write_key_use_counts(Some(Instant::now()), deadline).await;
        self.write_read_counts(Some(Instant::now()), deadline).await;
    }

    /// Takes audit entries for an unauthenticated caller, if the budget can spare them.
    pub fn take_anonymous_entries(&self, entries: u32) -> bool {
        self.aggregates
            .anonymous_budget()
            .take_spare(entries, Instant::now())
    }

    /// Counts a successful request of an unauthenticated caller in an aggregated audit entry.
    pub fn count_anonymous(&self, caller: &Caller, action: Action, detail: &str) {
        self.aggregates
            .aggregate(AggregateKind::Looks, caller, action, Subject::Other(detail));
    }

    /// The actions of the denied requests that this node has counted but not yet logged.
    pub fn pending_denials(&self) -> BTreeSet<Action> {
        let counts = [
            AggregateKind::Refusals,
            AggregateKind::RejectedCredentials,
            AggregateKind::OverRate,
        ]
        .map(|kind| self.aggregates.entries_of_kind(kind));
        let mut actions = self.aggregates.writing_denials().clone();
        actions.extend(counts.iter().flat_map(|counts| counts.pending_actions()));
        actions
    }

    /// Writes the entries that `take` returns. Those that fail are kept for the next time.
    pub(super) async fn write_aggregated(
        &self,
        deadline: Instant,
        take: impl Fn(&mut EntryAggregator) -> Vec<AggregatedEntry>,
    ) {
        for kind in AggregateKind::ALL {
            let entries = self.aggregates.take_for_writing(kind, &take);
            for entry in entries {
                if let Err(error) = self.write_aggregated_entry(kind, &entry, deadline).await {
                    tracing::warn!(target: LOG_TARGET, %error, ?kind, attempts = entry.attempts, "failed to write an aggregated audit entry; will retry");
                    self.aggregates
                        .entries_of_kind(kind)
                        .put_back(entry, Instant::now());
                }
            }
            self.aggregates.writing_denials().clear();
        }
    }

    /// Like [`Self::write_aggregated`], for identical reads.
    pub(super) async fn write_identical_reads(
        &self,
        deadline: Instant,
        take: impl Fn(&mut ReadAggregator) -> Vec<AggregatedRead>,
    ) {
        let reads = take(&mut self.aggregates.identical_reads());
        for read in reads {
            if let Err(error) = self.write_aggregated_read(&read, deadline).await {
                tracing::warn!(target: LOG_TARGET, %error, attempts = read.record.attempts, "failed to audit aggregated metadata reads; will retry");
                self.aggregates.identical_reads().put_back(read, Instant::now());
            }
        }
    }

    async fn write_aggregated_entry(
        &self,
        kind: AggregateKind,
        entry: &AggregatedEntry,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let subject = entry.subject.subject();
        let name_key = match subject {
            Subject::Secret(name) => Some(self.sealer.keyring()?.name_key(name)),
            Subject::Store(_) | Subject::Other(_) | Subject::Several => None,
        };
        let operation = match kind {
            AggregateKind::Refusals | AggregateKind::RejectedCredentials | AggregateKind::OverRate => {
                Operation::Refuse(AuditedDenial {
                    place: name_key,
                    version: None,
                    attempts: entry.attempts,
                })
            }
            AggregateKind::Looks => Operation::Look(MetadataRead::Several {
                looks: entry.attempts,
            }),
        };
        let mut record = PlainRecord::new(&entry.caller, &self.node_name, subject);
        if subject == Subject::Several
            && kind != AggregateKind::Looks
            && self.cluster.state_machine_version() >= RECORDED_GAPS
        {
            record.subjects = Some(Box::new(entry.subjects.clone()));
        }
        self.propose_aggregated(entry, record, operation, deadline).await
    }

    /// Writes the entry under the name key that was read, like the reads that it stands for. The count is in
    /// the encrypted part, because this operation has no unencrypted count.
    async fn write_aggregated_read(
        &self,
        AggregatedRead { place, record: entry }: &AggregatedRead,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let subject = entry.subject.subject();
        let read = match subject {
            Subject::Store(_) => MetadataRead::Store(*place),
            Subject::Secret(_) | Subject::Other(_) | Subject::Several => {
                MetadataRead::Secret(by_name_key(*place))
            }
        };
        let record = PlainRecord::new(&entry.caller, &self.node_name, subject).with_attempts(entry.attempts);
        match self
            .propose_aggregated(entry, record, Operation::Look(read), deadline)
            .await
        {
            // A lookup of a missing secret is audited too.
            Err(OperationError::NotFound) => Ok(()),
            result => result,
        }
    }

    async fn propose_aggregated(
        &self,
        entry: &AggregatedEntry,
        record: NewRecord<'_>,
        operation: Operation,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let keyring = self.sealer.keyring()?;
        let step = record.step_for(&self.cluster, &keyring, &entry.caller, entry.action, operation);
        // A node that is sealed during the wait must not keep its keys.
        drop(keyring);
        let command = Command {
            guards: Vec::new(),
            steps: vec![step],
        };
        let response = propose(&self.cluster, command, deadline).await?;
        single_step_result(response.outcome)??;
        Ok(())
    }
}
