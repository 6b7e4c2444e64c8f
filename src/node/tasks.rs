//! Every long-lived task of a node above `conclave-cluster`, with its failure policy.
//!
//! A task is critical if the node would break a promise by serving without it. All others restart, because a bug that
//! depends on replicated data would otherwise stop every node. `docs/reference/monitoring.md` lists the names for operators.

use super::{
    LOG_TARGET, assembly::Components, audit_events, metrics_listener, sockets::Sockets, stale_gauges,
};
use crate::router::routers;
use conclave_cluster::node::Cluster;
use conclave_config::Config;
use conclave_jobs::{Supervisor, Task, TaskFuture};
use conclave_server::RequestGuard;
use conclave_service::{devices, metric_definitions as metrics, mounts};
use conclave_vault::{backend::Backends, mount_jobs};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// Starts all tasks. The listeners come last, so that the first scrape has the metrics of every task.
pub(super) fn spawn_all(
    supervisor: &Supervisor,
    node: &Arc<Components>,
    sockets: Sockets,
    backends: Backends,
) {
    let groups = [
        key_tasks,
        access_tasks,
        audit_tasks,
        storage_tasks,
        monitoring_tasks,
    ];
    for task in groups.into_iter().flat_map(|group| group(node)) {
        supervisor.spawn(task);
    }
    for task in effect_tasks(node, backends)
        .into_iter()
        .chain(mount_jobs::tasks(&node.app, backends))
    {
        supervisor.spawn(task);
    }
    for task in listeners(node, sockets, backends) {
        supervisor.spawn(task);
    }
}

fn key_tasks(node: &Arc<Components>) -> Vec<Task> {
    vec![
        restarting("unseal", node, |node| node.app.sealer.unseal_task()),
        // Without it, a sealed node would keep keys and plaintext in memory.
        Task::critical("cache-eviction", node.app.sealer.cache_eviction_task()),
        restarting("reencryption", node, |node| node.app.sealer.reencryption_task()).with_rounds(),
        restarting("seal-slot-checks", node, |node| node.app.sealer.slot_check_task()).with_rounds(),
    ]
}

fn access_tasks(node: &Arc<Components>) -> Vec<Task> {
    let mut tasks = vec![
        // A stale list rejects clients' requests, but revoked peers and open streams would stay connected.
        Task::critical("revocations", node.app.revocations.follow_task()).with_rounds(),
        restarting("grants-file", node, |node| {
            Box::pin(node.reloader.clone().follow_grants(node.app.stopping.clone()))
        })
        .may_finish()
        .drained(),
    ];
    if let Some(mark) = node.development_mark.clone() {
        let cluster = node.app.cluster.clone();
        let task = Task::restarting("development-mark", move || {
            Box::pin(watch_development_mark(cluster.clone(), mark.clone()))
        });
        tasks.push(task.may_finish());
    }
    tasks
}

fn audit_tasks(node: &Arc<Components>) -> Vec<Task> {
    let app = &node.app;
    let record_unsealing = audit_events::record_unsealing(app.clone(), app.stopping.clone());
    let record_membership = audit_events::record_membership(app.clone());
    let mut tasks = vec![
        // These three hold unwritten audit entries, or what has been audited, in local variables. After a restart the node
        // would keep serving with entries missing or repeated.
        Task::critical("aggregated-audit", app.operations.aggregated_audit_task()),
        Task::critical("unseal-audit", Box::pin(record_unsealing)).drained(),
        // Not drained, because the node may remain the leader during shutdown.
        Task::critical("membership-audit", Box::pin(record_membership)),
        restarting("restore-audit", node, |node| {
            node.app.operations.restore_audit_task()
        })
        .may_finish(),
        restarting("checkpoint-signing", node, |node| {
            Box::pin(node.cosigner.clone().run())
        })
        .with_rounds(),
        restarting("audit-devices", node, |node| {
            node.app.audit_devices.clone().run(node.app.stopping.clone())
        })
        .with_rounds()
        .drained(),
    ];
    if let Some(archiver) = node.archiver.clone() {
        let task = Task::restarting("audit-archive", move || Box::pin(archiver.clone().run()));
        tasks.push(task.with_rounds());
    }
    tasks
}

fn storage_tasks(node: &Arc<Components>) -> Vec<Task> {
    vec![
        // A panic poisons the lock of the index, and the next caller rebuilds it.
        restarting("name-index", node, |node| node.app.operations.name_index_task()),
        restarting("usage", node, |node| node.usage.write_task()).with_rounds(),
        restarting("key-usage", node, |node| {
            conclave_key_monitor::usage_task(node.app.clone())
        })
        .with_rounds(),
        restarting("key-status", node, |node| {
            conclave_key_monitor::status_task(node.app.clone())
        })
        .with_rounds(),
        restarting("certificate-status", node, |node| {
            conclave_certificates::status_task(node.app.clone())
        })
        .with_rounds(),
        restarting("backups", node, |node| {
            Box::pin(node.app.backups.clone().run(node.app.stopping.clone()))
        })
        .with_rounds()
        .drained(),
        restarting("secret-sweep", node, |node| node.app.operations.sweep_task()).with_rounds(),
        restarting("mount-sweep", node, |node| {
            let (cluster_name, node_name) = (node.app.cluster_name.clone(), node.app.node_name.clone());
            Box::pin(mounts::sweep(
                Arc::downgrade(&node.app.mounts),
                cluster_name,
                node_name,
            ))
        })
        .with_rounds(),
        restarting("mount-states", node, |node| {
            let mounts = Arc::downgrade(&node.app.mounts);
            node.app
                .mount_states
                .clone()
                .eviction_task(mounts, node.app.cluster.changes())
        }),
        restarting("device-sweep", node, |node| {
            let (cluster_name, node_name) = (node.app.cluster_name.clone(), node.app.node_name.clone());
            Box::pin(devices::sweep(
                Arc::downgrade(&node.app.devices),
                cluster_name,
                node_name,
            ))
        })
        .with_rounds(),
    ]
}

fn effect_tasks(node: &Arc<Components>, backends: Backends) -> Vec<Task> {
    crate::backends::register_metrics();
    let (app, reconciled_app) = (node.app.clone(), node.app.clone());
    vec![
        restarting("external-effects-pause", node, |node| {
            conclave_effects::pause::task(node.app.clone())
        })
        .with_rounds(),
        Task::restarting("external-clean-ups", move || {
            conclave_effects::clean_up_task(app.clone(), backends)
        })
        .with_rounds(),
        Task::restarting("external-reconciliation", move || {
            conclave_effects::reconcile::task(reconciled_app.clone(), backends)
        })
        .with_rounds(),
    ]
}

fn monitoring_tasks(node: &Arc<Components>) -> Vec<Task> {
    let mut tasks = vec![
        restarting("election-metrics", node, |node| {
            Box::pin(metrics::follow_elections(node.app.cluster.clone()))
        }),
        restarting("metrics-upkeep", node, |node| {
            let app = node.app.clone();
            Box::pin(async move { app.exposition.run_upkeep(app.stopping.clone()).await })
        })
        .drained(),
        restarting("stale-secret-metrics", node, |node| {
            Box::pin(stale_gauges::run(
                node.app.clone(),
                node.usage.clone(),
                node.app.stopping.clone(),
            ))
        })
        .with_rounds()
        .drained(),
    ];
    if node.config.console.enabled {
        let task = restarting("console-sampler", node, |node| {
            Box::pin(conclave_api_native::run_sampler(node.app.clone()))
        });
        tasks.push(task.drained());
    }
    tasks
}

fn listeners(node: &Components, sockets: Sockets, backends: Backends) -> Vec<Task> {
    let (app, guard) = (node.app.clone(), request_guard(&node.config));
    let api_listener = sockets.api.with_console(node.config.console.enabled);
    let routers = routers(app.clone(), backends);
    let serve_api = api_listener.serve(routers.api, guard.clone(), app.stopping.clone());
    let serve_pki = sockets
        .pki
        .map(|listener| listener.serve_public(routers.pki, node.config.proxy.clone(), app.stopping.clone()));
    let metrics_socket = Arc::new(sockets.metrics);
    let serve_metrics = move || -> TaskFuture {
        let (socket, stop) = (metrics_socket.clone(), app.stopping.clone());
        Box::pin(metrics_listener::serve(socket, app.clone(), guard.clone(), stop))
    };
    let mut tasks = vec![
        // It owns the socket and the count of connections.
        Task::critical("api-listener", Box::pin(serve_api)).drained(),
        Task::restarting("metrics-listener", serve_metrics).drained(),
    ];
    tasks.extend(serve_pki.map(|serve_pki| Task::critical("pki-listener", Box::pin(serve_pki)).drained()));
    tasks
}

fn restarting(name: &'static str, node: &Arc<Components>, start: fn(&Components) -> TaskFuture) -> Task {
    let node = node.clone();
    Task::restarting(name, move || start(&node))
}

/// Enables the `dev` principal and logs a warning, once the state confirms that this is a development
/// cluster.
async fn watch_development_mark(cluster: Cluster, mark: Arc<AtomicBool>) {
    let mut status = cluster.status();
    let wait_result = status
        .wait_for(|status| status.raft.cluster_id.is_some() && status.dev)
        .await;
    if wait_result.is_ok() {
        mark.store(true, Ordering::Release);
        tracing::warn!(target: LOG_TARGET,
            "THIS IS A DEVELOPMENT CLUSTER: any local process that connects without a certificate is \
             `dev` and has all permissions. Never store real secrets in it."
        );
    }
}

fn request_guard(config: &Config) -> RequestGuard {
    let mut hosts: Vec<String> = config
        .api
        .allowed_hosts
        .iter()
        .map(|host| host.to_ascii_lowercase())
        .collect();
    if config.dev {
        hosts.push("localhost".to_owned());
    }
    RequestGuard {
        hosts,
        origins: config.api.allowed_origins.clone(),
    }
}
