//! [`Usage`], one node's usage tracking: it records accesses, stores them periodically and at shutdown, and takes
//! snapshots.

use crate::{
    DAY_MS, LOG_TARGET, UsageError, UsageSnapshot, Watchlist,
    collector::{Access, Collector},
    coverage::NodeReport,
    metric_definitions,
    run_marker::RunMarker,
    storage::{RecordId, Storage},
    writer::Batch,
};
use conclave_cluster::{
    apply::IDENTITY_INDEX,
    model::{NameKey, SecretId, Version},
    node::{Cluster, ProposeError},
    state::StateView,
};
use conclave_config::UsageSection;
use conclave_identity::Caller;
use conclave_jobs::{JobOwner, JobRunner, JobSchedule, TaskFuture, record_success, spawn_standalone};
use conclave_seal::{PlaintextCache, Sealer};
use std::{
    io,
    path::Path,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};
use tokio::{
    sync::{Mutex, watch},
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

/// Every build that supports this state machine version tracks usage. Below it, nothing is written.
const MIN_STATE_MACHINE_VERSION: u32 = IDENTITY_INDEX;
/// How often the job checks whether the collector is crowded, and retries a failed write.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping node waits for a quorum. Without one, the other nodes are usually stopping too.
const SHUTDOWN_BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// One node's usage tracking.
pub struct Usage {
    pub(crate) cluster: Cluster,
    sealer: Arc<Sealer>,
    settings: UsageSection,
    collector: Arc<Collector>,
    marker: RunMarker,
    /// When this process first saw [`MIN_STATE_MACHINE_VERSION`].
    tracking_since: OnceLock<Instant>,
    /// Locked during a write.
    progress: Mutex<WriteProgress>,
    watchlist: watch::Sender<Option<Arc<Watchlist>>>,
}

#[derive(Default)]
struct WriteProgress {
    /// The day of this process's last successful write. The first write of a day applies retention.
    last_day: Option<u64>,
    has_stopped: bool,
}

impl Usage {
    /// Starts the background job, which runs until the last handle is dropped. Call it before the first request.
    pub fn start(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        settings: UsageSection,
        data_dir: &Path,
    ) -> Arc<Self> {
        let usage = Self::new(cluster, sealer, settings, data_dir);
        spawn_standalone("usage", &usage, Self::write_task);
        usage
    }

    /// Like [`Self::start`], for a caller that runs [`Self::write_task`] itself.
    pub fn new(cluster: Cluster, sealer: Arc<Sealer>, settings: UsageSection, data_dir: &Path) -> Arc<Self> {
        metric_definitions::register();
        let usage = Arc::new(Self {
            cluster,
            sealer,
            settings,
            collector: Arc::new(Collector::new()),
            marker: RunMarker::create(data_dir),
            tracking_since: OnceLock::new(),
            progress: Mutex::default(),
            watchlist: watch::Sender::new(None),
        });
        let cache: Weak<Self> = Arc::downgrade(&usage);
        usage.sealer.register_cache(cache);
        usage
    }

    /// The task that stores the observations periodically. They stay in memory until a write has succeeded.
    pub fn write_task(self: &Arc<Self>) -> TaskFuture {
        let (weak, mut status) = (Arc::downgrade(self), self.cluster.status());
        let interval = self.write_interval();
        Box::pin(async move {
            let is_supported = status
                .wait_for(|status| status.rules_version >= MIN_STATE_MACHINE_VERSION)
                .await
                .is_ok();
            if is_supported {
                if let Some(usage) = weak.upgrade() {
                    usage.tracking_since.get_or_init(Instant::now);
                }
                write_periodically(weak, interval).await;
            }
        })
    }

    pub fn settings(&self) -> &UsageSection {
        &self.settings
    }

    /// How often a node stores its observations.
    pub fn write_interval(&self) -> Duration {
        Duration::from_millis(self.settings.write_every_ms)
    }

    /// The result of this node's last scan of all secrets.
    pub fn watchlist(&self) -> Option<Arc<Watchlist>> {
        self.watchlist.borrow().clone()
    }

    pub fn set_watchlist(&self, watchlist: Watchlist) {
        self.watchlist.send_replace(Some(Arc::new(watchlist)));
    }

    /// Records that a caller received a version's value at this state time.
    pub fn record_read(&self, caller: &Caller, secret: SecretId, version: Version, time_ms: u64) {
        let access = Access {
            subject: secret.0,
            caller,
            version: version.get(),
            is_poll: false,
            time_ms,
        };
        self.collector.record(&access, &|| Some(secret));
    }

    /// Records that a poll found `version` still active in `view`.
    pub fn record_poll(
        &self,
        caller: &Caller,
        view: &StateView,
        name_key: &NameKey,
        version: Version,
        time_ms: u64,
    ) {
        let access = Access {
            subject: name_key.name.0,
            caller,
            version: version.get(),
            is_poll: true,
            time_ms,
        };
        self.collector
            .record(&access, &|| view.polled_secret(name_key).ok()?);
    }

    /// The table after a read barrier, together with what this node has not stored yet. It writes nothing.
    pub async fn snapshot(&self, deadline: Instant) -> Result<UsageSnapshot, UsageError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        // Before the view is taken, so that a concurrent write cannot hide an observation from both.
        let collector = self.collector.clone();
        let pending = blocking(move || collector.pending()).await?;
        let storage = self.storage(deadline).await?;
        let coverage = match self.report(now_ms, false) {
            Some(report) => Some(storage.coverage(&report)?.record),
            None => None,
        };
        Ok(UsageSnapshot::new(storage, pending, coverage))
    }

    /// Stores the remaining observations. Call it after the last request. If it fails, the next start records the
    /// loss.
    pub async fn shutdown(&self, deadline: Instant) {
        match timeout_at(deadline, self.write_last()).await {
            Ok(true) => self.marker.remove(),
            Ok(false) | Err(_) => {
                tracing::info!(target: LOG_TARGET, "stopping with usage that is not stored; the covered period restarts");
            }
        }
    }

    /// Returns whether every observation and every loss is stored.
    async fn write_last(&self) -> bool {
        let mut progress = self.progress.lock().await;
        progress.has_stopped = true;
        let has_written = progress.last_day.is_some();
        let has_unstored_loss = self.marker.was_interrupted && !has_written;
        let batch = self.begin_batch(false).await;
        let Ok(batch) = batch else { return false };
        if batch.observations.is_empty() && !has_written {
            return !has_unstored_loss;
        }
        if self.cluster.state_machine_version() < MIN_STATE_MACHINE_VERSION {
            // No covered period has begun, so there is none to restart.
            return true;
        }
        let deadline = Instant::now() + SHUTDOWN_BARRIER_TIMEOUT;
        if let Ok(storage) = self.storage(deadline).await
            && let Some(report) = self.report(storage.now_ms, true)
            && self.write(batch.clone(), &report).await.is_ok()
        {
            return true;
        }
        if has_unstored_loss || self.collector.lost_until_ms() > 0 {
            return false;
        }
        if batch.observations.is_empty() {
            return true;
        }
        // Polls that only repeat what the table has for today need no write.
        let Ok(storage) = self.local_storage(0) else {
            return false;
        };
        let steps = blocking(move || batch.steps(&storage, 0)).await;
        matches!(steps, Ok(Ok((steps, _))) if steps.is_empty())
    }

    async fn write_pending(&self) -> Result<(), UsageError> {
        let mut progress = self.progress.lock().await;
        let now_ms = self.storage(Instant::now() + BARRIER_TIMEOUT).await?.now_ms;
        // The report comes first: the batch must have everything from before its time.
        let Some(report) = self.report(now_ms, false).filter(|_| !progress.has_stopped) else {
            return Ok(());
        };
        let today = Some(now_ms / DAY_MS);
        let batch = self.begin_batch(progress.last_day != today).await?;
        self.write(batch, &report).await?;
        self.collector.finish_batch();
        progress.last_day = today;
        self.measure().await
    }

    /// Whether the coverage may still describe this node's previous process, for example as stopped.
    async fn is_restart_unreported(&self) -> bool {
        let has_written = self.progress.lock().await.last_day.is_some();
        let stored_bytes = || self.local_storage(0)?.size_bytes(RecordId::Coverage);
        !has_written && stored_bytes().is_ok_and(|size_bytes| size_bytes > 0)
    }

    async fn begin_batch(&self, is_sweep: bool) -> Result<Arc<Batch>, UsageError> {
        let collector = self.collector.clone();
        Ok(Arc::new(Batch {
            observations: blocking(move || collector.begin_batch()).await?,
            settings: self.settings.clone(),
            is_sweep,
        }))
    }

    /// `None` until all members track usage, and on a node that is not a member.
    fn report(&self, now_ms: u64, has_stopped: bool) -> Option<NodeReport> {
        if self.cluster.state_machine_version() < MIN_STATE_MACHINE_VERSION {
            return None;
        }
        let tracking_duration = self.tracking_since.get_or_init(Instant::now).elapsed();
        let status = self.cluster.current_status().raft;
        let members = status.members.iter();
        Some(NodeReport {
            cluster: status.cluster_id?,
            node: status.raft_id.filter(|id| status.members.contains_key(id))?,
            members: members
                .map(|(id, member)| (*id, member.record.name.clone()))
                .collect(),
            now_ms,
            tracking_since_ms: now_ms.saturating_sub(u64::try_from(tracking_duration.as_millis()).ok()?),
            was_interrupted: self.marker.was_interrupted,
            lost_until_ms: self.collector.lost_until_ms(),
            write_interval_ms: self.settings.write_every_ms,
            has_stopped,
        })
    }

    /// The records after a read barrier.
    pub(crate) async fn storage(&self, deadline: Instant) -> Result<Storage, UsageError> {
        // A sealed node fails without waiting for the barrier.
        self.sealer.keyring()?;
        self.local_storage(self.cluster.read_barrier(deadline).await?.now_ms())
    }

    /// The records that this node has applied.
    pub(crate) fn local_storage(&self, now_ms: u64) -> Result<Storage, UsageError> {
        let view = self.cluster.view();
        Ok(Storage {
            now_ms: now_ms.max(view.time_ms()),
            view,
            keyring: self.sealer.keyring()?,
        })
    }
}

impl JobOwner for Usage {
    fn is_unsealed(&self) -> bool {
        self.sealer.is_unsealed()
    }

    fn is_leader(&self) -> bool {
        self.sealer.is_leader()
    }
}

impl PlaintextCache for Usage {
    fn forget_opened(&self) {
        self.collector.forget_callers();
    }
}

/// Every node writes, even without observations: only that shows that it had none.
async fn write_periodically(usage: Weak<Usage>, interval: Duration) {
    let schedule = JobSchedule {
        interval: interval.min(CHECK_INTERVAL),
        takeover_delay: Duration::ZERO,
    };
    let mut runner = JobRunner::new(usage, schedule);
    let (mut due, mut is_failing) = (Instant::now() + interval, false);
    while let Some(run) = runner.next_run().await {
        if !run.is_due(due) && !run.owner.collector.is_crowded() && !run.owner.is_restart_unreported().await {
            continue;
        }
        let start = Instant::now();
        let write_result = run.owner.write_pending().await;
        match &write_result {
            Ok(()) => {
                due = start + interval;
                record_success();
            }
            Err(error) if !is_failing => {
                tracing::warn!(target: LOG_TARGET, %error, "failed to store usage; will retry");
            }
            Err(_) => {}
        }
        is_failing = write_result.is_err();
    }
}

/// Runs work that reads the disk or takes long on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, UsageError> {
    spawn_blocking(work).await.map_err(|error| {
        if error.is_cancelled() {
            ProposeError::Stopping.into()
        } else {
            // The error's text has the panic's message, which may quote plaintext.
            io::Error::other("a blocking job panicked").into()
        }
    })
}
