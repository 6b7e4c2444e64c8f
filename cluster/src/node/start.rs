//! Node startup and shutdown: opens the state, starts Raft and spawns the background tasks.

use super::{
    ClusterDependencies, ClusterOptions, ClusterStatus, Inner, Leadership, StartError,
    change_records::ChangeAuthorizations, disk_headroom::HeadroomProbe, joins::Joins, leadership,
    options::raft_options, peer_service::PeerRpcHandler, removal::RemovalDetector, status_publisher,
    tasks::Tasks, upkeep,
};
use crate::{
    agreement::{DigestExchange, Fault, SCRUB_PAUSE, Scrubber},
    propose::{AppendQueue, COMMAND_OVERHEAD_BYTES, ForwardQueue, Proposer},
    read::{Barriers, ReadIndexSource},
    repair::SegmentRepairer,
    time::{ClockReport, LeaderClock},
};
use conclave_raft::{
    formation::{clear_corruption_marker, finish_staged_cluster, set_aside_if_reverted},
    node::RaftNode,
    runtime::{AsyncRuntime, Runtime},
    storage::{directory_lock::DirectoryLock, engine::LogDisk, segments::SegmentDisk},
};
use conclave_state_machine::state::{self, Store};
use futures::{FutureExt, future::BoxFuture};
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep},
};

/// Boxed, so that openraft and every task of a node are compiled in this crate and not again in each caller's.
#[inline(never)]
pub(super) fn start(
    options: ClusterOptions,
    parts: ClusterDependencies,
) -> BoxFuture<'static, Result<Arc<Inner>, StartError>> {
    Box::pin(open_and_spawn(options, parts))
}

async fn open_and_spawn(
    options: ClusterOptions,
    parts: ClusterDependencies,
) -> Result<Arc<Inner>, StartError> {
    let ClusterDependencies {
        raft: mut raft_parts,
        clocks,
        on_fatal,
    } = parts;
    let (store, directory) = open_store(&options.data_dir, raft_parts.disk.clone()).await?;
    let service = Arc::new(PeerRpcHandler::default());
    let space = raft_parts.space.clone();
    raft_parts.space = Arc::new(HeadroomProbe::new(space.clone(), &store));
    let raft = RaftNode::start(
        raft_options(&options, on_fatal),
        raft_parts,
        store.clone(),
        service.clone(),
    )
    .await?;

    let leadership = watch::Sender::new(Leadership::default());
    let clock = Arc::new(LeaderClock::new(clocks.clone()));
    let clock_report = watch::Sender::new(ClockReport::default());
    let barriers = Barriers::start(
        ReadIndexSource {
            raft: raft.clone(),
            clock: clock.clone(),
            clocks: clocks.clone(),
            store: store.clone(),
            leadership: leadership.subscribe(),
        },
        options.staleness_bound,
    );
    let proposer = Proposer {
        entries: Arc::new(AppendQueue::new(options.batch_bytes)),
        forwards: Arc::new(ForwardQueue::new(options.batch_bytes)),
        leadership: leadership.subscribe(),
        status: raft.status(),
        admission: Arc::new(Semaphore::new(options.proposal_queue_bytes)),
        command_limit_bytes: options.batch_bytes.saturating_sub(COMMAND_OVERHEAD_BYTES),
    };

    let scrub = Arc::new(new_scrubber(&raft, &store, options.scrub_bytes_per_s));

    let node = Arc::new(Inner {
        forwarded_admission: Arc::new(Semaphore::new(options.proposal_queue_bytes)),
        options,
        start_time: Instant::now(),
        commit_wait: Default::default(),
        removal: RemovalDetector::default(),
        raft,
        store,
        clocks,
        clock,
        clock_report,
        leadership,
        proposer,
        barriers,
        scrub,
        joins: Joins::default(),
        change_records: ChangeAuthorizations::default(),
        space,
        status: watch::Sender::new(ClusterStatus::default()),
        topology: watch::Sender::default(),
        report: watch::Sender::default(),
        tasks: Mutex::default(),
        _directory: directory,
    });
    let raft_handle = node.raft.clone();
    let mut tasks = Tasks::new(move |reason| raft_handle.halt(reason));
    spawn_proposal_tasks(&node, &mut tasks);
    spawn_check_tasks(&node, &mut tasks);
    service.attach(&node);
    let status = node
        .current_status(node.raft.status().borrow().clone())
        .map_err(|error| StartError::Storage(error.to_string()))?;
    node.topology.send_replace(status.raft.clone());
    node.status.send_replace(status);
    tasks.spawn("publishes the status", status_publisher::run(node.clone()));
    tasks.spawn("publishes a halt", status_publisher::publish_halt(node.clone()));
    tasks.spawn("runs the leader's maintenance", upkeep::run(node.clone()));
    let fresh = node.clone();
    let freshness = async move { fresh.barriers.keep_fresh().await };
    tasks.spawn("keeps reads fresh", freshness);
    *node.tasks.lock().unwrap_or_else(PoisonError::into_inner) = tasks.into_running();
    Ok(node)
}

fn new_scrubber(raft: &RaftNode, store: &Arc<Store>, bytes_per_s: u64) -> Scrubber {
    let raft_handle = raft.clone();
    let halt = move |fault: Fault| {
        let raft = raft_handle.clone();
        async move { fault.halt(&raft).await }.boxed()
    };
    Scrubber::new(halt, store.clone(), bytes_per_s)
        .with_repairer(SegmentRepairer::new(raft.clone(), store.clone()))
}

/// Spawns the tasks that get proposals into the leader's log.
fn spawn_proposal_tasks(node: &Inner, tasks: &mut Tasks<impl Fn(String) + Clone + Send + 'static>) {
    let Inner {
        raft,
        clock,
        leadership,
        proposer,
        ..
    } = node;
    tasks.spawn(
        "tracks the leader",
        leadership::publish_changes(raft.status(), leadership.clone()),
    );
    let (entries, forwards) = (proposer.entries.clone(), proposer.forwards.clone());
    tasks.spawn(
        "appends proposals",
        entries.run(raft.clone(), clock.clone(), leadership.subscribe()),
    );
    tasks.spawn(
        "forwards proposals",
        forwards.run(raft.clone(), leadership.subscribe()),
    );
}

/// Spawns the tasks that check this node's clock and state.
fn spawn_check_tasks(node: &Inner, tasks: &mut Tasks<impl Fn(String) + Clone + Send + 'static>) {
    let Inner {
        raft, store, scrub, ..
    } = node;
    tasks.spawn("watches the clocks", node.clock_watcher().run());
    let exchange = DigestExchange {
        raft: raft.clone(),
        store: store.clone(),
    };
    tasks.spawn("exchanges digests", exchange.run());
    tasks.spawn("responds to corruption", scrub.clone().respond_to_corruption());
    tasks.spawn(
        "scrubs the state",
        scrub.clone().run(SCRUB_PAUSE, raft.snapshot_rejections()),
    );
}

impl From<conclave_raft::node::StartError> for StartError {
    fn from(error: conclave_raft::node::StartError) -> Self {
        use conclave_raft::node::StartError as Raft;
        match error {
            Raft::Storage(error) => Self::Storage(error.to_string()),
            Raft::Certificate(error) => Self::Configuration(error.to_string()),
            Raft::Options(error) => Self::Configuration(error),
        }
    }
}

impl Inner {
    /// Drains accepted proposals, transfers leadership and stops.
    pub(super) async fn shutdown(&self, grace: Duration) {
        let deadline = Instant::now() + grace;
        // Give this node's accepted proposals half the grace period to get their outcomes.
        while self.proposer.admission.available_permits() < self.options.proposal_queue_bytes
            && Instant::now() < deadline - grace / 2
        {
            sleep(Duration::from_millis(5)).await;
        }
        // Forwarded proposals are still accepted until another node is the leader.
        self.raft
            .shutdown(deadline.saturating_duration_since(Instant::now()))
            .await;
        self.stop_tasks().await;
    }

    /// Simulates a crash: no leadership transfer and no draining.
    pub(super) async fn crash(&self) {
        self.leadership.send_modify(|last| last.is_stopped = true);
        self.raft.shutdown(Duration::ZERO).await;
        self.stop_tasks().await;
    }

    async fn stop_tasks(&self) {
        self.leadership.send_modify(|last| last.is_stopped = true);
        let mut tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        tasks.shutdown().await;
        self.barriers.stop().await;
    }
}

/// See [`super::Cluster::rescan`].
pub(super) async fn rescan(data_dir: PathBuf) -> Result<(), StartError> {
    let task = Runtime::spawn_blocking(move || {
        if !data_dir.exists() {
            return Ok(());
        }
        let lock = DirectoryLock::take(&data_dir)?;
        finish_staged_cluster(&lock)?;
        let directory = data_dir.join(state::DIRECTORY);
        if !directory.exists() {
            return Ok(());
        }
        Store::open_with_inline_jobs(&directory)?.view().check_digest()?;
        if clear_corruption_marker(&SegmentDisk::within(&data_dir))? {
            tracing::warn!("the state is intact; this node can rejoin the cluster");
        }
        Ok(())
    });
    match task.await {
        Ok(result) => result.map_err(|error: io::Error| StartError::Storage(error.to_string())),
        Err(error) => Err(StartError::Storage(format!(
            "the scan of the state was interrupted: {error}"
        ))),
    }
}

async fn open_store(
    data_dir: &Path,
    disk: Arc<dyn LogDisk>,
) -> Result<(Arc<Store>, DirectoryLock), StartError> {
    let data_dir = data_dir.to_owned();
    let open = if Runtime::is_seeded() {
        Store::open_with_inline_jobs
    } else {
        Store::open
    };
    let task = Runtime::spawn_blocking(move || {
        fs::create_dir_all(&data_dir)?;
        let lock = DirectoryLock::take(&data_dir)?;
        // This must run before anything in the directory is opened.
        finish_staged_cluster(&lock)?;
        set_aside_if_reverted(&data_dir, &*disk)?;
        let directory = data_dir.join(state::DIRECTORY);
        fs::create_dir_all(&directory)?;
        Ok::<_, io::Error>((Arc::new(open(&directory)?), lock))
    });
    match task.await {
        Ok(Ok(store_and_lock)) => Ok(store_and_lock),
        Ok(Err(error)) => Err(StartError::Storage(error.to_string())),
        Err(error) => Err(StartError::Storage(format!(
            "opening the state was interrupted: {error}"
        ))),
    }
}
