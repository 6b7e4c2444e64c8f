//! The background job that takes a backup when one is due.
//!
//! The leader does it. If the leader cannot, because it is sealed, has no schedule or keeps failing, another node takes over
//! after a delay. The job belongs to no connection and no term, so it survives a reload and a leadership transfer.

mod keys;
mod request;
mod starts;
mod survey;

use crate::{
    LOG_TARGET,
    catalog::{ScheduledFile, directory_name, scheduled_files},
    data_directory::DirectoryStamp,
    history::PlannedFile,
    metric_definitions as metrics,
    record::{BackupRecord, Claim, RecordStore},
    transfer::{Transfer, TransferProgress, WrittenFile},
};
use conclave_backoff::Backoff;
use conclave_cluster::{
    node::Cluster,
    time::{Clocks, SystemClocks},
};
use conclave_config::Config;
use conclave_jobs::{JobOwner, JobRunner, JobSchedule, record_success};
use conclave_object_storage::{AwsError, Storage};
use conclave_proto::backups::{
    BackupHealth, BackupSchedule, BackupStatus, OtherHistory, RunningBackup, StorageFailure, VerifiedBackup,
};
use conclave_seal::Sealer;
use conclave_service::{
    operations::{OperationError, Operations},
    proofs::Archiver,
};
use conclave_types::{calendar, random::random_bytes};
use keys::NewestKey;
use request::BackupRequest;
use starts::StartState;
use std::{
    convert::Infallible,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::OnceCell,
    task::spawn_blocking,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// One node's part in scheduled backups. A node without a schedule only reports those of the others.
pub struct ScheduledBackups {
    records: RecordStore,
    operations: Arc<Operations>,
    archiver: Option<Arc<Archiver>>,
    node_name: String,
    settings: Option<Settings>,
    started_ms: u64,
    start_id: u64,
    /// Set when [`Self::other_history_since_start`] has tried to list the directory.
    first_survey: OnceCell<()>,
    data_dir: PathBuf,
    data_dir_stamp: OnceLock<Option<DirectoryStamp>>,
    local: Mutex<LocalState>,
    /// See [`Transfer::unverified`].
    unverified_file: Arc<Mutex<Option<WrittenFile>>>,
}

/// The `[backup]` section.
struct Settings {
    storage: Storage,
    interval: Duration,
    keep: Option<u32>,
    bytes_per_s: u64,
}

/// What only this node knows.
#[derive(Default)]
struct LocalState {
    /// This node's last backup, in case the cluster could not record it.
    last_success: Option<VerifiedBackup>,
    /// Whether that backup was taken only for new keys.
    is_last_extra: bool,
    /// The start time and progress of the current backup.
    current_backup: Option<(u64, Arc<TransferProgress>)>,
    last_failure: Option<StorageFailure>,
    retention_failure: Option<StorageFailure>,
    /// This node's last file, while the cluster has not recorded it.
    unrecorded_file: Option<PlannedFile>,
    other_history: Option<OtherHistory>,
    /// The stray objects in the cluster's directory that were logged.
    logged_skips: Vec<String>,
    /// `None` before the first survey.
    next_survey: Option<Instant>,
    start: StartState,
    failed_start_writes: u32,
    /// The last backup that an operator requested from this node.
    request: Option<BackupRequest>,
    newest_key: Option<NewestKey>,
}

/// Why a backup is taken.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The interval has passed, or an operator requested it.
    Schedule,
    /// The last backup lacks a key version.
    Keys,
}

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The bounds of the takeover delay, which is otherwise one interval.
const TAKEOVER_DELAY_MIN: Duration = Duration::from_secs(5);
const TAKEOVER_DELAY_MAX: Duration = Duration::from_secs(60);
/// The pause after a failure doubles from the first value up to the second, or to the interval if that is shorter.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
const CLAIM_RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
const CLAIM_TTL_MS: u64 = 30_000;
const STALLED_AFTER: Duration = Duration::from_secs(5 * 60);
/// A backup from further in the future was dated by a wrong clock, and must not postpone the next.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;
/// The timeout of one cluster operation.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping node waits for its upload to be aborted.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The slack before a backup counts as overdue, which matters for very short intervals.
const OVERDUE_SLACK_MS: u64 = 10_000;

impl JobOwner for ScheduledBackups {
    fn is_unsealed(&self) -> bool {
        self.records.sealer.is_unsealed()
    }

    fn is_leader(&self) -> bool {
        self.records.sealer.is_leader()
    }
}

impl ScheduledBackups {
    /// Creates the job and its metrics. [`Self::status`] also reports the `archiver`'s failures.
    pub fn new(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        operations: Arc<Operations>,
        archiver: Option<Arc<Archiver>>,
        config: &Config,
    ) -> Result<Arc<Self>, AwsError> {
        let settings = match &config.backup.to {
            None => None,
            Some(to) => Some(Settings {
                storage: Storage::from_setting("backup.to", to, &config.aws, &config.s3)?,
                interval: config.backup.interval(),
                keep: config.backup.keep,
                bytes_per_s: config.backup.bytes_per_s,
            }),
        };
        metrics::register(settings.as_ref().map(|settings| settings.interval));
        Ok(Arc::new(Self {
            records: RecordStore { cluster, sealer },
            operations,
            archiver,
            node_name: config.node_name.clone(),
            settings,
            started_ms: now_ms(),
            start_id: u64::from_be_bytes(random_bytes()),
            first_survey: OnceCell::new(),
            data_dir: config.data_dir.clone(),
            data_dir_stamp: OnceLock::new(),
            local: Mutex::default(),
            unverified_file: Arc::default(),
        }))
    }

    /// This node's archiver, if it has an `audit.archive`.
    pub fn archiver(&self) -> Option<Arc<Archiver>> {
        self.archiver.clone()
    }

    /// [`Self::status`], and what this node knows about an external archiver.
    pub fn health(&self) -> BackupHealth {
        let mut health = BackupHealth::default();
        (health.status, health.pruning_paused) = (self.status(), self.is_pruning_paused());
        if self.archiver.is_none() {
            let view = self.records.cluster.view();
            health.external_archive_ms = Archiver::recent_external_run_ms(&view).unwrap_or_default();
        }
        health
    }

    /// See [`BackupHealth::pruning_paused`]. Read errors are ignored, because the node detects and reports corruption itself.
    pub fn is_pruning_paused(&self) -> bool {
        self.archiver.is_none() && Archiver::is_pruning_gated(&self.records.cluster.view()).unwrap_or(false)
    }

    /// The schedule, the last success and this node's failures, from its applied state.
    pub fn status(&self) -> BackupStatus {
        let record = self.record().ok();
        let mut status = BackupStatus::default();
        status.last_success = record.as_ref().and_then(|record| record.last_success.clone());
        status.last_success_unknown = record.is_none();
        status.other_history = self.other_history();
        let last = status.last_success.as_ref();
        let (last_ms, duration_ms) = last.map_or((0, 0), |last| (last.time_ms, last.duration_ms));
        let since_ms = if last.is_some() { last_ms } else { self.started_ms };
        if let Some(settings) = &self.settings {
            let mut schedule = BackupSchedule::default();
            schedule.to = settings.storage.address().to_string();
            (schedule.every_ms, schedule.keep) = (settings.interval.as_millis() as u64, settings.keep);
            // The data is already one duration old when a backup counts, and the next one takes as long.
            let allowed_ms = 2 * (schedule.every_ms + duration_ms) + OVERDUE_SLACK_MS;
            status.overdue = record.is_some() && now_ms().saturating_sub(since_ms) > allowed_ms;
            status.schedule = Some(schedule);
        }
        if let Some(archiver) = &self.archiver {
            status.archive = Some(archiver.destination().storage().address().to_string());
            status.archive_failure = archiver.failure();
        }
        let local = self.local();
        status.running = local.current_backup.as_ref().map(|(started_ms, progress)| {
            let mut running_backup = RunningBackup::default();
            running_backup.started_ms = *started_ms;
            running_backup.written_bytes = progress.written_bytes.load(Ordering::Relaxed);
            running_backup.verified_bytes = progress.verified_bytes.load(Ordering::Relaxed);
            running_backup
        });
        let failure = local.last_failure.clone();
        status.last_failure = failure.filter(|failure| failure.time_ms > last_ms + duration_ms);
        let has_retention = self
            .settings
            .as_ref()
            .is_some_and(|settings| settings.keep.is_some());
        status.retention_failure = match &status.other_history {
            Some(other) if has_retention => {
                let message = "retention is stopped, because the directory has backups of another history";
                Some(StorageFailure::new(other.checked_ms, message.to_owned()))
            }
            _ => local.retention_failure.clone(),
        };
        status
    }

    /// Takes backups and updates the metrics until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        // An earlier run may have panicked during a backup.
        self.local().current_backup = None;
        tokio::select! {
            () = self.clone().take_backups(stop) => {}
            never = self.follow_starts() => match never {},
        }
    }

    async fn take_backups(self: Arc<Self>, stop: CancellationToken) {
        let settings = self.settings.as_ref();
        let interval = settings.map_or(RETRY_PAUSE_MAX, |settings| settings.interval);
        let schedule = JobSchedule {
            interval: CHECK_INTERVAL,
            takeover_delay: interval.clamp(TAKEOVER_DELAY_MIN, TAKEOVER_DELAY_MAX),
        };
        let mut runner = JobRunner::new(Arc::downgrade(&self), schedule);
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, interval.min(RETRY_PAUSE_MAX));
        let (mut due_since, mut not_before) = (None, Instant::now());
        while let Some(run) = stop.run_until_cancelled(runner.next_run()).await.flatten() {
            if let Some(settings) = settings
                && stop.run_until_cancelled(self.survey_if_due(settings)).await == Some(true)
            {
                not_before = Instant::now();
            }
            let Ok(record) = self.record() else { continue };
            metrics::set_last_success(&record.last_success.clone().unwrap_or_default());
            let Some(settings) = settings else { continue };
            let [is_scheduled, is_for_keys] =
                [Purpose::Schedule, Purpose::Keys].map(|purpose| self.is_due(settings, &record, purpose));
            if !is_scheduled && !is_for_keys {
                due_since = None;
                continue;
            }
            if self.skips_pause(&record) {
                not_before = Instant::now();
            }
            let is_due =
                run.is_due(*due_since.get_or_insert_with(Instant::now)) || self.is_requested(&record);
            if !is_due || stop.is_cancelled() || self.awaits_witness(&record) {
                continue;
            }
            let is_paused = Instant::now() < not_before;
            let purpose = if is_scheduled && !is_paused {
                Purpose::Schedule
            } else if is_for_keys && (!is_paused || self.local().last_failure.is_none()) {
                Purpose::Keys
            } else {
                continue;
            };
            let abort_timer = async {
                stop.cancelled().await;
                sleep(ABORT_TIMEOUT).await;
            };
            let unverified_file = self.unverified_file(settings);
            let start_time = unverified_file
                .as_ref()
                .map_or_else(Instant::now, |file| file.start_time.into());
            let result = tokio::select! {
                result = self.attempt(settings, purpose, unverified_file, &stop) => result,
                () = abort_timer => return,
            };
            due_since = None;
            match result {
                Ok(false) => {}
                Ok(true) => {
                    record_success();
                    backoff.reset();
                    // With a clock that is ahead of the cluster's, the next backup would seem due immediately.
                    if purpose == Purpose::Schedule {
                        not_before = start_time + interval;
                    }
                }
                Err(_) if stop.is_cancelled() => return,
                Err(error) => {
                    tracing::error!(target: LOG_TARGET, error, "a scheduled backup failed; will retry");
                    metrics::count_failure();
                    self.local().last_failure = Some(StorageFailure::new(now_ms(), error));
                    not_before = Instant::now() + backoff.pause();
                }
            }
        }
    }

    /// The cluster's record, with this node's last backup.
    fn record(&self) -> Result<BackupRecord, OperationError> {
        let (mut record, _) = self.records.load()?;
        let unrecorded_file = self.local().unrecorded_file;
        if unrecorded_file.is_some() {
            self.extend_history(&mut record, &[], unrecorded_file);
        }
        let local = self.local();
        if let Some(local_backup) = &local.last_success {
            record.add(local_backup, local.is_last_extra);
        }
        Ok(record)
    }

    /// Whether a backup is due and no other node is taking it.
    fn is_due(&self, settings: &Settings, record: &BackupRecord, purpose: Purpose) -> bool {
        let now_ms = now_ms();
        // After an election, the new leader does not wait for the claim of a node that has probably died.
        let is_stale = |claim: &Claim| self.is_leader() && claim.term < self.term();
        let is_claimed = record
            .claim
            .as_ref()
            .is_some_and(|claim| claim.node != self.node_name && is_live(claim) && !is_stale(claim));
        if purpose == Purpose::Keys {
            return self.is_due_for_keys(settings, record) && !is_claimed;
        }
        let is_old = record.last_success.as_ref().is_none_or(|last| {
            let address = settings.storage.address().to_path();
            // After a change of `backup.to`, the new place gets its first backup without waiting.
            let has_moved = !Path::new(&last.location).starts_with(address)
                && (last.node == self.node_name || self.is_leader())
                && self.local().last_success.is_none();
            let scheduled_ms = record.last_scheduled_ms(last);
            has_moved
                || last.time_ms.max(scheduled_ms) > now_ms + CLOCK_SKEW_MAX_MS
                || u128::from(now_ms.saturating_sub(scheduled_ms)) >= settings.interval.as_millis()
        });
        (is_old || self.is_requested(record)) && !is_claimed
    }

    /// Takes one backup or verifies `unverified_file`, records it and deletes old ones. Returns false if another node was faster.
    async fn attempt(
        &self,
        settings: &Settings,
        purpose: Purpose,
        unverified_file: Option<WrittenFile>,
        stop: &CancellationToken,
    ) -> Result<bool, String> {
        let (directory, files) = self.prepare_directory(settings).await?;
        let planned_file = match unverified_file {
            Some(_) => self.local().unrecorded_file,
            None => self.plan_file(),
        };
        let claim = |record: &mut BackupRecord| {
            // A file without an ID would look foreign to a history that has begun since it was planned.
            let lacks_id = unverified_file.is_none() && planned_file.is_none() && record.history.is_some();
            let is_due = self.is_due(settings, record, purpose) && !lacks_id;
            record.claim = Some(self.claim());
            self.extend_history(record, &files, planned_file);
            is_due
        };
        match self.records.update(&claim, Instant::now() + TIMEOUT).await {
            Ok(false) => return Ok(false),
            Ok(true) => self.local().unrecorded_file = None,
            // If the claim cannot be stored, a duplicate backup is better than none.
            Err(_) => self.local().unrecorded_file = planned_file,
        }
        if self.local().last_failure.is_some() {
            // The storage may be full, and `keep` may have been lowered to make room.
            self.survey_and_prune(settings).await;
        }
        let progress = Arc::new(TransferProgress::default());
        self.local().current_backup = Some((now_ms(), progress.clone()));
        let transfer = Transfer {
            directory,
            node_name: self.node_name.clone(),
            bytes_per_s: settings.bytes_per_s,
            progress: progress.clone(),
            unverified_file: self.unverified_file.clone(),
            stop: stop.clone(),
        };
        let result = tokio::select! {
            result = self.take(transfer, planned_file, unverified_file) => result,
            never = self.renew_claim(&progress) => match never {},
        };
        let is_extra = purpose == Purpose::Keys;
        if let Ok(backup) = &result {
            let (location, bytes, duration_ms) = (backup.location.as_str(), backup.bytes, backup.duration_ms);
            tracing::info!(target: LOG_TARGET, location, bytes, duration_ms, "wrote and verified a scheduled backup");
            let mut local = self.local();
            (local.last_success, local.last_failure) = (Some(backup.clone()), None);
            local.is_last_extra = is_extra;
            metrics::set_last_success(backup);
        }
        self.local().current_backup = None;
        let finish = |record: &mut BackupRecord| {
            record.claim.take_if(|claim| claim.node == self.node_name);
            self.extend_history(record, &files, planned_file);
            if let Ok(backup) = &result {
                record.add(backup, is_extra);
                if is_extra {
                    self.spend_budget(settings, record, backup);
                }
            }
            true
        };
        match self.records.update(&finish, Instant::now() + TIMEOUT).await {
            Ok(_) => self.local().unrecorded_file = None,
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "failed to tell the other nodes the result of a backup");
            }
        }
        result?;
        self.survey_and_prune(settings).await;
        Ok(true)
    }

    /// The cluster's own directory.
    fn directory(&self, settings: &Settings) -> Result<Storage, String> {
        let cluster = &self.records.cluster;
        let cluster_id = cluster.cluster_id().ok_or("the node belongs to no cluster")?;
        Ok(settings
            .storage
            .child(&directory_name(cluster.name(), &cluster_id.to_string())))
    }

    /// Returns the cluster's own directory and its files. An unusable destination fails here, before anything is audited.
    async fn prepare_directory(&self, settings: &Settings) -> Result<(Storage, Vec<ScheduledFile>), String> {
        let (storage, directory) = (settings.storage.clone(), self.directory(settings)?);
        let task = spawn_blocking(move || -> io::Result<_> {
            storage.create_directory()?;
            directory.create_directory()?;
            directory.remove_abandoned()?;
            let files = scheduled_files(&directory.list()?);
            Ok((directory, files))
        });
        let task_result = task.await.unwrap_or_else(|error| Err(error.into()));
        task_result.map_err(|error| format!("cannot use {}: {error}", settings.storage.address()))
    }

    /// The file that could not be read back, unless it is so old that the next one is due.
    fn unverified_file(&self, settings: &Settings) -> Option<WrittenFile> {
        let unverified_file = self
            .unverified_file
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        unverified_file
            .clone()
            .filter(|file| file.start_time.elapsed() < settings.interval)
    }

    async fn take(
        &self,
        transfer: Transfer,
        planned_file: Option<PlannedFile>,
        unverified_file: Option<WrittenFile>,
    ) -> Result<VerifiedBackup, String> {
        let started_ms = now_ms();
        let transfer_result = match unverified_file {
            Some(file) => spawn_blocking(move || transfer.read_back(file)).await,
            None => {
                let cannot_start = |error: OperationError| format!("cannot start a backup: {error}");
                let history = self
                    .record()
                    .map_err(cannot_start)?
                    .history
                    .filter(|_| planned_file.is_some());
                let lines = history.map(|history| history.to_line()).unwrap_or_default();
                let start_result = self
                    .operations
                    .scheduled_backup_with(lines, Instant::now() + TIMEOUT)
                    .await;
                let (parts, key) = start_result.map_err(cannot_start)?;
                spawn_blocking(move || transfer.run(parts, key, planned_file.map(|file| file.id))).await
            }
        };
        // The error's text has the panic's message, which may quote plaintext.
        let mut backup = transfer_result
            .map_err(|_| "the backup was interrupted: its thread panicked or was cancelled".to_owned())??;
        backup.time_ms = calendar::to_date_ms(backup.time_ms);
        // The cluster's time stays ahead after a wrong clock, until an operator corrects it. The alert would then be late.
        if backup.time_ms > started_ms + CLOCK_SKEW_MAX_MS {
            backup.time_ms = started_ms;
        }
        Ok(backup)
    }

    /// Stops renewing while the transfer is stalled, for example on a hard NFS mount, so that another node takes over.
    async fn renew_claim(&self, progress: &TransferProgress) -> Infallible {
        let renew = |record: &mut BackupRecord| {
            let is_own = record
                .claim
                .as_ref()
                .is_none_or(|claim| claim.node == self.node_name);
            record.claim = Some(self.claim());
            is_own
        };
        let (mut bytes, mut last_progress) = (0, Instant::now());
        loop {
            sleep(CLAIM_RENEWAL_INTERVAL).await;
            if progress.total_bytes() > bytes {
                (bytes, last_progress) = (progress.total_bytes(), Instant::now());
            }
            if last_progress.elapsed() > STALLED_AFTER {
                continue;
            }
            if let Err(error) = self.records.update(&renew, Instant::now() + TIMEOUT).await {
                tracing::debug!(target: LOG_TARGET, %error, "failed to tell the other nodes that a backup is running");
            }
        }
    }

    fn claim(&self) -> Claim {
        Claim {
            node: self.node_name.clone(),
            term: self.term(),
            until_ms: now_ms() + CLAIM_TTL_MS,
        }
    }

    fn term(&self) -> u64 {
        self.records.cluster.status().borrow().raft.term
    }

    fn local(&self) -> MutexGuard<'_, LocalState> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a claim has neither expired nor been dated by a wrong clock.
fn is_live(claim: &Claim) -> bool {
    let now_ms = now_ms();
    (now_ms..=now_ms + 2 * CLAIM_TTL_MS).contains(&claim.until_ms)
}

fn now_ms() -> u64 {
    SystemClocks::default().wall_ms()
}
