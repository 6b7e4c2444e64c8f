//! The periodic jobs of backends. Each is a supervised task that visits the mounts of its backend, in all namespaces.

use crate::{
    address::{MountAddress, RequestTarget},
    backend::Backends,
    errors::VaultError,
    mount_schedule::{MountActivity, MountSchedule},
};
use conclave_api::AppState;
use conclave_jobs::{JobRunner, JobSchedule, Task, record_success};
use conclave_seal::SealStatus;
use conclave_service::{
    mounts::{Engine, LocatedMount, MountUnchanged},
    operations::{Caller, OperationError},
};
use futures::{FutureExt, Stream, future::BoxFuture, stream};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

const LOG_TARGET: &str = "conclave::api::vault::mount_jobs";
/// The runs of one round share a read barrier for this long. Each barrier is a round trip to the other nodes.
const BARRIER_AGE_MAX: Duration = Duration::from_millis(100);

/// Work that a backend does for each of its mounts. Every unsealed node runs it, so it must be safe to run concurrently.
#[derive(Clone, Copy)]
pub struct MountJob {
    /// The task's name. It is a metric label, so it must not change.
    pub name: &'static str,
    pub schedule: JobSchedule,
    /// Does the work that is due. An error is logged, so it must not name a secret.
    pub run: fn(&MountRun) -> BoxFuture<'_, Result<(), VaultError>>,
}

/// One run of a job for one mount.
pub struct MountRun {
    pub app: Arc<AppState>,
    /// The node itself. Its commands are rejected once the mount is disabled or moved.
    pub caller: Caller,
    pub address: MountAddress,
    /// The state time, less how long this node leaves work to the leader.
    due_until_ms: u64,
    /// The state time at this run's read barrier, and when that returned.
    barrier_time: (u64, Instant),
    activity: OnceLock<MountActivity>,
}

impl MountRun {
    /// Whether this node should now do work that is due at this state time.
    pub fn is_due(&self, due_ms: u64) -> bool {
        due_ms <= self.due_until_ms
    }

    /// Reports that, unless the state changes, the mount has no work before this state time, or none at all. The job then
    /// [skips it](crate::mount_schedule). It has no effect if the time is due or the run fails.
    pub fn set_idle_until(&self, due_ms: Option<u64>) {
        let _ = self
            .activity
            .set(due_ms.map_or(MountActivity::IDLE, MountActivity::IdleUntil));
    }

    /// Reports that the mount has no work until it grants a lease.
    pub fn set_idle_until_lease(&self) {
        let _ = self.activity.set(MountActivity::AwaitsLease);
    }

    /// The current state time. It needs no read barrier, because each run starts with one.
    pub fn now_ms(&self) -> u64 {
        let (time_ms, returned_at) = self.barrier_time;
        time_ms.saturating_add(u64::try_from(returned_at.elapsed().as_millis()).unwrap_or(u64::MAX))
    }
}

/// A task for each job of these backends.
pub fn tasks(app: &Arc<AppState>, backends: Backends) -> Vec<Task> {
    let mut tasks = Vec::new();
    for backend in backends.0 {
        for job in backend.jobs {
            let runner = MountJobRunner {
                app: app.clone(),
                backends,
                engine: backend.engine,
                job,
            };
            tasks.push(Task::restarting(job.name, move || runner.clone().run().boxed()).with_rounds());
        }
    }
    tasks
}

#[derive(Clone)]
struct MountJobRunner {
    app: Arc<AppState>,
    backends: Backends,
    engine: Engine,
    job: &'static MountJob,
}

impl MountJobRunner {
    async fn run(self) {
        let runner = JobRunner::new(Arc::downgrade(&self.app.mounts), self.job.schedule);
        // Work may have become due while the cluster was down.
        let mut runner = runner.triggered_by(unsealings(self.app.sealer.status()));
        while let Some(run) = runner.next_run().await {
            match self.visit_due(run.delay).await {
                Ok(()) => record_success(),
                Err(error) => {
                    let (job, error) = (self.job.name, error.message());
                    tracing::warn!(target: LOG_TARGET, job, error, "a job of a secrets engine failed; will retry");
                }
            }
        }
    }

    async fn visit_due(&self, delay: Duration) -> Result<(), VaultError> {
        let job = (self.job.name, self.job.schedule.interval);
        let mut schedule = MountSchedule::start_round(&self.app, job, |engine| engine == self.engine).await?;
        // A cluster without such mounts pays for no read barrier.
        if schedule.is_empty() {
            return Ok(());
        }
        let mut barrier_time = self.read_barrier().await?;
        let (delay_ms, mut result) = (u64::try_from(delay.as_millis()).unwrap_or(u64::MAX), Ok(()));
        for located_mount in schedule.take_due(barrier_time.0.saturating_sub(delay_ms)) {
            // One mount's failure must not block the others.
            let visit = self.visit(&located_mount, delay_ms, &mut barrier_time).await;
            schedule.reschedule(located_mount, *visit.as_ref().unwrap_or(&MountActivity::Busy));
            result = result.and(visit.map(drop));
        }
        result
    }

    async fn read_barrier(&self) -> Result<(u64, Instant), OperationError> {
        let barrier = self.app.cluster.read_barrier(self.app.deadline()).await?;
        Ok((barrier.now_ms(), Instant::now()))
    }

    async fn visit(
        &self,
        located_mount: &LocatedMount,
        delay_ms: u64,
        barrier_time: &mut (u64, Instant),
    ) -> Result<MountActivity, VaultError> {
        let app = &self.app;
        if barrier_time.1.elapsed() >= BARRIER_AGE_MAX {
            *barrier_time = self.read_barrier().await?;
        }
        let namespace = located_mount.namespace.path.as_str();
        let target =
            Arc::new(RequestTarget::resolve(app, self.backends, namespace, &located_mount.path).await?);
        let address = MountAddress::from_target(&target);
        let Some(address) = address.filter(|address| address.mounted.mount.engine == self.engine) else {
            return Ok(MountActivity::Busy);
        };
        let node = app.operations.job_caller();
        let run = MountRun {
            app: app.clone(),
            caller: MountUnchanged::require(&app.mounts, target.clone(), target.preconditions.clone(), node),
            address,
            due_until_ms: barrier_time.0.saturating_sub(delay_ms),
            barrier_time: *barrier_time,
            activity: OnceLock::new(),
        };
        (self.job.run)(&run).await?;
        Ok(run.activity.into_inner().unwrap_or(MountActivity::Busy))
    }
}

/// Yields when the node is first unsealed, and again after each seal.
fn unsealings(status: watch::Receiver<SealStatus>) -> impl Stream<Item = ()> + Send + 'static {
    stream::unfold((status, false), |(mut status, was_unsealed)| async move {
        if was_unsealed {
            status
                .wait_for(|status| status.sealed.is_some())
                .await
                .map(drop)
                .ok()?;
        }
        status
            .wait_for(|status| status.sealed.is_none())
            .await
            .map(drop)
            .ok()?;
        Some(((), (status, true)))
    })
}
