//! Runs on every node: records its start and its evidence of a copy, confirms other members, and reports the pause.

use super::{LOG_TARGET, metric_definitions as metrics, status::has_mounts, store};
use conclave_api::AppState;
use conclave_jobs::{TaskFuture, record_success};
use conclave_proto::external_effects::Pause;
use conclave_service::operations::OperationError;
use futures::FutureExt;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two searches for mounts, as a multiple of the time that a search takes.
const SEARCH_PAUSE_FACTOR: u32 = 200;
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The last search for mounts with external effects, which reads every namespace.
struct MountSearch {
    has_mounts: bool,
    applied_index: Option<u64>,
    next_time: Instant,
}

/// The task that every node runs.
pub fn task(app: Arc<AppState>) -> TaskFuture {
    metrics::register();
    async move {
        let mut search = MountSearch {
            has_mounts: false,
            applied_index: None,
            next_time: Instant::now(),
        };
        let mut logged_pause = None;
        loop {
            sleep(INTERVAL).await;
            match run(&app, &mut search).await {
                Ok(pause) => {
                    metrics::set_paused(Some(pause.is_some()));
                    if pause != logged_pause {
                        log(pause.as_ref());
                        logged_pause = pause;
                    }
                    record_success();
                }
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, "failed to check the pause; will retry");
                    metrics::set_paused(None);
                }
            }
        }
    }
    .boxed()
}

/// Returns the pause, unless the cluster has no mount that it affects.
async fn run(app: &AppState, search: &mut MountSearch) -> Result<Option<Pause>, OperationError> {
    if store::load(app)?.is_none() && !search.has_mounts(app).await? {
        return Ok(None);
    }
    let (mut record, mut node) = store::announced(app).await?;
    if record.observe(&node) {
        store::update(app, &|_, _| false).await?;
        (record, node) = store::announced(app).await?;
    }
    match record.pause_of(&node) {
        Some(pause) if search.has_mounts(app).await? => Ok(Some(pause)),
        _ => Ok(None),
    }
}

fn log(pause: Option<&Pause>) {
    match pause {
        Some(cause) => tracing::warn!(target: LOG_TARGET, %cause, "external effects are paused"),
        None => tracing::info!(target: LOG_TARGET, "external effects are no longer paused"),
    }
}

impl MountSearch {
    async fn has_mounts(&mut self, app: &AppState) -> Result<bool, OperationError> {
        let (applied_index, start_time) = (app.cluster.view().applied_index(), Instant::now());
        if applied_index != self.applied_index && start_time >= self.next_time {
            self.has_mounts = has_mounts(app).await?;
            self.applied_index = applied_index;
            self.next_time = start_time + (start_time.elapsed() * SEARCH_PAUSE_FACTOR).min(SEARCH_PAUSE_MAX);
        }
        Ok(self.has_mounts)
    }
}
