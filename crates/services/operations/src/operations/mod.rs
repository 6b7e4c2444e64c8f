//! The operations on secrets and registry records that every API maps to.
//!
//! An API admits a caller within its limits ([`Operations::admit`]) before it reads the request body. Each
//! operation then checks permissions, computes the name key, proposes one command with the encrypted audit
//! entry, and decrypts the result. No plaintext is returned before the read is committed to the audit log. A
//! denial is audited too; a malformed request is not.

mod aggregated;
mod audit_export_plan;
mod audit_proofs;
mod backup;
mod batch_read;
mod call;
mod change;
mod decrypt;
mod engine_commands;
pub mod history;
mod list;
mod operate;
mod overview;
mod presence;
mod read;
mod reauthorize;
mod records;
mod repeated_reads;
mod report;
mod resolved_target;
mod restore_audit;
mod store_settings;
mod stream;
pub mod sweep;
mod target;
mod version_gate;
mod window_counts;
mod write;
mod write_lock;

pub use audit_export_plan::{ExportedSecret, SecretProofs};
pub use audit_proofs::NewCheckpoint;
pub use backup::Backup;
pub use batch_read::{BatchError, BatchRead, WantedVersion};
pub use call::{Call, single_step_result};
pub(crate) use call::{LogPosition, unexpected_response};
pub use change::{
    Change, CheckedChange, ConfigureSecretFn, ConfigureVersionFn, SecretConfiguration, UNDELETE,
    USER_DELETION, VersionConfiguration, VersionSelection, state_of,
};
pub use conclave_catalog::{
    index::{
        Depth, FolderPage, FolderQuery, Kind, ListedSecret, OrderBy, Pagination, SearchQuery, SelectedSecret,
        Selection, SelectionPage, VersionRanges,
    },
    metadata::{SecretMetadata, SoftDelete, VersionMetadata},
};
pub use conclave_identity::{
    ApiKind, Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, Caller, PreconditionGranularity,
};
pub use error::{ErrorClass, OperationError};
pub use limits::Admission;
pub use limits::{OperationLimits, Permit};
pub use list::{Listing, NamePage, PageQuery};
pub use operate::AuditMode;
pub use records::ChangeRecordFn;
pub use report::{ComparisonPermit, ReportPermit};
pub use results::{
    FetchedVersion, PollResult, PutVersion, SecretDetails, SecretFacts, SecretInfo, SecretValue,
    UnavailableReason, VersionFacts, WriteResult,
};
pub use store_settings::StoreSettings;
pub use stream::StreamKind;
pub use target::Target;
pub use write_rules::{CasCondition, MetadataHook, NewValue, NewVersion, WriteRules};

use aggregated::AggregatedEntries;
use cas_retry::StripedLocks;
use conclave_audit::{
    CommitmentCache, EntryAggregator, ReadAggregator, key_windows::KeyWindows, read_windows::ReadWindows,
};
use conclave_catalog::{index::NameIndex, registry::Registry};
use conclave_cluster::{model::Action, node::Cluster};
use conclave_jobs::{TaskFuture, spawn_standalone};
use conclave_operation_types::{cas_retry, daily_limit, error, fair_semaphore, limits, results, write_rules};
use conclave_seal::{PlaintextCache, Sealer};
use conclave_usage::Usage;
use daily_limit::DailyEntryLimiter;
pub use fair_semaphore::{FairPermit, FairSemaphore};
use futures::FutureExt;
use std::{
    num::NonZeroU32,
    sync::{Arc, OnceLock, Weak},
};
use tokio::{sync::Semaphore, time::Instant};
pub use write::{
    BackedUpVersion, ImportProgress, ImportedSecret, ImportedState, ImportedVersion, ImportedVersions,
    PruneMethod, PruneVerdict, RecoveredValue, Transfer, source_marker,
};

const LOG_TARGET: &str = "conclave::operations";

/// The operations of one node, shared by all its listeners.
pub struct Operations {
    pub(crate) cluster: Cluster,
    pub(crate) sealer: Arc<Sealer>,
    index: Arc<NameIndex>,
    registry: Registry,
    pub(crate) node_name: String,
    limits: OperationLimits,
    admission: Arc<Admission>,
    /// `None`: no daily limit.
    daily_records: Option<DailyEntryLimiter>,
    aggregates: AggregatedEntries,
    pub(crate) key_windows: KeyWindows,
    read_windows: ReadWindows,
    listings: FairSemaphore,
    batch_reads: FairSemaphore,
    /// Serializes read-modify-write changes of the same secret or record.
    changes: StripedLocks,
    /// Changes that depend on all records of a namespace. Always taken after `changes`.
    namespace_changes: StripedLocks,
    /// Limits audit queries, which share blocking threads with the state machine.
    audit_readings: FairSemaphore,
    commitments: CommitmentCache,
    background_records: Arc<Semaphore>,
    backups: Arc<Semaphore>,
    usage: OnceLock<Arc<Usage>>,
    reports: FairSemaphore,
}

impl Operations {
    /// The maximum number of listings that are being built or sent. Each may hold every name. One caller gets
    /// at most half.
    const LISTINGS_MAX: usize = 4;
    /// The maximum number of concurrent audit queries. Further ones wait.
    const AUDIT_QUERIES_MAX: usize = 4;
    /// The maximum number of status reads whose audit entries wait in the background. Further ones are
    /// aggregated.
    const BACKGROUND_ENTRIES_MAX: usize = 64;
    /// The maximum number of concurrent backups. Each reads the whole state.
    const BACKUPS_MAX: usize = 1;

    /// Starts the name index and the background tasks, which run until the last handle is dropped.
    pub fn start(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        node_name: String,
        limits: OperationLimits,
    ) -> Arc<Self> {
        let operations = Self::new(cluster, sealer, node_name, limits);
        spawn_standalone("name-index", &operations, Self::name_index_task);
        spawn_standalone("aggregated-audit", &operations, Self::aggregated_audit_task);
        spawn_standalone("restore-audit", &operations, Self::restore_audit_task);
        spawn_standalone("secret-sweep", &operations, Self::sweep_task);
        operations
    }

    /// Like [`Self::start`], for a caller that runs the four tasks below itself.
    pub fn new(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        node_name: String,
        limits: OperationLimits,
    ) -> Arc<Self> {
        let operations = Arc::new(Self {
            index: NameIndex::new(cluster.clone(), sealer.clone()),
            registry: Registry::new(cluster.clone(), sealer.clone()),
            admission: Admission::new(&limits),
            daily_records: NonZeroU32::new(limits.records_per_day_per_principal).map(DailyEntryLimiter::new),
            aggregates: AggregatedEntries::new(limits.refusal_records_per_ten_seconds),
            key_windows: KeyWindows::default(),
            read_windows: ReadWindows::default(),
            listings: FairSemaphore::new(Self::LISTINGS_MAX),
            batch_reads: FairSemaphore::new(Self::BATCH_READS_MAX),
            changes: StripedLocks::default(),
            namespace_changes: StripedLocks::default(),
            audit_readings: FairSemaphore::new(Self::AUDIT_QUERIES_MAX),
            commitments: CommitmentCache::default(),
            background_records: Arc::new(Semaphore::new(Self::BACKGROUND_ENTRIES_MAX)),
            backups: Arc::new(Semaphore::new(Self::BACKUPS_MAX)),
            reports: FairSemaphore::new(Self::REPORTS_MAX),
            usage: OnceLock::new(),
            cluster,
            sealer,
            node_name,
            limits,
        });
        let cache: Weak<Self> = Arc::downgrade(&operations);
        operations.sealer.register_cache(cache);
        operations
    }

    /// The task that updates the name index ahead of listings.
    pub fn name_index_task(self: &Arc<Self>) -> TaskFuture {
        self.index.update_task()
    }

    /// The task that writes aggregated audit entries.
    pub fn aggregated_audit_task(self: &Arc<Self>) -> TaskFuture {
        Box::pin(aggregated::write_periodically(Arc::downgrade(self)))
    }

    /// The task that audits the restore or recovery that created this cluster, if any, and then returns.
    pub fn restore_audit_task(self: &Arc<Self>) -> TaskFuture {
        Box::pin(restore_audit::audit_restore(Arc::downgrade(self)))
    }

    /// The task that destroys soft-deleted data after its recovery period.
    pub fn sweep_task(self: &Arc<Self>) -> TaskFuture {
        Box::pin(sweep::sweep(Arc::downgrade(self)))
    }

    /// Admits one request within the caller's limits. Hold the permit until the response is sent or
    /// abandoned. Rejected requests are audited in one aggregated entry per caller and action.
    pub fn admit(&self, caller: &Caller, action: Action) -> Result<Permit, OperationError> {
        let permit = self.admission.admit(caller.account(), Instant::now());
        permit.inspect_err(|_| {
            self.aggregates
                .aggregate_rate_limited(caller, action, "over the rate")
        })
    }

    /// Records every later read and unchanged poll in `usage`. Only the first call has an effect.
    pub fn track_usage(&self, usage: Arc<Usage>) {
        let _ = self.usage.set(usage);
    }

    /// The usage tracking of [`Self::track_usage`], which every node has.
    pub fn usage(&self) -> Option<&Arc<Usage>> {
        self.usage.get()
    }

    /// Counts an audit entry against the caller's daily limit. Rejected requests are aggregated, as for the
    /// rate limit.
    fn charge_audit_entry(&self, caller: &Caller, action: Action) -> Result<(), OperationError> {
        let Some(daily_records) = &self.daily_records else {
            return Ok(());
        };
        let charge = daily_records.take(caller.account(), Instant::now());
        charge.map_err(|retry_after| {
            self.aggregates
                .aggregate_rate_limited(caller, action, "over the records of a day");
            OperationError::TooManyRecords { retry_after }
        })
    }

    /// Counts the later entry of a window's count against the caller's daily limit. The limit cannot prevent it.
    fn charge_count_entry(&self, caller: &Caller) {
        if let Some(daily_records) = &self.daily_records {
            let _ = daily_records.take(caller.account(), Instant::now());
        }
    }

    /// Refunds an audit entry that was counted but not written.
    pub(crate) fn refund_audit_entry(&self, caller: &Caller) {
        if let Some(daily_records) = &self.daily_records {
            daily_records.refund(caller.account(), Instant::now());
        }
    }

    /// Writes the pending aggregated audit entries, and logs how many requests could not be audited. Call it
    /// after the last request.
    pub async fn shutdown(&self, deadline: Instant) {
        let flush_guard = tokio::time::timeout_at(deadline, self.aggregates.flush_lock.lock()).await;
        self.write_aggregated(deadline, EntryAggregator::take_all).await;
        self.write_identical_reads(deadline, ReadAggregator::take_all)
            .await;
        self.write_key_use_counts(None, deadline).boxed().await;
        self.write_read_counts(None, deadline).boxed().await;
        let dropped_requests = self.aggregates.pending_requests()
            + self.key_windows.pending_calls()
            + self.read_windows.pending_reads();
        if dropped_requests > 0 || flush_guard.is_err() {
            tracing::error!(
                target: LOG_TARGET,
                attempts = dropped_requests,
                "the node is stopping with denials and reads that were not audited"
            );
        }
    }
}

impl PlaintextCache for Operations {
    fn forget_opened(&self) {
        self.index.forget();
        self.registry.forget();
        self.key_windows.end_all();
        self.read_windows.end_all();
    }
}
