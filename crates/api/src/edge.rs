//! What dialects work with: the state of their routers.

use super::{Exposition, Guesses};
use conclave_cluster::node::Cluster;
use conclave_config::{LimitsSection, ScalewaySection};
use conclave_identity::{CrudSettings, Identifier, Revocations};
use conclave_process::telemetry::in_current_span;
use conclave_seal::{KeyFiles, Sealer};
use conclave_server::{ApiAuthorities, Slots};
use conclave_service::{
    devices::Devices, leases::Leases, mounts::Mounts, operations::Operations, operator::Operator,
    stream::Streams,
};
use conclave_types::grants::ConfiguredGrants;
use std::{
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};
use tokio::{task::spawn_blocking, time::Instant};

/// One node's edge.
pub struct Edge {
    /// What they map to.
    pub operations: Arc<Operations>,
    /// What callers present: tokens.
    pub leases: Arc<Leases>,
    /// Machines that joined.
    pub devices: Arc<Devices>,
    /// What their paths lead to.
    pub mounts: Arc<Mounts>,
    /// What operators do.
    pub operator: Operator,
    /// Streams of what is recorded.
    pub streams: Arc<Streams>,
    /// The node, to show its status.
    pub cluster: Cluster,
    /// The node's keys.
    pub sealer: Arc<Sealer>,
    /// The files that it finds its seal key in.
    pub key_files: Arc<KeyFiles>,
    /// Grants of the configuration.
    pub grants: Arc<ConfiguredGrants>,
    /// What else the last reload left as it was.
    pub not_reloaded: NotReloaded,
    /// Who calls.
    pub identifier: Arc<Identifier>,
    /// Whose certificates are no longer theirs.
    pub revocations: Arc<Revocations>,
    /// How many requests are worked on.
    pub slots: Slots,
    /// How many keys that are nobody's somebody may present.
    pub guesses: Guesses,
    /// By what clients know this node and the others.
    pub api_authorities: ApiAuthorities,
    /// Pages of these origins may ask it.
    pub allowed_origins: Vec<String>,
    /// What a scrape gets.
    pub exposition: Exposition,
    /// Where the projects and regions of Scaleway's API lead.
    pub scaleway: Arc<ScalewaySection>,
    /// Limits of the listener.
    pub limits: LimitsSection,
    /// What the CRUD secrets API asks of its callers.
    pub crud: CrudSettings,
    /// How callers of Tailscale's API name the cluster.
    pub tailnet: String,
    /// The configured names.
    pub node_name: String,
    pub cluster_name: String,
}

/// What could not be taken up at the last reload, a sentence each; grants have their own place.
#[derive(Default)]
pub struct NotReloaded(RwLock<Vec<String>>);

impl NotReloaded {
    /// For people.
    pub fn reasons(&self) -> Vec<String> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// After a reload.
    pub fn set(&self, reasons: Vec<String>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = reasons;
    }
}

impl Edge {
    /// All metrics in Prometheus's text format. `None`: looking them up panicked.
    pub async fn metrics(self: &Arc<Self>) -> Option<String> {
        let edge = self.clone();
        let render = move || edge.exposition.render(&edge.cluster, &edge.sealer, &edge.streams);
        // It asks the databases and the file system.
        spawn_blocking(in_current_span(render)).await.ok()
    }

    /// When the answer to a request is due whose body has been read: a slow sender does not use up
    /// the time that the answer has.
    pub fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.limits.request_timeout_ms)
    }
}
