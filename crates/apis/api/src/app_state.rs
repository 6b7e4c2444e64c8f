//! The router state that the handlers of all APIs share.

use super::{FailedAuthLimiter, MetricsRenderer, MountStates, token_auth::TokenAuthenticator};
use conclave_audit_devices::AuditDevices;
use conclave_audit_search::AuditSearch;
use conclave_backup::{BackupTester, ScheduledBackups};
use conclave_cluster::node::Cluster;
use conclave_config::{
    AcmeSection, AwsSection, ConsoleSection, LimitsSection, OutboundSection, ScalewaySection,
};
use conclave_identity::{Authenticator, CrudSettings, Revocations};
use conclave_monitor::TrafficHistory;
use conclave_process::telemetry::in_current_span;
use conclave_proto::doctor::NodeChecklist;
use conclave_seal::{KeyFiles, Sealer};
use conclave_server::{ApiCaFiles, Slots};
use conclave_service::{
    devices::Devices,
    leases::Leases,
    mounts::{Engine, LocatedMount, Mounts, Namespace},
    operations::{OperationError, Operations},
    operator::Operator,
    stream::Streams,
};
use conclave_types::grants::ConfiguredGrants;
use std::{
    iter,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};
use tokio::{sync::watch, task::spawn_blocking, time::Instant};
use tokio_util::sync::CancellationToken;

/// One node's services and settings, as handlers use them.
pub struct AppState {
    /// The operations on secrets that every API maps to.
    pub operations: Arc<Operations>,
    /// Tokens, API keys and other expiring credentials.
    pub leases: Arc<Leases>,
    /// Enrolled devices.
    pub devices: Arc<Devices>,
    /// Mounts and namespaces.
    pub mounts: Arc<Mounts>,
    /// What secrets engines hold in memory for each mount.
    pub mount_states: Arc<MountStates>,
    /// Operator actions.
    pub operator: Operator,
    /// Streams of audit entries and changes.
    pub streams: Arc<Streams>,
    /// Searches of the audit log and its archive.
    pub audit_search: Arc<AuditSearch>,
    /// The devices that write the audit log to files and sockets.
    pub audit_devices: Arc<AuditDevices>,
    /// Scheduled backups, for their status.
    pub backups: Arc<ScheduledBackups>,
    /// Tests the newest backup for `conclave doctor --recovery`.
    pub backup_tester: BackupTester,
    /// Checks the configuration file for the production checklist. It blocks.
    pub check_config: Box<dyn Fn() -> NodeChecklist + Send + Sync>,
    /// The cluster node, for its status and read barriers.
    pub cluster: Cluster,
    /// The seal and the keyring.
    pub sealer: Arc<Sealer>,
    /// The files that hold the seal key.
    pub key_files: Arc<KeyFiles>,
    /// The grants from the grants file.
    pub grants: Arc<ConfiguredGrants>,
    /// Evaluates Vault policies for the `access` report.
    pub policy_access: Box<dyn crate::secret_access::PolicyAccess>,
    /// The errors of the last reload, except those of the grants file.
    pub not_reloaded: ReloadErrors,
    /// Authenticates callers.
    pub identifier: Arc<Authenticator>,
    /// Admits Vault tokens to the native and setec APIs.
    pub tokens: Box<dyn TokenAuthenticator>,
    /// The revoked certificates.
    pub revocations: Arc<Revocations>,
    /// The limit on concurrent requests.
    pub slots: Slots,
    /// The limit on failed authentication attempts per source address.
    pub guesses: FailedAuthLimiter,
    /// The CA certificates with which clients verify the nodes.
    pub api_authorities: ApiCaFiles,
    /// `https://HOST:PORT`, at which clients probably reach this node. Other nodes have other addresses.
    pub api_address: String,
    /// Whether this node serves CRLs and OCSP over plain HTTP.
    pub has_pki_listener: bool,
    /// The origins from which browsers may send requests.
    pub allowed_origins: Vec<String>,
    /// Renders the Prometheus metrics.
    pub exposition: MetricsRenderer,
    /// The settings of the web console.
    pub console: ConsoleSection,
    /// The last hour of this node's traffic. It stays empty if the console is disabled.
    pub traffic: watch::Sender<TrafficHistory>,
    /// Cancelled when the node begins to shut down.
    pub stopping: CancellationToken,
    /// The projects and regions of the Scaleway API.
    pub scaleway: Arc<ScalewaySection>,
    /// The validation ports and limits of ACME.
    pub acme: AcmeSection,
    /// Where mounts may connect to addresses that callers choose.
    pub outbound: OutboundSection,
    /// The source of the node's own AWS credentials.
    pub aws: AwsSection,
    /// The configured request limits.
    pub limits: LimitsSection,
    /// The authentication and authorization settings of the CRUD API.
    pub crud: CrudSettings,
    /// The cluster's name in the Tailscale API.
    pub tailnet: String,
    /// This node's configured name.
    pub node_name: String,
    pub cluster_name: String,
}

/// The errors of the last configuration reload, one message each. Errors in the grants file are reported
/// separately.
#[derive(Default)]
pub struct ReloadErrors(RwLock<Vec<String>>);

impl ReloadErrors {
    /// The error messages.
    pub fn reasons(&self) -> Vec<String> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the messages after a reload.
    pub fn set(&self, reasons: Vec<String>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = reasons;
    }
}

impl AppState {
    /// All metrics in Prometheus's text format. `None` if rendering panicked.
    pub async fn metrics(self: &Arc<Self>) -> Option<String> {
        let app = self.clone();
        let render = move || {
            conclave_service::metric_definitions::set_pruning_paused(app.backups.is_pruning_paused());
            app.exposition.render(&app.cluster, &app.sealer, &app.streams)
        };
        // Rendering queries the databases and the file system, which blocks.
        spawn_blocking(in_current_span(render)).await.ok()
    }

    /// The mounts in all namespaces whose type `is_match` selects, from this node's applied state.
    pub async fn mounts_of_type(
        &self,
        is_match: impl Fn(Engine) -> bool + Copy,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        let root = Namespace::root();
        let descendants = self.mounts.namespaces(&root, self.deadline()).await?;
        let mut located_mounts = Vec::new();
        for namespace in iter::once(root).chain(descendants) {
            located_mounts.extend(self.mounts.of_type(&namespace, is_match, self.deadline()).await?);
        }
        Ok(located_mounts)
    }

    /// A state of the whole node that is dropped when it is sealed. It belongs to the root namespace's `sys/` mount.
    pub async fn node_state<T: Default + Send + Sync + 'static>(&self) -> Result<Arc<T>, OperationError> {
        let (root, is_system) = (Namespace::root(), |engine: Engine| engine == Engine::System);
        let system = self
            .mounts
            .of_type(&root, is_system, self.deadline())
            .await?
            .pop();
        Ok(self.mount_states.get(&system.ok_or(OperationError::NotFound)?))
    }

    /// The deadline for an operation that starts now. Call it after reading the body, so that a slow upload
    /// does not use up the request timeout.
    pub fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.limits.request_timeout_ms)
    }
}
