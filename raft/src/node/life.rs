//! Startup and shutdown of a node: opens the storage, spawns the background tasks, and stops them again.

use super::{
    MembershipError, PeerService, Role,
    config::raft_config,
    core::{Core, Resources},
    dependencies::NodeDependencies,
    membership,
    options::{RaftOptions, StartError},
    peer_rtt, status,
};
use crate::{
    collections::CollectMap,
    formation::{
        self, ClusterConfig, OwnIdentity,
        directory::SNAPSHOT_DIRECTORY,
        messages::{FormationRequest, FormationResponse},
    },
    identity::RaftId,
    runtime::Runtime,
    state_machine::{LogPosition, StateMachine, describe_position},
    storage::{
        engine::LogDisk,
        identity_store::{Formation, Identity},
        log_store::{BeforePurge, LogStore, LogStoreOptions},
        purged_entries, snapshot_policy,
        snapshot_store::SnapshotStore,
        space::SpaceGate,
        state_machine_adapter::{StateMachineAdapter, StateMachineThread},
    },
    transport::{
        Target, Transport, host::Host, raft_network::NetworkFactory, sending_snapshot::run_blocking, server,
    },
    types::Raft,
};
use futures::{FutureExt, future::join_all};
use openraft::{
    errors::{InitializeError, RaftError},
    storage::RaftLogStorage,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    pin::pin,
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// How often free space is measured.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between progress log lines during startup.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for openraft's tasks to end after its shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed for a leadership transfer, in election timeouts. An ordinary election takes about four.
const TRANSFER_ELECTION_TIMEOUTS: u32 = 8;
/// The time allowed for one attempt, because the chosen voter may be stopping too.
const ATTEMPT_ELECTION_TIMEOUTS: u32 = 3;

/// Opens everything and starts the tasks.
pub(super) async fn start(
    options: RaftOptions,
    parts: NodeDependencies,
    state_machine: Arc<dyn StateMachine>,
    service: Arc<dyn PeerService>,
) -> Result<(Arc<Core>, Arc<Transport>), StartError> {
    raft_config(&options)?;
    fs::create_dir_all(&options.data_dir)?;
    let NodeDependencies {
        disk,
        network,
        listener,
        space: probe,
    } = parts;
    let space = SpaceGate::new(Arc::clone(&probe), options.reserves)?;
    let open_options = options.clone();
    let (identity, applied, resources) =
        run_blocking(move || open(&open_options, &*disk, state_machine, service)).await?;
    check_consistency(&identity.current(), applied, resources.log.clone())
        .await
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", options.data_dir.display())))?;
    finish_snapshot_install(applied, resources.log.clone()).await?;
    let core = Core::new(options, identity, resources, space.clone(), probe);
    let transport = Transport::new(network, Arc::clone(&core) as _);
    status::publish_identity(&core);
    let spawn = |description, task| transport.spawn(Arc::clone(&core).supervise(description, task));
    let server_task = server::serve(Arc::clone(&transport), listener);
    spawn("accepts connections from other nodes", server_task.boxed());
    spawn(
        "measures free space",
        space.keep_measuring(SPACE_CHECK_INTERVAL).boxed(),
    );
    let cluster_task = run_or_halt(Arc::clone(&core), Arc::clone(&transport));
    spawn("takes part in the cluster", cluster_task.boxed());
    Ok((core, transport))
}

/// Transfers leadership before shutdown, if this node is the leader and another voter responds and is not
/// stopping. Otherwise, or if the transfer fails, the others hold an election as after a crash.
pub(super) async fn transfer_before_shutdown(core: &Arc<Core>, transport: &Arc<Transport>, grace: Duration) {
    core.prepare_to_leave();
    let is_leader = {
        let status = core.status.borrow();
        status.role == Role::Leader && status.halted.is_none()
    };
    if grace.is_zero() || !is_leader {
        return;
    }
    let deadline = Instant::now() + grace.min(core.election_timeout() * TRANSFER_ELECTION_TIMEOUTS);
    loop {
        let candidates = remaining_voters(core, transport).await;
        if candidates.is_empty() {
            tracing::info!("not transferring leadership: no other voter stays running");
            return;
        }
        let attempt = deadline.min(Instant::now() + core.election_timeout() * ATTEMPT_ELECTION_TIMEOUTS);
        match membership::transfer(core, membership::Successor::OneOf(candidates), attempt).await {
            Ok(leader) => return tracing::info!(%leader, "transferred leadership before stopping"),
            Err(MembershipError::Unfinished(_)) if Instant::now() < deadline => {}
            Err(error) => return tracing::warn!(%error, "failed to transfer leadership before stopping"),
        }
    }
}

/// The other voters that respond and are not about to stop. When a whole cluster is stopped, there are none.
async fn remaining_voters(core: &Arc<Core>, transport: &Arc<Transport>) -> BTreeSet<RaftId> {
    let status = core.status.borrow().clone();
    let others = status
        .members
        .iter()
        .filter(|(raft_id, _)| Some(**raft_id) != status.raft_id);
    let inquiries = others
        .filter(|(_, member)| member.voter)
        .map(|(raft_id, member)| async move {
            let target = Target {
                name: member.record.name.clone(),
                address: member.record.host_and_port().to_owned(),
                raft_id: Some(*raft_id),
            };
            let response = formation::send_to_target(
                transport,
                &target,
                FormationRequest::Inquire,
                core.election_timeout(),
            );
            matches!(response.await, Ok(FormationResponse::Standing(_))).then_some(*raft_id)
        });
    join_all(inquiries).await.into_iter().flatten().collect()
}

/// Stops the tasks and closes the storage.
pub(super) async fn stop(core: &Arc<Core>, transport: &Arc<Transport>) {
    core.mark_stopping();
    // Stop local calls and peer traffic before Raft shuts down.
    let raft = core.retire_raft();
    transport.stop().await;
    // The second call catches a Raft instance that was just starting.
    for raft in [raft, core.retire_raft()].into_iter().flatten() {
        if let Err(error) = raft.shutdown().await {
            tracing::warn!(%error, "Raft shut down with an error");
        }
    }
    if let Ok(resources) = core.resources() {
        resources.state_machine.write_out_before_the_end().await;
    }
    let Some(engine) = core.close() else { return };
    engine.stop_reclaiming();
    // openraft's tasks end shortly after its shutdown returns. Wait to drop the last handle here, so that the
    // log is closed when this returns.
    let handles_dropped = async {
        while Arc::strong_count(&engine) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    if timeout(CLOSE_TIMEOUT, handles_dropped).await.is_err() {
        tracing::warn!("the log is still in use after the node has stopped");
    }
}

fn open(
    options: &RaftOptions,
    disk: &dyn LogDisk,
    state_machine: Arc<dyn StateMachine>,
    service: Arc<dyn PeerService>,
) -> io::Result<(OwnIdentity, Option<LogPosition>, Resources)> {
    let engine = disk.open()?;
    let config = ClusterConfig {
        cluster_name: options.cluster_name.clone(),
        node_name: options.node_name.clone(),
        nodes: options.nodes.clone(),
        dev: options.dev,
    };
    let on_fatal = options.on_fatal.clone();
    let identity = OwnIdentity::open(config, &options.data_dir, engine.clone(), on_fatal)?;
    let applied = state_machine.applied()?.position;
    let state_machine = StateMachineThread::start(state_machine, options.on_fatal.clone())?;
    let purge_handle = state_machine.clone();
    let before_purge: BeforePurge = Arc::new(move |position| {
        let state_machine = purge_handle.clone();
        Box::pin(async move { state_machine.flush_to(position.index).await })
    });
    let log = LogStore::open(
        engine.clone(),
        LogStoreOptions {
            sync: options.sync,
            on_fatal: options.on_fatal.clone(),
            before_purge,
            ..LogStoreOptions::default()
        },
    )?;
    let snapshots = SnapshotStore::open(&options.data_dir.join(SNAPSHOT_DIRECTORY))?;
    let resources = Resources {
        engine,
        log,
        snapshots,
        state_machine,
        service,
    };
    Ok((identity, applied, resources))
}

/// Rejects a data directory whose identity, log and state are inconsistent.
async fn check_consistency(
    identity: &Identity,
    applied: Option<LogPosition>,
    mut log: LogStore,
) -> io::Result<()> {
    let refuse = |reason: String| Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    let log = log.get_log_state().await?;
    match identity {
        Identity::Reverted { reason, .. } => {
            return refuse(format!(
                "this data directory is reverted and was not set aside: {reason}"
            ));
        }
        Identity::Disproved { was, reason, by } => {
            return Err(formation::corrupt_directory_error(was, reason, *by));
        }
        Identity::Empty if applied.is_some() || log.last_log_id.is_some() => {
            return refuse(
                "the data directory has no identity, but has a state or a log: part of it was lost or belongs \
                 to another node; empty it, and the node rejoins the cluster"
                    .into(),
            );
        }
        _ => {}
    }
    let purged = log.last_purged_log_id.map(|log_id| log_id.index);
    if purged > applied.map(|position| position.index) {
        return refuse(format!(
            "the state ends at {}, but the log was purged up to {}: a part of the data directory was \
             lost; empty it, and the node rejoins the cluster",
            describe_position(applied),
            describe_position(log.last_purged_log_id.map(LogPosition::from)),
        ));
    }
    Ok(())
}

/// Finishes a snapshot installation that crashed before the log was purged, so that the log ends before the
/// state. openraft would purge it later, but by then this node would have reported a log end below what it
/// acknowledged.
async fn finish_snapshot_install(applied: Option<LogPosition>, mut log: LogStore) -> io::Result<()> {
    let end = log.last_log_id().map(|last| last.index);
    match applied {
        Some(applied) if Some(applied.index) > end => log.purge(applied.into()).await,
        _ => Ok(()),
    }
}

/// Bootstraps or joins a cluster if necessary, then starts Raft. An error halts the node.
async fn run_or_halt(core: Arc<Core>, transport: Arc<Transport>) {
    if let Err(error) = form_and_run(&core, &transport).await
        && !core.is_withdrawn()
    {
        core.halt(format!("the node cannot take part in the cluster: {error}"));
    }
}

async fn form_and_run(core: &Arc<Core>, transport: &Arc<Transport>) -> io::Result<()> {
    let identity = &core.identity;
    if identity.current() == Identity::Empty {
        let report_waiting = |reason| status::publish_waiting(core, reason);
        formation::find_cluster(identity, transport, &report_waiting).await?;
    }
    if let Identity::Accepted(formation) = identity.current()
        && formation.proposer
    {
        formation::collect_acceptances(identity, transport, &formation).await;
        // From here on, a node that loses its disk joins as a new incarnation, and the proposal is never
        // repeated.
        let initialised_formation = Formation {
            initialised: true,
            ..formation
        };
        identity.advance(Identity::Member(initialised_formation)).await?;
    }
    let Some(formation) = identity.current().formation().cloned() else {
        return Err(io::Error::other("the directory has no identity"));
    };
    status::publish_identity(core);
    let spawn = |description, task| transport.spawn(Arc::clone(core).supervise(description, task));
    let rtt_task = peer_rtt::monitor(Arc::clone(core), Arc::clone(transport));
    spawn("measures round-trip times to the other nodes", rtt_task.boxed());
    let raft = run(core, transport, &formation).await?;
    if formation.proposer || matches!(identity.current(), Identity::Member(_)) {
        initialise(&raft, &formation).await?;
    }
    let status_task = status::publish_changes(Arc::clone(core), Arc::clone(transport), raft.clone());
    spawn("publishes the status", status_task.boxed());
    let membership_task = membership::finish_changes(Arc::clone(core));
    spawn("finishes membership changes", membership_task.boxed());
    let transfer_task = membership::transfer_when_disk_is_full(Arc::clone(core));
    spawn(
        "transfers leadership when the disk is full",
        transfer_task.boxed(),
    );
    let resources = core.resources()?;
    let erase_task = purged_entries::keep_erasing(resources.engine, core.space.clone());
    spawn("erases purged entries", erase_task.boxed());
    let policy = snapshot_policy::run(
        raft,
        resources.log,
        resources.snapshots,
        resources.state_machine,
        core.space.clone(),
        core.options.snapshots,
        transport.purge_target.clone(),
    );
    spawn("takes snapshots", policy.boxed());
    if let Identity::Accepted(formation) = identity.current() {
        // The cluster is formed once its membership arrives.
        let mut status = core.status.subscribe();
        let is_formed = status.wait_for(|status| !status.members.is_empty()).await.is_ok();
        if is_formed {
            identity.advance(Identity::Member(formation)).await?;
        }
    }
    Ok(())
}

async fn run(core: &Arc<Core>, transport: &Arc<Transport>, formation: &Formation) -> io::Result<Raft> {
    let resources = core.resources()?;
    let config = raft_config(&core.options).map_err(io::Error::other)?;
    let network = NetworkFactory {
        transport: Arc::clone(transport),
        log_end: resources.log.end(),
    };
    let (log, thread) = (resources.log.clone(), resources.state_machine.clone());
    let adapter = StateMachineAdapter::new(resources.state_machine, resources.snapshots);
    let startup = Raft::new(formation.raft_id.0, config, network, resources.log, adapter);
    let startup = Runtime::paced(core.pace.clone(), startup);
    let raft = with_progress_log(startup, &log, &thread)
        .await
        .map_err(io::Error::other)?;
    raft.runtime_config().elect(core.may_lead());
    if let Err(error) = core.set_running(&raft) {
        // The node is already stopping, so a shutdown error does not matter.
        let _ = raft.shutdown().await;
        return Err(error);
    }
    Ok(raft)
}

/// Waits for openraft's startup and logs its progress. Startup replays committed entries into the state,
/// which can take seconds after a crash.
async fn with_progress_log<T>(
    startup: impl Future<Output = T>,
    log: &LogStore,
    state_machine: &StateMachineThread,
) -> T {
    let mut startup = pin!(startup);
    loop {
        if let Ok(output) = timeout(PROGRESS_LOG_INTERVAL, startup.as_mut()).await {
            return output;
        }
        let applied = state_machine
            .applied()
            .await
            .ok()
            .and_then(|state| state.position);
        tracing::info!(
            applied = applied.map(|position| position.index),
            last = log.last_log_id().map(|last| last.index),
            "replaying the log into the state"
        );
    }
}

/// Initializes Raft on the node that proposed the cluster. It is idempotent, so it can be repeated after a
/// crash.
async fn initialise(raft: &Raft, formation: &Formation) -> io::Result<()> {
    if !(formation.proposer && formation.initialised) {
        return Ok(());
    }
    let members: BTreeMap<u64, _> = formation::member_records(formation)
        .into_iter()
        .map(|(raft_id, record)| (raft_id.0, record))
        .collect_map();
    match raft.initialize(members).await {
        Ok(()) => {
            tracing::info!(cluster_id = %formation.cluster_id, "the cluster is formed");
            Ok(())
        }
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(io::Error::other(error)),
    }
}
