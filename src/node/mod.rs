//! Assembles a node from its configuration, runs it, and shuts it down gracefully: it finishes accepted
//! requests first, then transfers leadership.
//!
//! | module | purpose |
//! |---|---|
//! | `config_source` | the configuration file and its overrides |
//! | `signals` | SIGHUP reloads; SIGTERM and SIGINT stop |
//! | `reload` | reloads certificates, grants and the seal keys |
//! | `open_files` | raises and checks the file descriptor limit |
//! | `audit_events` | audit entries for the node's own actions |
//! | `runtime_file` | `runtime.json`, with the process ID and addresses |
//! | `metrics_listener` | serves Prometheus metrics over plain HTTP |
//! | `stale_gauges` | counts unused and overdue secrets for the metrics |

mod audit_events;
#[cfg(test)]
mod backend_tests;
mod config_source;
mod metrics_listener;
mod open_files;
mod reload;
mod runtime_file;
mod signals;
mod stale_gauges;

pub use config_source::ConfigSource;
pub use runtime_file::RuntimeFile;

use crate::{allocator, backends::BACKENDS, router::router_with};
use conclave_api::{AppState, FailedAuthLimiter, MetricsRenderer, ReloadErrors};
use conclave_audit_search::AuditSearch;
use conclave_backup::{BackupTester, ScheduledBackups};
use conclave_cluster::{
    command::AuditRetention,
    node::{Cluster, ClusterOptions, RejoinPolicy, StartError},
};
use conclave_config::{self as config, Config, create_data_dir};
use conclave_config_check::{self as config_check, Finding, Severity};
use conclave_identity::{Authenticator, CrudSettings, DevelopmentMode, Revocations, Tailscale};
use conclave_process::{hardening, telemetry};
use conclave_raft::transport::{certificates::Certificates, tls::Revocations as NodeRevocations};
use conclave_seal::{KeyFiles, NodeSealSource, SealOptions, Sealer, SlotOptions};
use conclave_server::{ApiCaFiles, Listener, RequestGuard, Slots, Tls};
use conclave_service::{
    devices::{self, DeviceAuthenticator, DeviceCa, DeviceSettings, Devices},
    leases::Leases,
    metric_definitions as metrics,
    mounts::{Mounts, sweep},
    operations::{OperationLimits, Operations},
    operator::Operator,
    proofs::{Archiver, Cosigner},
    stream::Streams,
};
use conclave_types::grants::ConfiguredGrants;
use conclave_usage::Usage;
use conclave_vault::{backend::Backends, identity::audited_entity_ids};
use reload::Reloader;
use signals::{SignalAction, Signals};
use std::{
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    net::TcpListener,
    runtime::Handle,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// How long a stopping node keeps trying to write its aggregated audit entries once it has no quorum. Usually
/// the other nodes are stopping too.
const AUDIT_FLUSH_GRACE: Duration = Duration::from_secs(1);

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
    /// The node halted, because continuing could have harmed the cluster.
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
    open_files::ensure_limit(&config).map_err(RunError::Start)?;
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
    node.stop().await;
    result
}

/// A running node.
struct Node {
    config: Config,
    app: Arc<AppState>,
    reloader: Arc<Reloader>,
    /// Stops the listeners and the streams.
    stop: CancellationToken,
    listeners: tokio_util::task::TaskTracker,
}

impl Node {
    async fn start(
        raft: &Handle,
        source: ConfigSource,
        config: Config,
        backends: Backends,
    ) -> Result<Self, RunError> {
        backends.register();
        let start = |context: String| move |error: io::Error| RunError::Start(format!("{context}: {error}"));
        create_data_dir(&config).map_err(start(config.data_dir.display().to_string()))?;
        let prometheus = metrics::install().map_err(|error| RunError::Start(error.to_string()))?;
        let certificates = Arc::new(Certificates::default());
        let tls = Tls::load(&config.tls, certificates.clone()).map_err(RunError::Start)?;
        let tls = Arc::new(tls);
        let listen = config.api.listen;
        let listener = Listener::bind(listen, tls.clone(), (&config.limits).into())
            .await
            .map_err(start(format!("api.listen {listen}")))?;
        let api = listener
            .local_addr()
            .map_err(start(format!("api.listen {listen}")))?;
        let listen = config.metrics.listen;
        let metrics_socket = TcpListener::bind(listen)
            .await
            .map_err(start(format!("metrics.listen {listen}")))?;
        let metrics_address = metrics_socket
            .local_addr()
            .map_err(start(format!("metrics.listen {listen}")))?;

        // The cluster's tasks and sockets belong to the runtime that starts it.
        let start_task = raft.spawn(Cluster::start(cluster_options(&config, certificates.clone())));
        let cluster = start_task
            .await
            .map_err(|error| RunError::Start(error.to_string()))??;
        let bound = Duration::from_millis(config.cluster.staleness_bound_ms);
        let ca_paths = config
            .tls
            .client_authority
            .iter()
            .chain([&config.tls.node_authority]);
        let ca_paths = ca_paths.cloned().collect();
        let revocations = Revocations::follow(cluster.clone(), certificates.clone(), ca_paths, bound)
            .map_err(start("cannot load the revoked certificates".to_owned()))?;
        let key_files = Arc::new(KeyFiles::new(config.seal.key_file.clone()));
        let external_keys = conclave_seal_providers::configured_slots(&config);
        let seal_source = Arc::new(NodeSealSource::new(
            key_files.clone(),
            config.seal.shares,
            external_keys,
        ));
        let options = SealOptions {
            source: seal_source.clone(),
            reseal_bytes_per_s: config.seal.reseal_bytes_per_s,
        };
        let slot_options = SlotOptions {
            node_name: config.node_name.clone(),
            data_dir: config.data_dir.clone(),
            check_every: Duration::from_millis(config.seal.check_every_ms),
        };
        let sealer = Sealer::start_with_slots(cluster.clone(), options, &slot_options);
        let operations = Operations::start(
            cluster.clone(),
            sealer.clone(),
            config.node_name.clone(),
            operation_limits(&config),
        );
        let usage = Usage::start(
            cluster.clone(),
            sealer.clone(),
            config.usage.clone(),
            &config.data_dir,
        );
        operations.track_usage(usage.clone());
        tokio::spawn(Cosigner::new(cluster.clone(), sealer.clone(), &config).run());
        let archiver = Archiver::new(cluster.clone(), sealer.clone(), &config);
        if let Some(archiver) = &archiver {
            tokio::spawn(archiver.clone().run());
        }
        let archive = archiver.as_ref().map(|archiver| archiver.destination().clone());
        let backups = ScheduledBackups::new(
            cluster.clone(),
            sealer.clone(),
            operations.clone(),
            archiver,
            &config,
        )
        .map_err(|error| RunError::Start(error.to_string()))?;
        let grants = Arc::new(ConfiguredGrants::new(config.grants.read_table()));
        let development = DevelopmentMode::from_config(&config);
        if development.is_allowed() {
            tokio::spawn(watch_development_mark(cluster.clone(), development.mark()));
        }
        let tailscale = config
            .tailscale
            .enabled
            .then(|| Tailscale::new(config.tailscale.socket.clone()));
        let stop = CancellationToken::new();
        let keys_max = config.limits.api_keys;
        let leases = Leases::new(cluster.clone(), sealer.clone(), operations.clone(), keys_max);
        let leases = Arc::new(leases);
        let cache: Weak<Leases> = Arc::downgrade(&leases);
        sealer.register_cache(cache);
        let devices = Arc::new(Devices::new(
            cluster.clone(),
            sealer.clone(),
            operations.clone(),
            leases.clone(),
            DeviceCa::new(config.cluster_name.clone(), certificates.clone()),
            DeviceSettings {
                needs_approval: config.tailnet.device_approval,
                most: config.limits.devices,
                ..DeviceSettings::default()
            },
        ));
        let (cluster_name, node_name) = (config.cluster_name.clone(), config.node_name.clone());
        tokio::spawn(devices::sweep(Arc::downgrade(&devices), cluster_name, node_name));
        let identifier =
            Authenticator::new(grants.clone(), certificates, tailscale, development).with_device_registry(
                Arc::new(DeviceAuthenticator::new(devices.clone(), grants.clone())),
            );
        let identifier = Arc::new(identifier);
        let streams = Streams::new(
            cluster.clone(),
            sealer.clone(),
            operations.clone(),
            identifier.clone(),
            &config.limits,
            stop.clone(),
        );
        let mounts = Mounts::new(
            cluster.clone(),
            sealer.clone(),
            operations.clone(),
            leases.clone(),
        );
        mounts.forget_also(conclave_vault::identity::alias_cleanup_hook(operations.clone()));
        let mounts = Arc::new(mounts);
        let cache: Weak<Mounts> = Arc::downgrade(&mounts);
        sealer.register_cache(cache);
        tls.set_cert_roles(mounts.clone());
        let (cluster_name, node_name) = (config.cluster_name.clone(), config.node_name.clone());
        tokio::spawn(sweep(Arc::downgrade(&mounts), cluster_name, node_name));
        let scaleway = Arc::new(config.scaleway.clone());
        let operator = Operator {
            operations: operations.clone(),
            leases: leases.clone(),
            devices: devices.clone(),
            mounts: mounts.clone(),
            cluster: cluster.clone(),
            sealer: sealer.clone(),
            key_files: key_files.clone(),
            revocations: revocations.clone(),
            scaleway: scaleway.clone(),
            patience: Duration::from_millis(config.limits.request_timeout_ms),
        };
        let entities = operations.clone();
        let audit_search = AuditSearch::new(
            cluster.clone(),
            sealer.clone(),
            operations.clone(),
            mounts.clone(),
            Box::new(move |home, text, deadline| {
                Box::pin(audited_entity_ids(entities.clone(), home, text, deadline))
            }),
            archive,
        );
        let backup_tester = BackupTester::new(sealer.clone(), &config);
        let checked_source = source.clone();
        let app = Arc::new(AppState {
            audit_search: Arc::new(audit_search),
            backups,
            backup_tester: backup_tester.map_err(|error| RunError::Start(error.to_string()))?,
            check_config: Box::new(move || checked_source.checklist()),
            leases,
            devices,
            mounts,
            operator,
            operations,
            streams,
            cluster,
            sealer,
            key_files,
            grants,
            policy_access: Box::new(backends),
            not_reloaded: ReloadErrors::default(),
            identifier,
            tokens: Box::new(conclave_vault::native_tokens::NativeTokens::new(backends)),
            revocations,
            slots: Slots::new(&config.limits),
            guesses: FailedAuthLimiter::new(config.limits.unknown_keys_per_s_per_source),
            api_authorities: ApiCaFiles::new(&config.tls),
            allowed_origins: config.api.allowed_origins.clone(),
            exposition: MetricsRenderer::new(prometheus, tls.clone()),
            console: config.console.clone(),
            traffic: tokio::sync::watch::Sender::default(),
            stopping: stop.clone(),
            scaleway,
            limits: config.limits.clone(),
            crud: CrudSettings::of(&config).map_err(|error| RunError::Start(error.to_string()))?,
            tailnet: config.tailnet_name().to_owned(),
            node_name: config.node_name.clone(),
            cluster_name: config.cluster_name.clone(),
        });
        metrics::set_grants_gauges(&app.grants.status());
        let reloader = Arc::new(Reloader::new(
            source,
            config.clone(),
            app.clone(),
            tls.clone(),
            seal_source,
        ));

        let listeners = tokio_util::task::TaskTracker::new();
        let router = router_with(app.clone(), backends);
        let listener = listener.with_console(config.console.enabled);
        listeners.spawn(listener.serve(router, request_guard(&config), stop.clone()));
        listeners.spawn(metrics_listener::serve(
            metrics_socket,
            app.clone(),
            request_guard(&config),
            stop.clone(),
        ));
        let (upkeep_app, upkeep_stop) = (app.clone(), stop.clone());
        listeners.spawn(async move { upkeep_app.exposition.run_upkeep(upkeep_stop).await });
        listeners.spawn(audit_events::record_unsealing(app.clone(), stop.clone()));
        listeners.spawn(reloader.clone().follow_grants(stop.clone()));
        listeners.spawn(stale_gauges::run(app.clone(), usage, stop.clone()));
        if config.console.enabled {
            listeners.spawn(conclave_api_native::run_sampler(app.clone()));
        }
        listeners.spawn(app.backups.clone().run(stop.clone()));
        listeners.close();
        // Not cancelled by `stop`, because the node may remain the leader during shutdown.
        tokio::spawn(audit_events::record_membership(app.clone()));
        tokio::spawn(metrics::follow_elections(app.cluster.clone()));

        let runtime = RuntimeFile {
            node_name: config.node_name.clone(),
            pid: std::process::id(),
            api,
            cluster: config.cluster.listen,
            metrics: metrics_address,
        };
        runtime
            .write(&config.data_dir)
            .map_err(start(RuntimeFile::NAME.to_owned()))?;
        tracing::info!(target: LOG_TARGET, node = config.node_name, %api, cluster = %config.cluster.listen, metrics = %metrics_address, "listening");
        Ok(Self {
            config,
            app,
            reloader,
            stop,
            listeners,
        })
    }

    async fn run(&self, signals: &mut Signals) -> Result<(), RunError> {
        let mut status = self.app.cluster.status();
        loop {
            let halt = async {
                match status.wait_for(|status| status.raft.halted.is_some()).await {
                    Ok(status) => {
                        let reason = status.raft.halted.clone().unwrap_or_default();
                        if status.raft.reverted {
                            RunError::Reverted(reason)
                        } else {
                            RunError::Halted(reason)
                        }
                    }
                    Err(_) => RunError::Halted("the replication layer stopped".to_owned()),
                }
            };
            tokio::select! {
                error = halt => return Err(error),
                wanted = signals.next() => match wanted {
                    SignalAction::Reload => self.reloader.reload(),
                    SignalAction::Stop => return Ok(()),
                },
            }
        }
    }

    /// Drains the listeners, writes pending audit entries and usage, then transfers leadership and stops. Requests that
    /// other nodes forward are served until there is a new leader.
    async fn stop(self) {
        let grace = Duration::from_millis(self.config.limits.shutdown_grace_ms);
        tracing::info!(target: LOG_TARGET, "stopping");
        self.stop.cancel();
        self.listeners.wait().await;
        let flush_usage = async {
            if let Some(usage) = self.app.operations.usage() {
                usage.shutdown(Instant::now() + grace / 4).await;
            }
        };
        tokio::join!(self.flush_audit(grace / 4), flush_usage);
        self.app.cluster.shutdown(grace / 2).await;
        RuntimeFile::remove(&self.config.data_dir);
        tracing::info!(target: LOG_TARGET, "stopped");
    }

    /// Writes the pending aggregated audit entries, unless there is no quorum.
    async fn flush_audit(&self, timeout: Duration) {
        let mut status = self.app.cluster.status();
        let quorum_loss = async {
            let is_alone = status.wait_for(|status| status.raft.leader.is_none() || status.quorum_lost);
            drop(is_alone.await);
            sleep(AUDIT_FLUSH_GRACE).await;
        };
        tokio::select! {
            () = self.app.operations.shutdown(Instant::now() + timeout) => {}
            () = quorum_loss => tracing::error!(
                target: LOG_TARGET,
                "stopping without a quorum: the last aggregated audit entries (denials and status \
                 requests) are lost"
            ),
        }
    }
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

fn operation_limits(config: &Config) -> OperationLimits {
    let limits = &config.limits;
    OperationLimits {
        value_bytes: limits.value_bytes,
        in_flight_per_principal: limits.requests_in_flight_per_principal,
        requests_per_second_per_principal: limits.requests_per_s_per_principal,
        refusal_records_per_ten_seconds: limits.refusal_records_per_10_s,
        records_per_day_per_principal: limits.audit_records_per_day_per_principal,
    }
}
