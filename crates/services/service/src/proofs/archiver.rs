//! The background job that writes the audit log to the archive, soon after each signed checkpoint.
//!
//! The leader does it. If the leader cannot, because it is sealed or cannot write the archive, another node
//! takes over after a delay. Concurrent runs are harmless.

mod check;
mod external;
mod pruning;

use crate::{metric_definitions, operations::OperationError};
use conclave_audit::{
    ARCHIVED_DETAIL_PREFIX, Archive, ArchiveInventory, ArchiveProgress, ArchiveSource, AuditExport,
    Checkpoint, CheckpointSignatures, Log, PlainRecord, SignedCheckpoint, Subject, VerifierKeys,
};
use conclave_cluster::{
    command::{Command, Operation, Outcome, Step},
    model::{Action, AuditRecord},
    node::Cluster,
    state::{AuditFilter, StateView},
    time::{Clocks, SystemClocks},
};
use conclave_config::Config;
use conclave_identity::Caller;
use conclave_jobs::{JobOwner, JobRunner, JobSchedule, record_success};
use conclave_object_storage::Storage;
use conclave_proto::{
    backups::{RESTORED_ARCHIVE_PREFIX, StorageFailure},
    bundle::{Hash, ProvenRecord},
};
use conclave_seal::{Keyring, Sealer};
use conclave_types::random::random_bytes;
use futures::{FutureExt, stream};
use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{runtime::Handle, task::spawn_blocking, time::Instant};

const LOG_TARGET: &str = "conclave::proofs::archiver";

/// One node's archiving job.
pub struct Archiver {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    archive: Archive,
    /// Locked during a check.
    inventory: Arc<tokio::sync::Mutex<ArchiveInventory>>,
    node_name: String,
    node_caller: Caller,
    /// The takeover delay counts from the last progress of any node.
    schedule: JobSchedule,
    /// The last attempt's failure, and how many entries were archived then.
    failure: Mutex<Option<(StorageFailure, u64)>>,
}

/// This node's audit log, as the source of an archive.
struct LocalAuditLog {
    archiver: Arc<Archiver>,
    keyring: Arc<Keyring>,
    runtime: Handle,
}

/// The most unarchived entries that count as idle. Several nodes may audit the same archiving.
const IDLE_ENTRIES_MAX: usize = 16;
/// The timeout of one cluster operation.
const TIMEOUT: Duration = Duration::from_secs(10);

impl JobOwner for Archiver {
    fn is_unsealed(&self) -> bool {
        self.sealer.is_unsealed()
    }

    fn is_leader(&self) -> bool {
        self.sealer.is_leader()
    }
}

impl Archiver {
    /// Creates the archiver. `None`: no archive is configured, or its settings are invalid, which the checks at startup
    /// rule out.
    pub fn new(cluster: Cluster, sealer: Arc<Sealer>, config: &Config) -> Option<Arc<Self>> {
        let address = config.audit.archive.as_deref()?;
        let storage = Storage::from_setting("audit.archive", address, &config.aws, &config.s3);
        let storage = storage
            .inspect_err(
                |error| tracing::error!(target: LOG_TARGET, %error, "the audit log will not be archived"),
            )
            .ok()?;
        let two_checkpoints = 2 * Duration::from_millis(config.audit.checkpoint_every_ms);
        let archive = Archive::in_storage(storage, false);
        // With a fixed start, a node that restarts often would never verify the other bundles.
        let size = cluster.view().audit_tree().map_or(0, |tree| tree.size());
        let inventory =
            ArchiveInventory::new(archive.clone(), u64::from_be_bytes(random_bytes()) % size.max(1));
        Some(Arc::new(Self {
            cluster,
            sealer,
            archive,
            inventory: Arc::new(inventory.into()),
            failure: Mutex::default(),
            node_name: config.node_name.clone(),
            node_caller: Caller::node_itself(&config.cluster_name, &config.node_name),
            schedule: JobSchedule {
                interval: two_checkpoints,
                takeover_delay: two_checkpoints,
            },
        }))
    }

    /// The archive that this job writes.
    pub fn destination(&self) -> &Archive {
        &self.archive
    }

    /// Why the last attempt failed, unless some node has archived more since.
    pub fn failure(&self) -> Option<StorageFailure> {
        let (failure, archived_count) = self
            .failure
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()?;
        (self.archived_entries() <= archived_count).then_some(failure)
    }

    fn archived_entries(&self) -> u64 {
        let retention = self.cluster.view().audit_retention_state();
        retention.unwrap_or_default().unwrap_or_default().archived
    }

    fn set_failure(&self, message: Option<String>) {
        let failure = message.map(|message| {
            metric_definitions::count_archive_failure();
            let failure = StorageFailure::new(SystemClocks::default().wall_ms(), message);
            (failure, self.archived_entries())
        });
        *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// Whether the archive is the one that a restore chose for this cluster, and has nothing from after that restore yet.
    fn begins_after_restore(&self, log: &Log) -> bool {
        let path = self.archive.storage().address().to_path();
        let is_own = self
            .cluster
            .cluster_id()
            .is_some_and(|id| path.ends_with(format!("{RESTORED_ARCHIVE_PREFIX}{id}")));
        is_own
            && log
                .continues
                .last()
                .is_some_and(|earlier| self.archived_entries() <= earlier.records)
    }

    /// Writes and checks the archive for as long as the node runs.
    pub async fn run(self: Arc<Self>) {
        tokio::select! {
            () = self.archive_checkpoints().boxed() => {}
            () = self.check_regularly().boxed() => {}
        }
    }

    async fn archive_checkpoints(self: &Arc<Self>) {
        let mut roots_watch = self.cluster.roots_kept();
        roots_watch.mark_unchanged();
        let checkpoints = stream::unfold(roots_watch, |mut roots_watch| async move {
            roots_watch.changed().await.ok()?;
            Some(((), roots_watch))
        });
        let mut runner = JobRunner::new(Arc::downgrade(self), self.schedule).triggered_by(checkpoints);
        runner.run_next_in(Duration::ZERO);
        // The number of archived entries, and since when it has stalled while more were waiting.
        let mut stall: Option<(u64, Instant)> = None;
        while let Some(run) = runner.next_run().await {
            let Ok(keyring) = self.sealer.keyring() else {
                continue;
            };
            match self.unarchived_after(&keyring) {
                Ok(Some(archived_count)) => {
                    let since = stall.filter(|(before, _)| *before == archived_count);
                    let since = since.map_or_else(Instant::now, |(_, since)| since);
                    stall = Some((archived_count, since));
                    if run.is_due(since) {
                        self.archive(keyring).await;
                    }
                }
                Ok(None) => stall = None,
                Err(error) => {
                    tracing::error!(target: LOG_TARGET, %error, "failed to read the audit archive's progress")
                }
            }
        }
    }

    /// The number of archived entries, if further signed ones are worth a bundle.
    fn unarchived_after(&self, keyring: &Keyring) -> io::Result<Option<u64>> {
        let view = self.cluster.view();
        let archived_count = view.audit_retention_state()?.unwrap_or_default().archived;
        let signed_count = view.newest_roots(1)?.pop().map_or(0, |(_, roots)| roots.size);
        let has_more = signed_count > archived_count && !self.is_idle(&view, keyring, archived_count)?;
        Ok(has_more.then_some(archived_count))
    }

    /// Whether the unarchived entries are only about archiving and pruning. Archiving those would create more
    /// of them forever, so they wait until they are halfway to being pruned by age.
    fn is_idle(&self, view: &StateView, keyring: &Keyring, archived_count: u64) -> io::Result<bool> {
        let keep_ms = view.audit_retention_state()?.unwrap_or_default().keep_ms;
        let now_ms = state_time_ms(view);
        let is_young = |record: &AuditRecord| {
            keep_ms.is_none_or(|keep_ms| record.time_ms.saturating_add(keep_ms / 2) > now_ms)
        };
        let is_own = |record: &AuditRecord| {
            let decrypt = || PlainRecord::open(keyring, &record.sealed, &record.commitment).ok();
            let detail = |plain_record: PlainRecord| plain_record.detail.unwrap_or_default();
            record.action == Action::Prune
                || record.action == Action::AuditRead
                    && decrypt()
                        .is_some_and(|plain_record| detail(plain_record).starts_with(ARCHIVED_DETAIL_PREFIX))
        };
        let Some(first) = view.audit_tree()?.record_of(archived_count)? else {
            return Ok(false);
        };
        let page = view.audit(&AuditFilter::default(), Some(first), IDLE_ENTRIES_MAX + 1, false)?;
        let unarchived_records = page.records;
        Ok(unarchived_records.len() <= IDLE_ENTRIES_MAX
            && unarchived_records
                .iter()
                .all(|(_, record)| is_own(record) && is_young(record)))
    }

    /// Archives everything that is signed.
    async fn archive(self: &Arc<Self>, keyring: Arc<Keyring>) {
        let may_begin =
            Log::of(&self.cluster.view(), &keyring).is_ok_and(|log| self.begins_after_restore(&log));
        let local_log = LocalAuditLog {
            archiver: self.clone(),
            keyring,
            runtime: Handle::current(),
        };
        let archive = Archive::in_storage(self.archive.storage().clone(), may_begin);
        let result = spawn_blocking(move || {
            if may_begin {
                archive
                    .storage()
                    .create_directory()
                    .map_err(archive.file_error::<OperationError>())?;
            }
            archive.catch_up(&local_log)
        })
        .await;
        // The error's text has the panic's message, which may quote plaintext.
        let result = result.map_err(|_| "the archiving thread panicked or was cancelled");
        self.set_failure(match &result {
            Ok(progress) => progress.as_ref().err().map(ToString::to_string),
            Err(error) => Some(error.to_string()),
        });
        match result {
            Ok(Ok(ArchiveProgress {
                missing: Some(missing),
                ..
            })) if !may_begin => {
                tracing::error!(target: LOG_TARGET, ?missing, "audit entries were pruned before they were archived")
            }
            Ok(Ok(progress)) => {
                record_success();
                tracing::debug!(target: LOG_TARGET, records = progress.records, "archived the audit log")
            }
            Ok(Err(error)) => {
                tracing::error!(target: LOG_TARGET, %error, "failed to archive the audit log; will retry")
            }
            Err(error) => {
                tracing::error!(target: LOG_TARGET, %error, "archiving was interrupted; will retry")
            }
        }
    }
}

impl ArchiveSource for LocalAuditLog {
    type Error = OperationError;

    fn keys(&self) -> Result<VerifierKeys, OperationError> {
        Ok(VerifierKeys::read(&self.archiver.cluster, &self.keyring)?)
    }

    fn checkpoint(&self, previous_size: Option<u64>) -> Result<SignedCheckpoint, OperationError> {
        let cluster = &self.archiver.cluster;
        let deadline = Instant::now() + TIMEOUT;
        // Another node may have archived more than this one has applied.
        self.runtime.block_on(cluster.read_barrier(deadline))?;
        let view = cluster.view();
        let missing = || OperationError::Damaged("the audit log's Merkle roots are missing".to_owned());
        let (entry, roots) = view.newest_roots(1)?.pop().ok_or_else(missing)?;
        let consistency = match previous_size {
            Some(old_size) => {
                let proof = view.audit_tree()?.prove_consistency(old_size, roots.size)?;
                let other = || {
                    OperationError::Invalid(format!(
                        "the archive directory belongs to another log, or to this one before a restore: it \
                         has {old_size} entries, and the log has {}; set audit.archive to an empty \
                         directory",
                        roots.size
                    ))
                };
                Some(proof.ok_or_else(other)?.into_iter().map(Hash).collect())
            }
            None => None,
        };
        let checkpoint = Checkpoint::new(&Log::of(&view, &self.keyring)?, entry, roots);
        let signatures = CheckpointSignatures::collect(cluster, &self.keyring, &checkpoint, deadline);
        let signatures = self.runtime.block_on(signatures)?;
        Ok(SignedCheckpoint {
            note: signatures.note(&self.keyring, &checkpoint),
            consistency,
        })
    }

    fn records(&self, first: u64, size: u64) -> Result<Vec<ProvenRecord>, OperationError> {
        // The node may have been sealed since the run began.
        self.archiver.sealer.keyring()?;
        let export = AuditExport {
            size,
            place: None,
            since_ms: None,
            until_ms: None,
            first: Some(first),
            cursor: None,
        };
        let page = export.run(&self.archiver.cluster.view(), &self.keyring)?;
        Ok(page.records)
    }

    fn archived(&self) -> Result<u64, OperationError> {
        let cluster = &self.archiver.cluster;
        let now = cluster.read_barrier(Instant::now() + TIMEOUT);
        self.runtime.block_on(now)?;
        Ok(cluster
            .view()
            .audit_retention_state()?
            .unwrap_or_default()
            .archived)
    }

    fn note_archived(&self, records: u64) -> Result<(), OperationError> {
        let Archiver {
            cluster,
            node_name,
            node_caller,
            ..
        } = &*self.archiver;
        let description = format!("{ARCHIVED_DETAIL_PREFIX}, {records} records");
        let record = PlainRecord::new(node_caller, node_name, Subject::Other(&description));
        let note = Operation::NoteArchived { records };
        let step = record.step_for(cluster, &self.keyring, node_caller, Action::AuditRead, note);
        self.runtime.block_on(propose(cluster, step)).map(drop)
    }
}

/// Proposes one step, and returns the index of its Raft entry.
async fn propose(cluster: &Cluster, step: Step) -> Result<u64, OperationError> {
    let command = Command {
        guards: Vec::new(),
        steps: vec![step],
    };
    let response = cluster.propose(command, Instant::now() + TIMEOUT).await?;
    match response.outcome {
        Outcome::Done(_) => Ok(response.index),
        Outcome::Refused { refusal, .. } => Err(refusal.into()),
    }
}

/// Estimates the state time, which does not advance while nothing is written.
fn state_time_ms(view: &StateView) -> u64 {
    let wall_ms = SystemClocks::default().wall_ms();
    view.time_ms().max(view.calendar().state_now_ms(wall_ms))
}
