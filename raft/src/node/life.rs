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
    let opening = options.clone();
    let (identity, applied, opened) =
        run_blocking(move || open(&opening, &*disk, state_machine, service)).await?;
    check_consistency(&identity.current(), applied, opened.log.clone())
        .await
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", options.data_dir.display())))?;
    finish_snapshot_install(applied, opened.log.clone()).await?;
    let core = Core::new(options, identity, opened, space.clone(), probe);
    let transport = Transport::new(network, Arc::clone(&core) as _);
    status::publish_identity(&core);
    let spawn = |what, task| transport.spawn(Arc::clone(&core).supervise(what, task));
    let serving = server::serve(Arc::clone(&transport), listener);
    spawn("accepts connections from other nodes", serving.boxed());
    spawn(
        "measures free space",
        space.keep_measuring(SPACE_CHECK_INTERVAL).boxed(),
    );
    let living = run_or_halt(Arc::clone(&core), Arc::clone(&transport));
    spawn("takes part in the cluster", living.boxed());
    Ok((core, transport))
}

/// Transfers leadership before shutdown, if this node is the leader and another voter responds and is not
/// stopping. Otherwise, or if the transfer fails, the others hold an election as after a crash.
pub(super) async fn transfer_before_shutdown(core: &Arc<Core>, transport: &Arc<Transport>, grace: Duration) {
    core.prepare_to_leave();
    let leads = {
        let status = core.status.borrow();
        status.role == Role::Leader && status.halted.is_none()
    };
    if grace.is_zero() || !leads {
        return;
    }
    let deadline = Instant::now() + grace.min(core.election_timeout() * TRANSFER_ELECTION_TIMEOUTS);
    loop {
        let staying = remaining_voters(core, transport).await;
        if staying.is_empty() {
            tracing::info!("not transferring leadership: no other voter stays running");
            return;
        }
        let attempt = deadline.min(Instant::now() + core.election_timeout() * ATTEMPT_ELECTION_TIMEOUTS);
        match membership::transfer(core, membership::Successor::OneOf(staying), attempt).await {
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
    let asked = others
        .filter(|(_, member)| member.voter)
        .map(|(raft_id, member)| async move {
            let target = Target {
                name: member.record.name.clone(),
                address: member.record.host_and_port().to_owned(),
                raft_id: Some(*raft_id),
            };
            let answer = formation::send_to_target(
                transport,
                &target,
                FormationRequest::Inquire,
                core.election_timeout(),
            );
            matches!(answer.await, Ok(FormationResponse::Standing(_))).then_some(*raft_id)
        });
    join_all(asked).await.into_iter().flatten().collect()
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
    if let Ok(opened) = core.resources() {
        opened.machine.write_out_before_the_end().await;
    }
    let Some(engine) = core.close() else { return };
    engine.stop_reclaiming();
    // openraft's tasks end shortly after its shutdown returns. Wait to drop the last handle here, so that the
    // log is closed when this returns.
    let closed = async {
        while Arc::strong_count(&engine) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    if timeout(CLOSE_TIMEOUT, closed).await.is_err() {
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
    let configured = ClusterConfig {
        cluster_name: options.cluster_name.clone(),
        node_name: options.node_name.clone(),
        nodes: options.nodes.clone(),
        dev: options.dev,
    };
    let on_fatal = options.on_fatal.clone();
    let identity = OwnIdentity::open(configured, &options.data_dir, engine.clone(), on_fatal)?;
    let applied = state_machine.applied()?.position;
    let machine = StateMachineThread::start(state_machine, options.on_fatal.clone())?;
    let flushed = machine.clone();
    let before_purge: BeforePurge = Arc::new(move |position| {
        let machine = flushed.clone();
        Box::pin(async move { machine.flush_to(position.index).await })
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
    let opened = Resources {
        engine,
        log,
        snapshots,
        machine,
        service,
    };
    Ok((identity, applied, opened))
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
        let say = |reason| status::publish_waiting(core, reason);
        formation::find_cluster(identity, transport, &say).await?;
    }
    if let Identity::Accepted(accepted) = identity.current()
        && accepted.proposer
    {
        formation::collect_acceptances(identity, transport, &accepted).await;
        // From here on, a node that loses its disk joins as a new incarnation, and the proposal is never
        // repeated.
        let formed = Formation {
            initialised: true,
            ..accepted
        };
        identity.advance(Identity::Member(formed)).await?;
    }
    let Some(formation) = identity.current().formation().cloned() else {
        return Err(io::Error::other("the directory has no identity"));
    };
    status::publish_identity(core);
    let spawn = |what, task| transport.spawn(Arc::clone(core).supervise(what, task));
    let measuring = peer_rtt::monitor(Arc::clone(core), Arc::clone(transport));
    spawn("measures round-trip times to the other nodes", measuring.boxed());
    let raft = run(core, transport, &formation).await?;
    if formation.proposer || matches!(identity.current(), Identity::Member(_)) {
        initialise(&raft, &formation).await?;
    }
    let following = status::publish_changes(Arc::clone(core), Arc::clone(transport), raft.clone());
    spawn("publishes the status", following.boxed());
    let finishing = membership::finish_changes(Arc::clone(core));
    spawn("finishes membership changes", finishing.boxed());
    let leaving = membership::transfer_when_disk_is_full(Arc::clone(core));
    spawn("transfers leadership when the disk is full", leaving.boxed());
    let opened = core.resources()?;
    let erasing = purged_entries::keep_erasing(opened.engine, core.space.clone());
    spawn("erases purged entries", erasing.boxed());
    let policy = snapshot_policy::run(
        raft,
        opened.log,
        opened.snapshots,
        opened.machine,
        core.space.clone(),
        core.options.snapshots,
        transport.purging.clone(),
    );
    spawn("takes snapshots", policy.boxed());
    if let Identity::Accepted(accepted) = identity.current() {
        // The cluster is formed once its membership arrives.
        let mut status = core.status.subscribe();
        let formed = status.wait_for(|status| !status.members.is_empty()).await.is_ok();
        if formed {
            identity.advance(Identity::Member(accepted)).await?;
        }
    }
    Ok(())
}

async fn run(core: &Arc<Core>, transport: &Arc<Transport>, formation: &Formation) -> io::Result<Raft> {
    let opened = core.resources()?;
    let config = raft_config(&core.options).map_err(io::Error::other)?;
    let network = NetworkFactory {
        transport: Arc::clone(transport),
        log_end: opened.log.end(),
    };
    let (log, thread) = (opened.log.clone(), opened.machine.clone());
    let machine = StateMachineAdapter::new(opened.machine, opened.snapshots);
    let starting = Raft::new(formation.raft_id.0, config, network, opened.log, machine);
    let starting = Runtime::paced(core.pace.clone(), starting);
    let raft = with_progress_log(starting, &log, &thread)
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
    starting: impl Future<Output = T>,
    log: &LogStore,
    machine: &StateMachineThread,
) -> T {
    let mut starting = pin!(starting);
    loop {
        if let Ok(started) = timeout(PROGRESS_LOG_INTERVAL, starting.as_mut()).await {
            return started;
        }
        let applied = machine.applied().await.ok().and_then(|state| state.position);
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
        .collect();
    match raft.initialize(members).await {
        Ok(()) => {
            tracing::info!(cluster_id = %formation.cluster_id, "the cluster is formed");
            Ok(())
        }
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(io::Error::other(error)),
    }
}
