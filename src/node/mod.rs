//! Assembles a node from its configuration, runs it, and shuts it down gracefully: it finishes accepted
//! requests first, then transfers leadership.
//!
//! | module | purpose |
//! |---|---|
//! | `config_source` | the configuration file and its overrides |
//! | `sockets` | binds the listeners' addresses |
//! | `api_address` | the address at which clients reach the node |
//! | `assembly` | creates the components and connects them |
//! | `client_revocations` | rejects client certificates that a PKI mount has revoked |
//! | `tasks` | the list of long-lived tasks, with their failure policies |
//! | `signals` | SIGHUP reloads; SIGTERM and SIGINT stop |
//! | `reload` | reloads certificates, grants and the seal keys |
//! | `open_files` | raises and checks the file descriptor limit |
//! | `audit_events` | audit entries for the node's own actions |
//! | `runtime_file` | `runtime.json`, with the process ID and addresses |
//! | `metrics_listener` | serves Prometheus metrics over plain HTTP |
//! | `stale_gauges` | counts unused and overdue secrets for the metrics |

mod api_address;
mod assembly;
mod audit_events;
#[cfg(test)]
mod backend_tests;
mod calendar;
#[cfg(test)]
mod certificate_tests;
mod client_revocations;
mod config_source;
#[cfg(test)]
mod identity_tests;
mod metrics_listener;
mod open_files;
mod reload;
mod runtime_file;
mod signals;
mod sockets;
mod stale_gauges;
#[cfg(test)]
mod task_tests;
mod tasks;

pub use config_source::ConfigSource;
pub use runtime_file::RuntimeFile;

use crate::{allocator, backends::BACKENDS};
use assembly::{Components, Foundation};
use client_revocations::ClientRevocations;
use conclave_api::MetricsRenderer;
use conclave_cli_portable::version::{UNOPTIMIZED_ADVICE, is_optimized};
use conclave_cluster::{
    command::AuditRetention,
    node::{Cluster, ClusterOptions, RejoinPolicy, StartError},
};
use conclave_config::{self as config, Config, create_data_dir};
use conclave_config_check::{self as config_check, Finding, Severity};
use conclave_jobs::Supervisor;
use conclave_process::{hardening, telemetry};
use conclave_raft::transport::{certificates::Certificates, tls::Revocations as NodeRevocations};
use conclave_server::Tls;
use conclave_service::metric_definitions as metrics;
use conclave_vault::backend::Backends;
use signals::{SignalAction, Signals};
use sockets::Sockets;
use std::{io, sync::Arc, time::Duration};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

/// How long a stopping node keeps trying to write its aggregated audit entries once it has no quorum. Usually
/// the other nodes are stopping too.
const AUDIT_FLUSH_GRACE: Duration = Duration::from_secs(1);

/// The parts of the program that report late clean-ups and rotations.
static STATUS_SOURCES: &[&conclave_effects::pause::StatusSource] = &[
    &conclave_effects::STATUS_SOURCE,
    &conclave_vault_database::STATUS_SOURCE,
];

/// Log filters refer to this target, so it must not change.
const LOG_TARGET: &str = "conclave::server::node";

/// Why a node failed to start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration is invalid. Holds all its errors.
    #[error("{}", findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Configuration { findings: Vec<Finding> },
    /// Files that the configuration names are unusable. This may be transient, so a supervisor should restart
    /// the node.
    #[error("{}", findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Files { findings: Vec<Finding> },
    /// A resource that the node needs is unusable.
    #[error("{0}")]
    Start(String),
    /// The replication layer failed to start.
    #[error("{0}")]
    Core(#[from] StartError),
    /// The node halted, because continuing could have harmed the cluster, or a critical task failed.
    #[error("the node halted: {0}")]
    Halted(String),
    /// The node halted because its disk is older than what it acknowledged. After a restart, it moves its
    /// data aside and joins as a new incarnation.
    #[error("the node halted: {0}")]
    Reverted(String),
}

/// Runs a node until SIGTERM or SIGINT. With `rescan`, it first checks the stored data for corruption.
///
/// Raft shares the caller's runtime with the requests. [`run_with_raft_on`] separates them.
pub async fn run(source: ConfigSource, rescan: bool) -> Result<(), RunError> {
    run_with_raft_on(Handle::current(), source, rescan).await
}

/// Like [`run`], with Raft and the connections between nodes on another runtime, so that expensive requests cannot
/// delay heartbeats and cause an election.
pub async fn run_with_raft_on(raft: Handle, source: ConfigSource, rescan: bool) -> Result<(), RunError> {
    let (config, findings) = config_check::check(&source.path, &source.overrides);
    let (errors, warnings): (Vec<_>, Vec<_>) = findings
        .into_iter()
        .partition(|finding| finding.severity == Severity::Error);
    let config = match config {
        Some(config) if errors.is_empty() => config,
        Some(_) if errors.iter().all(|error| error.may_pass) => {
            return Err(RunError::Files { findings: errors });
        }
        _ => return Err(RunError::Configuration { findings: errors }),
    };
    telemetry::install(&config.log).map_err(RunError::Start)?;
    for warning in warnings {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    #[cfg(feature = "planted-faults")]
    tracing::error!(target: LOG_TARGET,
        fault = std::env::var(conclave_raft::planted::VARIABLE).unwrap_or_default(),
        "THIS BUILD HAS PLANTED FAULTS and must never hold a secret"
    );
    for warning in hardening::harden().into_iter().chain(allocator::build_warning()) {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    if !is_optimized() {
        tracing::warn!(target: LOG_TARGET, "This is an unoptimized build. {UNOPTIMIZED_ADVICE}");
    }
    open_files::ensure_limit(&source, &config).map_err(RunError::Start)?;
    let mut signals = Signals::register().map_err(|error| RunError::Start(error.to_string()))?;
    // The node may wait here for another member's copy of an audit file.
    let options = cluster_options(&config, Arc::default());
    tokio::select! {
        repaired = conclave_cluster::repair::repair_before_start(options, rescan) => repaired?,
        () = signals.stop_requested() => return Ok(()),
    }
    if rescan {
        tracing::info!(target: LOG_TARGET, "scanning the stored data for corruption");
        Cluster::rescan(config.data_dir.clone()).await?;
    }
    let node = Node::start(&raft, source, config, BACKENDS).await?;
    let result = node.run(&mut signals).await;
    let stop_result = node.stop().await;
    result.and(stop_result)
}

/// A running node.
struct Node {
    components: Arc<Components>,
    supervisor: Supervisor,
}

impl Node {
    async fn start(
        raft: &Handle,
        source: ConfigSource,
        config: Config,
        backends: Backends,
    ) -> Result<Self, RunError> {
        backends.register();
        conclave_certificates::register_engines(crate::backends::CERTIFICATE_ENGINES);
        conclave_certificates::register_issuer_source(conclave_vault_pki::mount_issuers);
        conclave_effects::pause::register_sources(STATUS_SOURCES);
        create_data_dir(&config)
            .map_err(|error| start_error(&config.data_dir.display().to_string(), error))?;
        let prometheus = metrics::install().map_err(|error| RunError::Start(error.to_string()))?;
        let certificates = Arc::new(Certificates::default());
        let tls = Arc::new(Tls::load(&config.tls, certificates.clone()).map_err(RunError::Start)?);
        let (sockets, runtime_file) = Sockets::bind(&config, tls.clone()).await?;

        // The cluster's tasks and sockets belong to the runtime that starts it.
        let start_task = raft.spawn(Cluster::start(cluster_options(&config, certificates.clone())));
        let cluster = start_task
            .await
            .map_err(|error| RunError::Start(error.to_string()))??;

        let supervisor = Supervisor::new();
        let exposition = MetricsRenderer::new(prometheus, tls.clone());
        let foundation = Foundation {
            api_address: api_address::api_address(&config, runtime_file.api, &tls.current().names),
            source,
            config,
            backends,
            cluster,
            certificates,
            tls: tls.clone(),
            stop: supervisor.stop_signal(),
        };
        let components = Arc::new(foundation.assemble(exposition)?);
        let app = Arc::downgrade(&components.app);
        components
            .app
            .identifier
            .add_certificate_check(Arc::new(ClientRevocations { app, tls }));

        // This precedes the first response. Connections wait at the bound sockets meanwhile.
        runtime_file
            .write(&components.config.data_dir)
            .map_err(|error| start_error(RuntimeFile::NAME, error))?;
        tracing::info!(
            target: LOG_TARGET,
            node = runtime_file.node_name,
            api = %runtime_file.api,
            proxy = runtime_file.proxy.map(tracing::field::display),
            cluster = %runtime_file.cluster,
            metrics = %runtime_file.metrics,
            "listening"
        );
        tasks::spawn_all(&supervisor, &components, sockets, backends);
        Ok(Self {
            components,
            supervisor,
        })
    }

    /// Handles signals until one stops the node, the replication layer halts or a critical task fails.
    async fn run(&self, signals: &mut Signals) -> Result<(), RunError> {
        loop {
            tokio::select! {
                // A halt decides how the process exits, even if it made a task fail too.
                biased;
                error = self.wait_for_halt() => return Err(error),
                failure = self.supervisor.wait_for_critical_failure() => {
                    return Err(RunError::Halted(failure.to_string()));
                }
                action = signals.next() => match action {
                    SignalAction::Reload => self.components.reloader.reload(),
                    SignalAction::Stop => return Ok(()),
                },
            }
        }
    }

    async fn wait_for_halt(&self) -> RunError {
        let mut topology = self.components.app.cluster.topology();
        let Ok(raft) = topology.wait_for(|raft| raft.halted.is_some()).await else {
            return RunError::Halted("the replication layer stopped".to_owned());
        };
        let reason = raft.halted.clone().unwrap_or_default();
        if raft.reverted {
            RunError::Reverted(reason)
        } else {
            RunError::Halted(reason)
        }
    }

    /// Drains the listeners, writes pending audit entries and usage, then transfers leadership and stops. Requests that
    /// other nodes forward are served until there is a new leader. Fails if a critical task has failed by then.
    async fn stop(self) -> Result<(), RunError> {
        let Components {
            config, app, usage, ..
        } = &*self.components;
        let grace = Duration::from_millis(config.limits.shutdown_grace_ms);
        tracing::info!(target: LOG_TARGET, "stopping");
        self.supervisor.drain().await;
        tokio::join!(
            self.flush_audit(grace / 4),
            usage.shutdown(Instant::now() + grace / 4)
        );
        app.cluster.shutdown(grace / 2).await;
        // Last, because the steps above need the keys, the revocations and the writers of audit entries.
        self.supervisor.cancel_remaining();
        RuntimeFile::remove(&config.data_dir);
        tracing::info!(target: LOG_TARGET, "stopped");
        match self.supervisor.critical_failure() {
            Some(failure) => Err(RunError::Halted(failure.to_string())),
            None => Ok(()),
        }
    }

    /// Writes the pending aggregated audit entries, unless there is no quorum.
    async fn flush_audit(&self, timeout: Duration) {
        let app = &self.components.app;
        let mut status = app.cluster.status();
        let quorum_loss = async {
            let is_alone = status.wait_for(|status| status.raft.leader.is_none() || status.quorum_lost);
            drop(is_alone.await);
            sleep(AUDIT_FLUSH_GRACE).await;
        };
        tokio::select! {
            () = app.operations.shutdown(Instant::now() + timeout) => {}
            () = quorum_loss => tracing::error!(
                target: LOG_TARGET,
                "stopping without a quorum: the last aggregated audit entries (denials and status \
                 requests) are lost"
            ),
        }
    }
}

fn start_error(context: &str, error: io::Error) -> RunError {
    RunError::Start(format!("{context}: {error}"))
}

fn cluster_options(config: &Config, certificates: Arc<Certificates>) -> ClusterOptions {
    let cluster = &config.cluster;
    ClusterOptions {
        cluster_name: config.cluster_name.clone(),
        node_name: config.node_name.clone(),
        listen: cluster.listen,
        advertise: config.advertised_address().unwrap_or_default().to_owned(),
        nodes: cluster
            .nodes
            .iter()
            .map(|node| (node.name.clone(), node.address.clone()))
            .collect(),
        data_dir: config.data_dir.clone(),
        certificate: config.tls.node_certificate.clone(),
        private_key: config.tls.node_private_key.clone(),
        authority: config.tls.node_authority.clone(),
        revocations: NodeRevocations {
            lists: config.tls.node_revocations.clone(),
            certificates,
        },
        dev: config.dev,
        rejoin: match cluster.rejoin {
            config::RejoinMode::Automatic => RejoinPolicy::Automatic,
            config::RejoinMode::Manual => RejoinPolicy::Manual,
        },
        staleness_bound: Duration::from_millis(cluster.staleness_bound_ms),
        clock_skew_bound: Duration::from_millis(cluster.clock_skew_bound_ms),
        election_timeout: cluster.election_timeout_ms.map(Duration::from_millis),
        proposal_queue_bytes: cluster.proposal_queue_bytes,
        batch_bytes: cluster.batch_bytes,
        snapshot_log_bytes: cluster.snapshot_log_bytes,
        snapshot_keep_log_bytes: cluster.snapshot_keep_log_bytes,
        reserve_bytes: cluster.reserve_bytes,
        last_reserve_bytes: cluster.last_reserve_bytes,
        sync: cluster.sync,
        audit_retention: AuditRetention {
            limit_bytes: config.audit.limit_bytes,
            at_limit: config.audit.at_limit.into(),
        },
        checkpoint_every: Duration::from_millis(config.audit.checkpoint_every_ms),
        audit_keep_ms: config::keep_ms(config.audit.keep_days),
        scrub_bytes_per_s: cluster.scrub_bytes_per_s,
    }
}
