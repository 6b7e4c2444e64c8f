//! The job that visits all connections. Each has a task of its own, so a dead target delays no other.

use super::{
    MountConnection, is_supported,
    record::results,
    watch::{Watch, Watches},
};
use crate::{EffectEngine, job::WarningLimit, metric_definitions, pause, snapshot::Snapshot, tombstone};
use conclave_api::AppState;
use conclave_jobs::{JobRunner, JobSchedule, TaskFuture, record_success, resume_panic};
use conclave_proto::reconciliation::ExternalEffectsReport;
use conclave_service::mounts::{Engine, LocatedMount};
use conclave_types::calendar;
use conclave_vault::{
    backend::Backends,
    errors::VaultError,
    key_errors::is_changing,
    mount_schedule::{MountActivity, MountSchedule},
};
use futures::FutureExt;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{sync::Semaphore, task::JoinSet, time::Instant};

const LOG_TARGET: &str = "conclave::effects::job";
const SCHEDULE: JobSchedule = JobSchedule {
    interval: Duration::from_secs(3),
    takeover_delay: Duration::from_secs(10),
};
const CONCURRENT_CHECKS: usize = 8;
/// How long a status waits for the leader's time. It must also work without a quorum.
const CLOCK_TIMEOUT: Duration = Duration::from_millis(500);
const TRIM_INTERVAL: Duration = Duration::from_secs(60);

/// For the status, whose route belongs to an API that knows no backends. They depend only on the program.
static BACKENDS: OnceLock<Backends> = OnceLock::new();

struct ReconcileJob {
    app: Arc<AppState>,
    backends: Backends,
    tasks: JoinSet<Result<(), VaultError>>,
    permits: Arc<Semaphore>,
    next_trim: Instant,
}

/// The task that every node runs.
pub fn task(app: Arc<AppState>, backends: Backends) -> TaskFuture {
    BACKENDS.get_or_init(|| backends);
    Box::pin(async move {
        let mut runner = JobRunner::new(Arc::downgrade(&app.mounts), SCHEDULE);
        let mut warnings = WarningLimit::default();
        let mut job = ReconcileJob {
            app,
            backends,
            tasks: JoinSet::new(),
            permits: Arc::new(Semaphore::new(CONCURRENT_CHECKS)),
            next_trim: Instant::now(),
        };
        while let Some(run) = runner.next_run().await {
            let mut result = job.visit_all(run.delay).await;
            match result {
                Ok(()) => record_success(),
                Err(_) => metric_definitions::set_reconciliations(None),
            }
            while let Some(task) = job.tasks.try_join_next() {
                result = result.and(task.map_err(resume_panic).unwrap_or(Ok(())));
            }
            if !is_changing(&result)
                && let Err(error) = result
                && !job.app.stopping.is_cancelled()
                && warnings.allows()
            {
                let error = error.message();
                tracing::warn!(target: LOG_TARGET, error, "failed to compare accounts with their leases; will retry");
            }
        }
    })
}

impl ReconcileJob {
    async fn visit_all(&mut self, delay: Duration) -> Result<(), VaultError> {
        // A cluster that never had such a mount pays for no search and no read barrier.
        if !is_supported(&self.app) || !pause::has_record(&self.app)? {
            metric_definitions::set_reconciliations(Some((&[], 0)));
            return Ok(());
        }
        let snapshot = Snapshot::current(&self.app).await?;
        let mut connections = Vec::new();
        let search = self.find_checked_connections(&mut connections).await;
        let stored_results = results(&connections, &snapshot);
        for connection in connections {
            if connection.generation().is_some()
                && !connection.is_dormant
                && let Ok(mut watch) = Watch::of(&connection).try_lock_owned()
            {
                let permits = self.permits.clone();
                self.tasks
                    .spawn(async move { watch.advance(&connection, delay, &permits).await }.boxed());
            }
        }
        if self.next_trim + delay <= Instant::now() {
            self.next_trim = Instant::now() + TRIM_INTERVAL;
            let app = self.app.clone();
            self.tasks.spawn(async move { Ok(tombstone::trim(&app).await?) });
        }
        search?;
        metric_definitions::set_reconciliations(Some((
            &stored_results?,
            calendar::to_date_ms(snapshot.now_ms),
        )));
        Ok(())
    }

    /// Adds at least the connections that are checked. One mount's error does not hide the others.
    async fn find_checked_connections(&self, all: &mut Vec<MountConnection>) -> Result<(), VaultError> {
        let (app, backends) = (&self.app, self.backends);
        let job = ("external-reconciliation", SCHEDULE.interval);
        let mut schedule =
            MountSchedule::start_round(app, job, |engine| has_effects(backends, engine)).await?;
        let is_checked =
            |connection: &MountConnection| connection.summary.is_enabled && !connection.is_dormant;
        let mut result = Ok(());
        // Time alone gives an idle mount no work.
        for mount in schedule.take_due(0) {
            let connections = mount_connections(app, backends, &mount).await;
            let activity = match &connections {
                Ok(connections) if !connections.iter().any(is_checked) => MountActivity::IDLE,
                _ => MountActivity::Busy,
            };
            schedule.reschedule(mount, activity);
            result = result.and(connections.map(|connections| all.extend(connections)));
        }
        result
    }
}

fn has_effects(backends: Backends, engine: Engine) -> bool {
    !engine.is_login() && EffectEngine::find(backends, engine.name()).is_ok()
}

/// Lists a mount's connections, and drops this node's watches of those that are changed or deleted.
async fn mount_connections(
    app: &Arc<AppState>,
    backends: Backends,
    mount: &Arc<LocatedMount>,
) -> Result<Vec<MountConnection>, VaultError> {
    let connections = MountConnection::list(app, backends, mount).await?;
    app.mount_states.get::<Watches>(mount).retain(&connections);
    Ok(connections)
}

/// Adds the connections of all mounts. One mount's error does not hide the others.
async fn find_connections(
    app: &Arc<AppState>,
    backends: Backends,
    all: &mut Vec<MountConnection>,
) -> Result<(), VaultError> {
    let mut result = Ok(());
    for mount in app.mounts_of_type(|engine| has_effects(backends, engine)).await? {
        let connections = mount_connections(app, backends, &mount).await;
        result = result.and(connections.map(|connections| all.extend(connections)));
    }
    result
}

/// Adds the results of all connections, from this node's applied state.
pub(crate) async fn add_results(
    app: &Arc<AppState>,
    report: &mut ExternalEffectsReport,
) -> Result<(), VaultError> {
    if let Some(backends) = BACKENDS.get().filter(|_| is_supported(app)) {
        let mut connections = Vec::new();
        let search = find_connections(app, *backends, &mut connections).await;
        let mut snapshot = Snapshot::applied(app).await?;
        // The state time stalls in an idle cluster, which would make results look recent.
        if let Ok(barrier) = app.cluster.read_barrier(Instant::now() + CLOCK_TIMEOUT).await {
            snapshot.now_ms = snapshot.now_ms.max(barrier.now_ms());
        }
        report.status.time_ms = calendar::to_date_ms(snapshot.now_ms);
        report.connections = Some(results(&connections, &snapshot)?);
        search?;
    }
    Ok(())
}
